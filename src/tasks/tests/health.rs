//! Tests of the handlers that are a concern.

use super::turns::{member_event, parse_handlers, query};
use super::*;
use HandlerTrouble::{Failed, NoProgram, Overdue};

impl Bench {
    fn deliver(&mut self, kind: &str) {
        let event = match kind {
            "user" => user_event("x", 0),
            "query" => Event::Query(query("q", self.now + S(3))),
            _ => member_event(MemberEventKind::Leave, "a", "web=1"),
        };
        self.scripts.handle_input(ScriptInput::Event(Arc::new(event)), self.now);
    }

    /// Runs the handler for an event of this kind. `end` is an exit status with optional output, or another result.
    fn run_handler(&mut self, kind: &str, end: &str) {
        self.deliver(kind);
        let (status, output) = end.split_once(':').unwrap_or((end, ""));
        let result = match status {
            "0" => JobResult::Ok,
            _ => JobResult::from_name(status.as_bytes()).unwrap_or(JobResult::Failed),
        };
        let outcome = JobOutcome {
            result,
            exit_status: status.parse().ok(),
            output: output.into(),
            ..JobOutcome::default()
        };
        let id = self.next_launch().unwrap().id;
        self.scripts.finish_execution(&id, ExecutionEnd { outcome, ..ExecutionEnd::default() }, self.now);
        self.tick();
    }

    fn troubles(&self) -> Vec<HandlerTrouble> {
        self.scripts.troubled_handlers().iter().map(|handler| handler.trouble).collect()
    }
}

#[test]
fn last_run_decides_whether_a_handler_is_a_concern() {
    for (runs, at_once, after_an_hour) in [
        ("member 2", Some(Failed), Some(Failed)),
        ("member 1:error", Some(Failed), Some(Failed)),
        ("member timeout", Some(Failed), Some(Failed)),
        ("member 1", None, None),
        ("user 2", Some(Failed), None),
        ("query 2:error", None, None),
        ("query 127", Some(NoProgram), Some(NoProgram)),
        ("user 126", Some(NoProgram), Some(NoProgram)),
        ("member 2, member 0", None, None),
        ("member 2, member 1", None, None),
        ("member 2, query 1", Some(Failed), Some(Failed)),
        ("member 2, query 0", Some(Failed), Some(Failed)),
        ("member 2, member lost", Some(Failed), Some(Failed)),
        ("query 127, query 1", None, None),
    ] {
        let mut bench = Bench::new(add_handler);
        for (kind, end) in runs.split(", ").map(|run| run.split_once(' ').unwrap()) {
            bench.run_handler(kind, end);
        }
        assert_eq!(bench.troubles(), Vec::from_iter(at_once), "{runs}");
        let deadline = if at_once == after_an_hour { Moment::NEVER } else { Moment::ZERO + S(3600) };
        assert_eq!(bench.scripts.next_deadline(), deadline, "{runs}");
        bench.now += S(3600);
        bench.tick();
        assert_eq!(bench.troubles(), Vec::from_iter(after_an_hour), "{runs}");
        bench.scripts.handle_input(ScriptInput::Reloaded, bench.now);
        assert_eq!(bench.troubles(), [], "{runs}");
    }
}

#[test]
fn handler_is_a_concern_while_an_event_has_waited_for_a_minute() {
    for kind in ["member", "user", "query"] {
        let mut bench = Bench::new(|config| config.handlers = parse_handlers("*=quick; *=hangs"));
        bench.run_handler("user", "0");
        let hanging = bench.running.remove(0);
        bench.scripts.confirm_launch(&hanging, Duration::ZERO);
        bench.now += S(600);
        bench.deliver(kind);
        bench.tick();
        bench.exit(0);
        while bench.troubles().is_empty() {
            bench.wait();
        }
        let script = bench.config.handlers[1].clone();
        assert_eq!(
            bench.scripts.troubled_handlers(),
            [TroubledHandler { trouble: Overdue, script, number: 2 }]
        );
        assert_eq!(
            (bench.now, bench.scripts.next_deadline()),
            (Moment::ZERO + S(660), Moment::NEVER),
            "{kind}"
        );
        bench.scripts.finish_execution(&hanging, ExecutionEnd::default(), bench.now);
        bench.next_launch();
        bench.tick();
        assert_eq!(bench.troubles(), [], "{kind}");
    }
}
