//! Validation of configurations with `serf agent -check-config`.

use crate::harness::netns::Hosts;
use crate::harness::virtual_host::boot;
use crate::harness::{CommandOutput, Scratch, run, serf};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Runs `serf agent -check-config` with these arguments. Root runs it without the right to read all files.
fn check(args: &[&str]) -> CommandOutput {
    let program = serf();
    let mut line = vec![program.to_str().expect("the path is UTF-8"), "agent", "-check-config", "-node=n"];
    // Without an address, the warnings would depend on the interfaces of this machine.
    line.push("-bind=127.0.0.1");
    if rustix::process::geteuid().is_root() {
        line.splice(..0, ["setpriv", "--inh-caps=-all", "--bounding-set=-dac_override,-dac_read_search"]);
    }
    run(Path::new(line[0]), line[1..].iter().chain(args))
}

/// Returns the error message for an invalid configuration, without the path of the temporary directory. Fails unless
/// the message is a single line on standard error.
fn error_message(scratch: &Scratch, args: &[&str]) -> String {
    let output = check(args);
    let directory = format!("{}/", scratch.path().display());
    output.expect_failure();
    let is_about_access = |line: &str| line.ends_with("(see 'serf help security')");
    assert!(output.stdout.lines().all(is_about_access), "errors are printed on standard error: {output}");
    let said = output.stderr.replace(&directory, "");
    let line = said.strip_suffix('\n').expect("the message is a line");
    assert!(!line.contains('\n'), "the message is a single line: {output}");
    line.strip_prefix("==> ")
        .unwrap_or_else(|| panic!("the message has the same prefix as that of an agent: {output}"))
        .to_string()
}

#[test]
fn missing_and_invalid_files_are_rejected() {
    let scratch = Scratch::new("no-files");
    let path = scratch.path();
    let bytes = |name: &str, bytes: &[u8]| {
        fs::write(path.join(name), bytes).unwrap();
        path.join(name).to_str().unwrap().to_string()
    };
    fs::create_dir(path.join("dir")).unwrap();
    bytes("dir/bad.json", b"{\"bind\": 1}");
    fs::create_dir(path.join("broken-link")).unwrap();
    std::os::unix::fs::symlink(path.join("nowhere"), path.join("broken-link/x.json")).unwrap();
    let absent = path.join("absent.json").to_str().unwrap().to_string();
    for (given, expected) in [
        (absent, "Error reading 'absent.json': No such file or directory"),
        (
            "/dev/zero".to_string(),
            "Error reading '/dev/zero': it is too long (at most 1048576 bytes are read)",
        ),
        ("".to_string(), "Error reading '': No such file or directory"),
        (
            path.join("broken-link").to_str().unwrap().to_string(),
            "Error reading 'broken-link/x.json': No such file or directory",
        ),
        (
            path.join("dir").to_str().unwrap().to_string(),
            "Error in 'dir/bad.json', line 1, key 'bind': 1 (expected text in quotes)",
        ),
        (
            bytes("latin1.json", b"{\n\"caf\xe9\": 1}"),
            "Error in 'latin1.json', line 2: unknown key 'caf\u{fffd}'; the file is not UTF-8; save it as UTF-8",
        ),
        (
            bytes("utf16.json", b"\xff\xfe{\0}\0"),
            "Error in 'utf16.json', line 1: expected a JSON object: { ... }; the file is not UTF-8; save it as UTF-8",
        ),
        (
            bytes("without-mark.json", b"{\0}\0"),
            "Error in 'without-mark.json', line 1, column 2: key must be a string (found a control character, U+0000)",
        ),
        (
            bytes("long.json", &vec![b' '; 1024 * 1024 + 1]),
            "Error reading 'long.json': it is too long (at most 1048576 bytes are read)",
        ),
        (
            bytes("deep.json", &b"{\"tags\": ".iter().copied().chain([b'['; 100_000]).collect::<Vec<u8>>()),
            "Error in 'deep.json', line 1, column 100009: EOF while parsing a list",
        ),
    ] {
        for flag in ["-config-file", "-config-dir"] {
            assert_eq!(error_message(&scratch, &[flag, &given]), expected, "{flag} {given}");
        }
    }
}

#[test]
fn unreadable_files_are_named() {
    let scratch = Scratch::new("unreadable");
    let file = scratch.file("c.json", "{}");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o000)).unwrap();
    assert_eq!(
        error_message(&scratch, &["-config-file", &file]),
        "Error reading 'c.json': Permission denied"
    );
    let directory = scratch.path().join("dir");
    fs::create_dir(&directory).unwrap();
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o000)).unwrap();
    let said = error_message(&scratch, &["-config-dir", directory.to_str().unwrap()]);
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(said, "Error reading 'dir': Permission denied");
}

#[test]
fn errors_name_the_last_file_that_sets_the_value() {
    let scratch = Scratch::new("merged");
    let one = scratch.file("1.json", "{\"log_level\": \"loud\"}");
    let two = scratch.file("2.json", "{\n\"log_level\": \"quiet\"}");
    let three = scratch.file("3.json", "{\"log_level\": \"warn\"}");
    let levels = "Valid log levels are: [TRACE DEBUG INFO WARN ERR]";
    assert_eq!(
        error_message(&scratch, &["-config-file", &one, "-config-dir", &two]),
        format!("Error in '2.json', line 2, key 'log_level': Invalid log level: quiet. {levels}")
    );
    assert_eq!(
        error_message(&scratch, &["-config-dir", &two, "-config-file", &one]),
        format!("Error in '1.json', line 1, key 'log_level': Invalid log level: loud. {levels}")
    );
    assert_eq!(
        error_message(&scratch, &["-config-file", &three, "-log-level=shout"]),
        format!("Invalid log level: shout. {levels}")
    );
    // Invalid values are not reported if a later file or flag overrides them.
    check(&["-config-file", &one, "-config-file", &two, "-config-file", &three]).expect_success();
    check(&["-config-file", &one, "-log-level=err"]).expect_success();
}

#[test]
fn files_of_the_service_are_checked_if_there_is_no_other_flag() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    machine.run("rm -r /etc/serf");
    let printed = machine.run("serf agent -check-config 2>&1");
    assert!(printed.starts_with("No file was checked.") && printed.ends_with("is valid\n"), "{printed}");
    machine.run(r#"mkdir /etc/serf; echo '{"tags": ' > /etc/serf/web.json"#);
    let why = machine.try_run("serf agent -check-config").unwrap_err();
    assert!(why.contains("Error in '/etc/serf/web.json'") && !why.contains("is valid"), "{why}");
    machine.run("serf agent -check-config -node=n");
    machine.write("etc/serf/web.json", "{}");
    assert_eq!(machine.run("serf agent -check-config"), "Configuration is valid\n");
}

#[test]
fn valid_configuration_is_confirmed() {
    let scratch = Scratch::new("valid");
    let path = scratch
        .file("c.json", "{\"rpc_auth\": \"token\", \"role\": \"web\", \"broadcast_timeout\": \"1ms\"}");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    let output = check(&["-config-file", &path]);
    assert_eq!(
        output.expect_success(),
        format!(
            "==> Warning: everyone on this host can read 'rpc_auth' in '{path}'; make the agent's user its owner, \
             then run 'chmod 600 {path}'\n\
             ==> Deprecation warning: 'Role' has been replaced with 'Tags'\n\
             ==> Warning: 'BroadcastTimeout' is too low. Setting to 1s\n\
             Configuration is valid\n"
        )
    );
    assert_eq!(output.stderr, format!("Read '{path}'\n"));
    // The configuration may be meant for another host.
    check(&["-bind=203.0.113.1", "-rpc-addr=203.0.113.1"]).expect_success();
}

#[test]
fn directory_without_json_files_causes_a_warning() {
    let scratch = Scratch::new("settings");
    let path = scratch.path().to_str().expect("the path is UTF-8");
    scratch.file("agent.conf", "{\"bind\": 1}");
    // Lock file of Emacs and metadata file of macOS. Both have to be ignored.
    std::os::unix::fs::symlink("me@here.1:2", scratch.path().join(".#agent.json")).unwrap();
    scratch.file("._agent.json", "\0\x05\x16\x07");
    let valid = "Configuration is valid\n";
    assert_eq!(
        check(&["-config-dir", path]).expect_success(),
        format!("==> Warning: no file in '{path}' ends in .json: nothing is read from there\n{valid}")
    );
    scratch.file("agent.json", "\u{feff}{}");
    let output = check(&["-config-dir", path]);
    assert_eq!(output.expect_success(), valid);
    let skipped = format!("Skipped '{path}/agent.conf': only files that end in .json are read\n");
    assert_eq!(output.stderr, format!("Read '{path}/agent.json'\n{skipped}"));
    scratch.file("vip.json", r#"{"leader": {"vip": {"check": "web"}}}"#);
    assert!(check(&["-config-dir", path]).expect_failure().contains(&skipped));
}

#[test]
fn settings_and_keys_can_be_read_from_pipes() {
    let piped = |text: &str, args: &str| {
        let script = format!("{text} | {} agent -check-config -node=n {args}", serf().display());
        run(Path::new("sh"), ["-c", &script])
    };
    let settings = "-config-file=/dev/stdin";
    piped("echo '{\"bind\": \"127.0.0.1\"}'", settings).expect_success();
    let said = piped("echo '{\"bind\": 1}'", settings);
    assert!(said.expect_failure().contains("Error in '/dev/stdin', line 1, key 'bind': 1"), "{said}");
    piped("echo '[\"enjTwAFRe4IE71bOFhirzQ==\"]'", "-keyring-file=/dev/stdin").expect_success();
}

#[test]
fn invalid_files_are_reported_without_starting_an_agent() {
    let scratch = Scratch::new("not-to-start");
    let junk = scratch.file("keyring.json", "{}");
    let list = scratch.file("tags.json", "[]");
    // A tags file that is not UTF-8 only causes a warning.
    let latin = scratch.path().join("latin.json");
    fs::write(&latin, b"{\"city\": \"K\xf6ln\"}").expect("the directory exists");
    let output = check(&["-tags-file", latin.to_str().expect("the path is UTF-8")]);
    let said = output.expect_success();
    assert!(
        said.contains("latin.json' is not UTF-8") && said.ends_with("\nConfiguration is valid\n"),
        "{said}"
    );
    for (args, expected) in [
        (["-discover", "a..b"], "the cluster name 'a..b' does not fit"),
        (["-keyring-file", "/nonexistent/keyring"], "Error reading keyring file '/nonexistent/keyring'"),
        (["-keyring-file", &junk], "Error in keyring file 'keyring.json', line 1"),
        (["-tags-file", &list], "Error in tags file 'tags.json', line 1"),
        (["-snapshot", &junk], "is not a snapshot"),
    ] {
        let said = error_message(&scratch, &args);
        assert!(said.contains(expected), "{args:?}: {said}");
    }
}

#[test]
fn file_that_replaces_an_election_or_a_check_causes_a_warning() {
    let scratch = Scratch::new("replaced");
    let first =
        r#"{"checks": {"web": {"script": "a"}, "db": {"script": "b"}}, "leader": {"vip": {"voters": 3}}}"#;
    let folder = format!("-config-dir={}", scratch.path().display());
    scratch.file("a.json", first);
    scratch.file("b.json", first);
    assert_eq!(check(&[&folder, "-check=db=c"]).expect_success().trim(), "Configuration is valid");

    scratch.file("b.json", r#"{"checks": {"web": {"script": "c"}}, "leader": {"vip": {"check": "web"}}}"#);
    let output = check(&[&folder]);
    output.expect_success();
    let output = output.all_output().replace(&format!("{}/", scratch.path().display()), "");
    for (kind, name, key) in [("check", "web", "checks"), ("election", "vip", "leader")] {
        let expected = format!(
            "the {kind} '{name}' in 'b.json', line 1, key '{key}' replaces the whole {kind} in 'a.json', line 1"
        );
        assert!(output.contains(&expected), "{output}");
    }
    assert!(!output.contains("'db'"), "{output}");
}
