//! Seeds from a name server: `srv:NAME`, and names with several addresses. Each virtual host has its own network and
//! `/etc/resolv.conf`, and dnsmasq is the server. Other seeds come from a module of the Name Service Switch.

mod release;

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::{Scratch, check_exact_members, run, show_stderr_after_failure, soon, wait_until};
use std::path::Path;
use std::process::{Child, Stdio};

/// Number of the virtual host that runs the name server.
const SERVER: u8 = 4;
/// Where a second name server is, which does not have these records.
const OTHER_SERVER: u8 = 5;

/// dnsmasq process with the given records. The process is killed on drop.
struct NameServer(Child);

impl NameServer {
    fn start(lan: &Hosts, host: u8, records: &[String]) -> Option<NameServer> {
        let mut command = lan.command(&tool("dnsmasq")?.to_string_lossy(), host);
        command.args([
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--pid-file=",
        ]);
        command.args(["--user=root", "--log-facility=-", "--local=/test/"]).args(records);
        let mut child = command.stderr(Stdio::piped()).spawn().expect("dnsmasq starts");
        show_stderr_after_failure(&mut child);
        Some(NameServer(child))
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn seeds_are_found_by_srv_records_and_by_names_with_many_addresses() {
    let Some(lan) = Hosts::claim(OTHER_SERVER) else { return };
    let address = |name: &str, host| format!("--host-record={name}.example.test,{}", lan.ip(host));
    let service = |name: &str, target: &str, port: u16, priority: u16| {
        format!("--srv-host=_{name}._tcp.example.test,{target}.example.test,{port},{priority},5")
    };
    let mut records = vec![
        // Kubernetes publishes the members of a headless service in this way.
        address("seeds", 1),
        address("seeds", 2),
        address("c", 3),
        service("serf", "c", 7000, 1),
        service("many", "c", 7000, 1),
    ];
    // The additional records exceed the size of a DNS datagram, and their targets do not exist.
    records.extend((0..30).map(|n| service("many", &format!("a-host-that-is-no-more-{n}"), 7000, 2)));
    let Some(_server) = NameServer::start(&lan, SERVER, &records) else { return };

    let Some(_other) = NameServer::start(&lan, OTHER_SERVER, &[]) else { return };

    let scratch = Scratch::new("dns");
    let servers = [SERVER, OTHER_SERVER].map(|host| format!("nameserver {}\n", lan.ip(host))).concat();
    let conf = format!("{servers}search example.test\noptions timeout:2\n");
    let conf = scratch.file("resolv.conf", &conf);
    let mount = ["sh", "-c", "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"", &conf];

    let first = lan.agent("n1", 1).start();
    let second = lan.agent("n2", 2).start();
    let third = lan.agent("n3", 3).flag(format!("-bind={}:7000", lan.ip(3))).start();
    let fourth = lan.agent("n4", 4).also_run_through(&mount).flag("-retry-join=seeds").start();
    let three = [("n1", "alive"), ("n2", "alive"), ("n4", "alive")];
    wait_until(soon(), "both addresses have been joined", || {
        check_exact_members(&[&first, &second, &fourth], &three)
    });

    // Only the SRV record contains the port of the third agent.
    let joined = fourth.ctl(&["join", "srv:_serf._tcp"]);
    assert!(joined.expect_success().contains("contacting 1 nodes"), "{joined}");
    let four = [("n1", "alive"), ("n2", "alive"), ("n3", "alive"), ("n4", "alive")];
    wait_until(soon(), "all agents agree", || {
        check_exact_members(&[&first, &second, &third, &fourth], &four)
    });
    let joined = fourth.ctl(&["join", "srv:_many._tcp.example.test."]);
    assert!(joined.expect_success().contains("contacting 1 nodes"), "{joined}");
    let refused = fourth.ctl(&["join", "srv:none.example.test"]).expect_failure();
    assert!(
        refused.contains("Failed to resolve srv:none.example.test: there are no SRV records"),
        "{refused}"
    );

    // The second server denies the name. A resolver that asks both at once takes its reply now and then.
    for attempt in 0..50 {
        let joined = fourth.ctl(&["join", "seeds"]);
        assert!(joined.expect_success().contains("contacting 2 nodes"), "attempt {attempt}: {joined}");
    }
}

/// Module of the Name Service Switch that resolves every name to 10.99.0.1.
const NSS_MODULE: &str = r#"
    #include <netdb.h>
    #include <nss.h>
    enum nss_status _nss_pi_gethostbyname2_r(const char *name, int family, struct hostent *host) {
        static char address[] = {10, 99, 0, 1}, *addresses[] = {address, 0};
        if (family != AF_INET) return NSS_STATUS_NOTFOUND;
        *host = (struct hostent){"pi.local", addresses + 1, AF_INET, sizeof address, addresses};
        return NSS_STATUS_SUCCESS;
    }"#;

/// Returns the command prefix that runs a program on a host whose name server is down, and that asks this module next.
fn install_nss_module<'a>(scratch: &'a Scratch, code: &str) -> [&'a str; 4] {
    let folder = scratch.path().to_str().unwrap();
    let source = scratch.file("pi.c", code);
    run(Path::new("cc"), ["-shared", "-fPIC", "-o", &format!("{folder}/libnss_pi.so.2"), &source])
        .expect_success();
    scratch.file("nsswitch.conf", "hosts: files pi\n");
    scratch.file("resolv.conf", "nameserver 127.0.0.1\n");
    let script = "for file in nsswitch.conf resolv.conf; do mount --bind $0/$file /etc/$file || exit; done
        LD_LIBRARY_PATH=$0 exec \"$@\"";
    ["sh", "-c", script, folder]
}

/// The programs from the packages, which `scripts/test release agents` runs, cannot load the module themselves.
#[test]
fn names_that_only_an_nss_module_knows_are_resolved() {
    let Some(lan) = Hosts::claim(2) else { return };
    let scratch = Scratch::new("nss");
    let with_module = install_nss_module(&scratch, NSS_MODULE);
    let first = lan.agent("n1", 1).also_run_through(&with_module).flag("-advertise=pi.local").start();
    let second = lan.agent("n2", 2).also_run_through(&with_module).flag("-join=pi.local").start();
    wait_until(soon(), "the seed has been joined", || {
        check_exact_members(&[&first, &second], &[("n1", "alive"), ("n2", "alive")])
    });
}
