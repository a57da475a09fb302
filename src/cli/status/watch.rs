//! `serf status -watch`: prints each new report, or passes it to the `-run` command.
//!
//! The command polls the agent, because many of the reported problems do not cause an event.

use super::changes::ChangeFilter;
use super::flags::{DEFAULT_FOR, FOR, LEADERS, RUN};
use super::headline::Headlines;
use super::leaders::LeaderFilter;
use super::report::{Purpose, Report};
use crate::cli::connection::client_config;
use crate::cli::console::{Console, Failure, LastWarning};
use crate::cli::format::{OutputReader, to_json_line};
use crate::cli::interrupt;
use crate::cli::run_command::{self, RunCommand};
use crate::config::{Flags, host_name};
use crate::model::Text;
use crate::rpc::attention::Expectation;
use crate::rpc::{Client, ClientConfig, ClientError};
use crate::system::clock::Clock;
use crate::telemetry::{format_rfc3339, wall_clock};
use std::thread::sleep;
use std::time::Duration;

/// Base interval for polling the agent. It is multiplied by `1 + members / 1000`, because requests are more expensive
/// in a large cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the process is interrupted.
pub(super) fn run(flags: &Flags, expectation: Expectation, console: &mut Console<'_>) -> Result<(), Failure> {
    console.begin_endless_output();
    let mut command =
        flags.text_value(&RUN).map(|it| RunCommand::new(it, run_command::DEFAULT_TIMEOUT, None));
    match &command {
        Some(command) => command.terminate_on_signal(true),
        None => interrupt::exit_on_interrupt(0, None),
    }
    .map_err(|e| Failure::with_context("Error waiting for an interrupt", e))?;

    let name = host_name().unwrap_or_default().into();
    let mut source = ReportSource { config: client_config(flags), client: None, name, expectation };
    let mut report = match source.fetch() {
        Ok(report) => report,
        // Tolerate an unavailable agent, because at boot the agent may start after this command. Other errors, such as
        // a wrong auth key, are permanent.
        Err(why) if why.is_agent_unavailable() => Report::without_agent(source.name.clone(), &why),
        Err(why) => return Err(Failure::from_request("Error querying agent", why)),
    };
    add_time(&mut report);
    let min_duration = flags.duration_value(&FOR).unwrap_or(DEFAULT_FOR);
    let mut filter = ChangeFilter::new(min_duration, if command.is_some() { &[] } else { &report.attention });
    let mut headlines = Headlines::default();
    if command.is_none() {
        report.headline = Some(headlines.write(&report));
        report.print(console)?;
        headlines.record_delivery();
    }
    let mut leaders = flags.is_enabled(&LEADERS).then(|| LeaderFilter::new(min_duration));
    let clock = Clock::start();
    let mut warning = LastWarning::default();
    loop {
        let mut is_new = filter.update(&report.attention, clock.now());
        if let (Some(leaders), Some(age)) = (&mut leaders, report.age_of_completed_change()) {
            leaders.record_change(age, clock.now());
        }
        if leaders.as_mut().is_some_and(|leaders| leaders.update(report.leaders(), clock.now())) {
            filter.record_report(&report.attention);
            headlines.record_leader_change();
            is_new = true;
        }
        if is_new {
            report.headline = Some(headlines.write(&report));
        }
        if let Some(command) = &mut command {
            if is_new {
                command.mark_pending(format_input(&report, console));
            }
            command.run_and_warn(&mut warning, console);
        } else if is_new {
            console.print_line("")?;
            report.print(console)?;
        }
        if command.as_ref().is_none_or(|command| command.time_until_next_attempt().is_none()) {
            headlines.record_delivery();
        }
        sleep(
            POLL_INTERVAL.saturating_mul(u32::try_from(1 + report.num_listed() / 1000).unwrap_or(u32::MAX)),
        );
        report = source.fetch().unwrap_or_else(|why| Report::without_agent(source.name.clone(), &why));
        add_time(&mut report);
    }
}

fn add_time(report: &mut Report) {
    report.time = Some(format_rfc3339(wall_clock::now()));
}

/// Formats the report as standard input for the `-run` command. Control characters are escaped, because such a command
/// typically forwards the text to a person.
fn format_input(report: &Report, console: &Console<'_>) -> Vec<u8> {
    let mut input = if console.format.is_json() {
        to_json_line(report).unwrap_or_default().into_bytes()
    } else {
        report.to_text(OutputReader::Person)
    };
    input.push(b'\n');
    input
}

/// Connection to the agent, which is opened again after an error.
struct ReportSource {
    config: ClientConfig,
    client: Option<Client>,
    /// Name that the agent has last reported, or else the name of the host.
    name: Text,
    expectation: Expectation,
}

impl ReportSource {
    fn fetch(&mut self) -> Result<Report, ClientError> {
        let mut client = self.client.take().map_or_else(|| Client::connect(&self.config), Ok)?;
        let report = Report::fetch(&mut client, &self.config, &self.expectation, Purpose::Alert)?;
        self.client = Some(client);
        self.name.clone_from(&report.name);
        Ok(report)
    }
}
