//! `serf completion SHELL`: prints a script that adds command completion to a shell. Each time the user presses Tab,
//! the script runs `serf completion SHELL -- WORD ...` to get the candidates. The last word is the incomplete word at
//! the cursor.

use super::connection::connect;
use super::console::{Console, Failure};
use super::help::Program;
use super::usage::first_sentence;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Operands, OptionSpec, SettingKind};

/// Shells for which the command has a script.
const SHELLS: [&str; 3] = ["bash", "zsh", "fish"];

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "completion",
    arguments: "bash|zsh|fish",
    operands: Operands::Words(&SHELLS),
    synopsis: "Prints a script that completes commands in a shell",
    about: "Prints a script for your shell. When the script is loaded, the Tab key completes commands, flags \
            and the names of members. For bash, add the line 'source <(serf completion bash)' to ~/.bashrc. \
            For zsh, add 'source <(serf completion zsh)' to ~/.zshrc, after the line with compinit. For \
            fish, add 'serf completion fish | source' to ~/.config/fish/config.fish.",
    options: &[],
};

/// Completion script for bash. `PROGRAM` is replaced by the name of the program. If the `completion` command fails, the
/// shell falls back to completing file names.
const BASH: &str = r#"# Completions of PROGRAM for bash. To load them: source <(PROGRAM completion bash)
_PROGRAM() {
    local offered
    offered=$(PROGRAM completion bash -- "${COMP_WORDS[@]:0:COMP_CWORD+1}" 2>/dev/null) || compopt -o default
    COMPREPLY=()
    [[ -z $offered ]] || mapfile -t COMPREPLY <<< "$offered"
}

complete -F _PROGRAM PROGRAM"#;
const ZSH: &str = r#"#compdef PROGRAM
# Completions of PROGRAM for zsh. To load them: source <(PROGRAM completion zsh)
_PROGRAM() {
    local printed
    local -a offered
    if ! printed=$(PROGRAM completion zsh -- "${(@)words[1,CURRENT]}" 2>/dev/null); then
        compset -P '*='
        _files
        return
    fi
    offered=(${(f)printed})
    _describe PROGRAM offered
}

if [[ $zsh_eval_context[-1] == loadautofunc ]]; then
    _PROGRAM "$@"
else
    compdef _PROGRAM PROGRAM
fi"#;
const FISH: &str = r#"# Completions of PROGRAM for fish. To load them: PROGRAM completion fish | source
function __PROGRAM_offered
    set -l typed (commandline -ct)
    PROGRAM completion fish -- (commandline -opc) "$typed" 2>/dev/null
end

complete -c PROGRAM -f -a '(__PROGRAM_offered)'
complete -c PROGRAM -n 'not __PROGRAM_offered >/dev/null' -F"#;

/// Characters with a special meaning in a shell. Names with these characters are not offered, because a hostile member
/// could choose a name that runs a command.
const SPECIAL: &str = "\"'`$\\&|;<>()[]{}*?~#!=:^%";

/// Prints the completion script, or the candidates if words follow the name of the shell.
pub(super) fn run(program: Program, flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let Some((shell, words)) = flags.rest.split_first() else {
        return Err(Failure::Misuse(format!("Specify one of these shells: {}.", SHELLS.join(", "))));
    };
    let shell = shell.to_lossy();
    let script = match &*shell {
        "bash" => BASH,
        "zsh" => ZSH,
        "fish" => FISH,
        _ => {
            let known = SHELLS.join(", ");
            return Err(Failure::Misuse(format!(
                "There is no completion for '{shell}'. Specify one of these shells: {known}."
            )));
        }
    };
    let [_, words @ ..] = words else {
        return console.print_line(script.replace("PROGRAM", program.name));
    };
    let words = words.iter().map(|word| word.to_lossy().into_owned()).collect();
    let candidates =
        completions(program, words, || member_names().unwrap_or_default()).ok_or(Failure::Printed)?;
    for (word, about) in candidates {
        console.print_line(match &*shell {
            "zsh" => format!("{word}:{about}"),
            "fish" => format!("{word}\t{about}"),
            _ => word,
        })?;
    }
    Ok(())
}

/// Returns the names of all members, except names with characters that a shell could interpret.
fn member_names() -> Result<Vec<String>, Failure> {
    let members = connect(&Flags::default())?.members().map_err(|e| Failure::from_request("Error", e))?;
    let is_safe = |c: char| !c.is_whitespace() && !c.is_control() && !SPECIAL.contains(c);
    let names = members.into_iter().map(|member| member.name.to_string());
    Ok(names.filter(|name| name.chars().all(is_safe)).collect())
}

/// Returns the candidates for the last word, each with a description. Returns `None` if a file name is expected.
fn completions(
    program: Program,
    mut words: Vec<String>,
    member_names: impl Fn() -> Vec<String>,
) -> Option<Vec<(String, String)>> {
    // Bash passes '=' as a separate word.
    if words.last().is_some_and(|word| word == "=") {
        words.push(String::new());
    }
    words.retain(|word| word != "=");
    let typed = words.pop().unwrap_or_default();
    let (before, flag) = match typed.split_once('=') {
        Some((flag, _)) => (format!("{flag}="), flag),
        None => (String::new(), words.last().map_or("", String::as_str)),
    };
    let name = words.iter().skip(1).find(|word| !word.starts_with('-')).map_or("", String::as_str);
    let command = program.command_specs().find(|command| command.name == name);
    let option =
        command.and_then(|command| command.find_option(flag.strip_prefix('-')?.trim_start_matches('-')));
    let plain = |words: &[&str]| words.iter().map(|word| (word.to_string(), String::new())).collect();
    let names = || member_names().into_iter().map(|name| (name, "member".to_string())).collect();
    let candidates: Vec<(String, String)> = match (command, option.map(|option| option.kind)) {
        (_, Some(SettingKind::Choice(words))) => plain(words),
        (_, Some(SettingKind::Path)) => return None,
        (_, Some(SettingKind::MemberName)) => names(),
        (Some(command), None | Some(SettingKind::Switch)) => {
            let flag = |option: &OptionSpec| (format!("-{}", option.name()), first_sentence(&option.help()));
            let operands = match command.operands {
                Operands::MemberNames if !typed.starts_with('-') => names(),
                operands => plain(operands.accepted_words()),
            };
            command.options.iter().map(flag).chain(operands).collect()
        }
        (None, _) if ["", "help"].contains(&name) => {
            let owned = |(word, about): (&str, &str)| (word.to_string(), about.to_string());
            let commands = program.command_specs().map(|command| (command.name, command.synopsis)).map(owned);
            let topics = program.topics.iter().map(|topic| (topic.name.to_string(), topic.description()));
            let others = [
                ("help", "Explain a command or a topic of the manual"),
                ("-help", "List the commands"),
                ("-version", "Print the version"),
            ];
            if name.is_empty() {
                commands.chain(others.map(owned)).collect()
            } else {
                commands.chain(topics).collect()
            }
        }
        _ => Vec::new(),
    };
    let candidates = candidates.into_iter().map(|(word, about)| (format!("{before}{word}"), about));
    Some(candidates.filter(|(word, _)| word.starts_with(&typed)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_match_the_typed_word_and_its_position() {
        let offered = |line: &str| {
            let words = line.split(' ').map(str::to_string).collect();
            let candidates = completions(crate::cli::SERF, words, || vec!["web-1".to_string()]);
            candidates
                .map(|candidates| candidates.into_iter().map(|(word, _)| word).collect::<Vec<_>>().join(" "))
        };
        for (line, expected) in [
            ("serf me", "members"),
            ("serf -", "-help -version"),
            ("serf help lim", "limits"),
            ("serf completion ", "bash zsh fish"),
            ("serf members -detailed -form", "-format"),
            ("serf members -format=j", "-format=json"),
            ("serf members --format = j", "json"),
            ("serf agent -log-level =", "trace debug info warn err"),
            ("serf agent -node ", ""),
            ("serf query -node w", "web-1"),
            ("serf force-leave w", "web-1"),
            ("serf bogus ", ""),
        ] {
            assert_eq!(offered(line).as_deref(), Some(expected), "{line}");
        }
        assert_eq!(offered("serf agent -config-file="), None, "files");
    }
}
