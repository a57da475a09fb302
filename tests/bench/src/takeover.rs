//! Measures a floating address: how soon it moves, beside keepalived; which pauses and losses it outlasts; whether two
//! hosts ever have it; and what it costs to hold it.

mod hosts;
mod upkeep;

use crate::cluster::{Outcome, Program};
use crate::scenarios::{Figure, median};
use hosts::{Group, HOSTS, IPV4, IPV6, Network, all_but, shell};
use std::time::{Duration, Instant};
use std::{fs, hint, thread};

const ROUNDS: u32 = 10;
/// Time after a takeover in which the old holder returns to the group.
const SETTLING_TIME: Duration = Duration::from_secs(8);
/// Resolution of the tolerated pause.
const PAUSE_STEP: Duration = Duration::from_millis(100);
const LOSS_TIME: Duration = Duration::from_secs(600);

/// A name for the command line, and the function that measures this part.
type Part = (&'static str, fn(&Program, &Network) -> Outcome<Vec<Figure>>);

const PARTS: [Part; 5] = [
    ("default", measure_default),
    ("stop-times", measure_stop_times),
    ("holders", measure_holders),
    ("loss", measure_loss),
    ("upkeep", upkeep::measure),
];

/// Failure of the host that has the address.
#[derive(Clone, Copy)]
enum Fault {
    Cut,
    Kill,
    Freeze,
}

/// Runs the parts with these names, or all parts if there are no names.
pub fn measure(program: &Program, names: &[String]) -> Outcome<Vec<Figure>> {
    let known = PARTS.map(|(name, _)| name);
    if let Some(unknown) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(format!("takeover has no part '{unknown}'; use one of: {}", known.join(" ")).into());
    }
    let network = Network::build()?;
    let mut figures = Vec::new();
    for (name, measure) in PARTS {
        if names.is_empty() || names.iter().any(|wanted| wanted == name) {
            eprintln!("takeover: {name}");
            figures.extend(measure(program, &network)?);
        }
    }
    Ok(figures)
}

fn measure_default(program: &Program, network: &Network) -> Outcome<Vec<Figure>> {
    let election = format!(r#""address": "{IPV4}""#);
    let usual = measure_takeover(network, &mut start_agents(program, &election, "")?)?;
    let fast = measure_takeover(network, &mut start_agents(program, &election, "-detection-time=1s")?)?;
    let pair = measure_takeover(network, &mut start_pair(program)?)?;
    let keepalived = measure_takeover(network, &mut Group::start(keepalived_command)?)?;
    Ok(vec![
        ("takeover of a floating address among 3 hosts (s)", usual),
        ("takeover with `detection_time` 1s (s)", fast),
        ("takeover in a pair (s)", pair),
        ("for comparison: takeover with keepalived and its default settings (s)", keepalived),
        ("takeover, divided by that of keepalived", usual / keepalived),
        ("takeover with `detection_time` 1s, divided by that of keepalived", fast / keepalived),
        ("takeover in a pair, divided by that of keepalived", pair / keepalived),
    ])
}

fn measure_stop_times(program: &Program, network: &Network) -> Outcome<Vec<Figure>> {
    let measure = |stop_time: &str| {
        measure_times(network, start_agents(program, &format!(r#""address": "{IPV4}"{stop_time}"#), "")?)
    };
    let fast = measure(r#", "stop_time": "0s""#)?;
    let usual = measure("")?;
    let calm = measure(r#", "stop_time": "8s""#)?;
    Ok(vec![
        ("takeover with `stop_time` 0s (s)", fast.takeover),
        ("pause of the other voters without a lapse with `stop_time` 0s (s)", fast.pause),
        ("takeover without `stop_time` (s)", usual.takeover),
        ("pause of the other voters without a lapse without `stop_time` (s)", usual.pause),
        ("takeover with `stop_time` 8s (s)", calm.takeover),
        ("pause of the other voters without a lapse with `stop_time` 8s (s)", calm.pause),
    ])
}

fn measure_holders(program: &Program, network: &Network) -> Outcome<Vec<Figure>> {
    let ipv4_before = network.histories().ipv4.overlap;
    let ipv6_before = network.histories().ipv6.overlap;
    let ipv6_removals_before = network.histories().ipv6.removals;
    let mut group = start_agents(program, &format!(r#""address": ["{IPV4}", "{IPV6}"]"#), "")?;
    for round in 0..ROUNDS {
        for fault in [Fault::Cut, Fault::Kill, Fault::Freeze] {
            force_takeover(network, &mut group, fault, round)?;
        }
    }
    // An overlap counts when it ends.
    thread::sleep(SETTLING_TIME);
    drop(group);
    network.wait_until(|holders| holders.is_empty())?;
    let histories = network.histories();
    if histories.ipv6.removals - ipv6_removals_before < ROUNDS * 3 {
        return Err("the IPv6 address has not moved with the IPv4 address".into());
    }
    Ok(vec![
        (
            "two holders of an IPv4 address in 30 failures (s)",
            (histories.ipv4.overlap - ipv4_before).as_secs_f64(),
        ),
        (
            "two holders of an IPv6 address in 30 failures (s)",
            (histories.ipv6.overlap - ipv6_before).as_secs_f64(),
        ),
    ])
}

fn measure_loss(program: &Program, network: &Network) -> Outcome<Vec<Figure>> {
    let _group = start_agents(program, &format!(r#""address": "{IPV4}""#), "")?;
    settle(network, 0)?;
    let run_nft = |rules: &str| {
        HOSTS.into_iter().try_for_each(|host| shell(&format!("ip netns exec h{host} nft '{rules}'")))
    };
    let before = network.histories().ipv4.removals;
    run_nft(
        "add table inet loss; add chain inet loss input { type filter hook input priority 0; }; \
         add rule inet loss input iifname eth0 numgen random mod 10 == 0 drop",
    )?;
    let end = Instant::now() + LOSS_TIME;
    let cores = thread::available_parallelism()?.get();
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while Instant::now() < end {
                    hint::spin_loop();
                }
            });
        }
    });
    run_nft("delete table inet loss")?;
    let lapses = network.histories().ipv4.removals - before;
    Ok(vec![("lapses in ten minutes with 10 % packet loss and busy cores", lapses.into())])
}

/// Starts agents whose election has these keys.
fn start_agents(program: &Program, keys: &str, flags: &str) -> Outcome<Group> {
    fs::write("/run/vip.json", format!(r#"{{"leader": {{"vip": {{"voters": 3, {keys}}}}}}}"#))?;
    Group::start(|host| Ok(agent_command(program, host, &format!("-config-file=/run/vip.json {flags}"))))
}

/// Starts a pair on the first two hosts. The third host is a member without the election.
fn start_pair(program: &Program) -> Outcome<Group> {
    fs::write("/run/vip.json", format!(r#"{{"leader": {{"vip": {{"pair": true, "address": "{IPV4}"}}}}}}"#))?;
    Group::start(|host| {
        Ok(agent_command(program, host, if host < 3 { "-config-file=/run/vip.json" } else { "" }))
    })
}

fn agent_command(program: &Program, host: u8, flags: &str) -> Vec<String> {
    let line =
        format!("agent -node=n{host} -bind=10.99.0.{host} -retry-join=10.99.0.{} {flags}", host % 3 + 1);
    let arguments = line.split_whitespace().map(String::from);
    [program.path.display().to_string()].into_iter().chain(arguments).collect()
}

fn keepalived_command(host: u8) -> Outcome<Vec<String>> {
    let instance = format!("interface eth0\nvirtual_router_id 7\npriority {}", 103 - host);
    let text = format!("vrrp_instance vip {{\n{instance}\nvirtual_ipaddress {{\n{IPV4}\n}}\n}}\n");
    fs::write(format!("/run/{host}.conf"), text)?;
    let line = format!("keepalived -n -P -f /run/{host}.conf -p /run/{host}.pid -r /run/{host}.vrrp");
    Ok(line.split(' ').map(String::from).collect())
}

/// Lets the group settle, and returns the holder of the address. The time grows with the round, which spreads the
/// faults over the interval of the holder's messages.
fn settle(network: &Network, round: u32) -> Outcome<u8> {
    network.wait_for_holder()?;
    thread::sleep(SETTLING_TIME + Duration::from_secs(1) * round / ROUNDS);
    network.wait_for_holder()
}

/// Makes the holder of the address fail until another host has the address. Returns the time that this has taken.
fn force_takeover(network: &Network, group: &mut Group, fault: Fault, round: u32) -> Outcome<Duration> {
    let old = settle(network, round)?;
    match fault {
        Fault::Cut => shell(&format!("ip link set port{old} nomaster"))?,
        Fault::Kill => group.signal("KILL", &[old])?,
        Fault::Freeze => group.signal("STOP", &[old])?,
    }
    let start = Instant::now();
    let end = network.wait_until(|holders| holders.iter().any(|host| *host != old))?;
    if !matches!(fault, Fault::Cut) {
        // An agent that returns removes its old addresses, which would hide that the kernel has kept them.
        thread::sleep(Duration::from_secs(2));
    }
    match fault {
        Fault::Cut => shell(&format!("ip link set port{old} master switch"))?,
        Fault::Kill => group.restart(old)?,
        Fault::Freeze => group.signal("CONT", &[old])?,
    }
    Ok(end - start)
}

/// Returns the median seconds from cutting off the holder of the address until another host has it.
fn measure_takeover(network: &Network, group: &mut Group) -> Outcome<f64> {
    let seconds = |round| Ok(force_takeover(network, group, Fault::Cut, round)?.as_secs_f64());
    Ok(median((0..ROUNDS).map(seconds).collect::<Outcome<_>>()?))
}

/// The two times between which `stop_time` chooses, in seconds.
struct Times {
    takeover: f64,
    pause: f64,
}

fn measure_times(network: &Network, mut group: Group) -> Outcome<Times> {
    let takeover = measure_takeover(network, &mut group)?;
    Ok(Times { takeover, pause: measure_pause(network, &group)?.as_secs_f64() })
}

/// Returns the longest pause of the other voters that the address outlasts [`ROUNDS`] times in a row.
fn measure_pause(network: &Network, group: &Group) -> Outcome<Duration> {
    // The search begins with a pause that lasts until the address lapses.
    let others = all_but(settle(network, 0)?);
    group.signal("STOP", &others)?;
    let start = Instant::now();
    let until_lapse = network.wait_until(|holders| holders.is_empty())? - start;
    group.signal("CONT", &others)?;
    let mut pause = PAUSE_STEP * until_lapse.div_duration_f64(PAUSE_STEP) as u32;
    while !pause.is_zero() && !outlasts_pauses(network, group, pause)? {
        pause -= PAUSE_STEP;
    }
    Ok(pause)
}

fn outlasts_pauses(network: &Network, group: &Group, pause: Duration) -> Outcome<bool> {
    let others = all_but(settle(network, 0)?);
    let before = network.histories().ipv4.removals;
    for round in 0..ROUNDS {
        group.signal("STOP", &others)?;
        thread::sleep(pause);
        group.signal("CONT", &others)?;
        // The growing time spreads the pauses over the interval of the votes.
        thread::sleep(Duration::from_secs(3) + Duration::from_millis(500) * round / ROUNDS);
        if network.histories().ipv4.removals != before {
            return Ok(false);
        }
    }
    Ok(true)
}
