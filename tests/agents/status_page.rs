//! The status page in Chromium.
//!
//! The browser gets the page from a small server of the test, which adds a script. That script acts as the user, and
//! reports the text that each part of the page shows.

use crate::harness::netns::Hosts;
use crate::harness::virtual_host::boot;
use crate::harness::{Network, Scratch, wait_until, within};
use crate::http::{installed, send, start_with_http};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};

/// Script that waits for the page, runs `ACTION`, and replaces the page with its report. A hidden part has no text.
const OBSERVER: &str = r#"
const pause = ms => new Promise(done => setTimeout(done, ms))
const find = selector => document.querySelector(selector)
while (find('h1').textContent.startsWith('Loading')) await pause(10)
ACTION
const text = part => part.checkVisibility() ? part.innerText.replace(/\s+/g, ' ').trim() : ''
const report = Object.fromEntries([...document.querySelectorAll('[id]')].map(part => [part.id, text(part)]))
report.title = document.title
report.sign = find('#sign').className
report.order = [...document.querySelectorAll('section')].filter(text).map(part => part.id).join(' ')
report.injected = `${document.querySelectorAll('body img, body i').length} elements`
report.width = document.documentElement.scrollWidth > innerWidth ? 'too wide' : 'fits'
document.body.textContent = `REPORT ${encodeURIComponent(JSON.stringify(report))} END`
"#;

struct Browser {
    program: String,
    /// Text of the page, without the headers that would forbid the observer.
    page: String,
    width: u32,
}

impl Browser {
    fn new(page: String) -> Option<Browser> {
        let program = installed(&["chromium", "chromium-browser", "google-chrome"])?;
        Some(Browser { program, page, width: 1200 })
    }

    /// Opens the page, runs an action of the user, and returns the report. The page gets `responses` for its requests.
    fn observe(&self, responses: Vec<String>, action: &str) -> Value {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let page =
            format!("{}<script type=module>{}</script>", self.page, OBSERVER.replace("ACTION", action));
        std::thread::spawn(move || {
            let mut responses = responses.into_iter();
            for mut stream in listener.incoming().flatten() {
                let mut request = [0; 4096];
                let len = stream.read(&mut request).unwrap_or(0);
                let body = match &request[..len] {
                    request if request.starts_with(b"GET / ") => Some(page.clone()),
                    request if request.starts_with(b"GET /status ") => responses.next(),
                    _ => None,
                };
                if let Some(body) = body {
                    let _ = write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
                }
            }
        });
        let document = self.render(addr);
        let report = document.rsplit_once("REPORT ").and_then(|(_, rest)| rest.split_once(" END"));
        let report: Vec<u8> = percent_encoding::percent_decode_str(report.map_or("", |(it, _)| it)).collect();
        serde_json::from_slice(&report).unwrap_or(Value::Null)
    }

    /// Returns the document at this address after a few seconds.
    fn render(&self, addr: SocketAddr) -> String {
        let profile = Scratch::new("browser");
        let mut browser = Command::new(&self.program);
        browser.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"]);
        browser.args([
            "--disable-component-update",
            "--disable-sync",
            "--virtual-time-budget=5000",
            "--dump-dom",
        ]);
        if rustix::process::geteuid().is_root() {
            // Chromium refuses to start as root without this flag.
            browser.arg("--no-sandbox");
        }
        browser.arg(format!("--window-size={},900", self.width));
        browser.arg(format!("--user-data-dir={}", profile.path().display())).arg(format!("http://{addr}/"));
        String::from_utf8_lossy_owned(browser.stderr(Stdio::null()).output().unwrap().stdout)
    }

    /// Waits until each part contains its text. An empty text stands for a part that is left out.
    #[track_caller]
    fn expect(&self, responses: impl Fn() -> Vec<String>, action: &str, expected: &[(&str, &str)]) -> Value {
        wait_until(within(90), "the page shows the texts", || {
            let report = self.observe(responses(), action);
            let is_shown = |(part, text): &&(&str, &str)| {
                report[part].as_str().is_some_and(|it| it.contains(text) && it.is_empty() == text.is_empty())
            };
            match expected.iter().find(|it| !is_shown(it)) {
                Some(missing) => Err(format!("{missing:?} is missing in {report:#}")),
                None => Ok(report),
            }
        })
    }
}

fn fetch(agent: SocketAddr, path: &str) -> String {
    send(agent, &format!("GET {path} HTTP/1.0\r\n\r\n")).split_once("\r\n\r\n").unwrap().1.into()
}

/// Waits until the agent's data contains all texts, which is quicker than asking the browser, and returns the data.
#[track_caller]
fn wait_for_data(agent: SocketAddr, texts: &[&str]) -> String {
    wait_until(within(60), "the data is complete", || {
        let data = fetch(agent, "/status");
        if texts.iter().all(|text| data.contains(text)) { Ok(data) } else { Err(data) }
    })
}

#[test]
fn page_answers_the_questions_in_order_and_its_rows_filter_the_members() {
    let net = Network::claim();
    let (n1, addr) = start_with_http(&net, "n1", 1);
    let Some(browser) = Browser::new(fetch(addr, "/")) else { return };
    let current = || vec![fetch(addr, "/status")];
    browser.expect(
        current,
        "",
        &[
            ("headline", "Nothing needs attention"),
            ("sign", "passing"),
            ("attention", ""),
            ("services", ""),
            ("leadership", ""),
            ("map", ""),
        ],
    );

    n1.ctl(&["tags", "-set=web=passing", "-set=job=active", "-set=state=active", "-set=y=1", "-set=z=2"])
        .expect_success();
    // If this update were combined with one of n2, the page would show only the names of the tags.
    n1.wait_logged(1, "Received event: member-update");
    let n2 = net.agent("n2", 2).flag("-check=web=exit 2").tag("job", "standby").tag("state", "active");
    let _n2 = n2.join(net.gossip(1)).start();
    // This voter declares the tag `job` as an election.
    let scratch = Scratch::new("page-order");
    let n3 = net.agent("n3", 3).settings(&scratch, r#"{"leader": {"job": {"voters": 3}}}"#);
    n3.tag("web", "passing").tag("tier", "critical").join(net.gossip(1)).start().kill();
    // A member whose tags are nearly full publishes its maintenance in this form.
    let _n4 = net.agent("n4", 4).tag("job", "excluded").join(net.gossip(1)).start();
    wait_for_data(addr, &["n3 failed", "web is critical", "n4 is in maintenance"]);
    let report = browser.expect(
        current,
        "find('#older').click()",
        &[
            ("title", "n3 failed"),
            ("sign", "critical"),
            ("order", "attention services leadership members log"),
            (
                "concerns",
                "web is critical on n2 For the reason, run there: sudo serf status n4 is in maintenance",
            ),
            ("checks", "web 1 of 3 members Critical: n2 Host has failed: n3"),
            ("elections", "job n1 n2 In maintenance: n4"),
            ("elections", "n1 became the leader"),
            ("events", "n1 changed job=active, state=active, web=passing, y=1, …"),
        ],
    );
    assert_eq!(report["rows"].to_string().matches("web=passing").count(), 1, "the tag of n3 is outdated");
    assert!(!report["elections"].to_string().contains("state"), "an ordinary tag is no election");

    let clicks = "const names = () => [...document.querySelectorAll('#rows .name')].map(it => it.innerText).join()
        const seen = []
        for (const row of ['#concerns li', '#concerns li + li', '#checks tr + tr td + td', '#elections tr', '#subject']) {
            find(row).click()
            seen.push(names())
        }
        find('#byline').textContent = seen.join(' | ')";
    browser.expect(current, clicks, &[("byline", "n3 | n2 | n3,n2,n1 | n3,n2,n1,n4 | n3,n2,n1,n4")]);
}

#[test]
fn page_of_half_a_pair_shows_the_concern_and_the_floating_address() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    machine.write(
        "etc/serf/vip.json",
        r#"{"http_addr": "127.0.0.1", "leader": {"vip": {"pair": true, "address": "10.99.0.100/24"}}}"#,
    );
    let _agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    let get = |path: &str| machine.run(&format!("curl -s --noproxy '*' 127.0.0.1:7374{path}"));
    let Some(browser) = Browser::new(get("/")) else { return };
    let current = || vec![get("/status")];
    wait_until(within(60), "the host has the address", || machine.try_run("ip address | grep 10.99.0.100"));
    browser.expect(
        current,
        "",
        &[
            ("headline", "The pair vip lacks its second host"),
            ("sign", "warning"),
            ("elections", "vip 10.99.0.100 n1 none"),
            ("elections", " ago: "),
        ],
    );
}

#[test]
fn hostile_names_and_tags_stay_text_also_on_a_narrow_screen() {
    const IMAGE: &str = "<img src=x onerror=document.title='owned'>";
    let net = Network::claim();
    let (n1, addr) = start_with_http(&net, IMAGE, 1);
    let Some(mut browser) = Browser::new(fetch(addr, "/")) else { return };
    // This name leaves no room to declare the kinds of the tags, so `<i>job` is taken for an election.
    let long = format!("-set={}=passing", "w".repeat(434));
    n1.ctl(&[
        "tags",
        "-set=<i>web=critical",
        "-set=<i>job=failed",
        "-set=__proto__=warning",
        "-set=x=<i>",
        &long,
    ])
    .expect_success();
    let data = wait_for_data(addr, &["has no leader", "member-update"]);
    for width in [1200, 360] {
        browser.width = width;
        let expected = [
            ("title", "<i>job has no leader"),
            ("concerns", &format!("<i>web is critical on {IMAGE}")),
            ("checks", "__proto__"),
            ("elections", "<i>job"),
            ("subject", "members with <i>web"),
            ("rows", "x=<i>"),
            ("events", IMAGE),
            ("injected", "0 elements"),
            ("width", "fits"),
        ];
        browser.expect(|| vec![data.clone()], "find('#checks tr').click()", &expected);
    }
    // The page also works with the headers of the agent.
    assert!(browser.render(addr).contains("<title>&lt;i&gt;job has no leader"));
}

#[test]
fn output_of_checks_is_hidden_in_all_parts_without_an_auth_key() {
    let net = Network::claim();
    let spec = net.agent("n1", 1).flag(format!("-http-addr={}", net.ip(1)));
    let _n1 = spec.flag("-check=db=echo hunter2; exit 2").start();
    let addr = SocketAddr::new(net.ip(1).into(), 7374);
    let Some(browser) = Browser::new(fetch(addr, "/")) else { return };
    let current = || vec![wait_for_data(addr, &["db is critical"])];
    browser.expect(current, "", &[("concerns", "run there: sudo serf status"), ("restricted", "is hidden")]);
    assert!(!current()[0].contains("hunter2"));
}

#[test]
fn page_copes_with_10000_members_and_a_silent_agent() {
    let net = Network::claim();
    let (_n1, addr) = start_with_http(&net, "n1", 1);
    let Some(browser) = Browser::new(fetch(addr, "/")) else { return };
    let member = |number: usize| {
        let status = if number % 100 == 99 { "failed" } else { "alive" };
        let web = if number % 1000 == 5 { "critical" } else { "passing" };
        json!({ "name": format!("n{number}"), "addr": "10.0.0.1:7946", "status": status, "since": 5, "tags": { "web": web } })
    };
    let event =
        json!({ "kind": "member-join", "name": "n2", "names": ["n2", "n3"], "more": 1, "at": 1_795_362_094 });
    let state = |count: usize| {
        json!({
            "me": "n1", "version": "1", "events": [event], "members": (0..count).map(member).collect::<Vec<_>>(),
            "attention": [{ "kind": "failed-member", "message": "Members have failed", "advice": "" }],
            "check_names": ["web"], "checks": {}, "leadership": [],
        })
    };
    let large = state(10_000);
    let expected = [
        ("checks", "web 9,890 of 10,000 members Critical: n5, n1005, n2005, n3005, n4005 and 5 more"),
        ("shown", "100 of 10,000"),
        ("more", "Show 75 more"),
    ];
    browser.expect(|| vec![large.to_string()], "find('#concerns li').click()", &expected);

    let once = || vec![state(100).to_string()];
    browser.expect(once, "", &[("byline", "1 of 100 members has failed"), ("events", "n2 and n3 joined")]);
    browser.expect(
        once,
        "await pause(4000)",
        &[("headline", "No response from this agent since "), ("rows", "n99")],
    );
    browser.expect(Vec::new, "", &[("headline", "This agent does not respond"), ("main", "")]);
}
