//! Formats of the member list for other programs: names, lines for `/etc/hosts`, JSON, or a template.

use super::line::LineTemplate;
use super::plain::{format_hosts_lines, format_names};
use super::watch::fetch_members;
use crate::cli::console::Failure;
use crate::cli::format::{OutputReader, to_json_pretty};
use crate::rpc::Client;
use crate::rpc::record::MembersFilteredCall;
use std::collections::BTreeMap;

/// Reason that the warning gives when members are omitted from the `-line` output.
const FORBIDDEN_TEXT: &str = " (a control character, or what -only forbids, in a name or tag of the line)";

pub(super) enum ListFormat {
    Names,
    Hosts {
        dots: bool,
    },
    Line(LineTemplate),
    /// JSON document for an `-output` file. An empty list is written as `[]`, because `jq '.members[]'` fails on
    /// `null`.
    Json,
}

pub(super) struct FormattedList {
    pub(super) lines: Vec<Vec<u8>>,
    /// Warning that names the omitted members. It is empty if there are none.
    pub(super) warning: Vec<u8>,
    /// Whether no member matches the filter.
    pub(super) is_empty: bool,
}

impl ListFormat {
    /// Returns the lines for the members that match the filter.
    pub(super) fn fetch_and_format_members(
        &mut self,
        client: &mut Client,
        filter: &MembersFilteredCall,
        reader: OutputReader,
    ) -> Result<FormattedList, Failure> {
        let members = fetch_members(client, filter)?;
        let ((lines, left_out), why) = match self {
            ListFormat::Names => (format_names(&members), ""),
            ListFormat::Hosts { dots } => (format_hosts_lines(&members, *dots), ""),
            ListFormat::Json => {
                let document = to_json_pretty(&BTreeMap::from([("members", Some(&members[..]))]));
                let document =
                    document.map_err(|why| Failure::with_context("Error encoding the members", why))?;
                ((vec![document.into_bytes()], Vec::new()), "")
            }
            ListFormat::Line(line) => {
                line.fetch_allowed_values(client)?;
                (line.format_members(&members), FORBIDDEN_TEXT)
            }
        };
        let warning = [b"left out: ", &*reader.format_name_list(&left_out), why.as_bytes()].concat();
        let warning = if left_out.is_empty() { Vec::new() } else { warning };
        let is_empty = members.is_empty() || lines.is_empty() && left_out.is_empty();
        Ok(FormattedList { lines, warning, is_empty })
    }
}
