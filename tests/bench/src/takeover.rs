//! Measures how long a floating address needs to move away from a host that is cut off, beside keepalived.
//!
//! `scripts/bench` runs this in namespaces with an empty `/run`. The hosts, files and processes end with the
//! namespaces.

use crate::cluster::{Outcome, Program, TIMEOUT};
use crate::scenarios::{Figure, median};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

const HOSTS: [u8; 3] = [1, 2, 3];
const ROUNDS: u32 = 10;
const ADDRESS: &str = "10.99.0.100/32";

/// Runs a shell script, and returns its output.
fn shell(script: &str) -> Outcome<String> {
    let output = Command::new("sh").args(["-ec", script]).output()?;
    if !output.status.success() {
        return Err(format!("'{script}' has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Waits until exactly one of these hosts has the address, and returns that host.
fn wait_for_holder(group: &str, hosts: &[u8]) -> Outcome<u8> {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        let mut holders = Vec::new();
        for host in hosts {
            holders.extend(shell(&format!("ip -n {group}{host} addr"))?.contains(ADDRESS).then_some(*host));
        }
        if let [holder] = holders[..] {
            return Ok(holder);
        }
        thread::sleep(Duration::from_millis(10));
    }
    Err(format!("the group '{group}' has no single holder of the address").into())
}

/// Starts three hosts on a bridge, each with the command that `command_for` returns for its number. Returns the median
/// seconds from cutting off the holder of the address until another host has it.
fn measure_group(group: &str, command_for: impl Fn(u8) -> Outcome<Vec<String>>) -> Outcome<f64> {
    shell(&format!("ip link add {group} up type bridge"))?;
    for host in HOSTS {
        let name = format!("{group}{host}");
        shell(&format!(
            "ip netns add {name}; ip link add {name} up master {group} type veth peer name eth0 netns {name}
             ip -n {name} link set lo up; ip -n {name} link set eth0 up
             ip -n {name} addr add 10.99.0.{host}/24 dev eth0"
        ))?;
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &name]).args(command_for(host)?);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    }
    let mut seconds = Vec::new();
    for round in 0..ROUNDS {
        wait_for_holder(group, &HOSTS)?;
        // Lets the group settle. The growing pause spreads the cuts over the interval of the holder's messages.
        thread::sleep(Duration::from_secs(8) + Duration::from_secs(1) * round / ROUNDS);
        let old = wait_for_holder(group, &HOSTS)?;
        let others: Vec<u8> = HOSTS.into_iter().filter(|host| *host != old).collect();
        shell(&format!("ip link set {group}{old} nomaster"))?;
        let start = Instant::now();
        wait_for_holder(group, &others)?;
        seconds.push(start.elapsed().as_secs_f64());
        shell(&format!("ip link set {group}{old} master {group}"))?;
    }
    Ok(median(seconds))
}

pub fn measure(program: &Program) -> Outcome<Vec<Figure>> {
    let configure = |keys: &str| {
        fs::write("/run/vip.json", format!(r#"{{"leader": {{"vip": {{"voters": 3, {keys}}}}}}}"#))
    };
    configure(&format!(r#""address": "{ADDRESS}""#))?;
    // Release 1.1.0 needs scripts.
    if shell(&format!("'{}' agent -check-config -config-file=/run/vip.json", program.path.display())).is_err()
    {
        let start = format!("ip addr replace {ADDRESS} dev eth0");
        let stop = format!("ip addr del {ADDRESS} dev eth0");
        configure(&format!(r#""interval": "1s", "start": "{start}", "stop": "{stop}""#))?;
    }
    let agent = |host: u8, flags: &str| {
        let line = format!(
            "agent -node=n{host} -bind=10.99.0.{host} -retry-join=10.99.0.1 -config-file=/run/vip.json {flags}"
        );
        let arguments = line.split_whitespace().map(String::from);
        Ok([program.path.display().to_string()].into_iter().chain(arguments).collect())
    };
    let keepalived = |host: u8| {
        let instance = format!("interface eth0\nvirtual_router_id 7\npriority {}", 103 - host);
        let text = format!("vrrp_instance vip {{\n{instance}\nvirtual_ipaddress {{\n{ADDRESS}\n}}\n}}\n");
        fs::write(format!("/run/{host}.conf"), text)?;
        let line = format!("keepalived -n -P -f /run/{host}.conf -p /run/{host}.pid -r /run/{host}.vrrp");
        Ok(line.split(' ').map(String::from).collect())
    };
    let usual = measure_group("usual", |host| agent(host, ""))?;
    let fast = measure_group("fast", |host| agent(host, "-detection-time=1s"))?;
    Ok(vec![
        ("takeover of a floating address among 3 hosts (s)", usual),
        ("takeover with `detection_time` 1s (s)", fast),
        ("takeover with keepalived and its default settings (s)", measure_group("vrrp", keepalived)?),
    ])
}
