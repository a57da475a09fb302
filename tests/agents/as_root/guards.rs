//! Calls that have to be refused, and things that must not reach the program.

use super::{Host, as_user, call_as};
use crate::harness::peers::tool;

/// Beginning of a client that does not use `serf as-root`, and so skips the checks of the caller.
const CLIENT: &str = r#"
import os, socket, struct
def connect():
    client = socket.socket(socket.AF_UNIX)
    client.connect('/run/serf-root.sock')
    return client
def call(message, files=[]):
    client = connect()
    socket.send_fds(client, [struct.pack('>H', len(message)) + message], files)
    reply, pipes, _, _ = socket.recv_fds(client, 4096, 3)
    return os.fdopen(pipes[1]).read() if pipes else 'refused: ' + reply[3:].decode()
"#;

/// Runs Python code with the functions of [`CLIENT`] as the agent's user, and returns its output.
fn run_client(host: &Host, code: &str) -> String {
    host.machine.write("etc/client.py", &format!("{CLIENT}{code}"));
    host.run(&format!("chmod 644 /etc/client.py; {}", as_user("serf", "python3 /etc/client.py")))
}

#[test]
fn only_root_and_the_user_of_the_agent_may_call() {
    let Some(host) = Host::listening() else { return };
    host.install("id", "id -u");
    assert_eq!(host.outcome(&call_as("serf", "id")), "0|0|");
    host.expect_refusal(&call_as("other", "id"), "Only root and the agent's user");
    host.run(&as_user("serf", "chmod 666 /run/serf-root.sock"));
    host.expect_refusal(&call_as("other", "id"), "Only root and the agent's user");
    host.run("grep 'Refused a call of other' /run/calls");
    for flag in ["-listen", "-serve"] {
        host.expect_error(&call_as("serf", flag), 1, "as root");
    }
}

#[test]
fn only_files_that_root_alone_controls_can_run() {
    let Some(host) = Host::listening() else { return };
    host.install("good", "echo ran");
    host.run(
        "cd /etc/serf/root; mkdir -m 755 folder /run/safe /run/owned; mkdir -m 1777 /run/sticky; chown serf /run/owned
         for copy in group foreign plain ../outside /run/safe /run/owned /run/sticky; do cp -p good $copy; done
         chmod 775 group; chown serf foreign; chmod 644 plain; mkfifo -m 755 fifo; ln -s loop loop
         ln -s ../../../run/safe/good safe; ln -s /run/owned/good owned; ln -s /run/sticky/good sticky
         ln -s /run/safe /run/owned/back; ln -s /run/owned/back/good detour; ln -s /run/owned/../safe/good up",
    );
    host.run("echo '#! /run/owned/good -e' | install /dev/stdin /etc/serf/root/interpreted");
    for user in ["root", "serf"] {
        assert_eq!(host.outcome(&call_as(user, "safe")), "0|ran|");
        host.expect_error(&call_as(user, "good argument"), 1, "nothing else");
        for (name, reason) in [
            ("../outside", "Invalid name"),
            ("/etc/serf/outside", "Invalid name"),
            ("''", "Invalid name"),
            ("missing", "missing does not exist"),
            ("group", "chmod go-w /etc/serf/root/group"),
            ("foreign", "foreign does not belong to root"),
            ("plain", "chmod +x"),
            ("folder", "not a regular file"),
            ("fifo", "not a regular file"),
            ("loop", "loop of links"),
            ("sticky", "/run/sticky can be written by others than root. Use a file"),
            ("owned", "/run/owned does not belong to root. Use a file"),
            ("interpreted", "unusable interpreter: /run/owned does not belong to root"),
            ("detour", "/run/owned does not belong to root"),
            ("up", "/run/owned does not belong to root"),
        ] {
            host.expect_refusal(&call_as(user, name), reason);
        }
    }

    // The agent's user switches a link on the way between root's program and its own, while the calls are checked.
    let switch = "cd /run/owned; mkdir own; echo echo replaced > own/good; chmod +x own/good
        while [ ! -e /run/done ]; do ln -sfn own back; ln -sfn /run/safe back; done";
    let calls = format!(
        "{} & for i in $(seq 20); do {} 2> /dev/null; done; touch /run/done; wait",
        as_user("serf", &format!("sh -c '{switch}'")),
        call_as("serf", "detour")
    );
    assert_eq!(host.outcome(&calls), "0||");

    host.run("chown serf /etc/serf");
    host.expect_refusal(&call_as("serf", "good"), "/etc/serf does not belong to root");
}

#[test]
fn program_gets_neither_the_environment_nor_the_files_of_the_caller() {
    let Some(host) = tool("python3").and_then(|_| Host::listening()) else { return };
    // The shell has its script open as file 10.
    host.install("show", "echo $# $(pwd) $(umask); tr '\\0' ' ' < /proc/$$/environ; ls /proc/$$/fd");
    host.install("reopen", "echo written > /dev/stdout");
    host.run("echo intact | install -m 644 /dev/stdin /run/precious");
    let expected = "0 / 0022 HOME=/root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
                    SERF_EVENT=check 0 1 10 2";
    let words = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ");
    for user in ["root", "serf"] {
        let variables = "ENV=/run/x LD_LIBRARY_PATH=/run SERF_RPC_ADDR=x SERF_EVENT=check";
        let call = format!("cd /run; umask 0; {variables} {} 7< /run/precious", call_as(user, "show"));
        assert_eq!(words(host.run(&call)), expected);
        host.outcome(&format!("{} 1< /run/precious", call_as(user, "reopen")));
        assert_eq!(host.run("cat /run/precious"), "intact\n");
    }
    let code =
        r"print(call(b'\1show\0PATH\0/run\0ENV\0x\0SERF_EVENT\0check', [os.open('/run/precious', 0)]))";
    assert_eq!(words(run_client(&host, code)), expected);

    let code = r"for request in [b'\1../root/show', b'\1/bin/id', b'\1a\nb', b'\1', b'', b'\7show']: print(call(request))";
    let replies = run_client(&host, code);
    assert!(replies.lines().count() == 6 && replies.lines().all(|it| it.starts_with("refused")), "{replies}");
    host.run("! grep -v ^serf-as-root /run/calls");
}

#[test]
fn flood_of_calls_is_limited_and_leaves_the_socket_working() {
    let Some(host) = tool("python3").and_then(|_| Host::listening()) else { return };
    host.install("id", "id -u");
    host.install("wait", "exec sleep 600");
    let code = r"
clients = [connect() for _ in range(100)]
for client in clients[:64]: client.send(b'\0\5\1wait')
print(sum(client.recv(4096) == b'' for client in clients), flush=True)
late = os.popen('serf as-root id 2>&1')
while open('/run/calls').read().count('Put off a call: 64 calls') <= 36: os.sched_yield()
clients[0].close()
print(late.read(), end='')";
    host.run("chmod 644 /run/calls");
    assert_eq!(run_client(&host, code), "36\n0\n");
    host.wait_for("! pgrep -xf 'sleep 600' && ! pgrep -P $(cat /run/listener)");
    assert_eq!(host.outcome(&call_as("serf", "id")), "0|0|");
}
