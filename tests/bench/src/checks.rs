//! Compares an HTTP check with the same check by curl, and looks for leaks after many attempts.

use crate::cluster::{Agent, Outcome, Program};
use crate::scenarios::Figure;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Number of checks of each agent, which is about as many as fit into its tags.
const CHECKS: usize = 30;
/// Number of attempts whose processor time is measured.
const TIMED_ATTEMPTS: usize = 900;
/// Number of attempts after which threads and descriptors are counted.
const COUNTED_ATTEMPTS: usize = 10_000;

/// Number of requests that the server has received.
static REQUESTS: AtomicUsize = AtomicUsize::new(0);

/// Starts a web server that never replies to every twentieth request for `/flaky`. Returns its port.
fn start_server() -> Outcome<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let number = REQUESTS.fetch_add(1, Relaxed);
            thread::spawn(move || {
                let mut request = [0; 1024];
                let length = stream.read(&mut request)?;
                if request[..length].starts_with(b"GET /flaky") && number.is_multiple_of(20) {
                    return stream.read_to_end(&mut Vec::new()).map(drop);
                }
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
            });
        }
    });
    Ok(port)
}

/// Starts an agent whose checks all have this key and value, and waits until they are spread over their interval.
fn start_agent(program: &Program, key: &str, value: &str) -> Outcome<Agent> {
    let check =
        |number| format!(r#""{number}": {{"{key}": "{value}", "interval": "1s", "timeout": "500ms"}}"#);
    let checks: Vec<String> = (0..CHECKS).map(check).collect();
    let file = std::env::temp_dir().join(format!("serf-bench-checks-{}.json", std::process::id()));
    write!(fs::File::create_new(&file)?, r#"{{"checks": {{{}}}}}"#, checks.join(","))?;
    let program =
        Program { path: program.path.clone(), flags: vec![format!("-config-file={}", file.display())] };
    let agent = Agent::start_at(&program, "checker", "127.77.0.1".into(), 7946, None);
    let warmed_up = await_attempts(3 * CHECKS);
    fs::remove_file(file)?;
    warmed_up?;
    Ok(agent?)
}

fn await_attempts(count: usize) -> Outcome<()> {
    let goal = REQUESTS.load(Relaxed) + count;
    let deadline = Instant::now() + Duration::from_secs((30 + 2 * count / CHECKS) as u64);
    while REQUESTS.load(Relaxed) < goal {
        if Instant::now() > deadline {
            return Err("the checks do not reach the server; is curl installed?".into());
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Returns the processor time of the agent and its scripts for one attempt, in milliseconds.
fn time_attempt(agent: Agent) -> Outcome<f64> {
    let before = agent.cpu()? + agent.cpu_of_scripts()?;
    await_attempts(TIMED_ATTEMPTS)?;
    Ok((agent.cpu()? + agent.cpu_of_scripts()? - before) * 1e3 / TIMED_ATTEMPTS as f64)
}

/// Returns the lowest number of threads and descriptors in ten seconds, which leaves out the running attempts.
fn count_resources(agent: &Agent) -> Outcome<f64> {
    let mut lowest = usize::MAX;
    for _ in 0..1000 {
        lowest = lowest.min(agent.num_threads_and_descriptors()?);
        thread::sleep(Duration::from_millis(10));
    }
    Ok(lowest as f64)
}

pub fn measure(program: &Program) -> Outcome<Vec<Figure>> {
    let url = format!("http://localhost:{}", start_server()?);
    let http = time_attempt(start_agent(program, "http", &url)?)?;
    let curl = time_attempt(start_agent(program, "script", &format!("curl -fs --noproxy '*' {url}"))?)?;
    let agent = start_agent(program, "http", &format!("{url}/flaky"))?;
    let before = count_resources(&agent)?;
    await_attempts(COUNTED_ATTEMPTS)?;
    Ok(vec![
        ("HTTP check: CPU time per attempt (ms)", http),
        ("HTTP check: the same, divided by that of a script with curl", http / curl),
        (
            "HTTP check: additional threads and descriptors after 10,000 attempts",
            count_resources(&agent)? - before,
        ),
    ])
}
