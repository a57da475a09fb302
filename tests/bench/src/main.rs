//! Measures two programs with Serf's command line alternately on the same machine. `scripts/bench` runs this program.

// The rules for production code forbid clocks and processes, which measurements need.
#![allow(clippy::disallowed_methods)]

mod checks;
mod cluster;
mod crowd;
mod dns;
mod flash;
mod idle_crowd;
mod interfaces;
mod jobs;
mod run;
mod scenarios;
mod takeover;
mod usual;

use cluster::{Outcome, Program, with_folder};
use scenarios::{Figure, SCENARIOS, Scenario, median};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// The requested measurements.
struct Plan {
    programs: [Program; 2],
    members: usize,
    runs: usize,
    scenarios: Vec<&'static Scenario>,
}

fn main() -> ExitCode {
    let mut arguments = pico_args::Arguments::from_env();
    let done = match arguments.opt_value_from_str("--crowd") {
        Ok(Some(members)) => run_crowd(&mut arguments, members),
        Ok(None) if arguments.contains("--checks") => run_alone(&mut arguments, "", checks::measure),
        Ok(None) if arguments.contains("--dns") => run_alone(&mut arguments, "", dns::measure),
        Ok(None) if arguments.contains("--flash") => run_alone(&mut arguments, "", flash::measure),
        Ok(None) if arguments.contains("--interfaces") => run_interfaces(&mut arguments),
        Ok(None) if arguments.contains("--jobs") => run_alone(&mut arguments, "", jobs::measure),
        Ok(None) if arguments.contains("--run") => run_alone(&mut arguments, "", run::measure),
        Ok(None) if arguments.contains("--takeover") => {
            arguments.values_from_str("--part").map_err(Into::into).and_then(|parts: Vec<String>| {
                run_alone(&mut arguments, "", |program| takeover::measure(program, &parts))
            })
        }
        Ok(None) => plan(arguments).and_then(|plan| run(&plan)),
        Err(why) => Err(why.into()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("bench: {why}");
            ExitCode::FAILURE
        }
    }
}

fn run_crowd(arguments: &mut pico_args::Arguments, members: u32) -> Outcome<()> {
    match arguments.opt_value_from_str::<_, u32>("--failed")? {
        None => run_alone(arguments, &format!("agent among {members}: "), |program| {
            Ok([crowd::measure(program, members)?, crowd::measure_scrapes(program, members)?].concat())
        }),
        Some(failed) if failed > members / 2 => Err("--failed must be at most half of --crowd".into()),
        Some(failed) => {
            run_alone(arguments, &format!("agent among {members}, {failed} failed: "), |program| {
                idle_crowd::measure(program, members, failed)
            })
        }
    }
}

/// Runs a measurement for which the other program has no counterpart, and prints a table whose rows begin with
/// `prefix`.
fn run_alone(
    arguments: &mut pico_args::Arguments,
    prefix: &str,
    measure: impl FnOnce(&Program) -> Outcome<Vec<Figure>>,
) -> Outcome<()> {
    let program = Program { path: arguments.value_from_os_str("--ours", path)?, flags: Vec::new() };
    println!("Measured on {}.", machine());
    println!();
    println!("| what | result |");
    println!("| --- | --- |");
    for (what, figure) in measure(&program)? {
        println!("| {prefix}{what} | {} |", format_figure(figure));
    }
    Ok(())
}

/// Prints a table for each group of `interfaces`, with a column for the usual size and one for ten times that.
fn run_interfaces(arguments: &mut pico_args::Arguments) -> Outcome<()> {
    let program = Program { path: arguments.value_from_os_str("--ours", path)?, flags: Vec::new() };
    println!("Measured on {}.", machine());
    for group in &interfaces::GROUPS {
        let measure = |size| with_folder(|folder| (group.measure)(&program, size, folder));
        let usual = measure(group.usual_size)?;
        let large = measure(10 * group.usual_size)?;
        println!();
        println!("| {} | usual | ten times |", group.title);
        println!("| --- | --- | --- |");
        for ((what, usual), (_, large)) in usual.into_iter().zip(large) {
            println!("| {what} | {} | {} |", format_figure(usual), format_figure(large));
        }
    }
    Ok(())
}

fn plan(mut arguments: pico_args::Arguments) -> Outcome<Plan> {
    let ours = arguments.value_from_os_str("--ours", path)?;
    let other = arguments.value_from_os_str("--other", path)?;
    let members = arguments.opt_value_from_str("--members")?.unwrap_or(50);
    let runs = arguments.opt_value_from_str("--runs")?.unwrap_or(3);
    let detection_time: Option<String> = arguments.opt_value_from_str("--detection-time")?;
    let flags = detection_time.map(|time| format!("-detection-time={time}")).into_iter().collect();
    let programs = [Program { path: ours, flags }, Program { path: other, flags: Vec::new() }];
    let names = arguments.finish();
    let names: Vec<&str> = names.iter().filter_map(|name| name.to_str()).collect();
    if let Some(unknown) = names.iter().find(|name| SCENARIOS.iter().all(|(known, _)| known != *name)) {
        let known: Vec<&str> = SCENARIOS.iter().map(|(name, _)| *name).collect();
        return Err(format!("there is no measurement '{unknown}'; use one of: {}", known.join(" ")).into());
    }
    if !(3..=1000).contains(&members) || runs == 0 {
        return Err("--members must be from 3 to 1000, and --runs at least 1".into());
    }
    let is_wanted = |(name, _): &&Scenario| names.is_empty() || names.contains(name);
    let scenarios = SCENARIOS.iter().filter(is_wanted).collect();
    Ok(Plan { programs, members, runs, scenarios })
}

fn path(text: &std::ffi::OsStr) -> Result<PathBuf, std::io::Error> {
    std::fs::canonicalize(text)
}

/// Runs the measurements, and prints a table.
fn run(plan: &Plan) -> Outcome<()> {
    println!("Measured on {}, {} members, median of {} runs.", machine(), plan.members, plan.runs);
    println!();
    let [ours, other] = plan.programs.each_ref().map(|program| version(&program.path));
    println!("| what | {ours} | {other} | ratio |");
    println!("| --- | --- | --- | --- |");
    for (name, measure) in &plan.scenarios {
        let mut figures: [BTreeMap<&str, Vec<f64>>; 2] = Default::default();
        let mut order = Vec::new();
        for run in 0..plan.runs {
            for (program, figures) in plan.programs.iter().zip(&mut figures) {
                eprintln!("{name}, run {} of {}: {}", run + 1, plan.runs, program.path.display());
                let measured: Vec<Figure> = measure(program, plan.members).unwrap_or_else(|why| {
                    // The other measurements continue.
                    eprintln!("{name}, {}: {why}", program.path.display());
                    Vec::new()
                });
                for (what, figure) in measured {
                    if !order.contains(&what) {
                        order.push(what);
                    }
                    figures.entry(what).or_default().push(figure);
                }
            }
        }
        for what in order {
            let [ours, other] = figures.each_ref().map(|f| f.get(what).cloned().map_or(f64::NAN, median));
            let ratio = if other > 0.0 && (ours / other).is_finite() {
                format_figure(ours / other)
            } else {
                String::new()
            };
            println!("| {what} | {} | {} | {ratio} |", format_figure(ours), format_figure(other));
        }
    }
    Ok(())
}

/// Formats a figure with three digits, or describes why there is none.
fn format_figure(figure: f64) -> String {
    match figure {
        _ if figure.is_nan() => "failed".into(),
        _ if figure.is_infinite() => "not all".into(),
        _ if figure >= 100.0 || figure == 0.0 => format!("{figure:.0}"),
        _ if figure >= 10.0 => format!("{figure:.1}"),
        _ if figure < 0.1 => format!("{figure:.3}"),
        _ => format!("{figure:.2}"),
    }
}

/// Returns the first line that `serf version` prints.
fn version(program: &Path) -> String {
    let output = Command::new(program).arg("version").output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.lines().next().unwrap_or("?").to_string()
}

/// Returns the date, the number of processor cores and their model.
fn machine() -> String {
    let date = Command::new("date").arg("+%Y-%m-%d").output();
    let date =
        date.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_string()).unwrap_or_default();
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    format!("{date}, {count} × {}", model.map_or("a processor", |(_, model)| model))
}
