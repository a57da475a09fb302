//! Records of the command `run`.

use crate::messaging::runs::RunProgress;
use crate::model::{NodeName, Text};
use crate::rpc::codec::record;
use std::collections::BTreeMap;

record! {
    /// Request of `run`.
    pub(crate) RunCall {
        /// Number or percentage of targets per batch, such as `2` or `25%`. If empty, all targets form one batch.
        "Batch" batch: String,
        /// Name of the check that has to pass on each target after the script has run, or empty for no check.
        "Check" check: Text,
        /// Names of the targets, or empty for all members.
        "FilterNodes" filter_nodes: Vec<Text>,
        /// Regular expression for the status of the targets, or empty for alive and failed members.
        "FilterStatus" filter_status: Text,
        /// Regular expressions for tag values, keyed by tag name. An expression has to match the whole value.
        "FilterTags" filter_tags: BTreeMap<Text, Text>,
        /// Name that selects the event handlers to run.
        "Name" name: Text,
        /// Standard input of the handlers.
        "Payload" payload: Vec<u8>,
        /// Whether the agent of each target has to restart after the script.
        "Reboot" reboot: bool,
        /// Maximum time for each batch in nanoseconds, or 0 for one minute.
        "Timeout" timeout: i64,
    }
}

record! {
    /// Body of the reply to `run`.
    pub(crate) RunReply {
        /// Names of the targets, in the order of the batches.
        "Members" members: Vec<Text>,
    }
}

record! {
    /// Streamed record of the progress of a run. Fields that do not apply to the record's `Type` are empty.
    pub(crate) RunRecord {
        "ExitStatus" exit_status: Option<u8>,
        /// Members that the record is about.
        "Members" members: Vec<Text>,
        "Message" message: Text,
        "Output" output: Vec<u8>,
        "Result" result: String,
        "Signal" signal: Option<u8>,
        "Truncated" truncated: bool,
        /// `batch`, `output`, `result` or `done`.
        "Type" kind: String,
    }
}

impl RunReply {
    pub(crate) fn new(targets: &[NodeName]) -> RunReply {
        RunReply { members: targets.iter().map(Text::from).collect() }
    }
}

impl RunRecord {
    pub(crate) const BATCH: &str = "batch";
    pub(crate) const OUTPUT: &str = "output";
    pub(crate) const RESULT: &str = "result";
    pub(crate) const DONE: &str = "done";

    /// Converts a progress report to a record. Returns `None` for `Started`, because the start of a run is reported in
    /// the reply to the request and not in a streamed record.
    pub(crate) fn new(progress: RunProgress) -> Option<RunRecord> {
        let about = |kind: &str, names: &[NodeName]| RunRecord {
            kind: kind.into(),
            members: names.iter().map(Text::from).collect(),
            ..RunRecord::default()
        };
        Some(match progress {
            RunProgress::Started(_) => return None,
            RunProgress::Batch(names) => about(RunRecord::BATCH, &names),
            RunProgress::Output { from, output, is_truncated } => {
                RunRecord { output, truncated: is_truncated, ..about(RunRecord::OUTPUT, &[from]) }
            }
            RunProgress::Result(names, outcome) => RunRecord {
                exit_status: outcome.exit_status,
                message: outcome.message,
                result: outcome.result.as_str().into(),
                signal: outcome.signal,
                ..about(RunRecord::RESULT, &names)
            },
            RunProgress::Done => about(RunRecord::DONE, &[]),
        })
    }
}
