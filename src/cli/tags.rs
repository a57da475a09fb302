//! `serf tags`: changes the tags of a running agent.

use super::connection::{RPC_ADDR, RPC_AUTH, connect_to_own_member};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::model::{Tags, Text};
use crate::rpc::record::TagsCall;
use serde_json::json;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "tags",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Changes the tags of this member",
    about: "Changes the tags of a running agent and informs the other members. The agent keeps the change \
            when it reloads its configuration. It keeps the change after a restart only if it runs with \
            -tags-file. A deleted tag returns at the next start if -tag or the configuration sets it.",
    options: &[SET.spec, DELETE.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const SET: Flag<Vec<Text>> = option(
    SettingKind::Text,
    "--set",
    "Add this tag, for example 'role=db'. If the agent has a tag with the same key, its value is \
     replaced.",
)
.with_placeholder("key=value")
.repeatable()
.into_flag();

const DELETE: Flag<Vec<Text>> = option(
    SettingKind::Text,
    "--delete",
    "Remove the tag with this key. It is not an error if there is no such tag.",
)
.with_placeholder("key")
.repeatable()
.into_flag();

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let set = flags.text_values(&SET);
    let delete = flags.text_values(&DELETE);
    if set.is_empty() && delete.is_empty() {
        return Err(Failure::Misuse("At least one tag to set or to delete must be specified.".into()));
    }
    let set = Tags::from_pairs(set).map_err(|e| Failure::with_context("Error", e))?;
    if delete.iter().any(|key| key.as_bytes().contains(&b'=')) {
        console.warn(b"-delete takes only the key of a tag, without '=' and the value");
    }
    let call = TagsCall { tags: set.0, delete_tags: delete };
    connect_to_own_member(flags)?.call(&call).map_err(|e| Failure::from_request("Error setting tags", e))?;
    console.print_json(&json!({ "set": call.tags, "deleted": call.delete_tags }))?;
    console.print_line("Successfully updated agent tags")
}
