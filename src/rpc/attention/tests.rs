use super::*;
use crate::model::TagSelector;
use crate::rpc::record::MemberInfo;

fn concerns(members: &[MemberInfo], entries: &str) -> Vec<Concern> {
    let agent = AgentInfo::from_entries(entries);
    find_concerns(&ClusterSummary::new(&members, &agent), &agent)
}

/// Creates one member per word of `values`. A word has the form `value` or `value:status`, where `value` is the value
/// of the tag `x`. The default status is `alive`, and `off` stands for a member that is shut down.
fn members(values: &str) -> Vec<MemberInfo> {
    let member = |(index, word): (usize, &str)| {
        let (value, status) = word.split_once(':').unwrap_or((word, "alive"));
        let tags = [("x".into(), value.into())].into();
        let (status, protocol_min) = if status == "off" { ("left", 2) } else { (status, 1) };
        MemberInfo {
            name: format!("m{index}").into(),
            status: status.into(),
            protocol_min,
            tags,
            ..MemberInfo::default()
        }
    };
    values.split(' ').enumerate().map(member).collect()
}

fn messages(values: &str, entries: &str) -> String {
    concerns(&members(values), entries).into_iter().map(|it| it.message).collect::<Vec<_>>().join(", ")
}

#[test]
fn checks_and_elections_are_judged_by_the_tags_of_all_members() {
    for (values, expected) in [
        ("passing critical warning warning", "x is critical on m1, x has a warning on m2 and m3"),
        ("critical critical critical drained", "x is critical on m0, m1, m2, x is drained on m3"),
        ("passing typo critical", "x is critical on m2"),
        ("passing maintenance critical:failed critical:left", "m2 has failed, m1 is in maintenance"),
        ("a:failed a:failed a:failed a:failed", "4 members have failed: m0, m1, m2, and 1 more"),
        ("warning warning warning warning warning", "x has a warning on m0, m1, m2, and 2 more"),
        ("info warning", ""),
        ("client critical", "x is critical on m1"),
        ("standby active witness", ""),
        ("active maintenance failed", "x cannot be led on m2, m1 is in maintenance"),
        ("active:failed standby isolated", "x has no leader, m0 has failed, x reaches no majority on m2"),
        ("active:left standby active", ""),
        ("active active standby", "x has 2 leaders"),
        ("active active maintenance", ""),
        ("active", ""),
        ("standby:left isolated", "x has no leader, x reaches no majority on m1"),
        ("failed", "x has no leader, x cannot be led on m0"),
    ] {
        assert_eq!(messages(values, ""), expected, "{values}");
    }
}

#[test]
fn absent_member_is_named_with_the_service_that_is_lost() {
    for (values, expected) in [
        ("passing passing:off", "m1 is shut down"),
        ("passing passing:left", ""),
        ("passing:off", "m0 is shut down, and no member provides x"),
        ("passing:failed", "m0 has failed, and no member provides x"),
        ("critical passing:failed", "m1 has failed, and no member provides x, x is critical on m0"),
        ("web:off", "m0 is shut down"),
        (
            "passing:off passing:off passing:off passing:off",
            "4 members are shut down: m0, m1, m2, and 1 more, and no member provides x",
        ),
    ] {
        assert_eq!(messages(values, ""), expected, "{values}");
    }
}

#[test]
fn failing_instances_are_named_and_the_others_still_provide_the_service() {
    for (values, ports, expected) in [
        ("warning warning", "81,!82", "x has a warning on m0 (port 82) and m1 (port 82)"),
        ("warning passing:failed", "81,!82", "m1 has failed, x has a warning on m0 (port 82)"),
        ("warning passing:failed", "81", "m1 has failed, and no member provides x, x has a warning on m0"),
        ("critical drained", "!81,!82", "x is critical on m0 (ports 81, 82), x is drained on m1"),
        ("critical", "!81,\x1b[2J", "x is critical on m0"),
    ] {
        let mut members = members(values);
        members.iter_mut().for_each(|member| drop(member.tags.insert("x_port".into(), ports.into())));
        let messages: Vec<_> = concerns(&members, "").into_iter().map(|it| it.message).collect();
        assert_eq!(messages.join(", "), expected);
    }
}

#[test]
fn alerts_allow_a_member_ten_minutes_for_a_reboot() {
    let agent = AgentInfo::default();
    let selector = TagSelector::compile(&[("x".into(), "web".into())].into()).unwrap();
    let expectation = Expectation { selector, allowed_shutdown: REBOOT_TIME, ..Expectation::default() };
    for (age, expected) in [(599, &[][..]), (600, &["m0 was shut down 10 minutes ago"])] {
        let mut members = members("web:off laptop:off");
        members.iter_mut().for_each(|member| member.status_age = Some(age));
        let cluster = ClusterSummary::with_expectation(&members.as_slice(), &agent, &expectation);
        let messages: Vec<_> = find_concerns(&cluster, &agent).into_iter().map(|it| it.message).collect();
        assert_eq!(messages, expected);
    }
}

#[test]
fn long_list_of_failures_names_the_latest() {
    let mut members = members("a:failed a:failed a:failed a:failed a:failed");
    members.iter_mut().zip([900, 60, 800, 70, 5]).for_each(|(member, age)| member.status_age = Some(age));
    assert_eq!(concerns(&members, "")[0].message, "5 members have failed: m4, m1, m3, and 2 more");
}

#[test]
fn advice_ends_a_maintenance_at_once_and_a_drain_only_after_a_repair() {
    let advice = |values| concerns(&members(values), "").remove(0).advice;
    assert_eq!(advice("passing maintenance"), "To end that, run there: sudo serf maintenance off");
    assert_eq!(
        advice("passing drained"),
        "A rollout is running or has failed (see: serf jobs). After a failure, repair the host first, and then run \
         there: sudo serf tags -delete=x"
    );
}

#[test]
fn advice_gives_the_reason_if_the_agent_knows_it() {
    const ELSEWHERE: &str = "For the reason, run there: sudo serf status";
    let long = "é".repeat(300);
    let cut = format!("Reason: {}... (more in: sudo serf info)", "é".repeat(200));
    for (values, entries, expected, for_alert) in [
        ("critical passing", "tags.x=critical checks.x=critical:~no~~disk", "Reason: no disk", ELSEWHERE),
        ("warning warning", "tags.x=warning checks.x=warning:~slow", "Reason on this host: slow", ELSEWHERE),
        (
            "critical passing",
            "tags.x=critical checks.x=critical:~503 network_checks.x=true",
            "Reason: 503",
            "Reason: 503",
        ),
        ("critical passing", &format!("tags.x=critical checks.x=critical:~{long}"), &cut, ELSEWHERE),
        ("critical passing", "tags.x=critical checks.x=(hidden;~see~rpc_users)", ELSEWHERE, ELSEWHERE),
        ("passing critical", "tags.x=passing checks.x=passing:~fine", ELSEWHERE, ELSEWHERE),
        (
            "failed active",
            "tags.x=failed leader.x=failed:~all~respond:~no~link leader_names.x=m1",
            "Reason: no link (all respond)",
            "Reason: no link (all respond)",
        ),
        (
            "a",
            "serf.has_seeds=true serf.has_joined=false native.join_error=wrong~key",
            "wrong key. See: serf help missing",
            "wrong key. See: serf help missing",
        ),
    ] {
        let members = members(values);
        let mut agent = AgentInfo::from_entries(entries);
        let first = |agent: &AgentInfo| {
            find_concerns(&ClusterSummary::new(&members.as_slice(), agent), agent).remove(0)
        };
        let shown = first(&agent);
        agent.hide_script_output();
        let sent = first(&agent);
        assert_eq!((shown.advice.as_str(), sent.advice.as_str()), (expected, for_alert), "{entries}");
        assert_eq!(shown.keys, sent.keys, "another reason must not cause another alert");
    }
}

#[test]
fn host_that_is_wholly_in_maintenance_has_one_concern() {
    for (check, expected) in [
        ("maintenance", &["m1 is in maintenance: sudo serf maintenance off"][..]),
        (
            "drained",
            &[
                "web is drained on m1: sudo serf tags -delete=web",
                "m1 is in maintenance: sudo serf maintenance off",
            ],
        ),
        ("passing", &["x is in maintenance on m1: sudo serf tags -delete=x"]),
    ] {
        let mut members = members("active maintenance standby");
        members[0].tags.insert("web".into(), "passing".into());
        members[1].tags.insert("web".into(), check.into());
        let describe = |it: Concern| format!("{}{}", it.message, it.advice.split_once("there").unwrap().1);
        assert_eq!(concerns(&members, "").into_iter().map(describe).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn ordinary_tag_of_another_member_hides_no_check_or_election_of_the_agent() {
    assert_eq!(messages("warning client", ""), "");
    assert_eq!(messages("warning client", "checks.x=warning"), "x has a warning on m0");
    assert_eq!(
        messages("active failed client", "leader.x=active leader_names.x=m0"),
        "x cannot be led on m1"
    );
}

#[test]
fn declared_kind_of_a_tag_replaces_the_guess() {
    for (values, declared, expected) in [
        ("standby standby", "plain=other", "x has no leader"),
        ("standby standby", "plain=other~x", ""),
        ("failed", "plain=x", ""),
        ("standby critical", "plain=x", "x is critical on m1"),
        ("standby client", "election=x", "x has no leader"),
        ("standby standby", "election=x plain=x", "x has no leader"),
        ("active active", "election=x", "x has 2 leaders"),
        ("active critical", "election=x check=x", "x is critical on m1"),
        ("warning client", "check=x", "x has a warning on m0"),
    ] {
        let entries: String = declared.split(' ').map(|entry| format!("declared_tags.{entry} ")).collect();
        assert_eq!(messages(values, &entries), expected, "{values}; {declared}");
    }
}

#[test]
fn statistics_of_the_agent_add_its_own_concerns() {
    for (entries, expected) in [
        ("leader.x=standby leader_names.x=m0", ""),
        ("leader.x=standby leader_names.x=", "x has no leader"),
        ("leader_warnings.x=wrong", "x: wrong"),
        ("serf.contact=isolated", "This agent reaches no other member"),
        ("serf.has_seeds=true serf.has_joined=false", "This agent has not found its cluster"),
        ("serf.has_seeds=true serf.has_joined=false serf.expects_peers=false", ""),
        ("serf.is_name_contested=true", "Another agent claims the name of this one"),
        ("unreached.m1=UDP", "This agent does not reach m1 directly over UDP"),
        ("serf.encrypted=false", "Other hosts can join without a key"),
        ("serf.encrypted=true serf.requires_key=false", "Other hosts can join without a key"),
        ("serf.encrypted=true", ""),
    ] {
        assert_eq!(messages("active standby", entries), expected, "{entries}");
    }
}

#[test]
fn concerns_of_the_agent_are_shown_once_even_if_their_kind_is_unknown() {
    let entries = "unwritten.tags=true \
                   concerns.1.kind=future concerns.1.key=k concerns.1.message=new concerns.1.advice=wait \
                   concerns.2.kind=unwritten-file concerns.2.key=k concerns.2.message=full concerns.2.advice=tidy";
    assert_eq!(messages("a", entries), "full, new");
    let expected = Concern::new(ConcernKind::UnwrittenFile, "full", "tidy").with_key("k");
    assert_eq!(concerns(&members("a"), entries)[0], expected);
}

#[test]
fn each_problem_of_an_agent_of_release_1_10_0_is_a_concern_of_the_usual_kind() {
    use ConcernKind::*;
    for (entries, expected) in [
        (
            "serf.has_failed_reload=false serf.has_start_obstacle=false serf.has_ignored_settings=false",
            &[][..],
        ),
        ("serf.has_failed_reload=true", &[FailedReload]),
        ("serf.has_start_obstacle=true serf.has_ignored_settings=true", &[StartObstacle, IgnoredSettings]),
        ("failed_starts.x=true failed_stops.x=true", &[FailedStop, FailedStart]),
        ("blocked_stops.x=why", &[FailedStop]),
        ("frequent_lapses.x=stall", &[Lapses]),
        ("broken_handlers.user:=x unwritten.tags=true", &[BrokenHandler, UnwrittenFile]),
        ("native.last_drop=9m", &[DroppedEvents]),
        ("native.last_drop=10m", &[]),
    ] {
        let kinds: Vec<_> = concerns(&members("a"), entries).into_iter().map(|it| it.kind).collect();
        assert_eq!(kinds, expected, "{entries}");
    }
    let found = concerns(&members("a"), "failed_stops.db=true failed_stops.vip=true");
    assert!(found[0].message.ends_with("reports failed_stops 'db', 'vip'"), "{}", found[0].message);
}

#[test]
fn only_selected_members_count_as_failed_or_expected() {
    for (values, expected) in [
        ("web db laptop:failed", ""),
        ("web db:failed laptop", "m1 has failed, Only 1 of 2 expected members is alive"),
        ("web webmail db:left", "Only 1 of 2 expected members is alive"),
        ("laptop web:left", "No member matches -tag"),
    ] {
        let members = members(values);
        let agent = AgentInfo::default();
        let selector = TagSelector::compile(&[("x".into(), "web|db".into())].into()).unwrap();
        let expectation = Expectation { selector, min_running: 2, ..Expectation::default() };
        let cluster = ClusterSummary::with_expectation(&members.as_slice(), &agent, &expectation);
        let found: Vec<_> = find_concerns(&cluster, &agent).into_iter().map(|it| it.message).collect();
        assert_eq!(found.join(", "), expected, "{values}");
    }
}

#[test]
fn name_in_the_advice_stays_one_word() {
    let failed = MemberInfo { name: "-a'; reboot".into(), status: "failed".into(), ..MemberInfo::default() };
    let members = [members("a a"), vec![failed]].concat();
    assert!(concerns(&members, "")[0].advice.ends_with(r"-prune -- '-a'\''; reboot'"));
}

#[test]
fn election_without_a_spare_voter_or_candidate_is_a_concern() {
    for (values, voters, expected) in [
        ("active standby witness", "3/3", ""),
        ("active standby", "2/3", "x cannot lose another voter: 2 of 3 voters respond"),
        ("active standby", "2/2", "x cannot lose another voter: 2 of 2 voters respond"),
        ("active standby standby", "3/4", "x cannot lose another voter: 3 of 4 voters respond"),
        ("active standby standby witness", "4/5", ""),
        (
            "active witness witness witness",
            "4/5",
            "x cannot lose another voter: only the leader is a candidate",
        ),
        ("active maintenance witness", "3/3", "m1 is in maintenance"),
        ("active failed witness", "3/3", "x cannot be led on m1"),
        ("isolated", "1/3", "x has no leader, x reaches no majority on m0"),
    ] {
        assert_eq!(messages(values, &format!("leader.x=any leader_voters.x={voters}")), expected, "{values}");
    }
}

#[test]
fn alerts_ignore_the_missing_spare_voter_only_during_a_reboot() {
    use ConcernKind::{FailedMember, Leader, NoSpareVoter, StoppedMember};
    let expectation = Expectation { allowed_shutdown: REBOOT_TIME, ..Expectation::default() };
    for (values, entries, age, expected) in [
        ("active standby -:off", "leader_voters.x=2/3", 599, &[][..]),
        ("active -:off", "leader_pair_hosts.x=1", 599, &[]),
        ("active standby -:off", "leader_voters.x=2/3", 600, &[StoppedMember, NoSpareVoter]),
        ("active standby -:off", "leader_voters.x=2/2", 599, &[NoSpareVoter]),
        ("active standby -:failed -:off", "leader_voters.x=2/3", 599, &[FailedMember, NoSpareVoter]),
        ("standby -:off -:off", "leader_voters.x=1/3", 599, &[Leader]),
    ] {
        let agent = AgentInfo::from_entries(&format!("leader.x=any {entries}"));
        let mut members = members(values);
        members.iter_mut().for_each(|member| member.status_age = Some(age));
        let cluster = ClusterSummary::with_expectation(&members.as_slice(), &agent, &expectation);
        let kinds: Vec<_> = find_concerns(&cluster, &agent).into_iter().map(|it| it.kind).collect();
        assert_eq!(kinds, expected, "{values}, {entries}");
    }
}

#[test]
fn pair_without_its_second_host_is_a_concern() {
    assert_eq!(messages("active standby", "leader.x=any leader_pair_hosts.x=2"), "");
    assert_eq!(messages("active", "leader.x=any leader_pair_hosts.x=1"), "The pair x lacks its second host");
    let split = concerns(&members("active active"), "leader.x=any leader_pair_hosts.x=1");
    assert!(split[0].advice.contains("between the two hosts"), "{split:?}");
    assert!(!messages("isolated", "leader.x=any leader_pair_hosts.x=1").contains("majority"));
}

#[test]
fn maintenance_of_a_check_also_explains_the_role_of_its_host() {
    for (check, expected) in [("maintenance", 1), ("drained", 1), ("critical", 2), ("passing", 1)] {
        let mut members = members("active standby failed");
        members[0].tags.insert("web".into(), "passing".into());
        members[2].tags.insert("web".into(), check.into());
        assert_eq!(concerns(&members, "").len(), expected, "{check}");
    }
}

#[test]
fn agent_that_may_be_cut_off_advises_no_prune() {
    for (values, entries, advises_prune) in [
        ("a a a a:failed a:failed", "serf.contact=connected", true),
        ("a a a:failed", "serf.contact=connected", true),
        ("a a a:failed", "serf.contact=isolated", false),
        ("a a:failed", "serf.contact=connected", false),
        ("a a a:failed a:failed a:failed", "serf.contact=connected", false),
    ] {
        let found = concerns(&members(values), entries);
        assert_eq!(found.iter().any(|it| it.advice.contains("prune")), advises_prune, "{values} {entries}");
    }
}

#[test]
fn keys_of_a_concern_change_neither_with_its_age_nor_with_other_members() {
    let keys = |values, age: u64| {
        let mut members = members(values);
        members.iter_mut().for_each(|member| member.status_age = Some(age));
        let found = concerns(&members, &format!("native.last_drop={age}s"));
        found.into_iter().flat_map(|concern| concern.keys).collect::<Vec<_>>()
    };
    let before = keys("critical passing:failed passing passing passing passing", 5);
    assert_eq!(before.len(), 4);
    assert!(keys("warning", 5).contains(&before[2]), "the check still does not pass: {before:?}");
    assert_eq!(keys("critical passing:failed passing passing passing passing", 500), before);
    let after = keys("critical passing:failed critical passing:failed passing:failed passing:failed", 5);
    assert!(after.len() > before.len() && before.iter().all(|key| after.contains(key)), "{after:?}");
}

#[test]
fn further_member_behind_a_firewall_is_no_new_concern() {
    let keys = |entries| concerns(&members("a a a"), entries).remove(0).keys;
    assert_eq!(keys("unreached.m1=TCP"), keys("unreached.m1=TCP unreached.m2=TCP"));
    assert_ne!(keys("unreached.m1=TCP"), keys("unreached.m1=UDP"));
}

#[test]
fn missing_acks_are_blamed_on_the_firewall_or_a_slow_link() {
    let advice = |entries| concerns(&members("a a a"), entries).remove(0).advice;
    for part in ["port for UDP", "may be too slow", "profile wan"] {
        assert!(advice("unreached.m1=UDP").contains(part), "{part}");
    }
    assert_eq!(advice("unreached.m1=TCP"), "Open the gossip port for TCP in both directions");
}
