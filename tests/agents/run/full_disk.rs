//! Jobs, drains and tags on a disk that is full.

use super::{run, with_handlers};
use crate::harness::disk::Disk;
use crate::harness::{Agent, Network, Scratch, Signal, soon, wait_until};
use std::fs;
use std::path::PathBuf;

/// Agent with the check `web`, whose files are on a small disk. Its handler `do` runs the payload in that directory.
struct Host {
    agent: Agent,
    disk: Disk,
    directory: Scratch,
    _net: Network,
}

impl Host {
    fn start() -> Option<Host> {
        let net = Network::claim();
        let directory = Scratch::new("full");
        let disk = Disk::mount(directory.path(), "256k")?;
        let at = directory.path().display();
        let agent = with_handlers(net.agent("a", 1), &[&format!("query:do=cd {at}; eval \"$(cat)\"")])
            .flag("-check=web=true")
            .flag(format!("-snapshot={at}/snapshot"))
            .flag(format!("-tags-file={at}/tags"))
            .start();
        let host = Host { agent, disk, directory, _net: net };
        host.wait_for_tag("passing");
        Some(host)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    #[track_caller]
    fn wait_for_tag(&self, expected: &str) {
        wait_until(soon(), &format!("the tag is {expected}"), || {
            let tags = self.agent.members()?.swap_remove(0).tags;
            if tags == [("web".into(), expected.into())] { Ok(()) } else { Err(format!("{tags:?}")) }
        });
    }

    /// Returns the content of all files in the folder of the jobs.
    fn job_files(&self) -> String {
        let files = fs::read_dir(self.path("snapshot.jobs")).unwrap().flatten();
        let bytes: Vec<u8> = files.flat_map(|file| fs::read(file.path()).unwrap_or_default()).collect();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

#[test]
fn only_jobs_with_a_drain_or_a_reboot_are_refused() {
    let Some(host) = Host::start() else { return };
    host.disk.fill();
    let refused = run(&host.agent, "-check=web -drain=10ms do >ran");
    assert!(refused.expect_failure().contains("a: failed (the drain cannot be stored: "), "{refused}");
    let refused = run(&host.agent, "-reboot -timeout=3s do >ran");
    assert!(refused.expect_failure().contains("a: failed (the job cannot be stored: "), "{refused}");
    assert!(!host.path("ran").exists());
    host.wait_for_tag("passing");

    let report = host.agent.ctl(&["run", "do", "rm filler"]);
    assert!(report.expect_success().starts_with("a: ok (warning: the job could not be stored: "), "{report}");
    host.agent.wait_logged(1, "runs although its job cannot be stored");
    run(&host.agent, "-check=web -drain=10ms do >ran").expect_success();
    assert!(host.path("ran").exists());
}

#[test]
fn host_returns_to_service_if_only_its_drain_fits_on_the_disk() {
    let Some(host) = Host::start() else { return };
    wait_until(soon(), "the snapshot has its block", || match fs::metadata(host.path("snapshot")) {
        Ok(file) if file.len() > 0 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    fs::write(host.path("block"), "x").unwrap();
    host.disk.fill();
    fs::remove_file(host.path("block")).unwrap();
    let refused = run(&host.agent, "-check=web -drain=10ms do >ran");
    assert!(refused.expect_failure().contains("a: failed (the job cannot be stored: "), "{refused}");
    assert!(!host.path("ran").exists());
    host.wait_for_tag("passing");
}

#[test]
fn failed_writes_are_repeated_when_there_is_room() {
    let Some(mut host) = Host::start() else { return };
    let script = "cat /dev/zero >filler; seq 9999; exit 3";
    host.agent.ctl(&["run", "-check=web", "-drain=10ms", "do", script]).expect_failure();
    let files = host.job_files();
    assert!(files.contains("failed") && !files.contains("9999\n"), "only the output is missing: {files}");
    // This job takes the drain over.
    host.agent.ctl(&["run", "do", "echo second; false"]).expect_failure();
    host.agent.ctl(&["tags", "-set=rack=7"]).expect_failure();
    host.agent.wait_logged(1, "Failed to store the drained checks");
    let drains = fs::read(host.path("snapshot.jobs/drains")).unwrap();

    host.disk.free_space();
    for content in ["tags", "drained checks", "results of 'serf run'"] {
        host.agent.wait_logged(1, &format!("The {content} are stored again"));
    }
    let files = host.job_files();
    assert!(files.contains("9999\n") && files.contains("second\n"), "{files}");
    assert_ne!(fs::read(host.path("snapshot.jobs/drains")).unwrap(), drains);
    assert!(fs::read_to_string(host.path("tags")).unwrap().contains("rack"));

    // An agent that stops does not wait for the time of its next attempt.
    host.disk.fill();
    host.agent.ctl(&["tags", "-set=web=maintenance"]).expect_failure();
    host.disk.free_space();
    host.agent.stop(Signal::Terminate);
    assert!(fs::read_to_string(host.path("tags")).unwrap().contains("maintenance"));
}
