//! Formats of the member list for other programs: names, lines for `/etc/hosts`, or a template.

use super::line::LineTemplate;
use super::plain::{format_hosts_lines, format_names};
use super::watch::fetch_members;
use crate::cli::console::Failure;
use crate::cli::format::OutputReader;
use crate::rpc::Client;
use crate::rpc::record::MembersFilteredCall;

/// Explanation in the warning that lists the members that were left out of the `-line` output.
const FORBIDDEN_TEXT: &str = " (a control character, or what -only forbids, in a name or tag of the line)";

pub(super) enum ListFormat {
    Names,
    Hosts { dots: bool },
    Line(LineTemplate),
}

impl ListFormat {
    /// Returns the lines for the members that match the filter, and a warning that lists the omitted members. The
    /// warning is empty if there are none.
    pub(super) fn fetch_and_format_members(
        &mut self,
        client: &mut Client,
        filter: &MembersFilteredCall,
        reader: OutputReader,
    ) -> Result<(Vec<Vec<u8>>, Vec<u8>), Failure> {
        let members = fetch_members(client, filter)?;
        let ((lines, left_out), why) = match self {
            ListFormat::Names => (format_names(&members), ""),
            ListFormat::Hosts { dots } => (format_hosts_lines(&members, *dots), ""),
            ListFormat::Line(line) => {
                line.fetch_allowed_values(client)?;
                (line.format_members(&members), FORBIDDEN_TEXT)
            }
        };
        let warning = [b"left out: ", &*reader.format_name_list(&left_out), why.as_bytes()].concat();
        Ok((lines, if left_out.is_empty() { Vec::new() } else { warning }))
    }
}
