//! Lookups with `getent`, which only the programs of the packages run.

use super::{NSS_MODULE, install_nss_module};
use crate::harness::netns::Hosts;
use crate::harness::notes::skip;
use crate::harness::{Scratch, check_exact_members, serf, soon, wait_until};

/// Creates hosts, unless the program under test loads the modules of the Name Service Switch itself.
fn claim_for_packaged_program(count: u8) -> Option<Hosts> {
    const GLIBC: &[u8] = b"GLIBC_2.";
    if std::fs::read(serf()).unwrap().windows(GLIBC.len()).any(|bytes| bytes == GLIBC) {
        return skip("only the programs of the packages run getent (scripts/test release slow)");
    }
    Hosts::claim(count)
}

/// Like `myhostname`, the module answers for the host's name with an address that the name server would not give.
#[test]
fn agent_does_not_listen_at_a_guessed_address_of_its_host_name() {
    let Some(lan) = claim_for_packaged_program(1) else { return };
    let scratch = Scratch::new("nss-own");
    let with_name = ["unshare", "--uts", "sh", "-c", "hostname web-1.example.test && exec \"$@\"", "sh"];
    let spec = lan.agent("n1", 1).also_run_through(&install_nss_module(&scratch, NSS_MODULE));
    let check =
        |flag: String| spec.clone().also_run_through(&with_name).flag("-check-config").flag(flag).run();
    for flag in ["-bind", "-advertise", "-rpc-addr"] {
        check(format!("{flag}=other.example.test:7000")).expect_success();
        for name in ["web-1.example.test", "WEB-1.example.test."] {
            let why = check(format!("{flag}={name}:7000")).expect_failure();
            assert!(why.contains(&format!("cannot resolve '{name}'")) && why.contains("/etc/hosts"), "{why}");
        }
    }
}

#[test]
fn module_that_hangs_does_not_prevent_a_join_through_another_seed() {
    let Some(lan) = claim_for_packaged_program(2) else { return };
    let scratch = Scratch::new("nss-hangs");
    let code = "#include <unistd.h>\n int _nss_pi_gethostbyname2_r(void) { return pause(); }";
    let first = lan.agent("n1", 1).start();
    let second = lan.agent("n2", 2).also_run_through(&install_nss_module(&scratch, code));
    let second = second.flag("-join=pi.local").join(first.gossip()).start();
    wait_until(soon(), "the other seed has been joined", || {
        check_exact_members(&[&first, &second], &[("n1", "alive"), ("n2", "alive")])
    });
    second.wait_logged(1, "'getent ahosts pi.local' was ended after 15s");
}

/// If the name server is silent, nss-mdns answers only after the resolver's two timeouts of five seconds.
#[test]
fn module_that_needs_ten_seconds_still_finds_a_seed() {
    let Some(lan) = claim_for_packaged_program(2) else { return };
    let scratch = Scratch::new("nss-slow");
    let code = format!("#include <unistd.h>\n{}", NSS_MODULE.replace("*host = ", "sleep(10); *host = "));
    let first = lan.agent("n1", 1).start();
    let second = lan.agent("n2", 2).also_run_through(&install_nss_module(&scratch, &code));
    let second = second.flag("-retry-join=pi.local").flag("-retry-interval=1s").start();
    wait_until(soon(), "the seed has been joined", || {
        check_exact_members(&[&first, &second], &[("n1", "alive"), ("n2", "alive")])
    });
}
