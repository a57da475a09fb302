//! Shell completion and man pages, tested with the real shells and `man`.

use crate::harness::peers::tool;
use crate::harness::{Scratch, run, serf};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Writes the completion script for a shell to a file.
fn write_script(scratch: &Scratch, shell: &str) -> PathBuf {
    let script = run(&serf(), ["completion", shell]);
    PathBuf::from(scratch.file(shell, script.expect_success()))
}

/// Runs a program with `serf` in its search path and returns its output. No agent is running, so the completion
/// offers no member names.
fn run_in_path(program: &Path, arguments: &[&str]) -> String {
    let mut path = serf().parent().expect("the program has a directory").as_os_str().to_owned();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let mut command = Command::new(program);
    let output = command.args(arguments).env("PATH", path).env("SERF_RPC_ADDR", "127.0.0.1:1").output();
    String::from_utf8_lossy_owned(output.expect("the program starts").stdout)
}

/// Command line up to the cursor, and the expected completions.
const COMPLETIONS: [(&str, &[&str]); 7] = [
    ("serf me", &["members"]),
    ("serf help li", &["limits"]),
    ("serf completion z", &["zsh"]),
    ("serf members -form", &["-format"]),
    ("serf members -format j", &["json"]),
    ("serf agent -config-f", &["-config-file"]),
    ("serf keys -u", &["-use"]),
];

#[test]
fn bash_completes_commands_and_flags() {
    let Some(bash) = tool("bash") else { return };
    let scratch = Scratch::new("bash");
    let script = write_script(&scratch, "bash");
    let driver = format!(
        "source {}; COMP_WORDS=(\"$@\"); COMP_CWORD=$(($# - 1)); _serf 2> /dev/null; \
         printf '%s\\n' \"${{COMPREPLY[@]}}\"",
        script.display()
    );
    // Bash treats `=` as a separate word.
    let split = [("serf members -format = j", &["json"][..]), ("serf agent -log-level = de", &["debug"])];
    for (line, expected) in COMPLETIONS.into_iter().chain(split) {
        let words: Vec<&str> = ["-c", &driver, "bash"].into_iter().chain(line.split(' ')).collect();
        let output = run_in_path(&bash, &words);
        let output: Vec<&str> = output.lines().map(|word| word.trim_end_matches('=')).collect();
        assert_eq!(output, expected, "{line}");
    }
}

#[test]
fn fish_completes_commands_and_flags() {
    let Some(fish) = tool("fish") else { return };
    let scratch = Scratch::new("fish");
    let script = write_script(&scratch, "fish");
    for (line, expected) in COMPLETIONS {
        let output =
            run_in_path(&fish, &["-c", &format!("source {}; complete -C '{line}'", script.display())]);
        let output: Vec<&str> = output.lines().filter_map(|line| line.split('\t').next()).collect();
        assert_eq!(output, expected, "{line}");
    }
}

/// Zsh only completes in a terminal, so a second zsh provides a pseudo-terminal and types the line.
#[test]
fn zsh_completes_commands_and_flags() {
    let Some(zsh) = tool("zsh") else { return };
    let scratch = Scratch::new("zsh");
    let script = write_script(&scratch, "zsh");
    let driver = format!(
        r#"zmodload zsh/zpty
zpty z zsh -f -i
zpty -w z "PS1=; bindkey -e; autoload -U compinit; compinit -u -D; source {}; bindkey '^I' complete-word; echo rea''dy"
zpty -r z said '*ready*'
zpty -w -n z "$1"$'\t'
zpty -w z $'\C-a'"print -r -- 'typed'': "$'\C-e'"' en''d"
zpty -r z said '*typed: * end*'
print -r -- "${{${{said##*typed: }}%% end*}}""#,
        script.display()
    );
    for (line, expected) in COMPLETIONS {
        let output = run_in_path(&zsh, &["-fc", &driver, "zsh", line]);
        let word = output.trim().rsplit(' ').next().unwrap_or_default().trim_end_matches('=');
        assert_eq!([word], expected, "{line}: {output}");
    }
}

#[test]
fn man_pages_are_valid() {
    let pages = run(&serf(), ["help", "-man"]);
    let pages: Vec<&str> = pages.expect_success().lines().collect();
    assert_eq!(pages, ["serf.1", "serf-ctl.1", "serf-agent.8", "serf.json.5"]);
    let scratch = Scratch::new("man");
    for page in pages {
        let text = run(&serf(), ["help", "-man", page]);
        let file = scratch.file(page, text.expect_success());
        if let Some(mandoc) = tool("mandoc") {
            assert_eq!(run_in_path(&mandoc, &["-T", "lint", &file]), "", "{page}");
        }
        if let Some(man) = tool("man") {
            // The locale C has the fewest characters, and is the default in containers.
            let environment = [("MANWIDTH", "80"), ("LC_ALL", "C")];
            let output = Command::new(man).args(["--warnings", "-l", &file]).envs(environment).output();
            let output = output.expect("the program starts");
            assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{page}");
            let shown = String::from_utf8_lossy(&output.stdout);
            let name = page.rsplit_once('.').expect("the page has a section").0;
            assert!(shown.contains("SYNOPSIS") && shown.contains(name), "{shown}");
        }
    }
    let refused = run(&serf(), ["help", "-man", "serf.9"]);
    assert!(refused.expect_failure().contains("There is no page 'serf.9'"), "{refused}");
}
