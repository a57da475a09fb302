//! `serf jobs` after the runs of a [`Trial`].

use super::trial::{MS, S, Script, Trial};
use crate::host::HostId;
use crate::sites::{MAX_ROUND_TRIP, Sites};
use crate::world::World;
use serf::membership::{Config, Profile};
use serf::messaging::QueryProgress;
use serf::model::{Audience, HistoryRequest, JobResult, RunSelection, Text};
use serf::node::inputs::{EventInput, EventRequest};
use serf::runs::history::payload::decode_response;
use serf::runs::{
    ReceivedHistory, RunState, RunSummary, SurveyParams, TargetState, TargetSummary, summarize_runs,
};

impl Trial {
    /// Asks all members through the agent of this host, and returns the histories that arrive.
    fn collect_histories(&mut self, at: HostId) -> Vec<ReceivedHistory> {
        let pid = self.world.hosts[at].pid;
        let request_id = self.world.processes[pid].next_request_id();
        let runs = RunSelection::Listed(self.runs.iter().filter_map(|run| run.id.clone().ok()).collect());
        let request = HistoryRequest { runs, audience: Audience::Operator };
        let params = SurveyParams { members: self.params().targets, selected: Vec::new(), request };
        self.world.processes[pid].surveys.insert(request_id, Vec::new());
        let input = EventInput::Request(request_id, EventRequest::StartSurvey(Box::new(params)));
        self.world.with_node(pid, |node, now, out| node.handle_event_input(input, now, out));
        let began = self.world.now;
        while self.world.processes[pid].surveys[&request_id].last() != Some(&QueryProgress::Done)
            && self.world.is_running(at)
            && self.world.hosts[at].pid == pid
        {
            assert!(self.world.now < began + self.world.config.probe_timeout * 8, "the survey does not end");
            self.step();
        }
        let decode = |progress| match progress {
            QueryProgress::Response { from, payload } => {
                Some(ReceivedHistory { member: (&from).into(), history: decode_response(&payload).unwrap() })
            }
            QueryProgress::Ack { .. } | QueryProgress::Done => None,
        };
        self.world.processes[pid]
            .surveys
            .remove(&request_id)
            .unwrap()
            .into_iter()
            .filter_map(decode)
            .collect()
    }

    /// Checks that `serf jobs` on this host lists only true successes, whichever records are missing, and that it
    /// repeats the results that the callers have reported.
    pub(super) fn check_listing(&mut self, at: HostId) {
        let histories = self.collect_histories(at);
        for missing in 0..=histories.len() {
            let mut some = histories.clone();
            if missing < some.len() {
                some.remove(missing);
            }
            summarize_runs(&some, None).iter().for_each(|summary| self.check_summary(summary));
        }
    }

    fn check_summary(&mut self, summary: &RunSummary) {
        let run = self.runs.iter().find(|run| run.id == Ok(summary.label.id)).expect("the run has existed");
        if summary.state != RunState::Unknown {
            assert_eq!(summary.targets.len(), run.params.targets.len(), "{summary:?}");
        }
        for TargetSummary { name, state, .. } in &summary.targets {
            let at = self.world.hosts.iter().position(|host| Text::from(&host.name) == *name).unwrap();
            let reported = run.results.get(&self.world.hosts[at].name).map(|outcome| outcome.result);
            let TargetState::Ended(listed) = state else { continue };
            if summary.state == RunState::Ended
                && reported != Some(JobResult::Lost)
                && listed.result != JobResult::Lost
            {
                assert_eq!(Some(listed.result), reported, "{name} in {summary:?}");
                self.world.tally.count("listed results of callers");
            }
            if listed.result == JobResult::Ok && reported != Some(JobResult::Ok) {
                assert!(run.truth[at].has_succeeded(run, &self.world.hosts[at]), "{name} in {summary:?}");
                self.world.tally.count("successes that only the target has recorded");
            }
        }
    }
}

#[test]
fn history_of_a_distant_member_arrives() {
    for (profile, round_trip) in [(Profile::Lan, MAX_ROUND_TRIP), (Profile::Wan, S(2))] {
        let mut world = World::new(0, Config::for_profile(profile));
        world.set_sites(Sites::equidistant(&[0, 0, 1], round_trip));
        let mut trial = Trial::in_world(world, 3, |_, _| (), |_, _| Script::succeeding(MS(100)));
        // So many runs do not fit into a datagram.
        for _ in 0..15 {
            let index = trial.start_run(0, trial.params());
            assert!(trial.finish(index).has_succeeded(), "{profile:?}");
        }
        let streams = trial.world.tally.get("responses over TCP");
        assert_eq!(trial.collect_histories(0).len(), 3, "{profile:?}");
        assert!(trial.world.tally.get("responses over TCP") > streams, "{profile:?}");
    }
}
