//! Table of an agent's settings. Settings with a flag come first, followed by settings that only a file can contain.
//!
//! # To add a setting
//!
//! 1. **Add a row here**: key, kind, default, limits, and `reloadable()` if a reload applies the setting. A setting
//!    with a flag belongs in `FLAGS`, and its row contains the help for `-h`. A setting without a flag belongs in
//!    [`FILE_ONLY`], and the table in `manual/settings.md` describes it.
//! 2. **Add a field in `config/agent.rs`** with the name of the key. The type of the field determines how the value is
//!    parsed: `bool`, `usize`, `Duration`, `Option<Duration>`, `Option<String>`, `Vec<String>` and the
//!    other types in `config/reading.rs`. The tests check that the type matches the row.
//! 3. **Use the setting.** If a thread keeps a copy of a reloadable setting,
//!    `daemon/changes.rs` must send the new value to the thread.
//!
//! The parser, the limits, the reload, the help and the tests of all rows use the new row automatically. To add the
//! setting to the tables of the manual, run `SERF_UPDATE=1 scripts/test lib::consistency`.

use super::spec::SettingKind::*;
use super::spec::{CommandSpec, DefaultValue, Flag, Limits, Operands, OptionSpec, file_setting, option};
use crate::model::{Label, Versions};
use crate::wire::stream::MAX_RESPONSE;
use std::time::Duration;

/// Default port for gossip, over UDP and TCP.
const BIND_PORT: u16 = 7946;
/// Default port for RPC clients.
pub(crate) const RPC_PORT: u16 = 7373;
/// Default port of the HTTP server.
const HTTP_PORT: u16 = 7374;
/// Default port of the DNS server. Port 53 needs privileges, and usually belongs to the resolver of the host.
const DNS_PORT: u16 = 7353;
/// Minimum time to wait for a broadcast. Messages need at least one or two gossip intervals to reach other members, so
/// a shorter timeout would always expire.
const MIN_BROADCAST_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum time between attempts to reach a member, the same as `minRetryInterval` in HashiCorp's Serf. More frequent
/// attempts would only cause load.
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum and maximum of `detection_time`. Below the minimum, packet loss alone would cause healthy members to be
/// declared failed.
const DETECTION_TIME_RANGE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(600));
/// Maximum size of a user event in HashiCorp's Serf, in bytes.
const MAX_USER_EVENT_SIZE: i64 = 9 * 1024;
/// Maximum value of `query_size_limit`, in bytes. Larger messages do not fit into a datagram.
const MAX_QUERY_SIZE: i64 = 64 * 1024;
/// Default time after which members that have left or failed are removed from the member list. A shorter time is also
/// safe. The agent keeps a record of removed members, so stale gossip cannot bring them back
/// (`membership/removed_members.rs`).
const DEFAULT_TOMBSTONE_TIMEOUT: Duration = Duration::from_hours(24);

pub(crate) const CHECK_CONFIG: Flag<bool> = option(
    Switch,
    "--check-config",
    "Check the flags and the configuration files, print the first error, and exit without starting the \
 agent. Without any other flag, the command checks /etc/serf if that folder exists. The exit status is 0 if the \
 configuration is valid, and 1 if it is not.",
)
.into_flag();

pub const AGENT: CommandSpec = CommandSpec {
    name: "agent",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Runs a Serf agent",
    about: "Starts an agent, which makes this host a member of a cluster. The agent runs in the foreground \
            until you press Ctrl-C or run 'serf leave'. It then leaves the cluster and exits.",
    options: FLAGS,
};

/// Flags of `serf agent`, in the order in which `-h` lists them.
const FLAGS: &[OptionSpec] = &[
    option(Text, "--node", "Use this name for this member. Each member of a cluster needs a different name.")
        .with_placeholder("name")
        .with_key("node_name")
        .default(DefaultValue::Words("the host name"))
    .begins_group("Common options"),
    option(
        Listen(Some(BIND_PORT)),
        "--bind",
        "Listen for the other members at this address and port, over UDP and TCP. With 0.0.0.0, the agent \
         listens at all IPv4 and IPv6 addresses of this host, and announces a private one of them, to which \
         the other members then connect. Write an IPv6 address with a port in brackets: [::1]:7946.",
    )
    .with_key("bind")
    .default(DefaultValue::Text("0.0.0.0")),
    option(
        Member,
        "--retry-join",
        "Join the cluster through the member at this address, and try again until it succeeds. The agent \
         starts even if no member responds yet. With -join, it would exit with an error.",
    )
    .with_key("retry_join")
    .reloadable(),
    option(
        Pair,
        "--tag",
        "Add this tag to this member, for example 'role=web'. Tags describe a member, and all members can \
         see them. Commands and queries can select members by their tags. All tags of a member together can \
         take up to 512 bytes.",
    )
    .with_key("tags")
    .reloadable(),
    option(
        Path,
        "--config-file",
        "Read settings from this JSON file. If several files contain the same setting, the last file takes \
         precedence. Flags take precedence over all files.",
    )
    .repeatable(),
    option(
        Path,
        "--config-dir",
        "Read settings from the .json files in this directory, in ASCII order.",
    )
    .repeatable(),
    CHECK_CONFIG.spec,
    option(
        Path,
        "--keyring-file",
        "Read the encryption keys from this file, and save them there when 'serf keys' changes them. The \
         file contains a JSON list of keys, and the agent encrypts with the first one. Without this file, \
         changes made by 'serf keys' are lost when the agent stops. You cannot combine this flag with \
         -encrypt.",
    )
    .with_key("keyring_file"),
    option(
        Path,
        "--snapshot",
        "Save the known members and the progress of events in this file. After a crash or a restart, the agent \
         uses the file to rejoin the cluster, and does not process the same events again. Without this flag, \
         the agent remembers nothing after a restart.",
    )
    .with_key("snapshot_path"),
    option(
        Text,
        "--event-handler",
        "Run this shell script when an event occurs in the cluster. To run it only for some events, write \
         their type before it: 'member-failed=alert.sh', 'user:deploy=deploy.sh' or 'query:load=uptime'. \
         Without a type, the script runs for every event, and finds the type in the environment variable \
         SERF_EVENT.",
    )
    .with_placeholder("[type=]script")
    .repeatable()
    .with_key("event_handlers")
    .reloadable(),
    option(
        Check,
        "--check",
        "Check a service on this host with a shell script that runs every 10 seconds, for example \
         'db=pg_isready'. The agent publishes the result as a tag with the name of the check. For HTTP and TCP \
         checks, read 'serf help checks'.",
    )
    .with_key("checks")
    .reloadable(),
    option(
        Text,
        "--advertise",
        "Announce this address to the other members, which use it to connect to this agent. Set it if they \
         cannot reach the address of -bind, for example because this host is behind NAT. If you give no \
         port, the agent announces the port of -bind. Without this flag, the agent announces the address at \
         which it listens.",
    )
    .with_placeholder("addr[:port]")
    .with_key("advertise")
    .begins_group("Addresses"),
    option(
        Text,
        "--iface",
        "Listen at the address of this network interface. Use this flag instead of -bind if you know the \
         name of the interface, but not its address. If you set both, the agent starts only if the interface \
         has the address of -bind.",
    )
    .with_placeholder("name")
    .with_key("interface"),
    option(
        Switch,
        "--wait-for-address",
        "Wait until this host has the addresses and network interface at which the agent listens, for \
         example while the host boots. Without this flag, the agent exits with an error if one of them does \
         not exist.",
    )
    .with_key("wait_for_address"),
    option(
        Listen(Some(RPC_PORT)),
        "--rpc-addr",
        "Accept commands such as 'serf members' at this address and port (RPC). With the default address, \
         only users of this host can send commands. To use a Unix socket, write 'unix:' and its path.",
    )
    .with_placeholder("addr:port")
    .with_key("rpc_addr")
    .default(DefaultValue::Text("127.0.0.1")),
    option(
        Member,
        "--join",
        "Join the cluster through the member at this address when the agent starts. One member that responds \
         is enough. If none responds, the agent exits with an error; -retry-join tries again instead.",
    )
    .with_key("start_join")
    .begins_group("Joining a cluster"),
    option(
        Duration,
        "--retry-interval",
        "Repeat -retry-join at this interval. In the first 15 seconds, the agent makes additional attempts.",
    )
    .with_key("retry_interval")
    .default(DefaultValue::Duration(Duration::from_secs(30)))
    .limits(Limits::AtLeast(MIN_RETRY_INTERVAL)),
    option(
        Number,
        "--retry-max",
        "Exit with an error if -retry-join still fails after this number of retry intervals. With 0, the \
         agent never gives up.",
    )
    .with_key("retry_max_attempts")
    .default(DefaultValue::Number(0))
    // As in HashiCorp's Serf, a negative number means no limit.
    .limits(Limits::NotBelow(0)),
    option(
        Switch,
        "--rejoin",
        "With -snapshot, rejoin the cluster when the agent starts, even if it left before it stopped. \
         The other members then expect its return after a shutdown. \
         Without this flag, it rejoins by itself only after it stopped without leaving, for example after a \
         crash. This flag needs -snapshot, because that file contains the addresses of the other members.",
    )
    .with_key("rejoin_after_leave"),
    option(
        Switch,
        "--replay",
        "Also process recent user events from before the join of -join, -retry-join or -discover. Without this \
         flag, the agent ignores them.",
    )
    .with_key("replay_on_join"),
    option(
        Text,
        "--label",
        "Keep this cluster separate from other clusters on the same network. An agent refuses members with a \
         different label or without a label, so set the same label on all members. The label does not \
         replace encryption, because it is sent in clear text. Without this flag, members have no label.",
    )
    .with_placeholder("text")
    .with_key("label")
    .default(DefaultValue::Text(""))
    .limits(Limits::Length(Label::MAX_LEN)),
    option(
        Text,
        "--encrypt",
        "Encrypt the network traffic between members with this key. All members need the same key; 'serf \
         keygen' creates one. Other users of this host can see the key in the process list. To hide it, set \
         the environment variable SERF_ENCRYPT_KEY instead of this flag, or set encrypt_key_file in a \
         configuration file. Without a key, the traffic is not encrypted.",
    )
    .with_placeholder("key")
    .with_key("encrypt_key")
    .secret(),
    option(
        Text,
        "--discover",
        "Find other members on the local network by multicast DNS, and join them. The value is a name for \
         the cluster, which you can choose. Agents find each other only if they are started with the same \
         name. Without this flag, an agent joins only the addresses that you give it, for example with \
         -retry-join.",
    )
    .with_placeholder("cluster")
    .with_key("discover")
    .begins_group("Discovery on the local network"),
    option(
        Text,
        "--mdns-iface",
        "Use this network interface for multicast DNS, by which -discover finds other members. Without this \
         flag, the agent uses the interface of -iface, or all interfaces if -iface is not set.",
    )
    .with_placeholder("name")
    .with_key("mdns.interface"),
    option(
        Switch,
        "--mdns-disable-ipv4",
        "Do not use IPv4 for multicast DNS. Without this flag, -discover finds members over both IPv4 and \
         IPv6.",
    )
    .with_key("mdns.disable_ipv4"),
    option(
        Switch,
        "--mdns-disable-ipv6",
        "Do not use IPv6 for multicast DNS. Without this flag, -discover finds members over both IPv4 and \
         IPv6.",
    )
    .with_key("mdns.disable_ipv6"),
    option(
        Duration,
        "--detection-time",
        "Report a silent host as failed within about this time, if all members set it and \
         crash_patience is shorter. A short time also reports hosts that only pause briefly. Without this flag, \
         the profile determines the time; with the profile 'lan', it is about 5 seconds.",
    )
    .with_key("detection_time")
    .limits(Limits::Within(DETECTION_TIME_RANGE.0, DETECTION_TIME_RANGE.1))
    .begins_group("Timings"),
    option(
        Choice(&["lan", "wan", "local"]),
        "--profile",
        "Choose the timeouts that fit the network between the members: 'lan' for most networks, 'wan' for very \
         slow links, and 'local' for a single host or rack. Use the same profile for all members.",
    )
    .with_key("profile")
    .default(DefaultValue::Text("lan")),
    option(
        Duration,
        "--broadcast-timeout",
        "When this agent leaves the cluster, wait at most this long for the other members to receive each of \
         its two leave messages. After this time, the agent continues without waiting.",
    )
    .with_key("broadcast_timeout")
    .default(DefaultValue::Duration(Duration::from_secs(5)))
    .limits(Limits::AtLeast(MIN_BROADCAST_TIMEOUT))
    .reloadable(),
    option(
        Listen(Some(DNS_PORT)),
        "--dns-addr",
        "Reply to DNS queries for members, healthy services, tags and leaders at this address, over UDP and \
         TCP. With 127.0.0.1, only programs on this host can ask. If you give no port, the agent uses port \
         7353. Without this flag, the agent runs no DNS server. Read 'serf help dns'.",
    )
    .with_key("dns_addr")
    .begins_group("DNS server and status page"),
    option(
        Text,
        "--dns-domain",
        "Reply to DNS queries for the names below this domain, such as 'web-1.node.serf'. The agent refuses \
         queries for other domains.",
    )
    .with_placeholder("domain")
    .with_key("dns_domain")
    .default(DefaultValue::Text("serf")),
    option(
        Duration,
        "--dns-ttl",
        "Allow DNS clients to cache replies for this time, in whole seconds. With 0s, they ask again each \
         time and see every change at once.",
    )
    .with_key("dns_ttl")
    .default(DefaultValue::Duration(Duration::ZERO))
    .allows_zero(),
    option(
        Listen(Some(HTTP_PORT)),
        "--http-addr",
        "Show a status page for web browsers at this address. Programs can also get the list of members, \
         the health of this agent and its metrics there. With 127.0.0.1, only users of this host have \
         access. With other addresses, everyone who can reach the port has access, unless you set rpc_auth. \
         If you give no port, the agent uses port 7374. Without this flag, there is no status page.",
    )
    .with_key("http_addr"),
    option(
        Choice(&["trace", "debug", "info", "warn", "err"]),
        "--log-level",
        "Log only messages of this severity or higher. The levels are, from lowest to highest: trace, debug, \
         info, warn and err.",
    )
    .with_placeholder("level")
    .with_key("log_level")
    .default(DefaultValue::Text("info"))
    .reloadable()
    .begins_group("Log and saved tags"),
    option(Switch, "--syslog", "Send log messages to syslog, in addition to the standard output.")
        .with_key("enable_syslog"),
    option(
        Path,
        "--tags-file",
        "Save the tags that 'serf tags' sets in this file, and read them when the agent starts. Without this \
         file, such changes are lost when the agent stops. A saved tag overrides -tag and the configuration.",
    )
    .with_key("tags_file"),
    option(
        Switch,
        "--native-only",
        "Accept only members that also set this flag. This excludes HashiCorp's Serf, whose agents slow down \
         failure detection. Set the flag on all members or on none.",
    )
    .with_key("native_only")
    .begins_group("Compatibility with HashiCorp's Serf"),
    option(
        Switch,
        "--disable-compression",
        "Do not compress the messages that this agent sends. Without this flag, it compresses messages to \
         members that run HashiCorp's Serf, but no others. The agent can always read compressed messages.",
    ),
    option(
        Text,
        "--role",
        "Set the tag 'role', overriding -tag. This flag is deprecated: use '-tag role=name' instead.",
    )
    .with_placeholder("name")
    .with_key("role")
    .reloadable(),
    option(
        Number,
        "--protocol",
        "A valid value is ignored. It exists so that commands written for HashiCorp's Serf still work. The \
         agent always uses version 5 of the Serf protocol, and also works with members that use versions 2 \
         to 4.",
    )
    .with_key("protocol")
    .default(DefaultValue::Number(Versions::SERF_PROTOCOL_MAX as i64))
    .limits(Limits::Between(Versions::SERF_PROTOCOL_MIN as i64, Versions::SERF_PROTOCOL_MAX as i64)),
];

/// Settings of `serf agent` that have no flag, sorted by key. `manual/settings.md` describes them.
pub(crate) const FILE_ONLY: &[OptionSpec] = &[
    // This setting has no effect. It is accepted for compatibility with newer versions of HashiCorp's Serf, which spell
    // the key in CamelCase.
    file_setting(Switch, "MsgpackUseNewTimeFormat"),
    file_setting(Duration, "crash_patience")
        // If `detection_time` is set, the default is derived from that setting.
        .default(DefaultValue::Words("2s"))
        .allows_zero(),
    file_setting(Switch, "disable_coordinates"),
    file_setting(Switch, "disable_name_resolution"),
    file_setting(Switch, "enable_compression").default(DefaultValue::On),
    file_setting(Path, "encrypt_key_file"),
    file_setting(Switch, "encrypt_verify_incoming").default(DefaultValue::On),
    file_setting(Switch, "encrypt_verify_outgoing").default(DefaultValue::On),
    file_setting(Duration, "handler_timeout"),
    file_setting(Election, "leader").reloadable(),
    file_setting(Switch, "leave_on_terminate").reloadable(),
    file_setting(Choice(&["serf", "json"]), "log_format").default(DefaultValue::Text("serf")),
    file_setting(Listen(None), "metrics_addr"),
    file_setting(Size, "query_response_size_limit")
        .default(DefaultValue::Number(1024))
        .limits(Limits::Between(1, MAX_RESPONSE as i64)),
    file_setting(Size, "query_size_limit")
        .default(DefaultValue::Number(1024))
        .limits(Limits::Between(1, MAX_QUERY_SIZE)),
    file_setting(Duration, "reconnect_interval")
        .default(DefaultValue::Duration(Duration::from_secs(30)))
        .limits(Limits::AtLeast(MIN_RETRY_INTERVAL)),
    file_setting(Duration, "reconnect_timeout").default(DefaultValue::Duration(DEFAULT_TOMBSTONE_TIMEOUT)),
    file_setting(Text, "rpc_auth").with_placeholder("auth-key").secret().reloadable(),
    file_setting(Text, "rpc_socket_mode").with_placeholder("octal").default(DefaultValue::Text("0600")),
    file_setting(Text, "rpc_users").with_placeholder("user").repeatable().reloadable(),
    file_setting(Switch, "skip_leave_on_interrupt").reloadable(),
    file_setting(HostPort, "statsd_addr"),
    file_setting(HostPort, "statsite_addr"),
    file_setting(Text, "syslog_facility").with_placeholder("name").default(DefaultValue::Text("LOCAL0")),
    file_setting(Duration, "tombstone_timeout").default(DefaultValue::Duration(DEFAULT_TOMBSTONE_TIMEOUT)),
    file_setting(Size, "user_event_size_limit")
        .default(DefaultValue::Number(512))
        .limits(Limits::Between(1, MAX_USER_EVENT_SIZE)),
    file_setting(Switch, "validate_node_names"),
];

/// Returns all settings that a configuration file can contain: those with a flag, then the others.
pub fn settings() -> impl Iterator<Item = &'static OptionSpec> {
    FLAGS.iter().filter(|option| option.key.is_some()).chain(FILE_ONLY)
}

/// Returns the description of the setting with this key. Call it in a const context, such as
/// `const { setting_spec("bind") }`, so that an unknown key is a compile error.
pub(crate) const fn setting_spec(key: &str) -> &'static OptionSpec {
    let mut i = 0;
    loop {
        // For an unknown key, the index eventually goes out of bounds. In a const context, that is a compile error.
        let row = if i < FLAGS.len() { &FLAGS[i] } else { &FILE_ONLY[i - FLAGS.len()] };
        if let Some(found) = row.key
            && bytes_equal(found.as_bytes(), key.as_bytes())
        {
            return row;
        }
        i += 1;
    }
}

const fn bytes_equal(one: &[u8], other: &[u8]) -> bool {
    let mut i = 0;
    while i < one.len() && i < other.len() && one[i] == other[i] {
        i += 1;
    }
    i == one.len() && i == other.len()
}
