//! Help and flags of `serf members`.

use crate::cli::connection::{RPC_ADDR, RPC_AUTH};
use crate::cli::run_command;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::model::Text;
use std::time::Duration;

pub(in crate::cli) const COMMAND: CommandSpec = CommandSpec {
    name: "members",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Lists the members of a Serf cluster",
    about: "Lists the members of the cluster with their addresses, status and tags, sorted by name. To list \
            only some of them, use the flags -name, -status and -tag. Their regular expressions must match \
            the whole value: '-name=web' does not find 'web-1', but '-name=web.*' does. Put alternatives \
            in parentheses, as in '-name=(web|db)': without them, 'web|db' also finds 'web-1'.",
    options: &[
        DELAY.spec,
        DETAILED.spec,
        FORMAT.spec,
        HEAD.spec,
        LINE.spec,
        NAME.spec,
        ONLY.spec,
        OUTPUT.spec,
        ROLE.spec,
        RUN.spec,
        RUN_TIMEOUT.spec,
        SEPARATOR.spec,
        SERVICE.spec,
        STATUS.spec,
        TAG.spec,
        TAIL.spec,
        WATCH.spec,
        RPC_ADDR.spec,
        RPC_AUTH.spec,
    ],
};

pub(super) const DELAY: Flag<Duration> = option(
    SettingKind::Duration,
    "--delay",
    "With -watch and -output, wait for this time after a change before the file is written, for \
     example '5s'. Further changes during this time are written together, and the command of -run \
     runs only once for them.",
)
.into_flag();

pub(super) const DETAILED: Flag<bool> = option(
    SettingKind::Switch,
    "--detailed",
    "Also show the versions of the Serf protocol that each member supports, and the dialect \
     in which the agent encodes messages for the member: 'native' is the dialect of this program, and \
     'hashicorp' is the dialect of HashiCorp's Serf.",
)
.into_flag();

const FORMAT: Flag<Text> = option(
    SettingKind::Choice(&["text", "json", "names", "addresses", "hosts"]),
    "--format",
    "Print the members in this format: 'text' is a table, 'json' is a JSON object, 'names' and 'addresses' \
     are one name or IP address per line, and 'hosts' are lines for the file /etc/hosts. 'hosts' omits names \
     that contain a dot, because they could hide the address of a website. To include them, select them with \
     -name.",
)
.default(DefaultValue::Text("text"))
.into_flag();

pub(super) const HEAD: Flag<Text> = option(
    SettingKind::Path,
    "--head",
    "With -output, write the content of this file before the members. To write /etc/hosts, name a copy of \
     its other entries here.",
)
.into_flag();

pub(super) const LINE: Flag<Text> = option(
    SettingKind::Text,
    "--line",
    "Print this text for each member, for example 'server {name} {addr}:80'. These fields are \
     replaced by the member's data: {name}, {addr}, {port}, {status} and {tag:KEY}. {tag:KEY|TEXT} \
     prints TEXT if the member does not have the tag. To print an opening brace, write '{{'.",
)
.into_flag();

pub(super) const NAME: Flag<Text> = option(
    SettingKind::Text,
    "--name",
    "List only members whose names match this regular expression completely: 'web' does not find \
     'web-1', but 'web.*' does.",
)
.with_placeholder("regexp")
.into_flag();

pub(super) const ONLY: Flag<Text> = option(
    SettingKind::Text,
    "--only",
    "With -line, print only members whose data is safe for the program that reads the lines, \
     because members choose their names and tags themselves. Each name and tag value in the line \
     must match this regular expression completely, for example '[a-z0-9.-]+'. Otherwise, the whole \
     member is omitted. Members with line breaks or other control characters in the line are always \
     omitted.",
)
.with_placeholder("regexp")
.into_flag();

pub(super) const OUTPUT: Flag<Text> = option(
    SettingKind::Path,
    "--output",
    "Write the members to this file, in the format that you choose with -line or -format. If the \
     list has not changed since the last call, the file stays as it is. Without this flag, the \
     command prints the members to standard output.",
)
.into_flag();

pub(super) const ROLE: Flag<Text> = option(
    SettingKind::Text,
    "--role",
    "List only members whose role matches this regular expression completely. This flag is \
     deprecated: use '-tag role=regexp' instead, which does the same.",
)
.with_placeholder("regexp")
.into_flag();

pub(super) const RUN: Flag<Text> = option(
    SettingKind::Text,
    "--run",
    "With -output, run this shell command when the content of the file has changed, for example to \
     reload the program that reads the file. If the command fails, the next call of 'serf members' \
     runs it again. With -watch, it is repeated after 1 second, and then at intervals of up to 1 \
     minute.",
)
.with_placeholder("command")
.into_flag();

pub(super) const RUN_TIMEOUT: Flag<Duration> = option(
    SettingKind::Duration,
    "--run-timeout",
    "Stop the command of -run if it takes longer than this time. The command then counts as failed. \
     0 means no limit.",
)
.default(DefaultValue::Duration(run_command::DEFAULT_TIMEOUT))
.into_flag();

pub(super) const SEPARATOR: Flag<Text> = option(
    SettingKind::Text,
    "--separator",
    "With -line, write this text after each line except the last one, for example ',' in a JSON \
     list.",
)
.into_flag();

pub(super) const SERVICE: Flag<Text> = option(
    SettingKind::Text,
    "--service",
    "List the instances of the check with this name that are in service. Each instance gets a row, with \
     its port in the address and in {port}. The formats 'names', 'addresses' and 'hosts' print each \
     member once. Members without a port for the check are omitted. See: serf help instances.",
)
.with_placeholder("name")
.into_flag();

pub(super) const STATUS: Flag<Text> = option(
    SettingKind::Text,
    "--status",
    "List only members whose status matches this regular expression completely. The status is \
     alive, leaving, left or failed. To select several, write for example '(left|failed)'.",
)
.with_placeholder("regexp")
.into_flag();

pub(super) const TAG: Flag<Vec<Text>> = option(
    SettingKind::Text,
    "--tag",
    "List only members with a certain tag. The text after '=' is a regular expression, which must \
     match the whole value: 'role=web' selects only the role 'web', and 'role=web.*' also selects \
     'webmail'. With several tags, all expressions must match.",
)
.with_placeholder("key=regexp")
.repeatable()
.into_flag();

pub(super) const TAIL: Flag<Text> =
    option(SettingKind::Path, "--tail", "With -output, write the content of this file after the members.")
        .into_flag();

pub(super) const WATCH: Flag<bool> = option(
    SettingKind::Switch,
    "--watch",
    "Print the list, and then each change, until you press Ctrl-C or the agent stops. With -output, \
     the command keeps the file up to date instead. It waits for an agent that has not started yet, \
     and continues when the agent restarts.",
)
.into_flag();
