use super::*;

fn concerns(members: &[MemberInfo], entries: &str) -> Vec<Concern> {
    let agent = AgentInfo::from_entries(entries);
    find_concerns(&ClusterSummary::new(&|visit| members.iter().for_each(visit), &agent), &agent)
}

/// Returns a member for each word, which is the value of its tag `x`. It is alive unless a status follows.
fn members(values: &str) -> Vec<MemberInfo> {
    let member = |(index, word): (usize, &str)| {
        let (value, status) = word.split_once(':').unwrap_or((word, "alive"));
        let tags = [("x".into(), value.into())].into();
        MemberInfo { name: format!("m{index}").into(), status: status.into(), tags, ..MemberInfo::default() }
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
        ("critical critical critical drained", "x is critical on 3 members, x is drained on m3"),
        ("passing typo critical", "x is critical on m2"),
        ("passing maintenance critical:failed critical:left", "m2 has failed, x is in maintenance on m1"),
        ("a:failed a:failed a:failed a:failed", "4 members have failed"),
        ("info warning critical", ""),
        ("standby active witness", ""),
        ("active maintenance failed", "x cannot be led on m2, x is in maintenance on m1"),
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
fn advice_ends_a_maintenance_at_once_and_a_drain_only_after_its_run() {
    let advice = |values| concerns(&members(values), "").remove(0).advice;
    assert_eq!(advice("passing maintenance"), "To end that, run there: sudo serf tags -delete=x");
    assert_eq!(
        advice("passing drained"),
        "If serf jobs shows no running job, run there: sudo serf tags -delete=x"
    );
}

#[test]
fn ordinary_tag_of_another_member_hides_no_check_or_election_of_the_agent() {
    assert_eq!(messages("critical client", ""), "");
    assert_eq!(messages("critical client", "checks.x=critical"), "x is critical on m0");
    assert_eq!(
        messages("active failed client", "leader.x=active leader_names.x=m0"),
        "x cannot be led on m1"
    );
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
        ("unwritten.tags=true", "This agent cannot store the tags"),
        ("native.last_drop=9m", "An event handler missed events 9 minutes ago"),
        ("native.last_drop=10m", ""),
        ("serf.encrypted=false", "Other hosts can join without a key"),
        ("serf.encrypted=true serf.requires_key=false", "Other hosts can join without a key"),
        ("serf.encrypted=true", ""),
    ] {
        assert_eq!(messages("active standby", entries), expected, "{entries}");
    }
}

#[test]
fn name_in_the_advice_stays_one_word() {
    let failed = MemberInfo { name: "-a'; reboot".into(), status: "failed".into(), ..MemberInfo::default() };
    assert!(concerns(&[failed], "")[0].advice.ends_with(r"-prune -- '-a'\''; reboot'"));
}
