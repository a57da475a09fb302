//! Collects the responses to a query about keys.

use crate::membership::Members;
use crate::messaging::keys::KeyReport;
use crate::messaging::keys::command::KeyCommand;
use crate::messaging::keys::rotation_query::RotationResponses;
use crate::model::NodeName;
use std::collections::BTreeSet;

/// Responses received so far for a query about keys.
#[derive(Debug)]
pub(super) enum KeyResponses {
    /// Totals for a single command, and the members that have yet to respond.
    Summary {
        report: KeyReport,
        expected: BTreeSet<NodeName>,
    },
    Rotation(RotationResponses),
}

impl KeyResponses {
    pub(super) fn new(command: &KeyCommand, members: &Members) -> KeyResponses {
        if let KeyCommand::Rotation(query) = command {
            return KeyResponses::Rotation(RotationResponses::new(query));
        }
        let listing = *command == KeyCommand::List;
        let active = members.rows().filter(|row| row.is_active());
        let expected: BTreeSet<_> = active.map(|row| row.name.clone()).collect();
        KeyResponses::Summary { report: KeyReport { listing, ..KeyReport::new(expected.len()) }, expected }
    }

    pub(super) fn add(&mut self, from: NodeName, payload: &[u8]) {
        match self {
            KeyResponses::Summary { report, expected } => {
                // Add an unexpected responder to the number of members. Otherwise its response would make up for a
                // missing one, and the report would look complete.
                if !expected.remove(&from) {
                    report.nodes += 1;
                }
                report.add_response(&from, payload);
            }
            KeyResponses::Rotation(responses) => responses.add(from, payload),
        }
    }
}
