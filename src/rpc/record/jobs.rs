//! Records of the commands `jobs` and `versions`. After the reply, the agent streams each member's run history in the
//! same format as query responses.

use crate::model::{Audience, NodeName, Text};
use crate::rpc::codec::record;
use crate::runs::SurveyPlan;
use std::collections::BTreeMap;

record! {
    /// Request of `jobs`.
    pub(crate) JobsCall {
        /// Names of the members whose results the client wants, or empty for all members. The agent lists the matching
        /// members in the reply's `Selected` field. It still queries all members, because one member can store the
        /// results of another.
        "FilterNodes" filter_nodes: Vec<Text>,
        /// Regular expressions for tag values, keyed by tag name. An expression has to match the whole value.
        "FilterTags" filter_tags: BTreeMap<Text, Text>,
        /// If set, only the run with this id is reported, including its output.
        "ID" id: Option<u32>,
        /// Ids of the runs to report. Ignored if `ID` is set. An empty list requests an overview: each member reports
        /// the id, date and targets of all its runs.
        "Runs" runs: Vec<u32>,
        /// Members to exclude from the request.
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
        /// Members to which the request was sent.
        "Asked" asked: Vec<Text>,
        /// Failed members, most recent failure first.
        "Down" down: Vec<Text>,
        /// Subset of `Unsupported` that runs HashiCorp's agent.
        "Hashicorp" hashicorp: Vec<Text>,
        /// Members that have left, most recent first.
        "Left" left: Vec<Text>,
        /// Whether payloads, messages and output are omitted from the responses because the client is read-only.
        "Restricted" restricted: bool,
        /// Members that match the filters.
        "Selected" selected: Vec<Text>,
        /// Members whose release does not record a run history.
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
