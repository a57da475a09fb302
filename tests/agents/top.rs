//! `serf top` in a terminal (tmux): display, keys, window sizes, loss of the agent, and exit. The pager of `serf help`
//! is tested here too, because it needs the same terminal.

use crate::harness::notes::skip;
use crate::harness::peers::tool;
use crate::harness::{Network, Scratch, check_exact_members, command, run, serf, serf_ctl, soon, wait_until};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Terminal that runs a shell. Both end when the value is dropped.
struct Terminal {
    tmux: PathBuf,
    server: Child,
    scratch: Scratch,
}

impl Terminal {
    /// Opens a terminal with 80 columns and 24 rows. Returns `None` if tmux is not installed.
    fn open() -> Option<Terminal> {
        let tmux = tool("tmux")?;
        let scratch = Scratch::new("tmux");
        // With `-D`, the server stays in the process group of the tests, and ends with them if they are interrupted.
        let server = build_tmux_command(&tmux, &scratch, &["-f", "/dev/null", "-D"]).spawn();
        let terminal = Terminal { server: server.expect("tmux starts"), tmux, scratch };
        wait_until(soon(), "tmux has a session", || {
            let session = terminal.tmux_command(&["new-session", "-dP", "-x", "80", "-y", "24", "exec sh"]);
            if session.is_empty() { Err(String::new()) } else { Ok(()) }
        });
        Some(terminal)
    }

    fn tmux_command(&self, arguments: &[&str]) -> String {
        // With `-N`, a command does not start a server of its own.
        let mut tmux = build_tmux_command(&self.tmux, &self.scratch, &[&["-N"], arguments].concat());
        let output = tmux.output().expect("tmux starts");
        String::from_utf8_lossy_owned(output.stdout)
    }

    /// Presses keys, given by their tmux names.
    fn press(&self, keys: &[&str]) {
        self.tmux_command(&[&["send-keys"], keys].concat());
    }

    fn type_line(&self, text: &str) {
        self.press(&[text, "Enter"]);
    }

    /// Waits until the screen contains all of these texts.
    #[track_caller]
    fn wait_for_texts(&self, texts: &[&str]) {
        wait_until(soon(), &format!("the terminal shows {texts:?}"), || {
            let screen = self.tmux_command(&["capture-pane", "-p"]);
            if texts.iter().all(|text| screen.contains(text)) { Ok(()) } else { Err(screen) }
        });
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

fn build_tmux_command(tmux: &Path, scratch: &Scratch, arguments: &[&str]) -> Command {
    let mut tmux = command(tmux);
    tmux.arg("-u").arg("-S").arg(scratch.path().join("socket")).args(arguments);
    tmux.env("LC_ALL", "C.UTF-8").env("PS1", "$ ").stdin(Stdio::null());
    tmux
}

#[test]
fn top_shows_changes_of_the_cluster() {
    let Some(terminal) = Terminal::open() else { return };
    let net = Network::claim();
    let [mut n1, n2, mut n3] = net.cluster(["n1", "n2", "n3"]);
    wait_until(soon(), "three agents agree", || {
        check_exact_members(&[&n1], &["n1", "n2", "n3"].map(|n| (n, "alive")))
    });
    terminal.type_line(&format!("{} top -rpc-addr={}", serf().display(), n1.rpc()));
    terminal.wait_for_texts(&["n1   3 members   3 alive", "not encrypted", "here", " ms ▁"]);

    n2.ctl(&["event", "deploy"]).expect_success();
    // `serf top` receives the query, but must not delay the end of the query.
    n2.ctl(&["query", "-timeout=60s", "load"]).expect_success();
    n2.ctl(&["tags", "-set", "odd=\u{1b}[2J東"]).expect_success();
    terminal.wait_for_texts(&["event    deploy", "query    load", "updated  n2", "odd=\u{fffd}[2J東"]);
    n3.kill();
    terminal.wait_for_texts(&["3 members   1 failed   2 alive", "n3      failed", "failed   n3"]);

    terminal.press(&["/", "n2", "Enter"]);
    terminal.wait_for_texts(&["1 of 3 shown: n2"]);
    terminal.press(&["Enter"]);
    terminal.wait_for_texts(&[
        "n2   alive for",
        "address      127.",
        "protocol     Serf protocol 5",
        "tags         odd=",
    ]);
    terminal.press(&["Escape"]);
    terminal.wait_for_texts(&["MEMBER  STATUS"]);
    terminal.tmux_command(&["resize-window", "-x", "120", "-y", "40"]);
    wait_until(soon(), "the list of keys moves to the new last row", || {
        let screen = terminal.tmux_command(&["capture-pane", "-p"]);
        if screen.lines().nth(39).is_some_and(|row| row.contains("q quit")) { Ok(()) } else { Err(screen) }
    });

    n1.kill();
    terminal.wait_for_texts(&["No connection to the agent, trying again: "]);
    let _n1 = n1.spec().start();
    terminal.wait_for_texts(&["not encrypted"]);
}

#[test]
fn top_shows_the_concerns_of_the_agent() {
    let Some(terminal) = Terminal::open() else { return };
    let net = Network::claim();
    let agent = net.agent("n1", 1).flag("-event-handler=member-join=/no/such/program").start();
    terminal.type_line(&format!("{} top -rpc-addr={}", serf().display(), agent.rpc()));
    terminal.wait_for_texts(&["The handler for member-join could not find or start a program"]);
}

#[test]
fn top_restores_the_terminal() {
    let Some(terminal) = Terminal::open() else { return };
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let top = format!("{} top -rpc-addr={}", serf_ctl().display(), n1.rpc());
    // `exec` replaces the shell by `serf-ctl top`, so the recorded process id belongs to `top`.
    let ended_by_signal = format!("sh -c 'echo $$ > pid; exec {top}'");
    terminal.type_line(&format!("cd {}; stty -a > before", terminal.scratch.path().display()));
    for (start, end) in [(&top, "q"), (&top, "C-c"), (&ended_by_signal, "")] {
        terminal.type_line(&format!("{start}; echo en''ded"));
        terminal.wait_for_texts(&["n1   1 member   1 alive", "q quit"]);
        if end.is_empty() {
            let pid = std::fs::read_to_string(terminal.scratch.path().join("pid"))
                .expect("the process id has been written");
            run(&PathBuf::from("/bin/sh"), ["-c", &format!("kill {pid}")]).expect_success();
        } else {
            terminal.press(&[end]);
        }
        wait_until(soon(), "the shell is visible again", || {
            let screen = terminal.tmux_command(&["capture-pane", "-p"]);
            if screen.contains("q quit") { Err(screen) } else { Ok(()) }
        });
        // `top` reads the keyboard until its process has ended, and would consume the next command.
        terminal.wait_for_texts(&["ended"]);
        terminal.type_line("stty -a | cmp - before && echo the sa''me");
        terminal.wait_for_texts(&["the same"]);
        terminal.type_line("clear");
    }
}

#[test]
fn top_without_a_terminal_is_an_error() {
    for program in [serf(), serf_ctl()] {
        let refused = run(&program, ["top"]).expect_failure();
        assert!(refused.contains("'top' needs a terminal"), "{refused}");
    }
}

#[test]
fn user_who_may_only_read_sees_the_members() {
    if !rustix::process::geteuid().is_root() {
        return skip("changing the user needs root").unwrap_or_default();
    }
    let Some(terminal) = Terminal::open() else { return };
    let net = Network::claim();
    let scratch = Scratch::new("top-reader");
    let n1 = net.agent("n1", 1).settings(&scratch, r#"{"rpc_users": []}"#).start();
    // With this capability, the user can start the program in a private folder of root.
    let user = "setpriv --reuid=64990 --inh-caps=+dac_read_search --ambient-caps=+dac_read_search";
    terminal.type_line(&format!("{user} {} top -rpc-addr={}", serf().display(), n1.rpc()));
    terminal.wait_for_texts(&["n1   1 member   1 alive"]);
    let _n2 = net.agent("n2", 2).join(n1.gossip()).start();
    terminal.wait_for_texts(&["n1   2 members   2 alive"]);
}

#[test]
fn long_help_goes_through_the_pager() {
    let Some(terminal) = Terminal::open() else { return };
    let page = run(&serf(), ["help", "settings"]).stdout;
    let last_line = page.lines().last().expect("the page has lines").trim();
    let show = |case: &str, variables: &str, word: &str| {
        let serf = serf().display().to_string();
        terminal.type_line(&format!(
            "clear; env -u PAGER -u LESS {variables} {serf} help {word}; echo {case}=$?"
        ));
    };
    show("quits", "PAGER='echo paged $LESS'", "settings");
    terminal.wait_for_texts(&["paged FRX", "quits=0"]);
    show("own", "LESS=S PAGER='head -1; echo paged $LESS'", "settings");
    terminal.wait_for_texts(&["settings: ", "paged S", "own=0"]);
    show("short", "PAGER=true", "keygen");
    terminal.wait_for_texts(&["Usage: serf keygen", "short=0"]);
    for (case, variables) in [
        ("empty", "PAGER="),
        ("wrong", "PAGER=/nowhere"),
        ("absent", "PATH=/nowhere"),
        ("failing", "PAGER=false"),
    ] {
        show(case, variables, "settings");
        terminal.wait_for_texts(&[last_line, &format!("{case}=0")]);
    }
    if tool("less").is_some() {
        show("less", "", "settings");
        terminal.wait_for_texts(&["settings: ", "\n:"]);
        terminal.press(&["q"]);
        terminal.wait_for_texts(&["less=0"]);
    }
}
