//! Times the features through each of their interfaces, at a usual size and at ten times that size. A time that grows
//! by more than ten times shows work that is not proportional to the input.

use crate::cluster::{Agent, Cluster, NAME_PLACEHOLDER, Outcome, Program, TIMEOUT};
use crate::crowd::{self, Crowd};
use crate::dns;
use crate::scenarios::{Figure, KEY_FLAG, median, ms};
use serf::rpc::Client;
use serf::rpc::record::MembersFilteredCall;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

const ROUNDS: usize = 11;
/// Address of the agent among simulated members.
const HOST: &str = "127.77.8.1";
/// Address of the member that is embedded in this program.
const EMBEDDED_ADDR: &str = "127.77.8.2:7947";

/// Measurement that takes its size as a parameter.
pub struct Group {
    /// Description of the usual and the large size.
    pub title: &'static str,
    pub usual_size: usize,
    pub measure: fn(&Program, usize, &Path) -> Outcome<Vec<Figure>>,
}

pub const GROUPS: [Group; 3] = [
    Group { title: "1,000 and 10,000 simulated members", usual_size: 1000, measure: measure_lists },
    Group { title: "5 and 50 agents", usual_size: 5, measure: measure_actions },
    Group { title: "10 and 100 handlers of one event", usual_size: 10, measure: measure_handlers },
];

/// Use of a feature through one interface. Its time ends when the caller has the whole result.
enum Request {
    /// Arguments of `serf`, separated by spaces.
    Command(&'static str),
    Rpc(fn(&mut Client) -> Outcome<()>),
    Http(&'static str),
    Dns(&'static str),
    Library(fn(&serf::Agent) -> Outcome<()>),
}

/// The interfaces of a cluster.
struct Interfaces<'a> {
    program: &'a Program,
    agent: &'a Agent,
    client: Client,
    embedded: serf::Agent,
}

impl Interfaces<'_> {
    fn send(&mut self, request: &Request) -> Outcome<()> {
        match request {
            Request::Command(line) => {
                let mut command = Command::new(&self.program.path);
                command.args(line.split(' ')).env("SERF_RPC_ADDR", self.agent.rpc()).stdin(Stdio::null());
                let output = command.output()?;
                // `serf status` exits with 1 for a cluster with problems, but prints no error then.
                let error = String::from_utf8_lossy(&output.stderr);
                if output.status.success() || error.is_empty() { Ok(()) } else { Err(error.into()) }
            }
            Request::Rpc(call) => call(&mut self.client),
            Request::Http(path) => {
                let mut stream = TcpStream::connect((HOST, 7374))?;
                stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
                let response = std::io::read_to_string(stream)?;
                let status = response.lines().next().unwrap_or_default();
                if status.ends_with("200 OK") { Ok(()) } else { Err(status.into()) }
            }
            Request::Dns(name) => dns::wait_for_answer(HOST, name),
            Request::Library(call) => call(&self.embedded),
        }
    }

    /// Returns the median time of each request. `pause` is the time between two requests.
    fn time(&mut self, requests: &[(&'static str, Request)], pause: Duration) -> Outcome<Vec<Figure>> {
        let mut figures = Vec::new();
        for (what, request) in requests {
            let mut times = Vec::new();
            for _ in 0..ROUNDS {
                thread::sleep(pause);
                let start = Instant::now();
                self.send(request).map_err(|why| format!("{what}: {why}"))?;
                times.push(ms(start.elapsed()));
            }
            figures.push((*what, median(times)));
        }
        Ok(figures)
    }
}

/// Starts a member in this process, and waits until it lists `members` members.
fn embed(config: serf::Config, seed: &str, members: usize) -> Outcome<serf::Agent> {
    let embedded = serf::Agent::start(config.bind(EMBEDDED_ADDR))?;
    embedded.join([seed])?;
    let start = Instant::now();
    while embedded.members().len() < members {
        if start.elapsed() > TIMEOUT {
            return Err("the embedded member does not list all others".into());
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(embedded)
}

/// Returns tags that differ between the members, as in a real cluster. One check in a hundred fails.
fn varied_tags(number: u32) -> Vec<String> {
    let state = |remainder| if number % 100 == remainder { "critical" } else { "passing" };
    vec![
        format!("role={}", ["web", "db", "cache"][number as usize % 3]),
        format!("rack=r{}", number / 40),
        format!("serial={:016x}", fastrand::Rng::with_seed(number.into()).u64(..)),
        format!("disk={}", state(7)),
        format!("app={}", state(8)),
        format!("app_port={}", 8000 + number % 4),
    ]
}

/// Measures the features whose result grows with the number of members.
fn measure_lists(program: &Program, members: usize, _: &Path) -> Outcome<Vec<Figure>> {
    use Request::{Command, Dns, Http, Library, Rpc};
    let flags = vec![format!("-http-addr={HOST}"), format!("-dns-addr={HOST}:{}", dns::PORT)];
    let program = &Program { path: program.path.clone(), flags };
    // The simulated members of a crowd keep their sockets until this program ends.
    let port = crowd::PORT + 10 + (members / 500) as u16;
    let crowd = Crowd::start(program, HOST, members as u32, port, varied_tags)?;
    crowd.start_pinging();
    let embedded = embed(serf::Config::new("embedded"), &format!("{}:{port}", crowd::ip(1)), members)?;
    let list_one_role = |client: &mut Client| {
        let tags = [("role".into(), "db".into())].into();
        Ok(client.members_filtered(&MembersFilteredCall { tags, ..Default::default() }).map(drop)?)
    };
    let list_embedded = |embedded: &serf::Agent| {
        drop(embedded.members());
        Ok(())
    };
    let requests = [
        ("`serf members` (ms)", Command("members")),
        ("`serf members -format=json` (ms)", Command("members -format=json")),
        ("`serf members -service` with `-line` (ms)", Command("members -service=app -line={addr}:{port}")),
        ("`serf status` (ms)", Command("status")),
        ("`serf info` (ms)", Command("info")),
        ("`serf history` (ms)", Command("history")),
        ("RPC `members` (ms)", Rpc(|client| Ok(client.members().map(drop)?))),
        ("RPC `members-filtered`, a third of the members (ms)", Rpc(list_one_role)),
        ("RPC `stats` (ms)", Rpc(|client| Ok(client.stats().map(drop)?))),
        ("HTTP `/members` (ms)", Http("/members")),
        ("HTTP `/status` (ms)", Http("/status")),
        ("HTTP `/metrics` (ms)", Http("/metrics")),
        ("HTTP `/prometheus/sd` (ms)", Http("/prometheus/sd?service=app")),
        ("HTTP `/readyz` (ms)", Http("/readyz")),
        ("DNS: the addresses of a service (ms)", Dns("app.service.serf")),
        ("library: `members` (ms)", Library(list_embedded)),
    ];
    let agent = &crowd.agent;
    Interfaces { program, agent, client: agent.client()?, embedded }.time(&requests, Duration::ZERO)
}

/// Measures the features that involve all agents of a cluster.
fn measure_actions(program: &Program, members: usize, folder: &Path) -> Outcome<Vec<Figure>> {
    use Request::{Command, Library, Rpc};
    let snapshot = format!("-snapshot={}/{NAME_PLACEHOLDER}", folder.display());
    let flags = [KEY_FLAG, &snapshot, "-tag=role=agent", "-event-handler=query:hello=echo hello"];
    let flags = flags.map(String::from).into();
    let program = &Program { path: program.path.clone(), flags };
    let cluster = Cluster::start(program, members)?;
    let config = serf::Config::new("embedded").encryption_keys(KEY_FLAG.strip_prefix("-encrypt="));
    let embedded = embed(config, "127.77.0.1:7946", members + 1)?;
    let ask_all = |embedded: &serf::Agent| {
        let others = embedded.members().len() - 1;
        let responses = embedded.query(serf::QueryRequest::new("hello"))?.take(others).count();
        if responses == others { Ok(()) } else { Err("a member has not responded".into()) }
    };
    let requests = [
        ("`serf event` (ms)", Command("event deploy")),
        ("`serf query` (ms)", Command("query -tag=role=agent hello")),
        ("`serf run` (ms)", Command("run -tag=role=agent hello")),
        ("`serf jobs` (ms)", Command("jobs")),
        ("`serf version -all` (ms)", Command("version -all")),
        ("`serf keys -list` (ms)", Command("keys -list")),
        ("`serf reachability` (ms)", Command("reachability")),
        ("RPC `event` (ms)", Rpc(|client| Ok(client.event("deploy", b"", true)?))),
        ("RPC `tags` (ms)", Rpc(|client| Ok(client.tags([("v", fastrand::u64(..).to_string())], [""; 0])?))),
        ("RPC `list-keys` (ms)", Rpc(|client| Ok(client.list_keys().map(drop)?))),
        ("library: `user_event` (ms)", Library(|embedded| Ok(embedded.user_event("deploy", [])?))),
        ("library: `query` (ms)", Library(ask_all)),
    ];
    let agent = &cluster.agents[0];
    // The pause lets the gossip about one request end before the next one.
    Interfaces { program, agent, client: agent.client()?, embedded }
        .time(&requests, Duration::from_millis(200))
}

/// Measures the processor time of the agent for each run of a handler, without that of the scripts.
fn measure_handlers(program: &Program, handlers: usize, folder: &Path) -> Outcome<Vec<Figure>> {
    const RUNS: usize = 2000;
    let handled = folder.join("handled");
    fs::write(&handled, "")?;
    let handler = |number| format!("-event-handler=user=echo >> '{}' # {number}", handled.display());
    let program = Program { path: program.path.clone(), flags: (0..handlers).map(handler).collect() };
    let mut cluster = Cluster::start(&program, 1)?;
    let before = cluster.cpu()?;
    let start = Instant::now();
    for number in 0..RUNS / handlers {
        cluster.clients[0].event(format!("event-{number}"), b"", false)?;
    }
    while fs::read(&handled)?.len() < RUNS {
        if start.elapsed() > TIMEOUT {
            return Err("a handler has missed an event".into());
        }
        thread::sleep(Duration::from_millis(20));
    }
    Ok(vec![("CPU time of the agent per run (ms)", (cluster.cpu()? - before) * 1e3 / RUNS as f64)])
}
