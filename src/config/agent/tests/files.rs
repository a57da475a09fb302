//! Tests that load configurations from files.

use super::*;

/// Tests values that have several valid notations. `rows.rs` separately tests that every setting is loaded.
#[test]
fn file_values_are_parsed_like_in_hashicorp_serf() {
    let scratch = Scratch::new();
    let (given, warnings) = scratch
        .load(
            r#"{
            "node_name": "from-file", "bind": "127.0.0.1:1", "advertise": "127.0.0.2",
            "rpc_addr": "unix:/run/serf.sock", "rpc_socket_mode": "0660", "rpc_auth": "secret",
            "tags": {"A": "1", "b=c": "d=e"}, "protocol": 4.0, "log_level": "DEBUG", "syslog_facility": "local3",
            "enable_compression": false, "crash_patience": "0", "reconnect_timeout": "1h15m", "metrics_addr": ":9"
        }"#,
        )
        .unwrap();
    // `build` sets the name with a flag, which takes precedence.
    assert_eq!(given.node_name.to_string(), "n");
    assert_eq!(given.advertise, Some("127.0.0.2:1".parse().unwrap()));
    assert_eq!(given.rpc_addr, RpcAddress::Unix { path: "/run/serf.sock".into(), mode: 0o660 });
    assert_eq!(given.tags.value("A"), Some(&"1".into()), "keys of tags are case-sensitive");
    assert_eq!(given.tags.value("b=c"), Some(&"d=e".into()));
    assert_eq!((given.protocol, given.log_level), (4, LevelFilter::Debug));
    assert_eq!(Ok(given.syslog_facility), "LOCAL3".parse());
    assert!(given.enable_compression, "the absent flag takes precedence");
    assert_eq!(
        (given.crash_patience, given.reconnect_timeout),
        (Some(Duration::ZERO), Duration::from_secs(4500))
    );
    assert_eq!(given.metrics_addr, Some("0.0.0.0:9".parse().unwrap()));
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].starts_with("Warning: everyone on this host can read 'rpc_auth' in '"));
}

#[test]
fn later_values_take_precedence_and_lists_are_combined() {
    let scratch = Scratch::new();
    let first = scratch.file(
        "first.json",
        r#"{"BIND": "127.0.0.1", "log_level": "warn", "leave_on_terminate": true, "replay_on_join": true,
            "skip_leave_on_interrupt": true, "tags": {"a": "1", "b": "1"}, "start_join": ["one"],
            "profile": "wan", "event_handlers": ["x"], "protocol": 3}"#,
    );
    let folder = scratch.path("folder");
    std::fs::create_dir_all(format!("{folder}/sub.json")).unwrap();
    scratch.file("folder/b.json", r#"{"tags": {"b": "2"}, "start_join": ["three"], "log_level": ""}"#);
    scratch.file(
        "folder/a.json",
        r#"{"tags": {"b": "3"}, "start_join": ["two"], "leave_on_terminate": false, "profile": null}"#,
    );
    scratch.file("folder/not-json.txt", "nonsense");
    scratch.file("folder/sub.json/c.json", "nonsense");
    let given = config(&[
        "-config-dir",
        &first,
        "-config-file",
        &folder,
        "-join=four",
        "-tag=a=9",
        "-event-handler=y",
        "-bind=",
        "-replay=false",
    ]);
    assert_eq!(given.bind, "127.0.0.1:7946".parse().unwrap(), "an empty flag counts as not set");
    assert_eq!(given.log_level, LevelFilter::Warn, "an empty text counts as not set");
    assert!(!given.leave_on_terminate && !given.replay_on_join, "a later value can turn a switch off");
    assert!(given.skip_leave_on_interrupt);
    assert_eq!((given.profile, given.protocol), (Profile::Wan, 3), "null counts as not set");
    assert_eq!(given.tags.to_string(), "a=9,b=2");
    assert_eq!(given.start_join, ["one", "two", "three", "four"]);
    let scripts: Vec<_> = given.event_handlers.iter().map(|handler| handler.script.to_string()).collect();
    assert_eq!(scripts, ["x", "y"]);
    // Load the directory first and the file last, which reverses the precedence.
    let given = config(&["-config-dir", &folder, "-config-file", &first]);
    assert_eq!(given.start_join, ["two", "three", "one"]);
    assert_eq!(given.tags.to_string(), "a=1,b=1");
    assert!(given.leave_on_terminate);
}

#[test]
fn secrets_in_files_readable_by_everyone_cause_a_warning() {
    use std::os::unix::fs::PermissionsExt;
    let scratch = Scratch::new();
    let path = scratch.file("one.json", r#"{"rpc_auth": "secret"}"#);
    for (mode, warned) in [(0o644, 1), (0o640, 0), (0o600, 0)] {
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(build(&["-config-file", &path]).unwrap().1.len(), warned, "{mode:o}");
    }
    // Error messages do not contain secrets.
    let error = scratch.load_error(r#"{"rpc_auth": ["hidden"]}"#);
    assert!(!error.contains("hidden") || error.contains("'rpc_auth'"), "{error}");
    assert!(!error.contains("[\"hidden"), "{error}");
}

#[test]
fn settings_that_depend_on_each_other_are_validated() {
    let scratch = Scratch::new();
    assert_eq!(
        scratch
            .load_error("{\"validate_node_names\": true, \"node_name\": \"a b\", \"bind\": \"127.0.0.1:x\"}"),
        "Error in 'one.json', line 1, key 'bind': Invalid bind address: '127.0.0.1:x' has no valid port \
         (expected 0 to 65535)"
    );
    let path = scratch.file("one.json", "{\"validate_node_names\": true, \"node_name\": \"a_b\"}");
    let Ok(Parsed::Run(flags)) = parse_arguments(&AGENT, vec!["-config-file".into(), path.into()]) else {
        panic!()
    };
    assert!(AgentConfig::load(&flags, false).unwrap_err().contains("'a_b' (validate_node_names allows"));
    let text = "{\"reconnect_timeout\": \"1s\", \"reconnect_interval\": \"1ms\"}";
    assert_eq!(scratch.load(text).unwrap().1, ["Warning: 'ReconnectInterval' is too low. Setting to 1s"]);
}

#[test]
fn unusable_files_are_rejected() {
    let scratch = Scratch::new();
    // Deep nesting does not overflow the stack.
    let deep = format!("{{\"bind\": {}", "[".repeat(500_000));
    assert!(scratch.load_error(&deep).contains("EOF while parsing"), "{}", scratch.load_error(&deep));
    let deep = format!("{{\"tags\": {{\"a\": {}1{}}}}}", "[".repeat(200_000), "]".repeat(200_000));
    assert!(scratch.load_error(&deep).ends_with("(expected text in quotes)"));
    // A reload rejects pipes and devices, because reading them could block the running agent.
    let Ok(Parsed::Run(flags)) = parse_arguments(&AGENT, vec!["-config-file=/dev/zero".into()]) else {
        panic!()
    };
    let again = AgentConfig::load(&flags, true).unwrap_err();
    assert_eq!(again, "Error reading '/dev/zero': a pipe or a device is read only when the agent starts");
    let many = scratch.path("many");
    std::fs::create_dir_all(&many).unwrap();
    for i in 0..=crate::config::files::MAX_FILES {
        scratch.file(&format!("many/{i}.json"), "");
    }
    let refused = load_error(&["-config-file", &many]);
    assert_eq!(refused, format!("Error reading '{many}': more than 1024 files in it end in .json"));
}

#[test]
fn null_counts_as_not_set_inside_checks_and_elections() {
    let scratch = Scratch::new();
    let read = |json: &str| config(&["-config-file", &scratch.file("a.json", json)]);
    let with_null = read(
        r#"{"checks": {"db": null, "web": {"script": "x", "interval": null, "failures": null}},
            "leader": {"cron": null, "vip": {"start": "a", "stop": "b", "voters": 3, "check": null, "witness": null}}}"#,
    );
    let without = read(
        r#"{"checks": {"web": {"script": "x"}}, "leader": {"vip": {"start": "a", "stop": "b", "voters": 3}}}"#,
    );
    assert_eq!(with_null, without);
}

/// HashiCorp's Serf accepts these files, although they contain mistakes. The agent starts and prints a warning.
#[test]
fn mistakes_that_hashicorp_serf_accepts_cause_a_warning() {
    let scratch = Scratch::new();
    let load = |text: &[u8]| {
        let path = scratch.file("one.json", text);
        let (given, warnings) = build(&["-config-file", &path]).unwrap();
        (given, warnings.join("\n").replace(&format!("{}/", scratch.0.path().display()), ""))
    };
    let (given, warning) = load(b"{\"protocol\": 9,\n\"protocol\": 4}");
    assert_eq!(given.protocol, 4);
    assert_eq!(
        warning,
        "Warning: 'one.json', line 1: key 'protocol' is set again on line 2; the last value is used"
    );
    let (given, warning) = load(b"{\"tags\": {\"a\": \"1\",\n\"a\": \"2\"}}");
    assert_eq!(given.tags.to_string(), "a=2");
    assert_eq!(
        warning,
        "Warning: 'one.json', line 1: key 'tags.a' is set again on line 2; the last value is used"
    );
    // If the key of a list is repeated, the last list replaces the earlier ones instead of extending them.
    let (given, _) = load(b"{\"retry_join\": [\"a\"], \"retry_join\": [\"b\"]}");
    assert_eq!(given.retry_join, ["b"]);

    for rest in ["x", "{}", "\"", "]"] {
        let (given, warning) = load(format!(" {{\"protocol\": 4}}\n {rest}").as_bytes());
        assert_eq!(given.protocol, 4);
        assert_eq!(
            warning, "Warning: 'one.json', line 2: the text after the JSON object is ignored",
            "{rest}"
        );
    }
    let (given, warning) = load(b"{\"tags\":\n{\"a\": \"caf\xe9\", \"b\": null}}");
    assert_eq!(
        (given.tags.value("a"), given.tags.value("b")),
        (Some(&"caf\u{fffd}".into()), Some(&"".into()))
    );
    assert_eq!(warning, "Warning: 'one.json' is not UTF-8; save it as UTF-8");
    let (_, warning) = load(b"{\"syslog_facility\": \"nine\"}");
    assert!(warning.starts_with("Warning: ignored because enable_syslog is off: "), "{warning}");
    assert!(scratch.load_error("{\"syslog_facility\": \"nine\", \"enable_syslog\": true}").contains("nine"));
    let (given, warning) = load(b"{\"start_join\": [null,\n\"127.0.0.1:http\"]}");
    assert_eq!(given.start_join, ["", "127.0.0.1:http"]);
    assert_eq!(warning.lines().count(), 2);
    assert!(warning.starts_with(
        "Warning: 'one.json', line 1, key 'start_join': '' cannot be joined: address is empty\n"
    ));
    // An empty configuration is valid.
    assert_eq!(load(b" null\n"), (config(&[]), String::new()));
    // Invalid UTF-8 is accepted only within strings.
    let refused = build(&["-config-file", &scratch.file("one.json", b"\xe9{}")]).unwrap_err();
    assert!(refused.to_string().contains("expected a JSON object"), "{refused}");
}

proptest! {
    #[test]
    fn no_file_panics(bytes in prop_oneof![
        proptest::collection::vec(any::<u8>(), 0..60),
        "\\{(\"(tags|mdns|protocol|start_join|log_level|bogus)\": ?([0-9.e-]{0,4}|\"[a-z\\\\]{0,3}\"|[\\[\\]{}:,\"a]{0,6}),?\\s?){0,4}\\}?"
            .prop_map(String::into_bytes),
    ]) {
        let _ = crate::config::json::read_settings(Path::new("x"), &bytes, &mut RawConfig::default());
    }
}
