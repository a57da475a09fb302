//! The first steps of a new user work exactly as they are written: the first command of the README, the topics `tour`
//! and `cluster`, and the scripts that send notifications.

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::{
    CommandOutput, RunningCommand, Scratch, command, run, run_command, serf, soon, wait_until,
};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

/// Maximum run time of a shell script. It starts many programs in a row, and on a busy machine, each of them waits for
/// a processor.
const SCRIPT_DEADLINE: Duration = Duration::from_secs(120);

/// Runs a bash script on a virtual host, where all ports are free, with `serf` in the search path.
fn run_script(hosts: &Hosts, folder: &Path, text: &str) -> CommandOutput {
    let path = format!("{}:{}", serf().parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = hosts.command("bash", 1);
    command.args(["-c", text]).env("PATH", path).current_dir(folder);
    run_command(command, SCRIPT_DEADLINE)
}

#[test]
fn first_command_of_the_readme_starts_a_cluster() {
    let (Some(hosts), Some(_)) = (Hosts::claim(1), crate::harness::peers::tool("dig")) else { return };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let readme = std::fs::read_to_string(root.join("README.md")).unwrap();
    let shown: Vec<&str> =
        readme.lines().filter(|line| line.starts_with("    ") && line.contains("  alive  role")).collect();
    assert_eq!(shown.len(), 3);
    let first_screen = readme.lines().take(45).collect::<Vec<_>>();
    assert!(first_screen.contains(&"    scripts/try") && first_screen.contains(&"    cargo test"));
    // A cluster that runs on this host already, with one of the names that the script uses.
    let text = r#"serf agent -node=db-1 -bind=0.0.0.0 > own.log & own=$!
        trap 'kill -KILL $own' EXIT
        until serf members > before 2> /dev/null; do sleep 0.1; done
        coproc TRY { exec "$ROOT/scripts/try" "$(command -v serf)"; }
        try=$TRY_PID
        while read -r line; do
            echo "$line"
            case $line in Ctrl-C*) break ;; *' run '* | dig*) $line < /dev/null ;; esac
        done <&"${TRY[0]}"
        "$ROOT/scripts/try" "$(command -v serf)" 2> second && exit 1
        grep -q 'scripts/try cannot start' second || { cat second; exit 1; }
        kill -TERM "$try"; wait "$try"
        serf members | diff before -
        # The log is complete only when the agent has ended.
        trap - EXIT; kill -TERM $own; wait $own || true
        [ "$(grep -c EventMemberJoin own.log)" -eq 1 ] || { cat own.log; exit 1; }
        ! serf members -rpc-addr=127.46.0.1:17373 2> /dev/null"#;
    let scratch = Scratch::new("try");
    let set_root = format!("ROOT='{}'\n", root.display());
    let output = run_script(&hosts, scratch.path(), &(set_root + "set -e\n" + text));
    for line in shown.into_iter().chain(["2 of 2 members succeeded"]) {
        assert!(output.expect_success().contains(line.trim()), "{output}");
    }
    assert!(
        output.stdout.lines().any(|line| line == "127.46.0.3"),
        "dig prints the address of db-1: {output}"
    );
}

/// Shell functions that run a command and compare its output with the manual. Commands that only display information
/// are repeated for up to a minute until the output matches.
const SHELL_FUNCTIONS: &str = r#"
    shape() { sed 's/:  .*//; s/  */ /g; s/ $//' | sort; }
    shows() {
        local end=$((SECONDS + 60)) printed
        while :; do
            printed=$(eval "$1" 2>&1)
            [ "$(shape <<< "$printed")" != "$(shape <<< "$2")" ] || return 0
            case $1 in "serf members"* | cat*) ;; *) break ;; esac
            [ "$SECONDS" -lt "$end" ] || break
            sleep 0.1
        done
        echo "'$1' prints: $printed"
        exit 1
    }
"#;

#[test]
fn commands_of_the_tour_print_the_documented_output() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let tour = run(&serf(), ["help", "tour"]);
    let mut text = SHELL_FUNCTIONS.to_string();
    let examples: Vec<&str> =
        tour.expect_success().lines().filter_map(|line| line.strip_prefix("    ")).collect();
    let examples = examples.join("\n").replace("\\\n", " ");
    let steps: Vec<(&str, &str)> =
        examples.split("$ ").skip(1).map(|step| step.split_once('\n').unwrap_or((step, ""))).collect();
    assert!(steps.len() > 10, "{steps:?}");
    for (command, printed) in steps {
        let quoted = |text: &str| format!("'{}'", text.trim().replace('\'', "'\\''"));
        text += &match printed.trim() {
            "" => format!("{command}\n"),
            _ => format!("shows {} {}\n", quoted(command), quoted(printed)),
        };
    }
    let scratch = Scratch::new("tour");
    run_script(&hosts, scratch.path(), &(text + "wait")).expect_success();
}

/// Returns the examples of a topic, without their indentation.
fn examples(topic: &str) -> Vec<String> {
    let printed = run(&serf(), ["help", topic]);
    let mut examples = vec![String::new()];
    for line in printed.expect_success().lines() {
        match line.strip_prefix("    ") {
            Some(line) => *examples.last_mut().unwrap() += &format!("{line}\n"),
            None => examples.push(String::new()),
        }
    }
    examples.retain(|example| !example.is_empty());
    examples
}

fn example(topic: &str, start: &str, part: &str) -> String {
    let found =
        examples(topic).into_iter().find(|example| example.starts_with(start) && example.contains(part));
    found.unwrap_or_else(|| panic!("'serf help {topic}' has no example with '{part}'"))
}

#[test]
fn the_configuration_for_two_hosts_makes_an_encrypted_cluster() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let scratch = Scratch::new("cluster");
    let keyring =
        example("cluster", "echo", "/var/lib/serf/keyring").replace("sudo ", "").replace("-o serf", "");
    run_script(&hosts, scratch.path(), &keyring.replace("/var/lib/serf/", "")).expect_success();
    let agents: Vec<RunningCommand> = (1..=2)
        .map(|host| {
            let folder = scratch.path().join(host.to_string());
            std::fs::create_dir(&folder).unwrap();
            let at_host = |text: &str| {
                text.replace("/var/lib/serf", folder.to_str().unwrap()).replace("10.0.0.", "10.99.0.")
            };
            std::fs::write(folder.join("agent.json"), at_host(&example("cluster", "{", "retry_join")))
                .unwrap();
            std::fs::copy(scratch.path().join("keyring"), folder.join("keyring")).unwrap();
            // In this test, both hosts have the same host name.
            let flags = [format!("-node=web-{host}"), format!("-config-dir={}", folder.display())];
            let agent = hosts.command("setpriv", host);
            let words = agent.get_args().map(|word| word.to_str().unwrap().to_string());
            let mut words: Vec<String> = words.collect();
            words.extend(["--pdeathsig", "KILL"].map(str::to_string));
            words.extend([serf().to_str().unwrap().to_string(), "agent".to_string()]);
            words.extend(flags);
            RunningCommand::watch(Path::new(agent.get_program()), &words)
        })
        .collect();
    let expected = example("cluster", "$ serf members", "alive").replace("10.0.0.", "10.99.0.");
    let (_, expected) = expected.split_once('\n').unwrap();
    wait_until(soon(), "both hosts are members", || {
        let output = run_script(&hosts, scratch.path(), "serf members");
        if output.stdout.replace("  role=web", "") == expected { Ok(()) } else { Err(output.to_string()) }
    });
    for agent in &agents {
        wait_until(soon(), "the agent reports its encryption", || agent.shows("Encrypted: true"));
    }
}

/// Starts an alert script of the manual. It soon reports that there is no agent.
fn start_alerts(part: &str, server: &TcpListener, scratch: &Scratch) -> RunningCommand {
    let address = server.local_addr().unwrap().to_string();
    let script = example("monitoring", "serf status -watch", part)
        .replace("serf status -watch", &format!("exec {} status -watch -for=0s", serf().display()))
        .replace("smtp://mail.example.com", &format!("smtp://{address}"))
        .replace("https://chat.example.com", &format!("http://{address}"));
    assert!(script.contains(&address), "{script}");
    let environment = format!("export no_proxy='*' SERF_RPC_ADDR=unix:{}/none", scratch.path().display());
    RunningCommand::watch(Path::new("sh"), &["-c", &format!("{environment}\n{script}")])
}

/// Accepts one mail, and returns its text.
fn receive_mail(mut client: TcpStream) -> String {
    let mut lines = BufReader::new(client.try_clone().unwrap()).split(b'\n').map(|line| {
        let line = String::from_utf8(line.unwrap()).unwrap();
        line.strip_suffix('\r').expect("mail servers refuse bare line feeds").to_string()
    });
    let mut text = String::new();
    client.write_all(b"220 ready\r\n").unwrap();
    while let Some(line) = lines.next() {
        let reply = match line.split([' ', ':']).next().unwrap() {
            "DATA" => "354 send it",
            "QUIT" => "221 bye",
            _ => "250 fine",
        };
        client.write_all(format!("{reply}\r\n").as_bytes()).unwrap();
        if line == "DATA" {
            text = lines.by_ref().take_while(|line| line != ".").map(|line| line + "\n").collect();
            client.write_all(b"250 accepted\r\n").unwrap();
        }
    }
    text
}

/// Accepts one HTTP request, and returns its body.
fn receive_post(mut client: TcpStream) -> String {
    let mut reader = BufReader::new(client.try_clone().unwrap());
    let mut line = String::new();
    let mut length = 0;
    while reader.read_line(&mut line).unwrap() > 2 {
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        line.clear();
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).unwrap();
    client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
    String::from_utf8(body).unwrap()
}

#[test]
fn notifications_arrive_by_mail_and_in_a_chat() {
    if [tool("curl"), tool("jq")].contains(&None) {
        return;
    }
    let scratch = Scratch::new("alerts");
    let receive = |part, read: fn(TcpStream) -> String| {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let _alerts = start_alerts(part, &server, &scratch);
        read(wait_until(soon(), "the script connects", || server.accept().map_err(|e| e.to_string())).0)
    };
    let concern = "\nNeeds attention:\n  The agent does not respond";
    let mail = receive("smtp://", receive_mail);
    assert!(mail.starts_with("From: serf@example.com\nTo: ops@example.com\nSubject: serf on "), "{mail}");
    assert!(mail.contains(concern), "{mail}");
    let post: serde_json::Value = serde_json::from_str(&receive("https://chat", receive_post)).unwrap();
    assert!(post["text"].as_str().unwrap().contains(concern), "{post}");
}

#[test]
fn installation_from_source_contains_all_files() {
    let scratch = Scratch::new("install");
    let root = scratch.path().display();
    let programs = serf().parent().unwrap().display().to_string();
    let mut install = command(&Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/install"));
    install.args([&format!("--root={root}"), "--services=systemd", "--from", &programs]);
    run_command(install, SCRIPT_DEADLINE).expect_success();
    let files = [
        "usr/local/bin/serf",
        "usr/local/bin/serf-ctl",
        "usr/local/share/man/man1/serf.1",
        "usr/local/share/man/man5/serf.json.5",
        "usr/local/share/man/man8/serf-agent.8",
        "usr/local/share/bash-completion/completions/serf",
        "usr/local/share/zsh/site-functions/_serf-ctl",
        "usr/local/share/fish/vendor_completions.d/serf.fish",
        "etc/serf/agent.json",
        "etc/systemd/system/serf.service",
        "etc/systemd/system/serf-root.socket",
        "etc/systemd/system/serf-root@.service",
    ];
    for file in files {
        let length = std::fs::metadata(scratch.path().join(file)).map_or(0, |file| file.len());
        assert!(length > 0, "{file} is missing or empty");
    }
}

#[test]
fn scripts_refuse_other_systems_at_once() {
    let folder = Scratch::new("other-system");
    let uname = folder.file("uname", "#!/bin/sh\necho Darwin\n");
    for script in ["test", "try"] {
        let path = folder.path().display();
        let line = format!(
            "chmod +x {uname}; PATH={path}:$PATH '{}/scripts/{script}' absent",
            env!("CARGO_MANIFEST_DIR")
        );
        let printed = run(Path::new("/bin/sh"), ["-c", &line]).expect_failure();
        assert!(printed.contains("needs Linux"), "{printed}");
    }
}
