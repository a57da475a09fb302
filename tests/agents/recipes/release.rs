//! Recipes that wait for a fixed time, which is only sufficient on a quiet machine.

use super::{deploy_good_and_bad_version, with_web_servers};
use crate::harness::netns::Hosts;
use crate::harness::notes::note;
use crate::harness::{soon, wait_until};

/// Sends requests to haproxy until `/run/stop` exists, and writes each response or error to `/run/responses`.
const CLIENT: &str = "import os, time, urllib.request
with open('/run/responses', 'w', buffering=1) as log:
    while not os.path.exists('/run/stop'):
        try: print(urllib.request.urlopen('http://127.0.0.1:8080/name', timeout=20).read().decode(), file=log)
        except Exception as error: print('lost:', error, file=log)
        time.sleep(0.01)
";

#[test]
fn deploy_behind_haproxy_loses_no_request() {
    with_web_servers(Hosts::claim_exclusive, |balancer| {
        balancer.write("etc/client.py", CLIENT);
        let client = balancer.start_recipe("python3 /etc/client.py; echo ended");
        wait_until(soon(), "the client runs", || balancer.try_run("grep -q v1 /run/responses"));
        deploy_good_and_bad_version(balancer);
        balancer.run("touch /run/stop");
        wait_until(soon(), "the client ends", || client.shows("ended"));
        let counts = balancer.run("sort /run/responses | uniq -c");
        note(&format!("responses during the deploys: {counts}"));
        assert_eq!(balancer.run("sort -u /run/responses"), "v1\nv2\n", "{counts}");
    });
}
