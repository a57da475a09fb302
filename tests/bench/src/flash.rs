//! Counts the bytes that a run and a query write on their target, at the block device of an ext4 image.

use crate::cluster::{Agent, Outcome, Program};
use crate::scenarios::{Figure, median};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// Number of runs that fill the history.
const FILLING_RUNS: usize = 260;
const ROUNDS: usize = 9;
/// Time within which an agent has made its delayed writes.
const WRITE_TIME: Duration = Duration::from_millis(1500);
const SECTOR_BYTES: f64 = 512.0;

/// Folder with an image that is mounted at `mount`. Both are removed on drop.
struct Disk(PathBuf);

impl Disk {
    fn create() -> Outcome<Disk> {
        let folder = std::env::temp_dir().join(format!("serf-bench-flash-{}", std::process::id()));
        fs::create_dir(&folder)?;
        let disk = Disk(folder);
        // A lazy initialisation would write in the background during the measurement.
        disk.shell("mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 image 64M")?;
        disk.shell("mkdir mount && mount -o loop image mount")?;
        Ok(disk)
    }

    fn shell(&self, script: &str) -> Outcome<String> {
        read_output(Command::new("sh").args(["-c", script]).current_dir(&self.0))
    }

    fn written_bytes(&self) -> Outcome<f64> {
        std::thread::sleep(WRITE_TIME);
        let counters = self.shell("sync -f mount && cat /sys/dev/block/$(mountpoint -d mount)/stat")?;
        let sectors = counters.split_whitespace().nth(6).ok_or("the device has no counters")?;
        Ok(sectors.parse::<f64>()? * SECTOR_BYTES)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The image is not mounted if its creation has failed.
        let _ = self.shell("umount --lazy mount");
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn read_output(command: &mut Command) -> Outcome<String> {
    let output = command.output()?;
    if !output.status.success() {
        return Err(format!("{command:?} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

pub fn measure(program: &Program) -> Outcome<Vec<Figure>> {
    let disk = Disk::create()?;
    let caller = Agent::start_at(program, "caller", "127.77.0.1".into(), 7946, None)?;
    caller.client()?;
    let flags = vec![
        "-event-handler=query:report=printf %01000d 0".into(),
        format!("-snapshot={}/mount/snapshot", disk.0.display()),
    ];
    let with_disk = Program { path: program.path.clone(), flags };
    let target = Agent::start_at(&with_disk, "target", "127.77.0.2".into(), 7946, None)?;
    target.client()?;
    let call = |verb: &str, arguments: &[&str]| {
        read_output(
            Command::new(&program.path).args([verb, &format!("-rpc-addr={}", caller.rpc())]).args(arguments),
        )
    };
    call("join", &["127.77.0.2:7946"])?;
    let ask = |verb| call(verb, &["-node=target", "report"]);
    for _ in 0..FILLING_RUNS {
        ask("run")?;
    }
    let kilobytes = |verb| -> Outcome<f64> {
        let mut totals = vec![disk.written_bytes()?];
        for _ in 0..ROUNDS {
            ask(verb)?;
            totals.push(disk.written_bytes()?);
        }
        Ok(median(totals.windows(2).map(|pair| (pair[1] - pair[0]) / 1000.0).collect()))
    };
    Ok(vec![
        ("`serf run`: written on each target (KB)", kilobytes("run")?),
        ("`serf query`: written on each target (KB)", kilobytes("query")?),
    ])
}
