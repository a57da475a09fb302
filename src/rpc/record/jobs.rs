//! Records of the commands `jobs` and `versions`. After the reply, the agent streams the histories as the responses to a
//! query.

use crate::model::{Audience, NodeName, Text};
use crate::rpc::codec::record;
use crate::runs::SurveyPlan;
use std::collections::BTreeMap;

record! {
    /// Request of `jobs`.
    pub(crate) JobsCall {
        /// Names of the members to select, or empty for all members. The filters only determine the field `Selected` of
        /// the reply. All members are still asked, because any member can have results of the selected members.
        "FilterNodes" filter_nodes: Vec<Text>,
        /// Regular expressions for tag values, keyed by tag name. An expression has to match the whole value.
        "FilterTags" filter_tags: BTreeMap<Text, Text>,
        /// Id of the only run to report, with its output.
        "ID" id: Option<u32>,
        /// Ids of the runs to report, if `ID` is not set. If the list is empty, each member reports only an outline of
        /// its history.
        "Runs" runs: Vec<u32>,
        /// Members that are not asked.
        "Skip" skip: Vec<Text>,
    }
}

record! {
    /// Request of `versions`.
    pub(crate) VersionsCall;
}

record! {
    /// Body of the reply to `jobs` and `versions`.
    pub(crate) JobsReply {
        /// Members that are asked.
        "Asked" asked: Vec<Text>,
        /// Members that have failed, the latest first.
        "Down" down: Vec<Text>,
        /// Members of `Unsupported` that run HashiCorp's agent. Not reported up to 1.5.0.
        "Hashicorp" hashicorp: Vec<Text>,
        /// Members that have left, the latest first.
        "Left" left: Vec<Text>,
        /// Whether the responses lack payloads, messages and output, because the client may only read.
        "Restricted" restricted: bool,
        /// Members that match the filters.
        "Selected" selected: Vec<Text>,
        /// Members whose release does not keep a history.
        "Unsupported" unsupported: Vec<Text>,
    }
}

impl JobsReply {
    pub(crate) fn new(plan: SurveyPlan) -> JobsReply {
        let texts = |names: &[NodeName]| names.iter().map(Text::from).collect();
        JobsReply {
            asked: texts(&plan.asked),
            down: texts(&plan.down),
            hashicorp: texts(&plan.hashicorp),
            left: texts(&plan.left),
            restricted: plan.audience == Audience::Reader,
            selected: texts(&plan.selected),
            unsupported: texts(&plan.unsupported),
        }
    }
}
