//! Tests of the order in which different handlers run. Each row of a table is a scenario (`Story`) in virtual time.

use super::*;
use crate::membership::tests::{TestMember, name};
use crate::model::{MemberEventKind, MemberEvents, QueryEvent, QueryKey, Tags};
use crate::runs::payload::JobKind;

/// Virtual time at which every scenario ends.
const END: Duration = Duration::from_secs(200);

/// Test scenario with fake handlers. The command of a handler consists of a name and a run time in seconds, as in `add
/// 2`.
struct Story {
    bench: Bench,
    /// Scripts that run, each with the time of its end.
    running: Vec<(ScriptId, Moment)>,
    /// Time until which no process can be created.
    shortage_ends: Moment,
    /// Scripts that have started, each as `TIME NAME EVENT`.
    log: Vec<String>,
    /// Drain notices, each as `TIME MEMBER`.
    notices: Vec<String>,
    /// Departures that were reported to the snapshot as handled, each as `TIME MEMBER`.
    settled: Vec<String>,
    /// Number of queries that were answered or declined.
    num_responses: usize,
    num_runs: u32,
}

pub(super) fn parse_handlers(text: &str) -> Vec<EventScript> {
    let parse = |handler: &str| {
        let (filters, script) = handler.split_once('=').unwrap();
        let parse_filter = |filter: &str| match filter.split_once(':') {
            _ if filter == "*" => EventFilter::All,
            Some(("user", name)) => EventFilter::User(Some(name.into())),
            Some((_, name)) => EventFilter::Query(Some(name.into())),
            None => EventFilter::Member(member_event_kind(filter)),
        };
        EventScript { filters: filters.split(',').map(parse_filter).collect(), script: script.into() }
    };
    text.split("; ").map(parse).collect()
}

fn member_event_kind(short_name: &str) -> MemberEventKind {
    MemberEventKind::from_name(format!("member-{short_name}").as_bytes()).unwrap()
}

pub(super) fn member_event(kind: MemberEventKind, about: &str, tag: &str) -> Event {
    let mut member = TestMember::alone().members.local_row().to_member();
    member.name = name(if about.is_empty() { "a" } else { about });
    member.meta = Tags::from_pairs([tag]).unwrap().encode().unwrap().into();
    Event::Members(MemberEvents { kind, members: vec![member] })
}

pub(super) fn query(query_name: &str, deadline: Moment) -> QueryEvent {
    let key = QueryKey { ltime: LamportTime(1), id: 4 };
    QueryEvent { key, sender: name("a"), name: query_name.into(), payload: Vec::new(), deadline }
}

impl Story {
    /// Plays steps such as `0 join, 1 leave:b, 1.5 user:x`. A member event without a name is about the member `a`.
    fn play(handlers: &str, steps: &str) -> Story {
        let bench = Bench::new(|config| config.handlers = parse_handlers(handlers));
        let mut story = Story {
            bench,
            running: Vec::new(),
            shortage_ends: Moment::ZERO,
            log: Vec::new(),
            notices: Vec::new(),
            settled: Vec::new(),
            num_responses: 0,
            num_runs: 0,
        };
        for (time, step) in steps.split(", ").map(|step| step.split_once(' ').unwrap()) {
            story.run_until(Moment::ZERO + Duration::from_secs_f64(time.parse().unwrap()));
            story.apply(step);
        }
        story.run_until(Moment::ZERO + END);
        story
    }

    fn apply(&mut self, step: &str) {
        let now = self.bench.now;
        let query = |query_name: &str| query(query_name, now + S(100));
        let event = match step.split_once(':').unwrap_or((step, "")) {
            ("exit", _) => return self.bench.scripts.begin_exit(now),
            ("snapshot", _) => {
                return self.bench.scripts.restore_events(name("me"), StoredEvents::default(), now);
            }
            ("shortage", seconds) => return self.shortage_ends = now + S(seconds.parse().unwrap()),
            ("reload", handlers) => return self.bench.reload(|it| it.handlers = parse_handlers(handlers)),
            ("run", name) => {
                self.num_runs += 1;
                let request = self.bench.build_request(JobKind::Script(name.into()), S(100));
                return self.bench.submit(4 * self.num_runs, request);
            }
            ("user", name) => user_event(name, 0),
            ("query", name) => Event::Query(query(name)),
            ("drained-join", about) => member_event(MemberEventKind::Join, about, "web=drained"),
            ("drain", about) => member_event(MemberEventKind::Update, about, "web=drained"),
            (kind, about) => member_event(member_event_kind(kind), about, "web=passing"),
        };
        self.bench.scripts.handle_input(ScriptInput::Event(Arc::new(event)), now);
    }

    /// Runs the scenario until `end`. The state machine is ticked only at its own deadlines and when a script ends, so
    /// a missing deadline shows up as a late start in the log.
    fn run_until(&mut self, end: Moment) {
        while self.bench.now < end {
            let Bench { scripts, now, .. } = &mut self.bench;
            for (id, _) in self.running.extract_if(.., |(_, ends)| *ends <= *now) {
                scripts.finish_execution(&id, ExecutionEnd::default(), *now);
            }
            for action in scripts.tick(&[], *now, &mut Rng::with_seed(1)) {
                match action {
                    Action::Start(launch) => self.start(launch),
                    Action::Respond(..) => self.num_responses += 1,
                    Action::Report(JobReport::UnhandledDrains(members)) => {
                        let time = self.bench.now.since_start().as_secs_f64();
                        self.notices.extend(members.iter().map(|member| format!("{time:.1} {member}")));
                    }
                    _ => {}
                }
            }
            let Bench { scripts, now, .. } = &mut self.bench;
            for report in scripts.take_progress(Moment::NEVER) {
                if let EventProgress::Settled(events) = report {
                    self.settled.push(format!(
                        "{} {}",
                        now.since_start().as_secs_f64(),
                        events.members[0].name
                    ));
                }
            }
            let next = self.running.iter().map(|(_, ends)| *ends).fold(scripts.next_deadline(), Moment::min);
            *now = next.clamp(*now, end);
        }
    }

    fn start(&mut self, Launch { id, command, event, .. }: Launch) {
        let Bench { scripts, now, .. } = &mut self.bench;
        if *now < self.shortage_ends {
            let error = StartError { kind: StartErrorKind::Temporary, message: "no process".into() };
            return scripts.fail_start(&id, error, *now);
        }
        let event = match event.as_deref().unwrap() {
            Event::Members(events) => events.kind.as_str().replace("member-", ""),
            Event::User(event) => event.name.to_string(),
            Event::Query(query) => query.name.to_string(),
        };
        let command = command.to_string();
        let (script, seconds) = command.split_once(' ').unwrap();
        self.log.push(format!("{} {script} {event}", now.since_start().as_secs_f64()));
        scripts.confirm_launch(&id, Duration::ZERO);
        self.running.push((id, *now + Duration::from_secs_f64(seconds.parse().unwrap())));
    }
}

/// Plays each row, which consists of the handlers, the steps and the expected log, and asserts that the log matches.
#[track_caller]
fn assert_stories(stories: &[[&str; 3]]) {
    for [handlers, steps, expected] in stories {
        assert_eq!(Story::play(handlers, steps).log.join(", "), *expected, "{handlers}: {steps}");
    }
}

#[test]
fn member_events_run_one_at_a_time_and_in_order() {
    assert_stories(&[
        ["join=add 1; leave=rm 5", "0 leave, 1 leave, 2 join", "0 rm leave, 5 rm leave, 10 add join"],
        ["join=add 1; leave=rm 5", "0 join, 0 leave, 0 join", "0 add join, 1 rm leave, 6 add join"],
        // The earlier event waits behind a user event, a query or a job of its own handler.
        [
            "join=add 1; *=all 5",
            "0 user:a, 1 leave, 2 join",
            "0 all a, 5 all leave, 10 add join, 11 all join",
        ],
        ["join=add 1; leave,query:q=rm 5", "0 query:q, 1 leave, 2 join", "0 rm q, 5 rm leave, 10 add join"],
        ["join=add 1; leave,query:q=rm 5", "0 run:q, 1 leave, 2 join", "0 rm q, 5 rm leave, 10 add join"],
        // A reload replaces a handler whose script runs.
        ["leave=old 5", "0 leave, 1 reload:leave=new 1, 2 leave", "0 old leave, 5 new leave"],
        ["user:x=old 50", "0 user:x, 0 user:x, 1 reload:user:x=new 1", "0 old x, 30 new x"],
        ["query:q=old 999", "0 query:q, 1 reload:query:q=new 1, 2 run:q", "0 old q, 30 new q"],
        ["query:q=old 9", "0 query:q, 1 reload:query:q=new 1, 2 query:q", "0 old q, 9 new q"],
        ["user:x=old 9", "0 user:x, 0 user:x, 1 reload:user:x=new 1", "0 old x, 9 new x"],
        ["user:x=a 50", "0 user:x, 0 user:x, 1 reload:user:x=b 1, 2 reload:user:x=a 50", "0 a x, 50 a x"],
        ["user:x=a 50", "0 user:x, 1 reload:join=b 1, 2 reload:user:x=a 50, 3 user:x", "0 a x, 50 a x"],
        ["leave=old 5", "0 leave, 0 leave, 1 reload:leave=new 1", "0 old leave, 5 new leave"],
        // The order is preserved however long the host is unable to create processes.
        ["join=add 1; leave=rm 5", "0 shortage:50, 0.5 leave, 1 join", "50.5 rm leave, 55.5 add join"],
    ]);
}

#[test]
fn handlers_of_one_event_run_in_the_order_of_the_configuration() {
    assert_stories(&[
        ["join=a 2; join=b 2; join=c 2", "0 join", "0 a join, 2 b join, 4 c join"],
        ["user:x=a 2; user:x=b 2; user:x=c 2", "0 user:x", "0 a x, 2 b x, 4 c x"],
        ["*=a 2; user:x=b 2", "0 user:y, 1 user:x", "0 a y, 2 a x, 4 b x"],
        ["join=a 2; join=b 2", "0 join, 1 reload:join=new 2; join=b 2", "0 a join, 2 b join"],
        ["user:x=a 2; user:x=b 2", "0 shortage:50, 0.5 user:x", "50.5 a x, 52.5 b x"],
    ]);
}

#[test]
fn queries_and_different_user_events_wait_for_no_other_handler() {
    assert_stories(&[
        ["query:q=a 5; query:q=b 5", "0 query:q", "0 a q, 0 b q"],
        // A query that waits beyond its deadline still runs, because its sender has received an ack.
        ["*=all 150", "0 query:stop, 1 query:start", "0 all stop, 150 all start"],
        ["user:x=a 5; user:y=b 5; join=c 5", "0 user:x, 1 user:y, 2 join", "0 a x, 1 b y, 2 c join"],
        // A handler that is waiting for another handler still responds to queries. Its other events and its jobs wait.
        [
            "join=add 9; *,query:r=all 1",
            "0 join, 1 user:x, 2 run:r, 3 query:q",
            "0 add join, 3 all q, 9 all join, 10 all x, 11 all r",
        ],
        // A waiting handler does not block the other handlers of a later user event.
        ["join=add 9; *=all 1; user:x=b 1", "0 join, 1 user:x", "0 add join, 1 b x, 9 all join, 10 all x"],
    ]);
}

#[test]
fn no_script_holds_up_others_for_more_than_thirty_seconds() {
    assert_stories(&[
        [
            "join=add 999; failed=alert 1",
            "0 join, 5 failed, 40 failed",
            "0 add join, 30 alert failed, 40 alert failed",
        ],
        ["join=add 999; failed=alert 1", "0 join, 1 join, 5 failed", "0 add join, 30 alert failed"],
        ["user:x=a 999; user:x=b 1", "0 user:x", "0 a x, 30 b x"],
        ["failed,query:q=a 999; failed=alert 1", "0 run:q, 5 failed", "0 a q, 35 alert failed"],
        // The timeout restarts with each member event, but back-to-back user events share one timeout.
        [
            "join=add 20; failed=alert 1",
            "0 join, 0 join, 1 failed",
            "0 add join, 20 add join, 40 alert failed",
        ],
        [
            "*=all 20; failed=alert 1",
            "0 user:x, 0 user:y, 1 failed",
            "0 all x, 20 all y, 31 alert failed, 40 all failed",
        ],
        [
            "*=all 20; failed=alert 1",
            "0 join, 0 user:x, 1 failed",
            "0 all join, 20 all x, 40 all failed, 60 alert failed",
        ],
    ]);
}

#[test]
fn member_event_waits_thirty_seconds_in_total_for_user_events() {
    assert_stories(&[
        // The logger follows the worker from job to job.
        [
            "user:x=work 20; *=log 0; failed=alert 1",
            "0 user:x, 0 user:x, 0 user:x, 1 failed",
            "0 work x, 20 work x, 20 log x, 31 alert failed, 40 work x, 40 log x, 60 log x, 60 log failed",
        ],
        // Member events between the user events do not restart the time, and do not count.
        [
            "*=all 20; failed=alert 1",
            "0 user:x, 0 join, 0 user:y, 0 failed",
            "0 all x, 20 all join, 40 all y, 50 alert failed, 60 all failed",
        ],
        // A handler that has been busy for long keeps its turn if its backlog is short.
        [
            "leave,user:x=rm 20; join=add 1",
            "0 user:x, 10 user:x, 35 leave, 36 join",
            "0 rm x, 20 rm x, 40 rm leave, 60 add join",
        ],
    ]);
}

#[test]
fn departure_waits_thirty_seconds_for_updates_about_other_members() {
    let backlog = "0 update, 0 update, 0 update, 0 update";
    let slow = "0 slow update, 12 slow update";
    for (handlers, steps, expected) in [
        ("update=slow 12; failed=alert 1", "1 failed:b", "24 alert failed, 25 slow update, 37 slow update"),
        ("failed=alert 1; update=slow 12", "1 failed:b", "24 alert failed, 25 slow update, 37 slow update"),
        ("update=slow 12; failed=alert 1", "7 failed:b", "24 slow update, 36 alert failed, 37 slow update"),
        // An earlier departure that is stuck behind the updates holds up no later one.
        (
            "failed=alert 1; update,failed=slow 12",
            "1 failed:b, 1 failed:c",
            "24 alert failed, 25 alert failed, 26 slow update, 38 slow update, 50 slow failed, 62 slow failed",
        ),
        // A departure never overtakes an event about the same member, a join, or an earlier handler of its own.
        ("update=slow 12; failed=alert 1", "1 failed:a", "24 slow update, 36 slow update, 48 alert failed"),
        (
            "update,join=slow 12; failed=alert 1",
            "0 join:c, 1 failed:b",
            "24 slow update, 36 slow update, 48 slow join, 60 alert failed",
        ),
        (
            "update,failed=slow 12; failed=alert 1",
            "1 failed:b",
            "24 slow update, 36 slow update, 48 slow failed, 60 alert failed",
        ),
        ("update=slow 12; join=add 1", "1 join:b", "24 slow update, 36 slow update, 48 add join"),
    ] {
        assert_stories(&[[handlers, &format!("{backlog}, {steps}"), &format!("{slow}, {expected}")]]);
    }
}

#[test]
fn handler_with_a_long_backlog_holds_up_no_user_event() {
    for (num_events, expected) in [(512, "2 audit x"), (513, "0 audit x")] {
        let story = Story::play("user:x=work 2; user:x=audit 0", &vec!["0 user:x"; num_events].join(", "));
        assert_eq!(story.log.iter().find(|line| line.contains("audit")).unwrap(), expected);
    }
}

#[test]
fn corrected_handler_responds_to_the_queries_behind_a_hanging_script() {
    let story = Story::play("query:q=old 999", "0 query:q, 1 query:q, 2 reload:query:q=new 1");
    assert_eq!((story.log.join(", ").as_str(), story.num_responses), ("0 old q, 30 new q", 1));
}

#[test]
fn drain_waits_for_its_turn_like_any_update() {
    assert_stories(&[
        ["update=slow 20; update=pool 1", "0 drain", "0 slow update, 20 pool update"],
        [
            "leave=alert 20; join,update=add 1; leave=rm 1",
            "0 leave, 5 join, 8 drain",
            "0 alert leave, 20 rm leave, 21 add join, 22 add update",
        ],
    ]);
}

#[test]
fn drained_member_gets_notices_until_all_handlers_have_finished() {
    for (handlers, steps, expected) in [
        ("update=pool 0.3", "0 drain", ""),
        ("update=pool 1", "0 update, 5 drain:b", "5.4 b, 5.8 b"),
        ("join=add 0.5; update=pool 0.5", "0 join, 0 drain", "0.4 a, 0.8 a"),
        ("update=pool 0.5", "0 drain:a, 0 drain:b, 0 drain:b", "0.4 a, 0.4 b, 0.8 b, 1.2 b"),
        ("update,query:q=all 0.7; update=pool 0.1", "0 run:q, 0 drain", "0.4 a, 0.8 a, 1.2 a"),
        // After a restart during the drain, the drained member arrives as a join.
        ("join=pool 0.5", "0 drained-join", "0.4 a"),
    ] {
        assert_eq!(Story::play(handlers, steps).notices.join(", "), expected, "{handlers}: {steps}");
    }
    assert_eq!(Story::play("update=hangs 999", "0 drain").notices.last().unwrap(), "64.8 a");
}

#[test]
fn waiting_ends_soon_after_the_agent_has_begun_to_exit() {
    assert_stories(&[
        ["join=add 999; leave=rm 1", "0 join, 10 leave, 10 exit, 12 exit", "0 add join, 12.5 rm leave"],
        ["leave=a 1; leave=b 1", "10 leave, 10 exit", "10 a leave, 11 b leave"],
    ]);
}

#[test]
fn departure_stays_in_the_snapshot_until_all_handlers_have_started() {
    for (handlers, steps, log, settled) in [
        ("leave=a 5; leave=b 5", "0 leave", "0 a leave, 5 b leave", "5 a"),
        ("join=add 1", "0 join, 0 leave", "0 add join", "0 a"),
        ("leave=rm 5", "0 leave:a, 0 leave:b, 1 reload:join=add 1", "0 rm leave", "0 a, 1 b"),
        ("leave=rm 5", "0 shortage:3, 0 leave", "3 rm leave", "3 a"),
        // A stopping agent runs the departures whose turn comes in time, and its own leave in any case.
        ("leave=a 1; leave=b 1", "0 leave, 0 exit", "0 a leave, 1 b leave", "1 a"),
        ("leave=a 9; leave=b 1", "0 leave, 0 exit", "0 a leave", ""),
        (
            "join=add 9; leave=rm 1",
            "0 join, 0 leave, 0 leave:me, 0 exit",
            "0 add join, 2.5 rm leave",
            "2.5 me",
        ),
    ] {
        let story = Story::play(handlers, &format!("0 snapshot, {steps}"));
        assert_eq!([story.log.join(", "), story.settled.join(", ")], [log, settled], "{handlers}: {steps}");
    }
}
