//! `serf rtt`: estimates the round-trip time between two members from their network coordinates.

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Operands};
use crate::model::{Coordinate, Text};
use crate::rpc::Client;
use serde_json::json;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "rtt",
    arguments: "[options] node1 [node2]",
    operands: Operands::MemberNames,
    synopsis: "Estimates the round-trip time between two members",
    about: "Estimates the network round-trip time between two members. The estimate is based on the \
            measurements that agents make all the time, so the command itself sends nothing to these \
            members. If you give only one name, the other member is the agent that you ask. 'serf members' \
            shows the names.",
    options: &[FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let (first, second) = match flags.rest.as_slice() {
        [first] => (first, None),
        [first, second] => (first, Some(second.clone())),
        _ => return Err(Failure::Misuse("One or two node names must be specified".into())),
    };
    let mut client = connect(flags)?;
    let second = second.map_or_else(|| fetch_agent_name(&mut client), Ok)?;
    let distance =
        fetch_coordinate(&mut client, first)?.distance_to(&fetch_coordinate(&mut client, &second)?);
    let ms = distance.as_secs_f64() * 1000.0;
    // Rounded to microseconds, like the text output.
    let rtt_ms = (ms * 1000.0).round() / 1000.0;
    console.print_json(&json!({ "from": first, "to": second, "rtt_ms": rtt_ms }))?;
    let reader = console.reader;
    let tail = format!(" rtt: {ms:.3} ms");
    let first = reader.escape(first);
    let second = reader.escape(&second);
    console.print_line([b"Estimated ", &*first, b" <-> ", &second, tail.as_bytes()].concat())
}

fn fetch_agent_name(client: &mut Client) -> Result<Text, Failure> {
    let info = client.agent_info().map_err(|e| Failure::from_request("Error querying agent", e))?;
    info.name
        .ok_or_else(|| Failure::with_context("Error querying agent", "the reply does not contain its name"))
}

fn fetch_coordinate(client: &mut Client, node: &Text) -> Result<Coordinate, Failure> {
    let coordinate =
        client.coordinate(node).map_err(|e| Failure::from_request("Error getting coordinates", e))?;
    coordinate
        .ok_or_else(|| Failure::Message(format!("Could not find a coordinate for node {node:?}")))?
        .try_into()
        .map_err(|e| Failure::with_context(&format!("The coordinate of node {node:?} is not valid"), e))
}
