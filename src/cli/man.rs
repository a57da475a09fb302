//! `help -man PAGE`: prints a man page. It is generated from the same text that `-h` and `help` print.

use super::console::{Console, Failure};
use super::help::Program;
use super::usage::{describe_command, flag_with_placeholder, option_description};
use crate::config::options::{CommandSpec, OptionSpec};
use crate::manual::roff;

/// A manual page.
struct Page {
    name: &'static str,
    section: u8,
    about: &'static str,
    /// Names of the topics that the page contains, separated by spaces.
    topics: &'static str,
}

const PAGES: [Page; 4] = [
    Page {
        name: "serf",
        section: 1,
        about: "cluster membership, failure detection and events",
        topics: "tour cluster rollouts hosts troubleshooting commands upgrades compatibility rpc glossary",
    },
    Page { name: "serf-ctl", section: 1, about: "control a running Serf agent", topics: "" },
    Page {
        name: "serf-agent",
        section: 8,
        about: "agent that runs on every host of a Serf cluster",
        topics: "running containers joining events root checks recipes addresses elections dns security monitoring \
                 timings limits performance",
    },
    Page { name: "serf.json", section: 5, about: "configuration files of a Serf agent", topics: "settings" },
];

/// Date of the last revision of the pages.
const DATE: &str = "2026-12-26";

/// Prints a page, or the names of all pages if no name is given.
pub(super) fn print_man_page(
    program: Program,
    words: &[String],
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    let names: Vec<String> = PAGES.iter().map(|page| format!("{}.{}", page.name, page.section)).collect();
    if program.topics.is_empty() {
        let program = program.name;
        return Err(Failure::Message(format!(
            "{program} has no manual; 'serf help -man {program}.1' has its page."
        )));
    }
    match words {
        [] => console.print_line(names.join("\n")),
        [word] => match PAGES.iter().zip(&names).find(|(_, name)| *name == word) {
            Some((page, _)) => console.print_line(render_page(page, program)),
            None => Err(Failure::Message(format!("There is no page '{word}', but {}.", names.join(", ")))),
        },
        _ => Err(Failure::Message("'serf help -man' takes one page.".into())),
    }
}

/// Renders a manual page as roff. The page is assembled in Markdown, like the topics, and then converted.
fn render_page(page: &Page, program: Program) -> String {
    let Page { name, section, about, topics } = page;
    // `serf` also generates the man page of `serf-ctl`. For that page, leave out the commands that `serf-ctl` lacks.
    let program = if *name == "serf-ctl" { Program { host_commands: &[], ..program } } else { program };
    let (agent, client_commands): (Vec<&CommandSpec>, Vec<&CommandSpec>) =
        program.command_specs().partition(|command| command.name == "agent");
    let mut text = format!("# NAME\n\n{name} - {about}\n\n# SYNOPSIS\n\n");
    match *name {
        "serf.json" => text += "    /etc/serf/*.json\n\n",
        "serf-agent" => {
            for agent in agent {
                text +=
                    &format!("    serf agent {}\n\n# DESCRIPTION\n\n{}\n\n", agent.arguments, agent.about);
                text += &format!("# OPTIONS\n\n{}\n", format_option_table(agent.options));
            }
        }
        _ => {
            text += &format!("    {name} command [options] [arguments]\n    {name} help [command]\n\n");
            text += "# DESCRIPTION\n\nAn agent runs on each host of a cluster. The agents find each other, detect failed \
                     hosts, and run scripts when something happens. This program controls an agent. Write flags after \
                     the command, with one dash or two.\n\n# COMMANDS\n\n";
            if *name == "serf" {
                text += "## agent\n\nRuns an agent; see serf-agent(8).\n\n";
            }
            for command in client_commands {
                let word = command.name;
                let arguments = command.arguments;
                text += &format!(
                    "## {word}\n\n    {name} {word} {arguments}\n\n{}\n\n",
                    describe_command(name, command)
                );
                text += &format!("{}\n", format_option_table(command.options));
            }
        }
    }
    for topic in topics.split(' ').filter_map(|name| program.topics.iter().find(|topic| topic.name == name)) {
        text += &format!("{}\n", topic.text());
    }
    if *name == "serf-agent" {
        text += &format!("# METRICS\n\n{}\n\n", (program.metrics)().join("\n"));
    }
    if *section == 1 {
        text += "# ENVIRONMENT\n\n| variable | meaning |\n| --- | --- |\n\
                 | SERF_RPC_ADDR | Address of the agent to control. The flag -rpc-addr has priority. |\n\
                 | SERF_RPC_AUTH | Auth key of the agent. The flag -rpc-auth has priority. |\n\n\
                 # EXIT STATUS\n\n0 for success, 1 for an error, 127 if the command does not exist.\n\n";
    }
    let others = PAGES.iter().filter(|other| other.name != *name);
    let others: Vec<String> = others.map(|other| format!("{}({})", other.name, other.section)).collect();
    text += &format!("# SEE ALSO\n\n{}\n\n'serf help' lists all topics of the manual.", others.join(", "));
    let title = name.to_uppercase();
    let version = env!("CARGO_PKG_VERSION");
    format!(".TH {title} {section} {DATE} \"Serf {version}\" \"Serf\"\n{}", roff::render_sections(&text))
}

fn format_option_table(options: &[OptionSpec]) -> String {
    let mut table = String::from("| option | meaning |\n| --- | --- |\n");
    for option in options {
        let cells =
            [flag_with_placeholder(option), option_description(option)].map(|cell| cell.replace('|', "\\|"));
        table += &format!("| {} |\n", cells.join(" | "));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::super::{SERF, SERF_CTL};
    use super::*;

    #[test]
    fn pages_contain_all_topics_and_options_and_only_known_macros() {
        for topic in crate::manual::TOPICS {
            assert!(
                PAGES.iter().any(|page| page.topics.split(' ').any(|name| name == topic.name)),
                "{}",
                topic.name
            );
        }
        for page in &PAGES {
            let text = render_page(page, SERF);
            for topic in page.topics.split_whitespace() {
                assert!(text.contains(&format!(".SH {}\n", topic.to_uppercase())), "{topic}");
            }
            for line in text.lines().filter(|line| line.starts_with(['.', '\''])) {
                let name = line.trim_start_matches('.').split(' ').next().unwrap_or_default();
                assert!("TH SH SS PP TP B br IP EX EE".split(' ').any(|known| known == name), "{line}");
            }
            assert_eq!(text.contains(".SS init\n"), page.name == "serf", "{}", page.name);
            let has_options = |is_agent| {
                let program = if page.name == "serf-ctl" { SERF_CTL } else { SERF };
                let commands =
                    program.command_specs().filter(|command| (command.name == "agent") == is_agent);
                let mut names = commands.flat_map(|command| command.options).map(OptionSpec::name);
                names.all(|name| text.contains(&format!("\\-{}", name.replace('-', "\\-"))))
            };
            assert!(page.name != "serf-agent" || has_options(true));
            assert!(page.section != 1 || has_options(false), "{}", page.name);
        }
    }
}
