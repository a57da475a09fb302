//! No attacker, but a similar load: hundreds of members send the largest output of `serf run` at the same time.

use super::cluster::{ACCEPT_UNENCRYPTED, Cluster};
use super::insider::{KEY, envelope};
use super::measurements::Watch;
use crate::harness::fake_member::{FakeMember, MessageHandler, read_message};
use crate::harness::{Network, Scratch, command, run_command, serf_ctl, soon, wait_until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use serf::messaging::event_filter::EventFilter;
use serf::model::{HostFacts, JobOutcome, MAX_JOB_OUTPUT, Moment, NodeName, Versions};
use serf::runs::{JobQuery, JobReport, JobResponse};
use serf::tasks::{Action, EventScript, ExecutionEnd, ScriptConfig, ScriptInput, Scripts};
use serf::wire::Dialect;
use serf::wire::envelope::Side;
use serf::wire::message::{Message, QueryResponse, ResponseKind, SerfMessage};
use serf::wire::stream::{self, StreamMessage};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

const MEMBERS: u16 = 500;

fn output_of(name: &str) -> String {
    name.repeat(MAX_JOB_OUTPUT / name.len())
}

/// Sends a response over TCP with the same retries as an agent. It is not encrypted, which would take most of the time
/// in a program without optimisation.
fn send_until_acknowledged(to: SocketAddr, response: QueryResponse) {
    let request = stream::encode(Dialect::Native, &StreamMessage::User(response.into()));
    let send = || -> io::Result<StreamMessage> {
        let mut stream = TcpStream::connect(to)?;
        stream.write_all(&request)?;
        Ok(read_message(&mut stream, &envelope(KEY), Side::Acceptor)?.1)
    };
    for attempt in 0..50 {
        if matches!(send(), Ok(StreamMessage::Ack(_))) {
            return;
        }
        thread::sleep(Duration::from_millis(50 << attempt.min(5)));
    }
}

/// Returns the handler of a member whose jobs end at once.
fn run_jobs(name: NodeName) -> MessageHandler {
    let now = Moment::ZERO;
    let handler =
        EventScript { filters: vec![EventFilter::Query(Some("long".into()))], script: "true".into() };
    let mut scripts = Scripts::new(None, HostFacts::default(), 1, now);
    scripts.configure(&ScriptConfig { handlers: vec![handler], ..ScriptConfig::default() }, now);
    let mut rng = fastrand::Rng::with_seed(1);
    Box::new(move |_, message| {
        let Message::Serf(SerfMessage::Query(query)) = message else { return Vec::new() };
        let query = JobQuery { query: query.clone(), received: now };
        scripts.handle_input(ScriptInput::JobQuery(Box::new(query)), now);
        let mut actions = scripts.tick(&[], now, &mut rng);
        if let Some(Action::Start(launch)) = actions.last() {
            let outcome = JobOutcome { output: output_of(&name.to_lossy()).into(), ..JobOutcome::default() };
            scripts.finish_execution(&launch.id, ExecutionEnd { outcome, ..ExecutionEnd::default() }, now);
            actions.extend(scripts.tick(&[], now, &mut rng));
        }
        let mut datagrams = Vec::new();
        for action in actions {
            let Action::Report(JobReport::Response(response)) = action else { continue };
            let JobResponse { key, to, payload, stream_deadline, .. } = response;
            let from = name.clone();
            let kind = ResponseKind::Payload;
            let response =
                QueryResponse { ltime: key.ltime, id: key.id, from, kind, payload, is_relayed: false };
            match stream_deadline {
                Some(_) => drop(thread::spawn(move || send_until_acknowledged(to.addr, response))),
                None => datagrams.push((to.addr, response.into())),
            }
        }
        datagrams
    })
}

#[test]
fn largest_outputs_of_500_members_are_all_reported() {
    // Each fake member has four sockets and a stream.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let directory = Scratch::new("outputs");
    let cluster =
        Cluster::with(Network::claim_exclusive(), 1, |spec, _| spec.settings(&directory, ACCEPT_UNENCRYPTED));
    let agent = &cluster.agents[0];
    let start = |number: u16| {
        let name = format!("m{number:03}");
        let addr = SocketAddr::from((cluster.net.ip(2), 10_000 + number));
        let member = FakeMember::start_with(envelope(KEY), &name, addr, Versions::OURS.to_bytes());
        member.set_handler(run_jobs(NodeName::new(name).unwrap()));
        member
    };
    let members: Vec<FakeMember> = (0..MEMBERS).map(start).collect();
    members[0].join(agent.gossip(), Dialect::Native, members[1..].iter().map(FakeMember::row).collect());
    wait_until(soon(), "all have joined", || match agent.members()?.len() {
        count if count > MEMBERS.into() => Ok(()),
        count => Err(count.to_string()),
    });

    let watch = Watch::start("500 outputs of 64 KiB", &cluster, 1);
    let mut run = command(&serf_ctl());
    run.args(["run", "-format=jsonl", "-timeout=2m", &format!("-rpc-addr={}", agent.rpc())]);
    run.args((0..MEMBERS).map(|number| format!("-node=m{number:03}"))).arg("long");
    let report = run_command(run, Duration::from_secs(180));
    watch.end_bounded();
    let results = report.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let complete = results.filter(|result| result["output"] == output_of(result["name"].as_str().unwrap()));
    assert_eq!((report.code(), complete.count()), (Some(0), MEMBERS.into()), "{}", report.stderr);
    assert_eq!(agent.log_count("Suspect"), 0, "{}", agent.log());
    // Each member needs a moment to stop.
    thread::scope(|scope| members.into_iter().for_each(|member| drop(scope.spawn(move || drop(member)))));
}
