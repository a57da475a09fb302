//! Discovery by multicast DNS, on virtual hosts.

use crate::harness::netns::Hosts;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, Network, check_exact_members, check_throughout, poll_until, run_command, soon, wait_until, within,
};
use std::io::Read;
use std::process::Stdio;
use std::time::Duration;

#[test]
fn agents_only_discover_members_of_the_same_cluster_name() {
    let Some(lan) = Hosts::claim(4) else { return };
    let home = |name: &str, host| lan.agent(name, host).flag("-discover=home--of-all-who-live-here-");
    let first = home("n1", 1).start();
    let second = home("n2", 2).start();
    let other = lan.agent("other", 3).flag("-discover=office").start();
    let both = [("n1", "alive"), ("n2", "alive")];
    wait_until(within(30), "the two agents discover each other", || {
        check_exact_members(&[&first, &second], &both)
    });
    first.wait_logged(1, "mDNS cluster: home");

    // A third agent that starts later is found as well. It is restricted to one interface and to IPv4.
    let third = home("n3", 4).flag("-mdns-iface=eth0").flag("-mdns-disable-ipv6").start();
    let all = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(within(30), "the third agent is discovered", || {
        check_exact_members(&[&first, &second, &third], &all)
    });
    wait_until(soon(), "the discovery is logged", || {
        let logs = [&first, &second, &third].map(Agent::log).concat();
        match (logs.contains("agent.mdns: Discovered"), logs.contains("agent.mdns: Joined 1 hosts")) {
            (true, true) => Ok(()),
            seen => Err(format!("{seen:?}")),
        }
    });
    for agent in [&first, &second, &third] {
        let own_address = format!("joining: {}", agent.gossip());
        assert_eq!(agent.log_count(&own_address), 0, "{} joined itself", agent.name());
    }
    check_throughout(Duration::from_secs(2), "the agent of the other cluster is not discovered", || {
        check_exact_members(&[&other], &[("other", "alive")])
    });
}

/// Service managers often restrict a service to IPv4, IPv6 and Unix sockets.
#[test]
fn agent_without_netlink_access_is_discovered() {
    // Simulates the setting `RestrictAddressFamilies=` of systemd with a seccomp filter: `socket()` fails for
    // AF_NETLINK (16).
    const WITHOUT_NETLINK: &str = "\
import ctypes, os, struct, sys
SOCKET = {'x86_64': 41, 'aarch64': 198}[os.uname().machine]
rules = [(0x20, 0, 0, 0), (0x15, 0, 3, SOCKET), (0x20, 0, 0, 16), (0x15, 0, 1, 16), (0x06, 0, 0, 0x50000 + 97), (0x06, 0, 0, 0x7fff0000)]
code = ctypes.create_string_buffer(b''.join(struct.pack('HBBI', *rule) for rule in rules))
program = struct.pack('HxxxxxxP', len(rules), ctypes.addressof(code))
prctl = ctypes.CDLL(None, use_errno=True).prctl
assert prctl(38, 1, 0, 0, 0) == 0 and prctl(22, 2, program, 0, 0) == 0, os.strerror(ctypes.get_errno())
os.execv(sys.argv[1], sys.argv[1:])";
    let Some(lan) = Hosts::claim(2) else { return };
    let home = |name: &str, host| lan.agent(name, host).flag("-discover=home");
    let restricted = home("n1", 1).also_run_through(&["python3", "-c", WITHOUT_NETLINK]);
    let unknown = restricted.clone().flag("-mdns-iface=eth0").run();
    assert!(unknown.expect_failure().contains("AF_NETLINK"), "{unknown}");
    let agents = [restricted.start(), home("n2", 2).start()];
    wait_until(within(30), "the agents discover each other", || {
        check_exact_members(&[&agents[0], &agents[1]], &[("n1", "alive"), ("n2", "alive")])
    });
}

/// Rust agents and HashiCorp's agents announce and search for the same service.
#[test]
fn rust_and_hashicorp_agents_discover_each_other() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let Some(lan) = Hosts::claim(2) else { return };
    let both = [("ours", "alive"), ("theirs", "alive")];
    // The second agent finds the first one. HashiCorp's agent searches when it starts and then once a minute, so both
    // orders are tested.
    for ours_first in [true, false] {
        let ours = lan.agent("ours", 1).flag("-discover=mixed");
        let other = lan.agent("theirs", 2).program(&hashicorp).flag("-discover=mixed");
        let (first, second) = if ours_first { (ours, other) } else { (other, ours) };
        let first = first.start();
        let second = second.start();
        wait_until(within(120), "the agents discover each other", || {
            check_exact_members(&[&first, &second], &both)
        });
    }
}

/// Holds port 5353 of IPv4 with many sockets, as avahi and agents of other clusters do, until its standard
/// input ends.
const OTHER_PROGRAMS: &str = "\
import socket, sys
sockets = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(32)]
for s in sockets:
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    s.bind(('', 5353))
print('ready', flush=True)
sys.stdin.read()";

/// HashiCorp's agents reply to the port that a query comes from, and of all sockets at port 5353 one gets the reply.
#[test]
fn hashicorps_agents_are_found_beside_other_programs_that_use_multicast_dns() {
    let Some(theirs) = hashicorp_serf() else { return };
    let Some(lan) = Hosts::claim(2) else { return };
    let theirs = lan.agent("theirs", 1).program(&theirs).flag("-discover=beside").start();
    // It looks for others when it starts, for a second, and then each minute. Between these times only ours can do so.
    poll_until(Duration::from_secs(3), || false);
    let mut others = lan.command("python3", 2);
    let mut others =
        others.args(["-c", OTHER_PROGRAMS]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = others.stdout.take().unwrap();
    output.read_exact(&mut [0; "ready\n".len()]).unwrap();
    let ours = lan.agent("ours", 2).flag("-discover=beside").flag("-mdns-disable-ipv6").start();
    wait_until(within(30), "ours found theirs", || {
        check_exact_members(&[&ours, &theirs], &[("ours", "alive"), ("theirs", "alive")])
    });
    drop(others.stdin.take());
    others.wait().unwrap();
}

/// Asks 40 times within 2 s from port 5353, then once from a port of its own. Prints the number of multicast replies,
/// the number of these that are less than a second apart, and the number of replies to the own port, with the id of the
/// query.
const CLIENT: &str = "\
import socket, struct, sys, time
me = sys.argv[1]
group = ('224.0.0.251', 5353)
def client(port):
    s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    s.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(me))
    s.bind(('', port))
    return s
name = b''.join(bytes([len(l)]) + l for l in [b'_serf_rules', b'_tcp', b'local', b''])
query = lambda id: struct.pack('>6H', id, 0, 1, 0, 0, 0) + name + struct.pack('>2H', 12, 1)
shared, own = client(5353), client(0)
shared.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group[0]) + socket.inet_aton(me))
def replies(s, until):
    while (left := until - time.monotonic()) > 0:
        s.settimeout(left)
        try: message, sender = s.recvfrom(9000)
        except TimeoutError: return
        if message[2] & 0x80 and sender[0] != me: yield message, time.monotonic()
times = []
for _ in range(40):
    shared.sendto(query(0), group)
    times += [at for _, at in replies(shared, time.monotonic() + 0.05)]
times += [at for _, at in replies(shared, time.monotonic() + 1.5)]
own.sendto(query(4660), group)
ids = [message[:2] for message, _ in replies(own, time.monotonic() + 1)]
after = len(list(replies(shared, time.monotonic() + 0.1)))
close = sum(b - a < 0.9 for a, b in zip(times, times[1:]))
print(len(times) >= 2, close, ids == [b'\\x12\\x34'], after)";

/// RFC 6762, sections 6 and 6.7.
#[test]
fn replies_go_to_the_network_once_a_second_and_to_clients_that_ask_once_alone() {
    let Some(lan) = Hosts::claim(2) else { return };
    let agent = lan.agent("n1", 1).flag("-discover=rules").start();
    agent.wait_logged(1, "mDNS cluster: rules");
    let mut client = lan.command("python3", 2);
    client.args(["-c", CLIENT, &lan.ip(2).to_string()]);
    let replies = run_command(client, Duration::from_secs(20));
    assert_eq!(replies.expect_success(), "True 0 True 0\n", "{replies}");
}

#[test]
fn invalid_mdns_settings_prevent_the_start() {
    let net = Network::claim();
    for (flags, text) in [
        (&["-mdns-iface=lo"][..], "mDNS interface specified without enabling mDNS discovery"),
        (&["-discover=home", "-mdns-iface=nosuch0"], "Invalid mDNS network interface"),
        (&["-discover=home", "-mdns-disable-ipv4", "-mdns-disable-ipv6"], "both IPv4 and IPv6 are disabled"),
        (&["-discover=a..b"], "the cluster name 'a..b'"),
    ] {
        let spec = flags.iter().fold(net.agent("n", 1), |spec, flag| spec.flag(*flag));
        let result = spec.run();
        assert_eq!(result.code(), Some(1), "{result}");
        assert!(result.expect_failure().contains(text), "{result}");
    }
}
