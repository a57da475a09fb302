//! The habits of ordinary scripts, in each place where Serf runs one. `habits/cell` has the programs that the scripts
//! call, and the functions that judge the results.

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::{command, run_command, serf};
use std::path::Path;
use std::thread;
use std::time::Duration;

const PLACES: [&str; 10] =
    ["event", "query", "run", "keeper", "check", "start", "stop", "members", "status", "as-root"];

/// Nothing can hide the text of a flag from `pgrep -f`.
const WATCHES: &[&str] = &["members", "status"];

/// Places whose time limit spares a program under `timeout`.
const SPARING: &[&str] = &["stop"];

#[derive(Clone, Copy)]
struct Habit {
    script: &'static str,
    expected: &'static str,
    ending: Ending,
    /// Places in which the habit is not expected to work.
    exceptions: &'static [&'static str],
}

#[derive(Clone, Copy, PartialEq)]
enum Ending {
    ByItself,
    AtTimeLimit,
}

const fn ends(script: &'static str, expected: &'static str) -> Habit {
    Habit { script, expected, ending: Ending::ByItself, exceptions: &[] }
}

const fn times_out(script: &'static str, expected: &'static str) -> Habit {
    Habit { ending: Ending::AtTimeLimit, ..ends(script, expected) }
}

impl Habit {
    const fn except(self, exceptions: &'static [&'static str]) -> Habit {
        Habit { exceptions, ..self }
    }
}

const QUICK_HABITS: &[Habit] = &[
    ends("nohup app & echo $$ > shell", "has_ended shell; app_survives").except(&["as-root"]),
    ends("count -f sensor.sh || echo absent", "result_is 0").except(WATCHES),
    times_out("timeout 600 tidy >> tidy.log 2>&1 && echo done", "has_ended pid; result_is tidied")
        .except(SPARING),
];

const SLOW_HABITS: &[Habit] = &[
    times_out("timeout 600 slow", "has_ended pid").except(SPARING),
    times_out("timeout 600 sh -c 'timeout 600 stubborn; true'; true", "has_ended pid").except(SPARING),
    times_out("slow | cat", "has_ended pid"),
    times_out("tidy", "has_ended pid; result_is tidied"),
    times_out("tidy >> tidy.log 2>&1", "has_ended pid; result_is tidied"),
    times_out("setsid app & [ -e shell ] || echo $$ > shell; sleep 600", "has_ended shell; app_survives")
        .except(&["as-root"]),
    ends("timeout 600 app & echo $$ > shell", "has_ended shell; app_survives").except(&["as-root"]),
    ends("nohup app & echo $$ > shell", "has_ended shell; stop_agent TERM; app_survives")
        .except(&["as-root"]),
    ends("nohup app > app.log 2>&1 & echo $$ > shell", "has_ended shell; stop_agent TERM; app_survives"),
    ends("count -f sensor.sh", "result_is 0").except(WATCHES),
    ends("count -f '^/bin/sh -c .*(serf|setup|text)'", "result_is 0").except(WATCHES),
    times_out(
        "serf members -format=names -output=inner -run='exec fragile'",
        "has_ended pid; result_is tidied",
    ),
    ends("count -f 'keep-job.*sensor'", "result_is 0").except(WATCHES),
    ends("pkill -f sensor.sh; sleep 0.3; echo restarted >> result", "result_is restarted").except(WATCHES),
    ends("env | grep -c -e ^_text -e ^_record -e ^_0_ >> result", "result_is 0"),
    ends("cat > /dev/null; echo read >> result", "result_is read"),
    ends("serf members >> result 2>&1", "result_is solo"),
    ends("yes $(seq 30) | head -c 1000000 && echo all >> result", "result_is all"),
    ends("absent", "is_logged 'not found'"),
    ends("./plain", "is_logged 'permission denied'"),
];

/// Returns a description of the cell if it is wrong.
fn try_cell(shell: &Path, place: &str, habit: Habit) -> Option<String> {
    let mut cell = command(Path::new("unshare"));
    cell.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    cell.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/agents/habits/cell"));
    cell.env("program", serf()).env("shell", shell).env("place", place);
    cell.env("script", habit.script).env("expected", habit.expected);
    cell.env("limit", if habit.ending == Ending::AtTimeLimit { "3" } else { "200" });
    let output = run_command(cell, Duration::from_secs(300));
    (output.code() != Some(0)).then(|| format!("{place}: {}: {output}", habit.script))
}

/// Tries the habits at the same time, each in one place after the other.
fn check_table(shell: &str, places: &[&str], habits: &[Habit]) {
    let (Some(shell), Some(_), Some(_lease)) = (tool(shell), tool("pgrep"), Hosts::claim(0)) else { return };
    let try_row = |habit: Habit| -> Vec<String> {
        let places = places.iter().filter(|place| !habit.exceptions.contains(place));
        places.filter_map(|place| try_cell(&shell, place, habit)).collect()
    };
    let wrong: Vec<String> = thread::scope(|scope| {
        let rows: Vec<_> = habits.iter().map(|habit| scope.spawn(|| try_row(*habit))).collect();
        rows.into_iter().flat_map(|row| row.join().unwrap()).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn common_habits_work_in_each_place() {
    // The time limit of `serf status -run` is always a minute.
    let places: Vec<_> = PLACES.into_iter().filter(|place| *place != "status").collect();
    check_table("dash", &places, QUICK_HABITS);
}

/// The path keeps BusyBox from using its own `timeout`, which creates no group.
#[test]
fn program_under_timeout_outlasts_a_stop_with_each_shell() {
    let habits = [
        times_out(
            "echo $$ > shell; /usr/bin/timeout 600 app",
            "has_timed_out; app_survives; has_ended shell",
        ),
        times_out("echo $$ > shell; /usr/bin/timeout 600 app; sleep 600", "has_ended shell; app_survives"),
        times_out("/usr/bin/timeout 600 bash -mc 'app; true'; true", "has_timed_out; app_survives"),
        times_out("slow | /usr/bin/timeout 600 sleep 600", "has_ended pid"),
    ];
    for shell in ["dash", "bash", "busybox"] {
        check_table(shell, SPARING, &habits);
    }
}

#[test]
fn leader_repeats_its_start_after_a_stop_that_has_ended_late() {
    let habit =
        times_out("timeout 600 app", "wait_until rm primary; app_survives; wait_until test -e primary");
    for shell in ["dash", "bash"] {
        check_table(shell, &["stop"], &[habit]);
    }
}

#[test]
fn handler_and_its_programs_outlast_the_timeout_of_a_query() {
    let expected = "wait_until test -s pid; is_logged 'Total Responses: 0'; app_survives";
    check_table("dash", &["plain-query"], &["app", "timeout 600 app; true"].map(|it| ends(it, expected)));
}

#[test]
fn as_root_ends_a_child_that_keeps_its_output() {
    check_table("dash", &["as-root"], &[ends("nohup app &", "has_ended pid")]);
}

#[test]
fn programs_of_a_running_start_end_with_the_agent() {
    let ways = ["stop_agent INT; has_ended pid", "stop_agent KILL; has_ended pid"];
    check_table("dash", &["start"], &ways.map(|way| ends("timeout 600 stubborn; true", way)));
}

mod release {
    use super::*;

    #[test]
    fn all_habits_work_with_each_shell() {
        for shell in ["dash", "bash", "busybox"] {
            check_table(shell, &PLACES, &[QUICK_HABITS, SLOW_HABITS].concat());
        }
    }

    #[test]
    fn repeated_script_has_a_limited_number_of_readers() {
        let expected = "is_logged '16 earlier runs'; count -x cat; result_is 16";
        check_table("dash", &["check"], &[ends("sleep 600 &", expected)]);
    }
}
