//! Runs examples of the manual on virtual hosts. Each host has its own network, host name, processes and files. Its
//! `/etc` is a copy of this machine's.

use super::agent::Agent;
use super::netns::Hosts;
use super::program::{RunningCommand, command, run, run_command, serf};
use super::scratch::Scratch;
use super::wait::{soon, wait_until};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

/// Maximum number of lines of an example.
pub(crate) const MAX_LINES: usize = 18;

/// Copies the folder `$etc` to `$files/etc`. Links among the files that tests write become copies, because a write would
/// follow them to this machine's own files. Each command stands alone, because `sh -e` ignores a failure before `&&`.
///
/// An overlay saves the time for thousands of files. It does not show the mounts below its folder, such as the file
/// `hosts` of a container.
const COPY_ETC: &str = r#"
    mkdir "$files/etc" "$files/layers"
    mount -t tmpfs none "$files/layers"
    cd "$files/layers"
    mkdir -m 755 upper work
    mount -t overlay -o "lowerdir=$etc,upperdir=upper,workdir=work" none "$files/etc" 2> /dev/null \
        || cp -a "$etc/." "$files/etc"
    cp -L --remove-destination "$etc/hosts" "$files/etc"
    written='conf.d default dnsmasq.d group haproxy init.d keepalived nginx passwd unbound wireguard'
    cd "$files/etc"
    find $written -type l 2> /dev/null | while read -r link; do
        rm "$link"
        [ ! -e "$etc/$link" ] || cp -aL "$etc/$link" "$link"
    done
    rm -rf resolv.conf serf
    echo nameserver 127.0.0.1 > resolv.conf"#;

/// Process 1 of a host, after [`COPY_ETC`]. It removes the accounts and the options of a Serf that is installed on this
/// machine, because they would change what the commands expect of the service.
const RUN_HOST: &str = r#"
    hostname "$1"
    mount --bind "$files/etc" /etc
    sed -i '/^_*serf:/d' /etc/passwd /etc/group
    rm -f /etc/default/serf
    for directory in /run /var/log /var/lib/nginx /var/lib/serf /usr/local/bin; do
        mkdir -p $directory
        mount -t tmpfs none $directory
    done
    mkdir -p /run/dnsmasq /var/log/nginx /etc/dnsmasq.d /etc/wireguard /etc/serf "$files/bin"
    ln -s "$2" "$files/bin/serf"
    touch "$files/ready"
    exec cat"#;

/// Returns the indented examples below a heading in a topic of the manual.
pub(crate) fn examples(topic: &str, heading: &str) -> Vec<String> {
    let printed = run(&serf(), ["help", topic]);
    let text = format!("{}\n", printed.expect_success());
    let (_, section) =
        text.split_once(&format!("\n{heading}\n---")).unwrap_or_else(|| panic!("no {heading}: {text}"));
    // A heading is underlined without gaps, unlike the first row of a table.
    let is_heading = |paragraph: &str| paragraph.lines().any(|line| line.bytes().all(|byte| byte == b'-'));
    let paragraphs = section.split("\n\n").skip(1).take_while(|paragraph| !is_heading(paragraph));
    let paragraphs = paragraphs.filter(|paragraph| paragraph.starts_with("    "));
    let examples: Vec<_> = paragraphs.map(|example| format!("{}\n", example.trim_end())).collect();
    assert!(examples.iter().all(|example| example.lines().count() <= MAX_LINES), "{examples:?}");
    examples
}

/// Virtual host that behaves like a separate machine.
pub(crate) struct Machine {
    /// Process 1 of the host. All other processes of the host end with it.
    init: Child,
    pub(crate) name: String,
    path: String,
    pub(crate) files: Scratch,
}

impl Machine {
    /// Starts the host with this number, which is called `n` followed by the number. The programs under test are in
    /// its search path.
    pub(crate) fn boot(hosts: &Hosts, number: u8) -> Machine {
        let name = format!("n{number}");
        let files = Scratch::new("machine");
        let directory = files.path().to_str().unwrap().to_string();
        let mut init = hosts.command("unshare", number);
        init.args(["--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        init.args(["sh", "-ec", &[COPY_ETC, RUN_HOST].concat(), "sh", &name]).arg(serf());
        init.env("etc", "/etc").env("files", &directory);
        // `unshare` and process 1 ignore signals. The end of their input stops them if the tests are interrupted.
        let mut init = init.stdin(Stdio::piped()).spawn().unwrap();
        wait_until(soon(), "the virtual host has started", || {
            assert_eq!(init.try_wait().unwrap(), None, "the virtual host could not be set up");
            if files.path().join("ready").exists() { Ok(()) } else { Err(String::new()) }
        });
        let path = format!("{directory}/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        Machine { init, name, path, files }
    }

    /// Returns the command prefix that runs a command on this host. `nsenter` runs the command in a child process,
    /// which is killed when `nsenter` ends.
    pub(crate) fn command_prefix(&self) -> Vec<String> {
        let pid = self.init.id();
        let path = &self.path;
        let enter = format!("nsenter -m -u -n -t {pid} --pid=/proc/{pid}/ns/pid_for_children");
        let run = format!("{enter} setpriv --pdeathsig KILL env PATH={path}");
        run.split(' ').map(str::to_string).collect()
    }

    pub(crate) fn agent(&self, hosts: &Hosts, number: u8, flags: &[&str]) -> Agent {
        let spec = hosts.agent(&self.name, number).run_through(self.command_prefix());
        let spec = if number == 1 { spec } else { spec.flag(format!("-retry-join={}", hosts.ip(1))) };
        flags.iter().fold(spec, |spec, flag| spec.flag(*flag)).start()
    }

    /// Runs a shell script on this host and returns its output. The script finds the logs of the services up to date.
    pub(crate) fn try_run(&self, script: &str) -> Result<String, String> {
        super::log_thread::await_logged_lines(self.init.id());
        let command_prefix = self.command_prefix();
        let mut command = command(Path::new(&command_prefix[0]));
        command.args(&command_prefix[1..]).args(["sh", "-ec", script]);
        // `serf init` waits for 45 seconds before it fails.
        let output = run_command(command, Duration::from_secs(90));
        if output.code() == Some(0) { Ok(output.stdout) } else { Err(output.to_string()) }
    }

    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|why| panic!("{why}"))
    }

    /// Starts a recipe that runs until it is stopped.
    pub(crate) fn start_recipe(&self, recipe: &str) -> RunningCommand {
        let command_prefix = self.command_prefix();
        let rest = command_prefix[1..].iter().map(String::as_str);
        RunningCommand::watch(
            Path::new(&command_prefix[0]),
            &rest.chain(["sh", "-ec", recipe]).collect::<Vec<_>>(),
        )
    }

    /// Returns the path at which this process finds a file of `files` as the host sees it, including those in `etc`.
    pub(crate) fn path_of(&self, file: &str) -> PathBuf {
        format!(
            "/proc/{}/root{}",
            self.init.id(),
            self.files.path().canonicalize().unwrap().join(file).display()
        )
        .into()
    }

    /// Writes a file there.
    pub(crate) fn write(&self, path: &str, text: &str) {
        fs::write(self.path_of(path), text).unwrap();
    }

    /// Serves its name at port 80, and a page about its health.
    pub(crate) fn serve_pages(&self) {
        let pages = self.files.path().join("pages");
        fs::create_dir(&pages).unwrap();
        fs::write(pages.join("name"), &self.name).unwrap();
        fs::write(pages.join("health"), "well").unwrap();
        self.run(&format!("python3 -m http.server 80 -d {} > /dev/null 2>&1 &", pages.display()));
        wait_until(soon(), "the pages are served", || self.try_run("curl -fs localhost/health"));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.init.kill();
        let _ = self.init.wait();
    }
}

pub(crate) fn boot<const N: usize>(hosts: &Hosts) -> [Machine; N] {
    std::array::from_fn(|i| Machine::boot(hosts, i as u8 + 1))
}

/// Sends several requests to a load balancer and returns the names of the hosts that responded.
pub(crate) fn responding_hosts(balancer: &Machine, port: u16) -> Result<String, String> {
    let names = balancer.try_run(&format!(
        "for i in 1 2 3 4 5 6; do curl -fs -m 2 localhost:{port}/name; echo; done | sort -u"
    ))?;
    Ok(names.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[test]
fn writes_to_the_copy_of_etc_reach_no_other_file() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let scratch = Scratch::new("etc");
    let outside = scratch.file("outside", "unchanged");
    let copy_and_run = |etc: &str, script: &str| {
        let files = Scratch::new("copy");
        let mut shell = hosts.command("unshare", 1);
        shell.args(["--mount", "sh", "-ec", &format!("{COPY_ETC}\n{script}")]);
        shell.env("etc", scratch.path().join(etc)).env("files", files.path());
        run_command(shell, Duration::from_secs(60))
    };
    for name in ["resolv.conf", "hosts", "haproxy/haproxy.cfg"] {
        let link = scratch.path().join("etc").join(name);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(&outside, link).unwrap();
    }
    copy_and_run("etc", "grep unchanged hosts; echo changed | tee hosts haproxy/haproxy.cfg")
        .expect_success();
    copy_and_run("missing", &format!("echo changed > '{outside}'")).expect_failure();
    assert_eq!(fs::read_to_string(outside).unwrap(), "unchanged");
}
