//! Records of the `rotate-key` command, which `serf keys -rotate` uses to send its queries.

use crate::messaging::keys::KeyOperation;
use crate::messaging::keys::rotation_query::{
    MemberReport, MemberResponse, RotationQuery, RotationReport, RotationStep,
};
use crate::model::{Problem, Status, Text};
use crate::rpc::codec::{Item, record};
use crate::wire::key_text::KeyText;
use crate::wire::payload::keys::KeyStorage;
use zeroize::Zeroizing;

/// Value of `Operation` that asks all members for their keys.
const SURVEY: &str = "list";

record! {
    /// Request of `rotate-key`.
    pub(crate) RotateKeyCall {
        /// Key in base64. Empty for `list`.
        "Key" key: String,
        /// Checksums of the keys that members are expected to have. A member that holds any other key rejects the
        /// change.
        "KnownKeys" known_keys: Vec<u32>,
        /// `list`, `install`, `use` or `remove`.
        "Operation" operation: String,
    }
}

record! {
    /// Body of the reply to `rotate-key`.
    pub(crate) RotateKeyReply {
        /// All members, including failed and left ones, grouped by status and response.
        "Groups" groups: Vec<MemberGroup>,
        /// Keys of all members in base64. Only for `list`.
        "Keys" keys: Vec<Text>,
        /// Some hosts that members have reaped, and that may only be off. Only for `list`.
        "Reaped" reaped: Vec<Text>,
    }
}

record! {
    /// Members with the same status and the same response. Groups keep the reply small in a large cluster.
    pub(crate) MemberGroup {
        /// Error that the members have reported.
        "Error" error: Option<Text>,
        /// Checksums of the keys, beginning with the primary key. Only for `list`.
        "Checksums" checksums: Option<Vec<u32>>,
        "Names" names: Vec<Text>,
        "Responded" responded: bool,
        /// Whether the members have a keyring file, if they report it. Only for `list`.
        "Saved" saved: Option<bool>,
        "Status" status: String,
    }
}

impl Item for MemberGroup {}

fn operation_name(operation: KeyOperation) -> &'static str {
    match operation {
        KeyOperation::Install => "install",
        KeyOperation::Use => "use",
        KeyOperation::Remove => "remove",
    }
}

impl RotateKeyCall {
    pub(crate) fn survey() -> RotateKeyCall {
        RotateKeyCall { operation: SURVEY.into(), ..RotateKeyCall::default() }
    }

    pub(crate) fn from_step(step: RotationStep) -> RotateKeyCall {
        let operation = operation_name(step.operation).into();
        RotateKeyCall { key: step.key.as_str().into(), known_keys: step.known_keys, operation }
    }

    pub(crate) fn into_query(self) -> Result<RotationQuery, Problem> {
        if self.operation == SURVEY {
            return Ok(RotationQuery::Survey);
        }
        let operation = KeyOperation::ALL.into_iter().find(|known| operation_name(*known) == self.operation);
        let operation = operation.ok_or("Operation has to be list, install, use or remove")?;
        let key = KeyText::parse(&Zeroizing::new(self.key)).map_err(Problem::new)?;
        Ok(RotationQuery::Step(RotationStep { operation, key, known_keys: self.known_keys }))
    }
}

impl MemberGroup {
    /// Creates an empty group for the members that have the same status and response as `member`.
    fn empty_for_report(member: &MemberReport) -> MemberGroup {
        let group =
            MemberGroup { responded: true, status: member.status.as_str().into(), ..MemberGroup::default() };
        match &member.response {
            MemberResponse::Missing => MemberGroup { responded: false, ..group },
            MemberResponse::Refused(message) => MemberGroup { error: Some(message.clone()), ..group },
            MemberResponse::Confirmed => group,
            MemberResponse::Keys { checksums, storage } => {
                MemberGroup { checksums: Some(checksums.clone()), saved: storage.to_saved(), ..group }
            }
        }
    }

    fn response(&self) -> MemberResponse {
        if !self.responded {
            MemberResponse::Missing
        } else if let Some(message) = &self.error {
            MemberResponse::Refused(message.clone())
        } else if let Some(checksums) = &self.checksums {
            MemberResponse::Keys { checksums: checksums.clone(), storage: KeyStorage::from_saved(self.saved) }
        } else {
            MemberResponse::Confirmed
        }
    }
}

impl From<RotationReport> for RotateKeyReply {
    fn from(report: RotationReport) -> RotateKeyReply {
        let runs = report.members.chunk_by(|a, b| a.status == b.status && a.response == b.response);
        let group = |run: &[MemberReport]| {
            let names = run.iter().map(|member| member.name.clone()).collect();
            Some(MemberGroup { names, ..MemberGroup::empty_for_report(run.first()?) })
        };
        RotateKeyReply { groups: runs.filter_map(group).collect(), keys: report.keys, reaped: report.reaped }
    }
}

impl From<RotateKeyReply> for RotationReport {
    fn from(reply: RotateKeyReply) -> RotationReport {
        let mut members = Vec::new();
        for group in &reply.groups {
            // Treat an unknown status as failed, because there is no evidence that the member is running.
            let status = Status::from_name(&group.status).unwrap_or(Status::Failed);
            for name in &group.names {
                members.push(MemberReport { name: name.clone(), status, response: group.response() });
            }
        }
        RotationReport { members, keys: reply.keys, reaped: reply.reaped }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::codec::{decode, encode};

    #[test]
    fn report_is_sent_in_groups_without_loss() {
        let keys = |storage| MemberResponse::Keys { checksums: vec![7, u32::MAX], storage };
        let members = [
            ("a", Status::Alive, keys(KeyStorage::File)),
            ("b", Status::Alive, keys(KeyStorage::File)),
            ("c", Status::Alive, keys(KeyStorage::Memory)),
            ("d", Status::Alive, keys(KeyStorage::Unreported)),
            ("e", Status::Alive, MemberResponse::Refused(Text::default())),
            ("f", Status::Alive, MemberResponse::Confirmed),
            ("g", Status::Alive, MemberResponse::Missing),
            ("h", Status::Left, MemberResponse::Missing),
        ];
        let members =
            members.map(|(name, status, response)| MemberReport { name: name.into(), status, response });
        let report =
            RotationReport { members: members.into(), keys: vec!["a=".into()], reaped: vec!["i".into()] };
        let reply: RotateKeyReply = decode(&encode(&RotateKeyReply::from(report.clone()))).unwrap();
        assert_eq!(reply.groups.len(), 7);
        assert_eq!(RotationReport::from(reply), report);
    }

    #[test]
    fn unknown_operation_is_refused() {
        assert!(RotateKeyCall::default().into_query().is_err());
        assert!(RotateKeyCall::survey().into_query().is_ok_and(|query| query == RotationQuery::Survey));
    }
}
