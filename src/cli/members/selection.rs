//! The rows of `serf members`: the members that match the filters, or with `-service` their instances.
//!
//! The command finds the instances in the tags by itself, so that `-service` works with any agent.

use crate::cli::console::Failure;
use crate::cli::format::OutputReader;
use crate::model::{Availability, Text, compact};
use crate::rpc::Client;
use crate::rpc::record::{MemberInfo, MembersFilteredCall};

pub(super) struct Selection {
    pub(super) filter: MembersFilteredCall,
    /// Check whose instances are listed.
    pub(super) service: Option<Text>,
}

#[derive(Default)]
pub(super) struct Rows {
    /// Members, sorted by name. With `-service`, there is a row for each instance, which has its port in place of the
    /// gossip port. The rows of one member are sorted by port.
    pub(super) members: Vec<MemberInfo>,
    /// Warning that names the members which are omitted because they have no port. It is empty if there are none.
    pub(super) warning: Vec<u8>,
}

impl Selection {
    /// `reader` is the reader of the warning.
    pub(super) fn fetch_rows(&self, client: &mut Client, reader: OutputReader) -> Result<Rows, Failure> {
        let members = fetch_members(client, &self.filter)?;
        Ok(match &self.service {
            Some(service) => list_instances(&members, service, reader),
            None => Rows { members, warning: Vec::new() },
        })
    }
}

fn list_instances(members: &[MemberInfo], service: &Text, reader: OutputReader) -> Rows {
    let mut rows = Rows::default();
    let mut without_port = Vec::new();
    for member in members {
        match member.availability(service) {
            Availability::OutOfService => {}
            Availability::WithoutPort => without_port.push(&member.name),
            Availability::AtPorts(ports) => {
                rows.members.extend(ports.into_iter().map(|port| MemberInfo { port, ..member.clone() }));
            }
        }
    }
    if !without_port.is_empty() {
        let why = " (the check passes, but has no valid port; see: serf help instances)";
        rows.warning = format_omissions(&without_port, why, reader);
    }
    rows
}

/// Returns the warning that names the omitted members. `why` follows their names.
pub(super) fn format_omissions(names: &[&Text], why: &str, reader: OutputReader) -> Vec<u8> {
    [b"left out: ", &*reader.format_name_list(names), why.as_bytes()].concat()
}

/// Returns the members that match the filter, sorted by name.
pub(super) fn fetch_members(
    client: &mut Client,
    filter: &MembersFilteredCall,
) -> Result<Vec<MemberInfo>, Failure> {
    let reply = client.call(filter).map_err(|e| Failure::from_request("Error retrieving members", e))?;
    let mut members = reply.members;
    compact::sort_by(&mut members, |a, b| a.name.cmp(&b.name));
    Ok(members)
}
