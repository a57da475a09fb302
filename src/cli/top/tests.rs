//! Tests that feed agent updates and key presses into the view, and check the resulting screens.

use super::cluster::AgentUpdate;
use super::keys::Key;
use super::screen::{Screen, TerminalCaps};
use super::view::View;
use crate::model::{Moment, Text};
use crate::rpc::record::{AgentInfo, MemberInfo};
use std::time::Duration;

const CAPS: TerminalCaps = TerminalCaps { colour: true, unicode: true, blocks: true };

struct Session {
    view: View,
    now: Moment,
    size: (usize, usize),
}

impl Session {
    /// Creates a session with three members, connected to the agent `web-1`.
    fn new() -> Session {
        let mut session = Session { view: View::default(), now: Moment::ZERO, size: (80, 24) };
        session.receive(AgentUpdate::Connected);
        let db = MemberInfo { status_age: Some(7_200), ..member("db-1", "alive", "db") };
        session.receive(AgentUpdate::Members(vec![
            db,
            member("web-1", "alive", "web"),
            member("web-2", "left", "web"),
        ]));
        session.receive_stats(
            "agent.name=web-1 serf.health_score=0 serf.event_queue=2 serf.encrypted=true \
             native.resident_bytes=7123456 native.membership_queue=1 runtime.version=1.0.0",
        );
        let trips = [420, 430, 900, 420].map(Duration::from_micros);
        trips
            .into_iter()
            .for_each(|trip| session.receive(AgentUpdate::RoundTrips(vec![("db-1".into(), trip)])));
        session
    }

    fn receive(&mut self, update: AgentUpdate) {
        self.view.cluster.handle_update(update, self.now);
    }

    /// Sends the view an updated member list in which `member` is added or replaced.
    fn receive_member(&mut self, member: MemberInfo) {
        let others = self.view.cluster.peers.values().map(|peer| peer.info.clone());
        let others = others.filter(|other| other.name != member.name);
        let mut list: Vec<MemberInfo> =
            others.map(|other| MemberInfo { status_age: None, ..other }).collect();
        list.push(member);
        self.receive(AgentUpdate::Members(list));
    }

    fn receive_stats(&mut self, entries: &str) {
        self.receive(AgentUpdate::Stats(Box::new(AgentInfo::from_entries(entries))));
    }

    fn receive_log(&mut self, line: &str) {
        self.receive(AgentUpdate::Log(format!("2026/11/22 15:04:05 {line}").into()));
    }

    fn press(&mut self, keys: &str) {
        keys.chars().for_each(|c| assert!(self.view.handle_key(Key::Char(c)), "{c} quits"));
    }

    fn screen(&mut self) -> Screen {
        self.view.draw(self.size, CAPS, self.now)
    }

    fn shows(&mut self, text: &str) -> bool {
        self.screen().lines().join("\n").contains(text)
    }

    /// Returns the names of the members on the screen.
    fn names(&mut self) -> Vec<String> {
        let lines = self.screen().lines();
        let rows = lines.iter().skip(4).take_while(|line| !line.is_empty() && !line.starts_with("Members "));
        rows.filter_map(|line| line.split(' ').next()).map(str::to_string).collect()
    }
}

fn member(name: &str, status: &str, role: &str) -> MemberInfo {
    let tags = [("role".into(), role.into())].into();
    MemberInfo {
        name: name.into(),
        status: status.into(),
        dialect: "native".into(),
        tags,
        ..MemberInfo::default()
    }
}

#[test]
fn members_agent_and_events_are_shown() {
    let mut session = Session::new();
    session.now += Duration::from_secs(5);
    session.receive_member(member("db-1", "failed", "db"));
    for line in [
        "[INFO] serf: EventMemberFailed: db-1 10.0.0.5",
        "[INFO] agent: Received event: member-failed",
        "[INFO] agent: Received event: user-event: deploy",
        "[INFO] agent: Received event: query: load",
        "[DEBUG] memberlist: TCP connection",
        "[WARN] memberlist: slow",
    ] {
        session.receive_log(line);
    }
    session.now += Duration::from_secs(12);
    let lines = session.screen().lines();
    let expected = "\
web-1   3 members   1 failed   1 alive   1 left
encrypted   7.1 MB of memory   Serf 1.0.0
db-1 has failed
MEMBER  STATUS     FOR      RTT           TAGS
db-1    failed     12s                    role=db
web-1   alive              here           role=web
web-2   left                              role=web

15:04:05  failed   db-1 10.0.0.5
15:04:05  event    deploy
15:04:05  query    load
15:04:05  warning  memberlist: slow";
    assert_eq!(lines[..12].join("\n"), expected);
    assert!(lines[12..23].iter().all(String::is_empty));
    assert!(lines[23].starts_with("? help") && lines[23].ends_with("q quit"), "{}", lines[23]);

    session.receive_member(member("db-1", "alive", "db"));
    assert!(
        session.shows("db-1    alive       0s  0.42 ms ▁▁█▁      role=db"),
        "{}",
        session.screen().lines().join("\n")
    );
}

#[test]
fn keys_sort_filter_and_select_members() {
    let mut session = Session::new();
    session.receive_member(member("zoo", "failed", "db"));
    assert_eq!(session.names(), ["zoo", "db-1", "web-1", "web-2"], "by status");
    session.press("s");
    assert_eq!(session.names(), ["db-1", "web-1", "web-2", "zoo"], "by name");
    session.press("r");
    assert_eq!(session.names(), ["zoo", "web-2", "web-1", "db-1"]);
    session.press("rs");
    assert_eq!(session.names(), ["zoo", "db-1", "web-1", "web-2"], "by time");
    session.press("s");
    assert_eq!(session.names(), ["db-1", "web-1", "web-2", "zoo"], "by round trip");

    session.press("/role=DB qs");
    assert!(session.shows("No member matches the filter."));
    (0..3).for_each(|_| assert!(session.view.handle_key(Key::Backspace)));
    assert_eq!(session.names(), ["db-1", "zoo"]);
    for key in [Key::Enter, Key::End, Key::Enter] {
        assert!(session.view.handle_key(key));
    }
    assert!(session.shows("zoo   failed for 0s") && session.shows("tags         role=db"));
    session.press("k");
    assert!(session.shows("db-1   alive for 2h") && session.shows("0.42 ms, recently 0.42 ms to 0.90 ms"));
    assert!(session.view.handle_key(Key::Escape) && session.view.handle_key(Key::Escape));
    assert_eq!(session.names().len(), 4, "without a filter again");
    assert!(!session.view.handle_key(Key::Char('q')));
}

#[test]
fn paused_display_does_not_change_but_reports_lost_connection() {
    let mut session = Session::new();
    session.press(" ");
    session
        .receive(AgentUpdate::Members(vec![member("db-1", "alive", "db"), member("web-1", "alive", "web")]));
    session.receive_log("[INFO] serf: EventMemberReap: web-2");
    session.receive(AgentUpdate::Lost("connection refused".into()));
    assert!(session.shows("PAUSED") && session.shows("web-2") && !session.shows("removed"));
    assert!(session.shows("No connection to the agent, trying again: connection refused"));
    session.press(" ");
    assert!(
        !session.shows("PAUSED") && session.shows("removed  web-2") && session.names() == ["db-1", "web-1"]
    );
    session.receive(AgentUpdate::Connected);
    assert!(session.shows("encrypted") && !session.shows("removed"), "the agent sends its log lines again");
}

#[test]
fn only_lost_messages_count_as_dropped() {
    let mut session = Session::new();
    session.receive_stats("counters.datagrams_sent_total=1");
    session.receive_stats("counters.syslog_lines_dropped_total=5");
    assert!(!session.shows("dropped"));
    session.receive_stats(
        "counters.syslog_lines_dropped_total=5 counters.datagrams_shed_total=2 counters.news_dropped_total=1",
    );
    assert!(session.shows("3 messages dropped"));
}

#[test]
fn unknown_encryption_is_not_shown() {
    let mut session = Session::new();
    session.receive_stats("serf.encrypted=false");
    assert!(session.shows("not encrypted"));
    session.receive_stats("agent.name=web-1");
    assert!(!session.shows("encrypted"));
}

#[test]
fn help_page_fits_into_80_columns() {
    let mut session = Session::new();
    session.press("?");
    assert!(session.shows("q, Ctrl-C   quit") && session.shows("dropped") && !session.shows("…"));
    session.press("x");
    assert!(session.shows("3 members"));
}

#[test]
fn selected_member_of_a_long_list_is_visible() {
    let mut session = Session::new();
    let members = |status| (0..1000).map(move |i| member(&format!("m{i:03}"), status, "web"));
    session.receive(AgentUpdate::Members(members("alive").collect()));
    assert_eq!(session.names().len(), 11);
    assert!(session.shows("Members 1 to 11 of 1000. PageDown and PageUp scroll."));
    for (key, first) in [
        (Key::Down, "m000"),
        (Key::End, "m989"),
        (Key::Up, "m989"),
        (Key::PageUp, "m988"),
        (Key::PageUp, "m978"),
        (Key::Home, "m000"),
        (Key::PageDown, "m000"),
        (Key::Down, "m001"),
        (Key::Escape, "m000"),
        (Key::PageDown, "m010"),
        (Key::Escape, "m000"),
    ] {
        assert!(session.view.handle_key(key));
        assert_eq!(session.names()[0], first, "{key:?}");
    }
    (0..1000).for_each(|i| session.receive_log(&format!("[WARN] {i}")));
    assert!(session.shows("warning  999") && !session.shows("994"));
}

#[test]
fn failing_checks_and_leaders_come_first_in_a_long_list() {
    let mut session = Session::new();
    let tagged = |i| {
        let mut member = member(&format!("m{i:03}"), "alive", "web");
        let (web, primary) = match i {
            100 => ("passing", "active"),
            200 => ("warning", "standby"),
            299 => ("critical", "standby"),
            _ => ("passing", "standby"),
        };
        member.tags.extend([("web".into(), web.into()), ("primary".into(), primary.into())]);
        member
    };
    session.receive(AgentUpdate::Members((0..300).map(tagged).collect()));
    assert_eq!(session.names()[..4], ["m299", "m200", "m100", "m000"]);
    let lines = session.screen().lines();
    assert_eq!(lines[2], "web is critical on m299   web has a warning on m200   m100 leads primary");
    assert!(lines[4].ends_with("web=critical,primary=standby,role=web"), "{}", lines[4]);
    assert!(session.screen().diff(None).contains(";1;31mweb=critical"), "the tag is red");
    session.receive_member(MemberInfo { status: "failed".into(), ..tagged(1) });
    let lines = session.screen().lines();
    assert!(lines[5].starts_with("m001") && lines[5].ends_with("  primary=standby,role=web"), "{lines:#?}");
}

#[test]
fn concerns_get_as_many_rows_as_they_need_up_to_half_of_the_screen() {
    let mut session = Session::new();
    let describe = |number| {
        let message =
            format!("message=The~script~'stop'~of~e{number}~has~failed,~so~this~host~may~act~as~a~leader");
        let fields = ["kind=failed-stop", "key=k", &message, "advice=repair"];
        fields.map(|field| format!("concerns.{number}.{field} ")).concat()
    };
    let failed_stops = |count| (1..=count).map(describe).collect::<String>();
    session.receive_stats(&failed_stops(6));
    for text in ["e1 has failed", "e5 has failed", "e6 has failed", "db-1"] {
        assert!(session.shows(text), "{text}");
    }
    session.receive_stats(&failed_stops(30));
    assert!(session.shows("And 20 more: serf status") && session.shows("db-1"));
}

#[test]
fn wide_screen_shows_the_addresses() {
    let mut session = Session::new();
    let addr = crate::rpc::record::WireAddr([10, 0, 0, 17].into());
    session.receive_member(MemberInfo { addr, ..member("db-1", "alive", "db") });
    assert!(!session.shows("10.0.0"));
    session.size = (120, 24);
    assert!(session.shows("ADDRESS    TAGS") && session.shows("10.0.0.17  role=db"));
}

#[test]
fn long_name_replaces_the_tags() {
    let mut session = Session::new();
    let name = "db-production-003.eu-central-1.compute.internal.example";
    session.receive_member(member(name, "failed", "db"));
    assert!(session.shows(&format!("{name}  failed      0s")), "{}", session.screen().lines().join("\n"));
    assert!(!session.shows("role="));
    session.size = (120, 24);
    assert!(session.shows(&format!("{name}  failed      0s")) && session.shows("role=db"));
}

#[test]
fn hashicorp_agents_are_labelled_in_a_mixed_cluster() {
    let mut session = Session::new();
    let hashicorp = |status| MemberInfo { dialect: "hashicorp".into(), ..member("old", status, "web") };
    session.size = (120, 24);
    assert!(!session.shows("AGENT") && !session.shows("native"));
    session.receive_member(hashicorp("alive"));
    assert!(session.shows("AGENT") && session.shows("  HashiCorp  "));
    session.receive_member(hashicorp("failed"));
    assert!(!session.shows("AGENT"), "the program of a failed member is unknown");
}

#[test]
fn all_screen_sizes_and_hostile_texts_can_be_drawn() {
    let mut session = Session::new();
    let odd = Text::from(&b"\x1b]0;x\x07\xff\xe6\x9d\xb1"[..]);
    let mut named = member("", "nonsense", "\x1b[2J");
    named.name = odd.clone();
    named.status_age = Some(u64::MAX);
    session.receive_member(named.clone());
    session.receive(AgentUpdate::Members(vec![named]));
    session.receive(AgentUpdate::RoundTrips(vec![(odd, Duration::MAX), ("unknown".into(), Duration::ZERO)]));
    for key in [Key::Home, Key::Enter, Key::Char('?'), Key::Enter, Key::Char('/')] {
        for size in [(0, 0), (1, 1), (3, 40), (20, 5), (80, 24), (300, 100)] {
            session.size = size;
            let sent = session.screen().diff(None);
            assert!(
                !sent.contains(['\x07', '\n']) && !sent.contains("\x1b]") && !sent.contains("\x1b[2J"),
                "{sent:?}"
            );
        }
        assert!(session.view.handle_key(key));
    }
}
