//! Tests of the environment and the standard input of scripts.

use super::super::tests::samples::{join, member, query, user};
use super::*;
use crate::model::Moment;

fn lines(event: &Event) -> String {
    String::from_utf8(script_input(event)).unwrap()
}

/// The expected names were observed with HashiCorp's agent.
#[test]
fn tag_names_become_variable_names() {
    for (tag, variable) in [
        ("role", "ROLE"),
        ("co,mma", "CO_MMA"),
        ("tab\tkey", "TAB_KEY"),
        ("aß-B.c", "A__B_C"),
        ("ünï", "_N_"),
        ("ŉ", "_"),
        ("ǆ", "_"),
        ("ı", "I"),
        ("ſ", "S"),
        ("1st", "1ST"),
        ("", ""),
    ] {
        assert_eq!(tag_variable_name(&tag.into()), format!("SERF_TAG_{variable}"), "{tag:?}");
    }
}

#[test]
fn environment_depends_on_event_type() {
    let me = member("a", "10.0.0.1", &["role=we\tb", "nl=l1\nl2", "eq=a=b"]);
    let text = |event: &Event| {
        let pairs = script_environment(&me, Some(event));
        pairs.into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("|")
    };
    let common =
        "SERF_SELF_NAME=a|SERF_SELF_ROLE=we\tb|SERF_TAG_EQ=a=b|SERF_TAG_NL=l1\nl2|SERF_TAG_ROLE=we\tb";
    assert_eq!(text(&join(&["b"])), format!("SERF_EVENT=member-join|{common}"));
    assert_eq!(
        text(&user("deploy", "x")),
        format!("SERF_EVENT=user|{common}|SERF_USER_EVENT=deploy|SERF_USER_LTIME=7")
    );
    assert_eq!(
        text(&query("load", Moment::NEVER)),
        format!("SERF_EVENT=query|{common}|SERF_QUERY_NAME=load|SERF_QUERY_LTIME=9")
    );
    let plain = member("b", "10.0.0.1", &[]);
    assert!(
        script_environment(&plain, Some(&join(&["b"]))).contains(&("SERF_SELF_ROLE".into(), Text::default()))
    );
}

#[test]
fn tags_and_events_with_nul_are_left_out() {
    let me = member("a", "10.0.0.1", &["role=x\0y", "good=1"]);
    let names: Vec<String> =
        script_environment(&me, Some(&join(&["b"]))).into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["SERF_EVENT", "SERF_SELF_NAME", "SERF_TAG_GOOD"]);
}

#[test]
fn input_has_one_line_per_member() {
    let mut event = join(&["b"]);
    if let Event::Members(events) = &mut event {
        events.members = vec![
            member("b", "127.8.5.2", &[]),
            member("c", "::1", &["role=a b\tc\nd", "v=1,2=3", "ü=ß", "back=\\t"]),
            member("d", "::ffff:10.0.0.4", &["role="]),
            member("e", "::102:304", &["x="]),
        ];
    }
    assert_eq!(
        lines(&event),
        "b\t127.8.5.2\t\t\n\
         c\t::1\ta b\\tc\\nd\tback=\\t,role=a b\\tc\\nd,v=1,2=3,ü=ß\n\
         d\t10.0.0.4\t\trole=\n\
         e\t::102:304\t\tx=\n"
    );
    assert_eq!(lines(&join(&[])), "");
}

#[test]
fn missing_line_end_is_added_to_payload() {
    assert_eq!(lines(&user("x", "pay")), "pay\n");
    assert_eq!(lines(&user("x", "pay\nx\n")), "pay\nx\n");
    assert_eq!(lines(&user("x", "\n")), "\n");
    assert_eq!(lines(&user("x", "")), "");
    assert_eq!(lines(&query("x", Moment::NEVER)), "x?\n");
}

#[test]
fn variables_in_the_table_of_the_manual_are_those_of_scripts() {
    let rows = include_str!("../../../manual/events.md").lines().filter(|line| line.starts_with("| `SERF_"));
    let cells = rows.filter_map(|row| row.split('|').nth(1));
    let names: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert_eq!(names.len(), 12, "{names:?}");
    for name in names {
        assert!(super::is_script_variable(name.replace("<NAME>", "ROLE").as_bytes()), "{name}");
    }
}
