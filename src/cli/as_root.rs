//! `serf as-root`: runs a program that root has put into `/etc/serf/root`.
//!
//! Each call involves two processes, connected by a Unix socket. The *caller* is the command itself. The *runner* is
//! `serf as-root -serve`, which runs as root, checks the request, and supervises the program. Either systemd or
//! `serf as-root -listen` starts a runner for each connection. A caller that is already root starts its own runner.
//!
//! | file | contents |
//! | --- | --- |
//! | `caller` | sends the request, and copies the output |
//! | `input` | copies the input |
//! | `signals` | passes the signals of the caller on |
//! | `protocol` | the request and the replies |
//! | `listener` | starts runners on hosts without systemd |
//! | `runner` | decides who may call, handles one call, and logs it |
//! | `processes` | reads `/proc` |
//! | `program` | decides which files may run |
//! | `supervision` | ends the program together with its caller |
//!
//! Architecture invariant: the runner accepts only bytes from the caller, never file descriptors, and creates the
//! program's pipes itself. If the caller could pass a file as standard output, a program that opens `/dev/stdout` would
//! reopen that file with root privileges.

mod caller;
mod input;
mod listener;
pub(super) mod processes;
mod program;
mod protocol;
mod runner;
mod signals;
mod supervision;

use super::console::{Console, Failure};
use crate::config::Flags;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::model::{Text, problem};
use crate::system::service::USER;
use rustix::process::geteuid;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "as-root",
    arguments: "[options] name",
    operands: Operands::Others,
    synopsis: "Runs a program from /etc/serf/root as root",
    about: "Runs the program with this name in /etc/serf/root as root, outside the sandbox of the service. Use it in \
            event handlers, checks and the scripts of elections. Standard input, the output and the exit status pass \
            through. Only root and the agent's user may call it. 'serf help root' shows an example.",
    options: &[LISTEN.spec, SERVE.spec, AGENT_USER.spec],
};

const LISTEN: Flag<bool> = option(
    SettingKind::Switch,
    "--listen",
    "Accept the calls of the agent's user until /run/serf-root.sock is deleted or replaced. Without systemd, the service runs it.",
)
.into_flag();

const SERVE: Flag<bool> = option(
    SettingKind::Switch,
    "--serve",
    "Handle the call whose connection is standard input. systemd and -listen use this flag.",
)
.into_flag();

const AGENT_USER: Flag<Text> =
    option(SettingKind::Text, "--user", "With -listen, accept the calls of this user, who runs the agent.")
        .with_placeholder("name")
        .default(DefaultValue::Text(USER))
        .into_flag();

pub(super) fn run(flags: &Flags, _: &mut Console<'_>) -> Result<(), Failure> {
    let is_for_service = flags.is_enabled(&LISTEN) || flags.is_enabled(&SERVE);
    match flags.rest.as_slice() {
        [name] if flags.num_given() == 0 => caller::call(name),
        [] if is_for_service && !geteuid().is_root() => Err(problem!("Run this command as root.").into()),
        [] if flags.is_enabled(&SERVE) => Ok(runner::serve()?),
        [] if flags.is_enabled(&LISTEN) => {
            let user = flags.text_value(&AGENT_USER).map_or_else(|| USER.into(), Text::to_string);
            Ok(listener::listen(&user)?)
        }
        _ => Err(Failure::Misuse(
            "Give the name of one program, and nothing else. Pass data to the program on standard input."
                .into(),
        )),
    }
}
