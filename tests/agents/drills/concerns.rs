//! Concerns that `serf status` reports during a drill, and their metrics.

use super::site::{Lan, METRICS_ADDR, Site};
use crate::harness::{soon, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Maximum time until a trouble or its repair shows. Blocked TCP takes longest, because a host notices it only when it
/// picks the victim for a sync, which has a chance of one half in 30 seconds.
pub(super) const MAX_NOTICE_TIME: Duration = Duration::from_secs(300);

/// Messages of the concerns of all servers together. A warning about the setup moves with the leader, so it does not
/// matter which server reports a concern.
pub(super) struct Concerns(BTreeSet<String>);

impl Concerns {
    /// Asks all servers. Returns an error if one of them does not respond.
    pub(super) fn read(site: &Site) -> Result<Concerns, String> {
        let mut all = BTreeSet::new();
        for host in site.servers() {
            all.extend(read_messages(site, host)?);
        }
        Ok(Concerns(all))
    }

    /// Waits until the servers have no concern. Where ARP is filtered, they have to warn of that instead.
    pub(super) fn await_healthy(site: &Site) -> Concerns {
        let expected: &[&str] =
            if site.lan == Lan::Filtered { &["the candidates cannot verify"] } else { &[] };
        wait_until(soon(), &format!("the concerns are {expected:?}"), || {
            let Concerns(found) = Concerns::read(site)?;
            let is_expected = found.len() == expected.len()
                && found.iter().zip(expected).all(|(text, part)| text.contains(part));
            if is_expected { Ok(Concerns(found)) } else { Err(format!("{found:?}")) }
        })
    }

    /// Waits until a running server reports a concern that is not among these, and that contains one of the `signs`.
    /// In a sign, `HOST` stands for the name of the victim. The metrics of that server have to show all its concerns.
    pub(super) fn await_new(
        &self,
        site: &Site,
        victim: u8,
        signs: &[&str],
        limit: Duration,
    ) -> Result<(), String> {
        let signs: Vec<_> = signs.iter().map(|sign| sign.replace("HOST", &format!("n{victim}"))).collect();
        // The victim is asked last, because its agent may hang.
        let hosts = site.servers().filter(|host| *host != victim).chain([victim]);
        repeat_until_ok(limit, || {
            let mut others = Vec::new();
            for host in hosts.clone() {
                for message in read_messages(site, host).unwrap_or_default().difference(&self.0) {
                    if signs.iter().any(|sign| message.contains(sign)) {
                        site.log(&format!("n{host} reports: {message}"));
                        return compare_metrics(site, host);
                    }
                    others.push(message.clone());
                }
            }
            Err(format!("no new concern contains one of {signs:?}; the new ones are {others:?}"))
        })
    }

    /// Waits until the servers report exactly these concerns.
    pub(super) fn await_same(&self, site: &Site, limit: Duration) -> Result<(), String> {
        repeat_until_ok(limit, || match Concerns::read(site)?.0 {
            now if now == self.0 => Ok(()),
            now => Err(format!("the concerns were {:?}, but after the repair they are {now:?}", self.0)),
        })
    }
}

fn read_messages(site: &Site, host: u8) -> Result<BTreeSet<String>, String> {
    Ok(read_field(site, host, "message")?.into_iter().collect())
}

/// Returns a field of each concern of a server.
fn read_field(site: &Site, host: u8, field: &str) -> Result<Vec<String>, String> {
    let output = site.server(host).try_run("serf status -format=json || true")?;
    let report: Value = serde_json::from_str(&output).map_err(|_| format!("n{host} gives no report"))?;
    let concerns = report["attention"].as_array().expect("a report has concerns");
    Ok(concerns.iter().map(|concern| concern[field].as_str().expect("it is a text").into()).collect())
}

/// Checks that a server has concerns, and that its metrics count the same number of each kind as `serf status`. They
/// must not count a shutdown, or the spare voter that it costs, because no drill lasts for ten minutes.
fn compare_metrics(site: &Site, host: u8) -> Result<(), String> {
    let mut kinds = read_field(site, host, "kind")?;
    let has_concerns = !kinds.is_empty();
    if kinds.iter().any(|kind| kind == "stopped-member") {
        kinds.retain(|kind| kind != "stopped-member" && kind != "no-spare-voter");
    }
    let to_line =
        |kind| format!("serf_concerns{{kind=\"{kind}\"}} {}", kinds.iter().filter(|it| *it == kind).count());
    let expected: BTreeSet<String> = kinds.iter().map(to_line).collect();
    let metrics = site.server(host).try_run(&format!("curl -fsS --noproxy '*' {METRICS_ADDR}/metrics"))?;
    let lines = metrics.lines().filter(|line| line.starts_with("serf_concerns") && !line.ends_with(" 0"));
    match lines.map(String::from).collect::<BTreeSet<_>>() {
        found if found == expected && has_concerns => Ok(()),
        found => Err(format!("n{host} has the concerns {kinds:?}, but the metrics {found:?}")),
    }
}

pub(super) fn repeat_until_ok(limit: Duration, check: impl Fn() -> Result<(), String>) -> Result<(), String> {
    let start = Instant::now();
    loop {
        match check() {
            Err(_) if start.elapsed() < limit => sleep(Duration::from_secs(1)),
            result => return result,
        }
    }
}
