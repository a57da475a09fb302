//! Formats of the member list for other programs: names, addresses, lines for `/etc/hosts`, JSON, or a template.

use super::line::LineTemplate;
use super::plain::{format_addresses, format_hosts_lines, format_names};
use super::selection::{Rows, Selection, format_omissions};
use crate::cli::console::Failure;
use crate::cli::format::{OutputReader, to_json_pretty};
use crate::rpc::Client;
use std::collections::BTreeMap;

/// Reason that the warning gives when members are omitted from the `-line` output.
const FORBIDDEN_TEXT: &str = " (a control character, or what -only forbids, in a name or tag of the line)";

pub(super) enum ListFormat {
    Names,
    Addresses,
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
    /// Warnings that name the omitted members, one line for each reason. The text is empty if there are none.
    pub(super) warning: Vec<u8>,
    /// Whether no member is selected.
    pub(super) is_empty: bool,
}

impl ListFormat {
    /// Returns the lines for the selected members or instances.
    pub(super) fn fetch_and_format_members(
        &mut self,
        client: &mut Client,
        selection: &Selection,
        reader: OutputReader,
    ) -> Result<FormattedList, Failure> {
        let Rows { mut members, mut warning } = selection.fetch_rows(client, reader)?;
        // The formats below have no port, so the instances of a member would give equal lines.
        if matches!(self, ListFormat::Names | ListFormat::Addresses | ListFormat::Hosts { .. }) {
            members.dedup_by(|a, b| a.name == b.name);
        }
        let ((lines, mut left_out), why) = match self {
            ListFormat::Addresses => (format_addresses(&members), ""),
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
        left_out.dedup();
        if !left_out.is_empty() {
            if !warning.is_empty() {
                warning.push(b'\n');
            }
            warning.extend(format_omissions(&left_out, why, reader));
        }
        let is_empty = members.is_empty() || lines.is_empty() && left_out.is_empty();
        Ok(FormattedList { lines, warning, is_empty })
    }
}
