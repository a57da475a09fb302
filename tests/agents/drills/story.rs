//! What `serf leader -history` and the logs tell about the moves of the address in a drill.

use super::concerns::repeat_until_ok;
use super::site::{PAIR, Site};
use super::troubles::Trouble;
use serde_json::Value;
use std::time::Duration;

/// Maximum time until a new leader has run `start`, and has logged the change.
const MAX_DELAY: Duration = Duration::from_secs(30);

const HANDED_OVER: &str = "it handed over";
pub(super) const SHUTDOWN: &str = "shut down";
const SILENT: &str = "did not respond";
const EXPIRED: &str = "votes expired";
const CUT_OFF: &str = "reached neither";
const PRIORITY: &str = "lower priority";

/// Parts of the reasons that a step of a drill may result in.
pub(super) struct Reasons {
    /// Reasons of which the two hosts together have to name one.
    pub(super) naming: Vec<&'static str>,
    /// Further reasons that do not contradict the step.
    pub(super) tolerated: Vec<&'static str>,
}

impl Reasons {
    pub(super) fn for_trouble(trouble: &Trouble) -> Reasons {
        let (naming, tolerated): (&[&str], &[&str]) = match trouble.name {
            "power" | "kill" | "pause" => (&[SILENT], &["lost the link"]),
            "stop" | "upgrade" | "no-stop" => (&[SHUTDOWN], &[]),
            "stuck" => (&["stood still"], &[SILENT]),
            "check"
            | "crash"
            | "hang"
            | "no-check"
            | "database"
            | "database-last-resort"
            | "no-process"
            | "no-process-crash" => (&["its check 'web' was critical"], &[]),
            "cable" => (&["lost the link"], &[SILENT]),
            "address" => (&["lost its own address", EXPIRED], &[SILENT]),
            "vlan" | "udp" | "firewall" => {
                (&[SILENT, EXPIRED, "did not reach it", "two leaders"], &[CUT_OFF])
            }
            // A standby runs its `start` only after a restart of the leader.
            "no-start" => (&["'start' failed", SHUTDOWN], &[]),
            "slow-start" => (&[SHUTDOWN], &[]),
            "maintenance" => (&["maintenance"], &[]),
            _ => (&[], &[]),
        };
        Reasons { naming: naming.to_vec(), tolerated: tolerated.to_vec() }
    }

    /// Returns the reasons for a restart or the repair, which the trouble can also cause.
    pub(super) fn or(mut self, reason: &'static str) -> Reasons {
        self.naming.push(reason);
        self
    }

    pub(super) fn for_repair(trouble: &Trouble) -> Reasons {
        Reasons::for_trouble(trouble).or(PRIORITY)
    }
}

/// Checks the history and the log of the new leader after a move, and the log of the former one.
pub(super) fn check_move(site: &Site, former: u8, leader: u8, reasons: &Reasons) -> Result<(), String> {
    repeat_until_ok(MAX_DELAY, || {
        let output = match site.server(leader).try_run("serf leader -history -format=json vip") {
            // The previous release may lack the flag.
            Err(_) if site.server(leader).try_run("serf leader -h 2>&1 | grep -e -history").is_err() => {
                return Ok(());
            }
            output => output?,
        };
        let history: Value = serde_json::from_str(&output).map_err(|why| why.to_string())?;
        let last = history["changes"].as_array().and_then(|changes| changes.last());
        let change = last.filter(|it| it["leader"] == format!("n{leader}"));
        let message =
            change.and_then(|it| it["message"].as_str()).ok_or(format!("n{leader} has: {output}"))?;
        let lines = [leader, former].map(|host| read_last_line(site, host));
        if !lines[0].ends_with(message) {
            return Err(format!("n{leader} has '{message}' in its history, but has logged: {}", lines[0]));
        }
        let has_any = |text: &str, parts: &[&str]| parts.iter().any(|part| text.contains(part));
        let allowed = [&reasons.naming[..], &reasons.tolerated, &[HANDED_OVER, "the first leader"]].concat();
        // A former leader that was killed has logged nothing since it took over.
        let has_logged_end = !lines[1].is_empty()
            && ["took", "led", "was"].iter().all(|verb| !lines[1].contains(&format!("): n{former} {verb} ")));
        let told = &lines[..if has_logged_end { 2 } else { 1 }];
        if !told.iter().all(|line| has_any(line, &allowed)) || !has_any(&told.concat(), &reasons.naming) {
            return Err(format!(
                "the move from n{former} needs one of {:?}, but the logs have {told:?}",
                reasons.naming
            ));
        }
        site.log(&format!("the logs tell: {told:?}"));
        Ok(())
    })
}

/// Checks that a host may have lost its address in a short stall (`serf help busy hosts`), and that it reports
/// the lapse.
pub(super) fn check_lapse(site: &Site, host: u8) -> Result<(), String> {
    if site.servers().eq(PAIR) {
        return Err("a pair has lost its address in a short stall".into());
    }
    let script =
        "serf status | grep '^Lapsed:.*stood still'; serf leader -history vip | grep 'was gone.*stood still'";
    site.server(host).try_run(script).map(drop)
}

/// Returns the last line about a change, which has to name the floating address.
fn read_last_line(site: &Site, host: u8) -> String {
    let address = site.lan.floating_address();
    let log = std::fs::read_to_string(site.logs().join(format!("n{host}.log"))).unwrap_or_default();
    log.lines().rfind(|line| line.contains(&format!("Election 'vip' ({address}/"))).unwrap_or_default().into()
}
