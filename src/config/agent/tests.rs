//! Tests that load configurations from flags, and check the result or the error.
#![allow(clippy::disallowed_methods)] // The tests write configuration files.

use super::*;
use crate::config::addresses::host_name;
use crate::config::flags::{Parsed, parse_arguments};
use crate::config::options::AGENT;
use proptest::prelude::*;

mod files;
mod rows;
mod slips;

fn build(arguments: &[&str]) -> Result<(AgentConfig, Vec<String>), Problem> {
    let mut all = vec!["-node=n".into()];
    all.extend(arguments.iter().map(Into::into));
    match parse_arguments(&AGENT, all) {
        Ok(Parsed::Run(flags)) => AgentConfig::load(&flags, false),
        other => panic!("{arguments:?}: {other:?}"),
    }
}

fn config(arguments: &[&str]) -> AgentConfig {
    build(arguments).unwrap().0
}

fn load_error(arguments: &[&str]) -> String {
    build(arguments).unwrap_err().to_string()
}

#[test]
fn empty_flags_count_as_not_set() {
    let empty = ["-bind=", "-advertise=", "-profile=", "-log-level=", "-rpc-addr=", "-role=", "-iface="];
    assert_eq!(build(&empty), build(&[]));
}

#[test]
fn too_long_node_name_is_an_error() {
    assert!(load_error(&["-node", &"x".repeat(600)]).starts_with("Invalid node name: "));
}

#[test]
fn node_name_defaults_to_host_name() {
    let (config, _) = AgentConfig::load(&Flags::default(), false).unwrap();
    assert_eq!(Some(config.node_name.to_string()), host_name());
}

#[test]
fn addresses_are_parsed_in_all_forms() {
    for (text, addr) in [
        ("127.0.0.1", "127.0.0.1:7946"),
        ("127.0.0.1:80", "127.0.0.1:80"),
        ("127.0.0.1:0", "127.0.0.1:0"),
        ("[::1]:80", "[::1]:80"),
        ("[::1]", "[::1]:7946"),
        ("::1", "[::1]:7946"),
        ("::", "[::]:7946"),
        (":80", "0.0.0.0:80"),
        ("localhost:80", "127.0.0.1:80"),
        ("::ffff:127.0.0.1", "127.0.0.1:7946"),
    ] {
        assert_eq!(config(&["-bind", text]).bind, addr.parse().unwrap(), "{text}");
    }
    for (text, addr) in [
        ("[::1]:9", "[::1]:9"),
        ("127.0.0.9", "127.0.0.9:7373"),
        ("::1", "[::1]:7373"),
        (":9", "0.0.0.0:9"),
        ("0.0.0.0:9", "0.0.0.0:9"),
    ] {
        assert_eq!(config(&["-rpc-addr", text]).rpc_addr, RpcAddress::Tcp(addr.parse().unwrap()), "{text}");
    }
    assert_eq!(
        load_error(&["-bind=1.2.3.4:99999"]),
        "Invalid bind address: '1.2.3.4:99999' has no valid port (expected 0 to 65535)"
    );
    assert!(load_error(&["-rpc-addr=[::1"]).starts_with("Invalid rpc-addr address: "));
    assert_eq!(
        load_error(&["-bind=foo:bar:baz"]),
        "Invalid bind address: 'foo:bar:baz' is neither an address nor a host name"
    );
}

#[test]
fn advertised_port_defaults_to_the_port_of_bind() {
    let given = config(&["-bind=127.0.0.1:80", "-advertise=10.0.0.1"]);
    assert_eq!(given.advertise, Some("10.0.0.1:80".parse().unwrap()));
    assert_eq!(config(&["-advertise=[fe::1]:7"]).advertise, Some("[fe::1]:7".parse().unwrap()));
    assert_eq!(
        load_error(&["-advertise=0.0.0.0"]),
        "Invalid advertise address: nobody can reach 0.0.0.0:7946; remove the setting, and the agent chooses an address"
    );
}

#[test]
fn role_takes_precedence_over_the_tag_role() {
    let (given, warnings) = build(&["-tag", "a=1", "-tag=b=x=y", "-role=web", "-tag=role=db"]).unwrap();
    assert_eq!(given.tags.to_string(), "a=1,b=x=y,role=web");
    assert_eq!(warnings, ["Deprecation warning: 'Role' has been replaced with 'Tags'"]);
    assert_eq!(load_error(&["-tag=foo"]), "Error: Invalid tag: 'foo' (expected key=value)");
    assert_eq!(load_error(&["-tag="]), "Error: Invalid tag: '' (expected key=value)");
    assert!(load_error(&["-tag", &format!("a={}", "x".repeat(512))]).contains("512 bytes"));
    // The role counts towards the size limit of the tags, too.
    assert!(load_error(&["-role", &"x".repeat(512)]).contains("512 bytes"));
}

#[test]
fn port_tags_and_handler_names_without_effect_cause_a_warning() {
    for (flags, cause) in [
        ("-tag=web_port=8080/tcp", Some("'web_port=8080/tcp' is no port number")),
        ("-tag=port=80800", Some("'port=80800' is no port number")),
        ("-tag=web_port=http -check=web=true", Some("'web_port=http' is no port number")),
        ("-tag=web_port=8080 -check=web=true", None),
        ("-tag=web_port=8080,8081 -check=web=true", None),
        ("-tag=serial_port=/dev/ttyS0", None),
        ("-tag=support=24x7", None),
        ("-event-handler=user:deploy*=true", Some("only for the name 'deploy*'")),
        ("-event-handler=query:*,member-join=true", Some("only for the name '*'")),
        ("-event-handler=*=true", None),
    ] {
        let (_, mut warnings) = build(&flags.split(' ').collect::<Vec<_>>()).unwrap();
        warnings.retain(|warning| !warning.contains("serf help security"));
        assert_eq!(warnings.len(), usize::from(cause.is_some()), "{flags}: {warnings:?}");
        assert!(cause.is_none_or(|cause| warnings[0].contains(cause)), "{flags}: {warnings:?}");
    }
}

#[test]
fn log_levels_profiles_and_protocols_are_validated() {
    for (text, level) in [
        ("trace", LevelFilter::Trace),
        ("DEBUG", LevelFilter::Debug),
        ("Info", LevelFilter::Info),
        ("warn", LevelFilter::Warn),
        ("Warning", LevelFilter::Warn),
        ("ERR", LevelFilter::Error),
        ("error", LevelFilter::Error),
    ] {
        assert_eq!(config(&["-log-level", text]).log_level, level);
    }
    assert_eq!(
        load_error(&["-log-level=loud"]),
        "Invalid log level: loud. Valid log levels are: [TRACE DEBUG INFO WARN ERR]"
    );
    assert_eq!(["-profile=wan", "-profile=WAN"].map(|flag| config(&[flag]).profile), [Profile::Wan; 2]);
    assert_eq!(load_error(&["-profile=xx"]), "Unknown profile: xx (expected lan, wan or local)");
    for n in 2..=5 {
        assert_eq!(config(&[&format!("-protocol={n}")]).protocol, n);
    }
    assert_eq!(load_error(&["-protocol=6"]), "Protocol version '6' too high. Must be in range: [2, 5]");
    assert_eq!(load_error(&["-protocol=1"]), "Protocol version '1' too low. Must be in range: [2, 5]");
    for (text, protocol) in [("0", 5), ("-1", 5), ("0x4", 4), ("0b11", 3), ("0_2", 2)] {
        assert_eq!(config(&["-protocol", text]).protocol, protocol, "{text}");
    }
    assert_eq!(load_error(&["-protocol=258"]), "Protocol version '258' too high. Must be in range: [2, 5]");
}

#[test]
fn invalid_addresses_to_join_cause_a_warning() {
    let given = build(&["-join=", "-join=a", "-retry-join= ", "-retry-join=127.0.0.1:http"]);
    let (given, warnings) = given.unwrap();
    assert_eq!(given.start_join, ["", "a"]);
    assert_eq!(given.retry_join, [" ", "127.0.0.1:http"]);
    assert_eq!(
        warnings,
        [
            "Warning: -join: '' cannot be joined: address is empty",
            "Warning: -retry-join: ' ' cannot be joined: address is empty",
            "Warning: -retry-join: '127.0.0.1:http' cannot be joined: '127.0.0.1:http' has no valid port \
             (expected 0 to 65535)",
        ]
    );
}

#[test]
fn dev_null_disables_the_snapshot() {
    let (given, warnings) = build(&["-snapshot=/dev/null", "-rejoin"]).unwrap();
    assert_eq!(given.snapshot_path, None);
    assert_eq!(warnings, ["Warning: 'RejoinAfterLeave' enabled without snapshot file"]);
}

/// Directory for one test, removed when dropped.
struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Scratch {
        Scratch(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_string()
    }

    fn file(&self, name: &str, text: impl AsRef<[u8]>) -> String {
        std::fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    /// Loads a configuration file with this text.
    fn load(&self, text: &str) -> Result<(AgentConfig, Vec<String>), Problem> {
        build(&["-config-file", &self.file("one.json", text)])
    }

    /// Returns the error for a configuration file with this text, without the path of the directory.
    fn load_error(&self, text: &str) -> String {
        let error = self.load(text).unwrap_err();
        error.replace(&format!("{}/", self.0.path().display()), "")
    }
}

proptest! {
    #[test]
    fn no_flags_panic(
        texts in proptest::collection::vec("[a-z0-9:.=\\[\\]-]{0,10}", 8),
        protocol in any::<i64>(),
    ) {
        // Remove letters from the addresses, so that the test never has to resolve a host name.
        let numeric = |t: &String| t.replace(|c: char| c.is_ascii_alphabetic(), "");
        let arguments = vec![
            format!("-node={}", texts[0]).into(),
            format!("-bind=127.0.0.1:{}", numeric(&texts[1])).into(),
            format!("-advertise=[:{}]", numeric(&texts[2])).into(),
            format!("-tag={}", texts[3]).into(),
            format!("-role={}", texts[4]).into(),
            format!("-profile={}", texts[5]).into(),
            format!("-log-level={}", texts[6]).into(),
            format!("-protocol={protocol}").into(),
        ];
        if let Ok(Parsed::Run(flags)) = parse_arguments(&AGENT, arguments) {
            let _ = AgentConfig::load(&flags, false);
        }
    }
}
