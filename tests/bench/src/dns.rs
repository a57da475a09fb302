//! Measures the DNS server with `dnsperf`: against dnsmasq with the same names in a hosts file, and in a small against
//! a large cluster of simulated members. Also measures in a cluster of real agents how soon a changed tag changes an
//! answer.

use crate::cluster::{Agent, Cluster, Outcome, Program, TIMEOUT, with_folder};
use crate::crowd::{self, Crowd};
use crate::scenarios::{Figure, median};
use std::fmt::Write;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Numbers of members in the small and in the large cluster.
const SMALL: u32 = 50;
const LARGE: u32 = 10_000;
/// Number of members of each service.
const SERVICE_SIZE: u32 = 5;
/// Number of runs of `dnsperf` for each figure, and the duration of each run in seconds.
const RUNS: usize = 15;
const RUN_SECONDS: &str = "1";
/// Number of changes of a tag.
const CHANGES: usize = 21;
pub const PORT: u16 = 7353;

fn tags(number: u32) -> Vec<String> {
    vec!["role=web".into(), format!("s{}=passing", number / SERVICE_SIZE)]
}

/// Returns the names of a simulated member: its own, and that of its service.
fn names(number: u32) -> [String; 2] {
    [format!("{}.node.serf", crowd::name(number)), format!("s{}.service.serf", number / SERVICE_SIZE)]
}

/// Writes a file for `dnsperf` that asks for the names of all members in random order.
fn write_queries(folder: &Path, members: u32) -> Outcome<PathBuf> {
    let mut lines: Vec<String> = (1..members).flat_map(names).map(|name| name + " A\n").collect();
    fastrand::Rng::with_seed(1).shuffle(&mut lines);
    let path = folder.join(format!("queries-{members}"));
    fs::write(&path, lines.concat())?;
    Ok(path)
}

/// A running dnsmasq, which is killed on drop.
struct Dnsmasq(Child);

impl Dnsmasq {
    fn start(folder: &Path, host: &str) -> Outcome<Dnsmasq> {
        let mut hosts = String::new();
        for number in 1..SMALL {
            writeln!(hosts, "{} {}", crowd::ip(number), names(number).join(" "))?;
        }
        fs::write(folder.join("hosts"), hosts)?;
        let mut command = Command::new("/usr/sbin/dnsmasq");
        command.args(["-C", "/dev/null", "--keep-in-foreground", "--pid-file=", "--no-resolv", "--no-hosts"]);
        command
            .args(["--bind-interfaces", "-a", host, "-p", &PORT.to_string(), "-H"])
            .arg(folder.join("hosts"));
        let child =
            command.spawn().map_err(|e| format!("dnsmasq: {e} (Debian: apt install dnsmasq-base)"))?;
        Ok(Dnsmasq(child))
    }
}

impl Drop for Dnsmasq {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns the number of replies per second. Fails unless all of them have the status NOERROR.
fn dnsperf(host: &str, queries: &Path) -> Outcome<f64> {
    let mut command = Command::new("dnsperf");
    command.args(["-s", host, "-p", &PORT.to_string(), "-l", RUN_SECONDS, "-d"]).arg(queries);
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|e| format!("dnsperf: {e} (Debian: apt install dnsperf)"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let value = |label| text.lines().find_map(|line| line.trim().strip_prefix(label)).map(str::trim);
    let is_valid =
        value("Response codes:").is_some_and(|codes| codes.starts_with("NOERROR") && !codes.contains(','));
    let rate = value("Queries per second:").filter(|_| is_valid);
    Ok(rate.ok_or_else(|| format!("dnsperf has not received the replies from {host}: {text}"))?.parse()?)
}

/// Asks for the address of a name until the server has an answer.
pub fn wait_for_answer(host: &str, name: &str) -> Outcome<()> {
    let mut query = b"\0\x01\0\0\0\x01\0\0\0\0\0\0".to_vec();
    name.split('.').for_each(|label| query.extend([label.len() as u8].iter().chain(label.as_bytes())));
    query.extend([0, 0, 1, 0, 1]);
    let socket = UdpSocket::bind((host, 0))?;
    let start = Instant::now();
    let mut reply = [0; 512];
    socket.connect((host, PORT))?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    while start.elapsed() < TIMEOUT {
        if socket.send(&query).and_then(|_| socket.recv(&mut reply)).is_ok() && reply[6..8] != [0, 0] {
            return Ok(());
        }
        thread::sleep(Duration::from_micros(100));
    }
    Err(format!("{host} has no address for {name} after {TIMEOUT:?}").into())
}

fn with_dns(program: &Program, host: &str) -> Program {
    Program { path: program.path.clone(), flags: vec![format!("-dns-addr={host}:{PORT}")] }
}

fn throughput(program: &Program, folder: &Path) -> Outcome<Vec<Figure>> {
    let [dnsmasq, small, large] = ["127.77.9.1", "127.77.9.2", "127.77.9.3"];
    let _dnsmasq = Dnsmasq::start(folder, dnsmasq)?;
    let _small = Crowd::start(&with_dns(program, small), small, SMALL, 7950, tags)?;
    let among_many = Crowd::start(&with_dns(program, large), large, LARGE, 7952, tags)?;
    let before = among_many.agent.resident()?;
    for host in [dnsmasq, small, large] {
        wait_for_answer(host, &names(SMALL - 1)[0])?;
    }
    let memory = among_many.agent.resident()? - before;
    let few = write_queries(folder, SMALL)?;
    let many = write_queries(folder, LARGE)?;
    let all = folder.join("all");
    fs::write(&all, "web.role.tag.serf A\nweb.role.tag.serf AAAA\n")?;
    let cases = [(dnsmasq, &few), (small, &few), (large, &many), (small, &all), (large, &all)];
    let mut rates: [Vec<f64>; 5] = Default::default();
    for run in 1..=RUNS {
        for ((host, queries), rates) in cases.iter().zip(&mut rates) {
            rates.push(dnsperf(host, queries)?);
        }
        eprintln!("run {run} of {RUNS}: {:.0?}", rates.each_ref().map(|rates| rates[run - 1]));
    }
    // Runs that follow each other are compared, because the speed of a shared machine drifts.
    let ratio =
        |one: &[f64], other: &[f64]| median(one.iter().zip(other).map(|(one, other)| one / other).collect());
    let [dnsmasq, small, large, all_small, all_large] = &rates;
    Ok(vec![
        ("DNS: queries per second", median(small.clone())),
        ("DNS: the same, divided by those of dnsmasq", ratio(small, dnsmasq)),
        ("DNS: rate with 10,000 members, divided by that with 50", ratio(large, small)),
        ("DNS: the same for a name that all members have", ratio(all_large, all_small)),
        ("DNS: additional memory for 10,000 members (MB)", memory / 1e6),
    ])
}

/// Returns the median time from the request to change a tag until another member has the new name, in milliseconds.
fn delay(program: &Program) -> Outcome<f64> {
    let mut cluster = Cluster::start(program, SMALL as usize - 1)?;
    let host = "127.77.9.4";
    let _observer =
        Agent::start_at(&with_dns(program, host), "observer", host.into(), 7946, Some("127.77.0.1:7946"))?;
    cluster.wait(
        "all agents list the observer",
        |count_of| count_of("members") == Some(SMALL as usize),
        &[],
    )?;
    let mut delays = Vec::new();
    for (change, client) in cluster.clients.iter_mut().take(CHANGES).enumerate() {
        thread::sleep(Duration::from_millis(200));
        let start = Instant::now();
        client.tags([("change", change.to_string())], [""; 0])?;
        wait_for_answer(host, &format!("{change}.change.tag.serf"))?;
        delays.push(start.elapsed().as_secs_f64() * 1e3);
    }
    eprintln!("delays in ms: {delays:.1?}");
    Ok(median(delays))
}

pub fn measure(program: &Program) -> Outcome<Vec<Figure>> {
    let delay = ("DNS: changed tag is in the answer of another member after (ms)", delay(program)?);
    Ok([with_folder(|folder| throughput(program, folder))?, vec![delay]].concat())
}
