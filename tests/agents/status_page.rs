//! The status page in Chromium.

mod browser;
mod fake_agent;

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{boot, examples};
use crate::harness::{Network, Scratch, Signal, soon, wait_until, within};
use crate::http::{send, start_with_http};
use browser::Browser;
use fake_agent::{FakeAgent, Reply};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// Script that returns what is wrong with the layout: a part that is too wide, or a short tag on several lines.
const LAYOUT_FAULTS: &str = "
    const isBroken = tag => tag.textContent.length < 24 && tag.offsetHeight > 30
    const tooWide = all('html, .card').filter(part => part.scrollWidth > part.clientWidth)
    return [...tooWide, ...all('.tag').filter(isBroken)].map(part => part.innerText)";

/// Script that returns whether the notice about a silent agent is in the window, and not covered.
const IS_NOTICE_IN_SIGHT: &str = "
    const { x, y } = find('#notice').getBoundingClientRect()
    return document.elementFromPoint(x + 5, y + 5) === find('#notice')";

/// Returns the data of a cluster with these members and no concerns.
fn cluster(members: impl IntoIterator<Item = Value>) -> Value {
    json!({
        "me": "n1", "version": "1", "events": [], "timeline": [], "members": Vec::from_iter(members), "attention": [],
        "check_names": ["web"], "checks": {}, "leadership": [],
    })
}

fn member(name: &str, status: &str, tags: &Value) -> Value {
    json!({ "name": name, "addr": "10.0.0.1:7946", "status": status, "since": 5, "tags": tags })
}

fn large_cluster(size: usize) -> Value {
    cluster((0..size).map(|number| {
        let status = if number % 100 == 99 { "failed" } else { "alive" };
        let web = if number % 1000 == 5 { "critical" } else { "passing" };
        member(&format!("n{number}"), status, &json!({ "web": web }))
    }))
}

fn listed_names(browser: &mut Browser) -> Value {
    browser.run("return all('#rows .name').map(it => it.innerText).join()")
}

#[test]
fn page_answers_the_questions_in_order_and_its_rows_filter_the_members() {
    let net = Network::claim();
    let (n1, addr) = start_with_http(&net, "n1", 1);
    let Some(mut browser) = Browser::start() else { return };
    browser.open(&format!("http://{addr}/"));
    browser.expect(&[
        ("headline", "Nothing needs attention"),
        ("sign", "passing"),
        ("attention", ""),
        ("services", ""),
        ("leadership", ""),
        ("map", ""),
    ]);

    n1.ctl(&["tags", "-set=web=passing", "-set=job=active", "-set=state=active"]).expect_success();
    let n2 = net.agent("n2", 2).flag("-check=web=exit 2").tag("job", "standby").tag("state", "active");
    let _n2 = n2.tag("web_port", "!8001,!8002").join(net.gossip(1)).start();
    // This voter declares the tag `job` as an election.
    let scratch = Scratch::new("page-order");
    let n3 = net.agent("n3", 3).settings(&scratch, r#"{"leader": {"job": {"voters": 3}}}"#);
    n3.tag("web", "passing").tag("tier", "critical").join(net.gossip(1)).start().kill();
    // A member whose tags are nearly full publishes its maintenance in this form.
    let _n4 = net.agent("n4", 4).tag("job", "excluded").join(net.gossip(1)).start();
    browser.click("#older");
    let report = browser.expect(&[
        ("title", "n3 failed"),
        ("sign", "critical"),
        ("order", "attention services leadership members log"),
        (
            "concerns",
            "web is critical on n2 (ports 8001, 8002) For the reason, run there: sudo serf status n4 is in maintenance",
        ),
        ("checks", "web 1 of 3 members Critical: n2 (ports 8001, 8002) Host has failed: n3"),
        ("elections", "job n1 n2 In maintenance: n4"),
        ("elections", "n1 became the leader"),
        ("events", "n1 job (none) -> active"),
        ("events", "n3 failed"),
    ]);
    assert_eq!(report["rows"].to_string().matches("web=passing").count(), 1, "the tag of n3 is outdated");
    assert!(!report["elections"].to_string().contains("state"), "an ordinary tag is no election");

    for (row, expected) in [
        ("#concerns li", "n3"),
        ("#concerns li + li", "n2"),
        ("#checks tr + tr td + td", "n3,n2,n1"),
        ("#elections tr", "n3,n2,n1,n4"),
        ("#subject", "n3,n2,n1,n4"),
    ] {
        browser.click(row);
        assert_eq!(listed_names(&mut browser), expected, "{row}");
    }
}

#[test]
fn restarted_agent_shows_its_history_and_only_the_times_that_it_knows() {
    let net = Network::claim();
    let scratch = Scratch::new("page-restart");
    let Some(mut browser) = Browser::start() else { return };
    let addr = SocketAddr::new(net.gossip(1).ip(), 7374);
    let spec = net.agent("n1", 1).flag(format!("-http-addr={addr}"));
    let mut n1 = spec.flag(format!("-snapshot={}/snapshot", scratch.path().display())).start();
    let _n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    net.agent("n3", 3).join(net.gossip(1)).start().kill();
    n1.wait_logged(1, "Member n3 at ");
    n1.stop(Signal::Terminate);
    let _n1 = n1.spec().start();
    browser.open(&format!("http://{addr}/"));
    browser.expect(&[
        ("byline", "1 of 3 members has failed"),
        ("events", "n3 failed"),
        ("events", "n1 agent stopped"),
    ]);
    let with_time = "return all('#rows tr').filter(row => row.querySelector('.since').innerText)
        .map(row => row.querySelector('.name').innerText).join()";
    assert_eq!(browser.run(with_time), "n3,n1");
}

#[test]
fn history_explains_only_the_current_leader() {
    let net = Network::claim();
    let Some(mut browser) = Browser::start() else { return };
    for (leader, expected) in [("n1", true), ("n2", false)] {
        let mut data = cluster(["n1", "n2"].map(|name| member(name, "alive", &json!({}))));
        data["leadership"] =
            json!([{ "name": "vip", "leaders": [leader], "num_leaders": 1, "addresses": [] }]);
        data["timeline"] =
            json!([{ "time": 0, "node": "n1", "kind": "tag", "text": "", "tag": "vip=active" }]);
        let agent = FakeAgent::start(&net, Reply::Data(data));
        browser.open(&agent.url);
        let report = browser.expect(&[("elections", &format!("vip {leader}"))]);
        assert_eq!(report["elections"].to_string().contains("became the leader"), expected, "{leader}");
    }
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
    let Some(mut browser) = Browser::start_through(&hosts.command_prefix(1)) else { return };
    wait_until(within(60), "the host has the address", || machine.try_run("ip address | grep 10.99.0.100"));
    browser.open("http://127.0.0.1:7374/");
    browser.expect(&[
        ("headline", "The pair vip lacks its second host"),
        ("sign", "warning"),
        ("elections", "vip 10.99.0.100 n1 none"),
        ("elections", " ago: "),
    ]);
}

#[test]
fn hostile_names_and_tags_stay_text_also_on_a_narrow_screen() {
    const IMAGE: &str = "<img src=x onerror=document.title='owned'>";
    let net = Network::claim();
    let (n1, addr) = start_with_http(&net, IMAGE, 1);
    let Some(mut browser) = Browser::start() else { return };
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
    browser.open(&format!("http://{addr}/"));
    browser.expect(&[("checks", "<i>web")]);
    browser.click("#checks tr");
    browser.expect(&[
        ("title", "<i>job has no leader"),
        ("concerns", &format!("<i>web is critical on {IMAGE}")),
        ("checks", "__proto__"),
        ("elections", "<i>job"),
        ("subject", "members with <i>web"),
        ("rows", "x=<i>"),
        ("events", IMAGE),
        ("injected", "0 elements"),
    ]);
    for width in [1200, 820, 360] {
        browser.resize(width);
        assert_eq!(browser.run(LAYOUT_FAULTS), json!([]), "{width} pixels");
    }
}

#[test]
fn output_of_checks_is_hidden_in_all_parts_without_an_auth_key() {
    let net = Network::claim();
    let spec = net.agent("n1", 1).flag(format!("-http-addr={}", net.ip(1)));
    let _n1 = spec.flag("-check=db=echo hunter2; exit 2").start();
    let addr = SocketAddr::new(net.ip(1).into(), 7374);
    let Some(mut browser) = Browser::start() else { return };
    browser.open(&format!("http://{addr}/"));
    browser.expect(&[("concerns", "run there: sudo serf status"), ("restricted", "is hidden")]);
    assert!(!send(addr, "GET /status HTTP/1.0\r\n\r\n").contains("hunter2"));
}

#[test]
fn any_wrong_key_leaves_the_form_and_the_right_one_may_have_any_letters() {
    const KEY: &str = "geheim-ä-ключ-à";
    let net = Network::claim();
    let scratch = Scratch::new("page-key");
    let addr = SocketAddr::new(net.ip(1).into(), 7374);
    let settings = json!({ "http_addr": addr, "rpc_auth": KEY }).to_string();
    let _n1 = net.agent("n1", 1).settings(&scratch, &settings).env("SERF_RPC_AUTH", KEY).start();
    let request = format!("GET /metrics HTTP/1.0\r\nAuthorization: Bearer {KEY}\r\n\r\n");
    assert!(send(addr, &request).starts_with("HTTP/1.1 200 "), "curl and Prometheus send UTF-8");

    let Some(mut browser) = Browser::start() else { return };
    browser.open(&format!("http://{addr}/"));
    for wrong in ["secret€", "ключ"] {
        browser.enter_key(wrong);
        browser.expect(&[("trouble", "not correct")]);
        browser.open(&format!("http://{addr}/"));
        browser.expect(&[("trouble", "not correct"), ("key", "Auth key")]);
    }
    // No header can contain this key.
    browser.enter_key("a\0b");
    browser.open(&format!("http://{addr}/"));
    browser.enter_key(KEY);
    browser.expect(&[("rows", "n1"), ("key", ""), ("trouble", "")]);
}

#[test]
fn tags_stay_whole_beside_long_names_and_addresses() {
    let net = Network::claim();
    let tags = json!({ "dc": "east", "role": "web", "zone": "eu-central-1a" });
    let mut members =
        ["n1", "ip-10-0-12-34.ec2.internal", &"w".repeat(100)].map(|it| member(it, "alive", &tags));
    members[2]["addr"] = "[2001:db8:1234:5678:9abc:def0:1234:5678]:7946".into();
    let agent = FakeAgent::start(&net, Reply::Data(cluster(members)));
    let Some(mut browser) = Browser::start() else { return };
    browser.open(&agent.url);
    browser.expect(&[("rows", "dc=east")]);
    for width in [320, 360, 600, 769, 820, 1024, 1089, 1200, 1920] {
        browser.resize(width);
        assert_eq!(browser.run(LAYOUT_FAULTS), json!([]), "{width} pixels");
    }
}

#[test]
fn click_on_a_tag_selects_the_members_with_exactly_that_tag() {
    let net = Network::claim();
    let tags =
        [("role", "web"), ("role", "webcache"), ("old_role", "web"), ("role", "Web"), ("role", "web 2")];
    let members = tags.iter().chain(&tags).zip(1..);
    let members = members.map(|(&(key, value), i)| member(&format!("n{i}"), "alive", &json!({ key: value })));
    let agent = FakeAgent::start(&net, Reply::Data(cluster(members)));
    let Some(mut browser) = Browser::start() else { return };
    browser.open(&agent.url);
    browser.expect(&[("rows", "role=web")]);
    for row in 1..=tags.len() {
        browser.click(&format!("#rows tr:nth-child({row}) .tag"));
        assert_eq!(listed_names(&mut browser), format!("n{row},n{}", row + tags.len()));
        browser.click("#subject");
    }
}

/// Returns the data of a cluster in which all times run, and in which the rows of `n5` change their places.
fn changing_cluster(step: u64) -> Reply {
    let has_failed = |number: u64| number == 5 || number == 2 && step % 2 == 1;
    let mut data = cluster((1..=5).map(|number| {
        let status = if has_failed(number) { "failed" } else { "alive" };
        let mut member =
            member(&format!("n{number}"), status, &json!({ "web": "passing", "x": step.to_string() }));
        member["since"] = (step + number).into();
        member
    }));
    let concern = |number| {
        let message = format!("n{number} failed {step} seconds ago");
        json!({ "kind": "failed-member", "message": message, "advice": format!("prune n{number}") })
    };
    data["attention"] = (1..=5).filter(|number| has_failed(*number)).map(concern).collect();
    let change = json!({ "age": step, "message": "n1 took over" });
    data["leadership"] =
        json!([{ "name": "vip", "leaders": ["n1"], "num_leaders": 1, "addresses": [], "change": change }]);
    Reply::Data(data)
}

#[test]
fn selection_and_focus_survive_refreshes() {
    let net = Network::claim();
    let agent = FakeAgent::start(&net, changing_cluster(0));
    let Some(mut browser) = Browser::start() else { return };
    browser.open(&agent.url);
    browser.expect(&[("concerns", "n5 failed")]);
    for (step, (part, selected, focused, label)) in (1..).zip([
        ("#concerns", "prune n5", "#concerns button", "n5 failed"),
        ("#headline", "seconds ago", "#rows tr:nth-child(2) .name button", "n5"),
        ("#byline", "Serf 1", "#rows .tag:last-of-type", "x="),
        ("#rows", "n2", "#checks button", "web"),
        ("#checks", "Host has failed", "#counts button", "alive"),
        ("#elections", "n1 took over", "#elections button", "vip"),
    ]) {
        browser.run(&format!(
            "find('{focused}').focus()
            const texts = document.createTreeWalker(find('{part}'), NodeFilter.SHOW_TEXT)
            while (!texts.nextNode().data.includes('{selected}'));
            const node = texts.currentNode, start = node.data.indexOf('{selected}')
            getSelection().setBaseAndExtent(node, start, node, start + '{selected}'.length)"
        ));
        agent.set_reply(changing_cluster(step));
        let refreshed = format!("n5 failed {step} seconds ago");
        browser.expect(&[("concerns", &refreshed), ("selection", selected), ("focus", label)]);
        assert_eq!(
            listed_names(&mut browser),
            if step % 2 == 1 { "n2,n5,n1,n3,n4" } else { "n5,n1,n2,n3,n4" }
        );
    }
}

#[test]
fn notice_about_a_frozen_or_stopped_agent_is_always_in_sight() {
    let net = Network::claim();
    let (mut n1, addr) = start_with_http(&net, "n1", 1);
    let Some(mut browser) = Browser::start() else { return };
    browser.resize(360);
    browser.open(&format!("http://{addr}/"));
    browser.expect(&[("rows", "n1"), ("notice", "")]);
    let silence = "No response from this agent since ";
    n1.signal(Signal::Stop);
    browser.expect(&[("headline", silence), ("notice", silence), ("rows", "n1")]);
    n1.signal(Signal::Continue);
    browser.expect(&[("headline", "Nothing needs attention"), ("notice", "")]);
    n1.kill();
    browser.expect(&[("notice", silence)]);
    for position in [0, 1000, 5000] {
        browser.run(&format!("find('main').style.height = '3000px'; scrollTo(0, {position})"));
        assert_eq!(browser.run(IS_NOTICE_IN_SIGHT), true, "at {position}");
    }
}

#[test]
fn page_copes_with_10000_members_on_a_slow_link_and_notices_silence_between_refreshes() {
    let net = Network::claim();
    let mut data = large_cluster(10_000);
    data["attention"] = json!([{ "kind": "failed-member", "message": "Members have failed", "advice": "" }]);
    // The data takes longer than the page waits for a silent agent.
    let agent = FakeAgent::start(&net, Reply::SlowData(data, 12));
    let Some(mut browser) = Browser::start() else { return };
    browser.open(&agent.url);
    browser.expect(&[
        ("byline", "100 of 10,000 members have failed"),
        ("checks", "web 9,890 of 10,000 members Critical: n5, n1005, n2005, n3005, n4005 and 5 more"),
    ]);
    browser.click("#concerns li");
    browser.expect(&[("shown", "100 of 10,000"), ("more", "Show 75 more")]);

    // With its clock stopped, the page never finds that the next refresh is due.
    browser.run("performance.now = () => 0");
    agent.set_reply(Reply::Silence);
    browser.expect(&[("notice", "No response"), ("rows", "n99")]);
    browser.open(&agent.url);
    browser.expect(&[("headline", "This agent does not respond"), ("main", ""), ("notice", "")]);
}

#[test]
fn page_works_behind_the_nginx_of_the_manual() {
    if ["nginx", "openssl"].iter().any(|program| tool(program).is_none()) {
        return;
    }
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    let Some(mut browser) = Browser::start_through(&hosts.command_prefix(1)) else { return };
    machine.write("etc/serf/page.json", r#"{"http_addr": "127.0.0.1"}"#);
    let mut agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    let [password, config] = examples("recipes", "The status page behind a proxy").try_into().unwrap();
    machine.write("etc/nginx/conf.d/serf.conf", &config);
    let password = password.trim().replace("passwd -6", "passwd -6 -stdin");
    machine.run(&format!("echo secret | {{ {password}; }}; service nginx start"));
    browser.open("http://admin:secret@localhost:8009/");
    browser.expect(&[("rows", "n1"), ("key", "")]);

    // The password and the key need the same header.
    machine.write("etc/serf/key.json", r#"{"rpc_auth": "geheim-ä"}"#);
    machine.run("serf reload");
    browser.expect(&[("trouble", "serf help behind a proxy")]);

    // After a reload of nginx, an old worker could still ask for the password.
    machine.run("sed -i /auth_basic/d /etc/nginx/conf.d/serf.conf; nginx -s stop");
    wait_until(soon(), "nginx starts again", || {
        machine.try_run("test ! -e /run/nginx.pid; service nginx start")
    });
    browser.open("http://localhost:8009/");
    browser.enter_key("geheim-ä");
    browser.expect(&[("rows", "n1"), ("key", "")]);

    agent.kill();
    let report = browser.expect(&[("notice", "No response"), ("trouble", "502")]);
    assert_eq!(report["trouble"], "A proxy has replied instead, with status 502.");
}
