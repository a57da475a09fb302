//! The recipe for alerts, as it is printed, on the three hosts of the README. Each test lasts for minutes, because a
//! change is reported only after 30 seconds.

use crate::drills::concerns::Concerns;
use crate::drills::setups::follow_readme;
use crate::drills::site::{CLIENT, Lan, SERVERS, Site};
use crate::drills::troubles::find_trouble;
use crate::harness::peers::tool;
use crate::harness::virtual_host::examples;
use crate::harness::{RunningCommand, check_throughout, serf, soon, wait_until, within};
use std::path::Path;
use std::time::Duration;

/// Time after which a further message would have arrived.
const QUIET_TIME: Duration = Duration::from_secs(40);

/// Web hook that prints each message on one line.
const RECEIVER: &str = "
from http.server import *
class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers['Content-Length'])).decode().replace('\\n', '|'), flush=True)
        self.send_response(200)
        self.end_headers()
    def log_message(*_): pass
server = HTTPServer(('', 80), Hook)
print('listening', flush=True)
server.serve_forever()";

struct Alerts {
    receiver: RunningCommand,
    _watchers: [RunningCommand; 3],
    site: Site,
}

impl Alerts {
    fn start(name: &str) -> Option<Alerts> {
        tool("curl").and(tool("python3")).and(tool("nft"))?;
        let logs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("drills/alerts").join(name);
        let site = Site::build(&SERVERS, Lan::First, &serf(), logs)?;
        follow_readme(&site);
        Concerns::await_healthy(&site);
        let [enter, arguments @ ..] = &site.hosts.command_prefix(CLIENT);
        let arguments = arguments.iter().map(String::as_str).chain(["python3", "-c", RECEIVER]);
        let receiver = RunningCommand::watch(Path::new(enter), &arguments.collect::<Vec<_>>());
        wait_until(soon(), "the web hook listens", || receiver.shows("listening"));
        let recipe = examples("monitoring", "Send alerts: notify people by web hook, chat or mail").remove(0);
        let recipe = recipe.replace("https://ntfy.example.com", &format!("http://{}", site.hosts.ip(CLIENT)));
        let script = format!("export no_proxy='*'\n{recipe}");
        Some(Alerts {
            receiver,
            _watchers: SERVERS.map(|host| site.server(host).start_recipe(&script)),
            site,
        })
    }

    /// Returns for each server a `!` for each alarm, and a `.` for each all-clear.
    fn check(&self, expected: [&str; 3]) -> Result<(), String> {
        let text = self.receiver.text();
        let summary = SERVERS.map(|host| {
            let own = text.lines().filter(|line| line.starts_with(&format!("n{host}: ")));
            own.map(|line| if line.contains("Nothing needs") { '.' } else { '!' }).collect::<String>()
        });
        if summary == expected { Ok(()) } else { Err(format!("{summary:?}:\n{text}")) }
    }

    fn expect_only(&self, expected: [&str; 3]) {
        wait_until(within(150), &format!("the messages are {expected:?}"), || self.check(expected));
        check_throughout(QUIET_TIME, "no further message arrives", || self.check(expected));
    }
}

/// Causes a trouble of the drills on some servers, repairs it, and expects one message for each of the two steps.
fn assert_two_messages(name: &str, victims: &[u8], sign: &str) {
    let Some(alerts) = Alerts::start(name) else { return };
    let trouble = find_trouble(name);
    victims.iter().for_each(|host| (trouble.cause)(&alerts.site, *host));
    alerts.expect_only(["!"; 3]);
    alerts.receiver.shows(sign).unwrap();
    victims.iter().for_each(|host| (trouble.repair)(&alerts.site, *host));
    alerts.expect_only(["!."; 3]);
}

#[test]
fn outage_of_a_check_sends_two_messages() {
    assert_two_messages("check", &[1], "web is critical on n1");
}

#[test]
fn outage_of_a_host_sends_two_messages() {
    assert_two_messages("kill", &[1], "n1 failed");
}

#[test]
fn outage_of_two_voters_sends_two_messages() {
    assert_two_messages("stop", &[1, 2], "vip has no leader");
}

#[test]
fn rolling_restart_sends_no_message_even_if_a_host_is_away_for_longer_than_other_problems_may_last() {
    let Some(alerts) = Alerts::start("restart") else { return };
    for host in SERVERS {
        alerts.site.service(host, "restart");
        wait_until(soon(), "the agent is ready", || alerts.site.server(host).try_run("serf ready -wait=1m"));
    }
    alerts.expect_only([""; 3]);
    // A reboot would end the third watcher too. Its alarm shows that the time for an alarm has passed.
    alerts.site.service(3, "stop");
    alerts.expect_only(["", "", "!"]);
    // The silence proves nothing unless the other watchers still work.
    alerts.site.service(2, "stop");
    wait_until(within(150), "all hosts send an alarm", || alerts.check(["!"; 3]));
}
