//! Table-driven tests of what `serf init` decides for hosts in various states.

use super::super::address::{Choices, HostNetwork, Route};
use super::*;
use crate::agent::InterfaceAddr;
use crate::config::{AgentConfig, SettingsChecksum};
use crate::model::Label;
use crate::rpc::record::{AgentInfo, MemberInfo};
use crate::wire::seal::{Key, Keyring};
use serde_json::json;
use std::net::IpAddr;
use std::path::Path;

const KEYRING: &str = "/var/lib/serf/keyring";
const OWN_ADDR: &str = "10.0.0.2:7946";
const NEW_ADDR: &str = "10.0.0.22:7946";
const TEMPORARY_IP: &str = "fd00::9a3c:11f0:5e2:77d1";
const PEER_ADDR: &str = "10.0.0.1:7946";

fn addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn keys(byte: u8) -> Keyring {
    Keyring::new(Key::new(&[byte; 32]).unwrap())
}

fn host_address(ip: &str, interface: &str) -> InterfaceAddr {
    InterfaceAddr {
        ip: ip.parse().unwrap(),
        interface: interface.into(),
        up: true,
        is_temporary: false,
        is_tunnel: false,
    }
}

fn member(gossip_addr: SocketAddr) -> MemberInfo {
    let mut member = MemberInfo { port: gossip_addr.port(), ..MemberInfo::default() };
    member.addr.0 = gossip_addr.ip();
    member
}

/// Test case: the state of a host, and the arguments of `serf init`.
struct Case {
    facts: InitFacts,
    bind: Option<SocketAddr>,
    token: Option<Token>,
}

/// Returns a host on which the package has just been installed.
fn fresh() -> Case {
    let mut config = AgentConfig::from_settings([("bind", "bind", vec!["127.0.0.1:7946".into()])]).unwrap();
    config.snapshot_path = Some("/var/lib/serf/snapshot".into());
    let facts = InitFacts {
        agent: Some(RunningAgent {
            info: AgentInfo::from_entries("serf.encrypted=false"),
            members: vec![member(config.bind)],
        }),
        config,
        settings_checksum: SettingsChecksum(1),
        has_rejoin_setting: false,
        own_file: None,
        own_settings: OwnSettings::default(),
        state_folder: Path::new("/var/lib/serf"),
        keys: StoredKeys::Missing(KEYRING.into()),
        has_key_variable: false,
        former_peers: Vec::new(),
        network: HostNetwork { addresses: Ok(vec![host_address("10.0.0.2", "eth0")]), route: Route::NoSeeds },
    };
    Case { facts, bind: None, token: None }
}

/// Returns a host that `serf init` has set up, and that is alone.
fn first_host() -> Case {
    let mut case = fresh().with_own_file(json!({ "rpc_users": [] }));
    case.facts.config.bind = addr(OWN_ADDR);
    case.facts.config.keys = KeySource::File(KEYRING.into());
    case.facts.config.tags_file = Some("/var/lib/serf/tags".into());
    case.facts.config.rejoin_after_leave = true;
    case.facts.keys = StoredKeys::Present(keys(1));
    case.with_encrypted_agent()
}

/// Returns a host that `serf init` has set up, and that has another member.
fn cluster_member() -> Case {
    first_host().with_peer().with(|facts| facts.former_peers = vec![addr(PEER_ADDR)])
}

impl Case {
    fn with(mut self, change: impl FnOnce(&mut InitFacts)) -> Case {
        change(&mut self.facts);
        self
    }

    fn with_config(self, change: impl FnOnce(&mut AgentConfig)) -> Case {
        self.with(|facts| change(&mut facts.config))
    }

    fn with_agent(self, change: impl FnOnce(&mut RunningAgent)) -> Case {
        self.with(|facts| change(facts.agent.as_mut().unwrap()))
    }

    fn with_own_file(mut self, settings: Value) -> Case {
        let content = settings.to_string().into_bytes();
        self.facts.own_settings = OwnSettings::parse(&content).unwrap();
        self.facts.own_file = Some(content);
        self
    }

    fn with_peer(self) -> Case {
        self.with_agent(|agent| agent.members.push(member(addr(PEER_ADDR))))
    }

    fn with_encrypted_agent(self) -> Case {
        self.with_agent(|agent| agent.info.is_encrypted = Some(true))
    }

    fn with_seed(self) -> Case {
        self.with_config(|config| config.retry_join = vec!["seed.example.com".into()])
    }

    fn with_label(self, label: &str) -> Case {
        self.with_config(|config| config.label = Label::new(label).unwrap())
    }

    fn with_address(self, ip: &str, interface: &str) -> Case {
        self.with(|facts| facts.network.addresses.as_mut().unwrap().push(host_address(ip, interface)))
    }

    /// Replaces the addresses of the host with [`TEMPORARY_IP`].
    fn with_only_temporary_address(self) -> Case {
        let temporary = InterfaceAddr { is_temporary: true, ..host_address(TEMPORARY_IP, "eth0") };
        self.with(|facts| facts.network.addresses = Ok(vec![temporary]))
    }

    fn in_maintenance(self) -> Case {
        self.with_agent(|agent| drop(agent.members[0].tags.insert("web".into(), "maintenance".into())))
    }

    fn stopped(self) -> Case {
        self.with(|facts| facts.agent = None)
    }

    fn without_keyring(self) -> Case {
        self.with(|facts| facts.keys = StoredKeys::Missing(KEYRING.into()))
    }

    /// Passes `-join`, with a token that has the key of [`first_host`].
    fn joining(mut self) -> Case {
        self.token = Some(Token { keys: keys(1), label: Label::default(), seeds: vec![addr(PEER_ADDR)] });
        self.with(|facts| facts.network.route = Route::From(addr(OWN_ADDR).ip()))
    }

    fn joining_label(self, label: &str) -> Case {
        let mut case = self.joining();
        case.token.as_mut().unwrap().label = Label::new(label).unwrap();
        case
    }

    fn binding(mut self, bind: &str) -> Case {
        self.bind = Some(addr(bind));
        self
    }

    /// Adds an address to the host, and passes it with `-bind`.
    fn moving(self) -> Case {
        self.with_address("10.0.0.22", "eth0").binding(NEW_ADDR)
    }

    fn decide(&self) -> Result<Decision, InitRefusal> {
        decide(&self.facts, Request { bind: self.bind, token: self.token.as_ref() })
    }
}

#[test]
fn action_follows_from_keys_token_and_address() {
    let has_key_setting = |config: &mut AgentConfig| config.keys = KeySource::Key(keys(1));
    let has_keys = |facts: &mut InitFacts| facts.keys = StoredKeys::Present(keys(1));
    for (name, case, expected) in [
        ("new installation", fresh(), Action::Create),
        ("new installation with seeds, still closed", fresh().with_seed(), Action::Create),
        ("lone host whose keyring was removed", first_host().stopped().without_keyring(), Action::Create),
        ("new installation with a token", fresh().joining(), Action::Join),
        ("member that has lost its keyring", cluster_member().without_keyring().joining(), Action::Join),
        ("stopped member with a token", cluster_member().stopped().joining(), Action::Join),
        ("lone host with a token for its key", first_host().joining(), Action::Join),
        ("member with a token and a new address", cluster_member().joining().moving(), Action::Join),
        ("first host again", first_host(), Action::Repeat),
        ("member", cluster_member(), Action::Repeat),
        ("member with a token", cluster_member().joining(), Action::Repeat),
        ("member with its present address", cluster_member().binding(OWN_ADDR), Action::Repeat),
        ("member whose tags file keeps a maintenance", cluster_member().in_maintenance(), Action::Repeat),
        (
            "closed host with a key setting",
            fresh().with_config(has_key_setting).with(has_keys),
            Action::Repeat,
        ),
        ("keyring of an interrupted call", fresh().with(has_keys), Action::Repeat),
        ("member with a new address", cluster_member().moving(), Action::Move),
        ("member with a new port", cluster_member().binding("10.0.0.2:8000"), Action::Move),
        (
            "member that was set up by hand",
            cluster_member().with(|it| it.own_file = None).moving(),
            Action::Move,
        ),
    ] {
        assert_eq!(case.decide().map(|decision| decision.action), Ok(expected), "{name}");
    }
}

#[test]
fn hosts_that_would_be_harmed_are_refused() {
    let open = || fresh().with_config(|config| config.bind = addr(OWN_ADDR));
    let other_key = || first_host().with(|facts| facts.keys = StoredKeys::Present(keys(2))).joining();
    let lost_keyring = || InitRefusal::LostKeyring(KEYRING.into());
    for (name, case, expected) in [
        ("variable", fresh().with(|it| it.has_key_variable = true), InitRefusal::KeyInEnvironment),
        (
            "relative path",
            fresh().with_config(|it| it.keys = KeySource::File("keyring".into())),
            InitRefusal::RelativeKeyringFile,
        ),
        (
            "incoming",
            fresh().with_config(|it| it.encrypt_verify_incoming = false),
            InitRefusal::OptionalEncryption,
        ),
        (
            "outgoing",
            fresh().with_config(|it| it.encrypt_verify_outgoing = false),
            InitRefusal::OptionalEncryption,
        ),
        ("agent with the lost key", first_host().without_keyring(), lost_keyring()),
        ("lost key and a snapshot", cluster_member().stopped().without_keyring(), lost_keyring()),
        ("lost key and seeds", first_host().stopped().with_seed().without_keyring(), lost_keyring()),
        ("key from a flag", fresh().with_encrypted_agent(), InitRefusal::KeyOnlyInAgent),
        ("members without a key", fresh().with_peer(), InitRefusal::UnencryptedCluster),
        (
            "members without a key, and a token",
            fresh().with_peer().joining(),
            InitRefusal::UnencryptedCluster,
        ),
        ("seeds without a key", open().stopped().with_seed(), InitRefusal::UnencryptedCluster),
        ("maintenance", fresh().in_maintenance(), InitRefusal::EndsMaintenance("web".into())),
        ("other keyring", other_key(), InitRefusal::OtherKey),
        (
            "other key setting",
            other_key().with_config(|it| it.keys = KeySource::Key(keys(2))),
            InitRefusal::OtherKey,
        ),
        (
            "old address in advertise",
            cluster_member().with_config(|it| it.advertise = Some(addr(OWN_ADDR))).moving(),
            InitRefusal::OutdatedAdvertise(addr(OWN_ADDR)),
        ),
        (
            "label in a file of the user",
            fresh().with_label("red").joining_label("blue"),
            InitRefusal::OtherLabel,
        ),
        (
            "own label that goes with the key",
            first_host().with_own_file(json!({ "label": "red" })).with_label("red").joining_label("blue"),
            InitRefusal::OtherLabel,
        ),
    ] {
        assert_eq!(case.decide().err(), Some(expected), "{name}");
    }
}

#[test]
fn address_is_chosen_only_if_there_is_no_doubt() {
    let two_addresses = || fresh().with_address("10.7.0.2", "eth1");
    let behind_nat = |config: &mut AgentConfig| {
        config.bind = addr("0.0.0.0:7946");
        config.advertise = Some(addr("192.0.2.1:7946"));
    };
    let choices = Choices {
        command: "serf init",
        addresses: vec![host_address("10.0.0.2", "eth0"), host_address("10.7.0.2", "eth1")],
    };
    let unreachable = |text| Err(AddressError::Unreachable(addr(text)));
    for (name, case, expected) in [
        ("one address", fresh(), Ok(OWN_ADDR)),
        ("IPv4 before IPv6", fresh().with_address("fd00::2", "eth0"), Ok(OWN_ADDR)),
        ("two addresses", two_addresses(), Err(AddressError::Several(choices))),
        ("flag", two_addresses().binding("10.7.0.2:80"), Ok("10.7.0.2:80")),
        ("route to the seeds", two_addresses().joining(), Ok(OWN_ADDR)),
        (
            "interface before the route",
            two_addresses().joining().with_config(|it| it.interface = Some("eth1".into())),
            Ok("10.7.0.2:7946"),
        ),
        ("configured address", first_host().with_address("10.7.0.2", "eth1"), Ok(OWN_ADDR)),
        ("wildcard with advertise", two_addresses().with_config(behind_nat), Ok("0.0.0.0:7946")),
        (
            "no address",
            fresh().with(|it| it.network.addresses = Ok(Vec::new())),
            Err(AddressError::NoAddress),
        ),
        (
            "no route",
            fresh().joining().with(|it| it.network.route = Route::Missing(addr(PEER_ADDR))),
            Err(AddressError::NoRoute(addr(PEER_ADDR))),
        ),
        ("address of another host", fresh().binding(PEER_ADDR), unreachable(PEER_ADDR)),
        (
            "address that is gone",
            first_host().with_config(|it| it.bind = addr(NEW_ADDR)),
            unreachable(NEW_ADDR),
        ),
        ("port 0", fresh().binding("10.0.0.2:0"), unreachable("10.0.0.2:0")),
    ] {
        let expected = expected.map(addr).map_err(InitRefusal::Address);
        assert_eq!(case.decide().map(|decision| decision.bind), expected, "{name}");
    }
}

#[test]
fn temporary_address_is_chosen_only_on_request() {
    let temporary: IpAddr = TEMPORARY_IP.parse().unwrap();
    let alone = || fresh().with_only_temporary_address();
    let joining = || alone().joining().with(|facts| facts.network.route = Route::From(temporary));
    let lasting = || Ok(addr("[fd00::2]:7946"));
    let refusal = || Err(InitRefusal::Address(AddressError::OnlyTemporary(temporary)));
    let requested = SocketAddr::new(temporary, 7946);
    for (name, case, expected) in [
        ("first host", alone().with_address("fd00::2", "eth0"), lasting()),
        ("first host without another address", alone(), refusal()),
        (
            "two networks",
            joining().with_address("fd77::2", "eth0").with_address("fd00::2", "eth0"),
            lasting(),
        ),
        ("other interface", joining().with_address("fd00::2", "eth1"), refusal()),
        ("flag", joining().binding(&requested.to_string()), Ok(requested)),
    ] {
        assert_eq!(case.decide().map(|decision| decision.bind), expected, "{name}");
    }
}

#[test]
fn own_file_gets_only_what_the_configuration_lacks() {
    let of_old_cluster = json!({ "label": "red", "retry_join": ["10.9.0.1:7946"], "rpc_users": ["ops"] });
    for (name, case, expected) in [
        (
            "new installation",
            fresh(),
            json!({
                "bind": OWN_ADDR,
                "keyring_file": KEYRING,
                "rejoin_after_leave": true,
                "rpc_users": [],
                "tags_file": "/var/lib/serf/tags",
            }),
        ),
        ("member", cluster_member(), json!({ "rpc_users": [] })),
        (
            "member without a snapshot",
            cluster_member().with_config(|it| it.snapshot_path = None),
            json!({ "retry_join": [PEER_ADDR], "rpc_users": [], "snapshot_path": "/var/lib/serf/snapshot" }),
        ),
        (
            "stopped member with a new address",
            cluster_member().stopped().moving(),
            json!({ "bind": NEW_ADDR, "retry_join": [PEER_ADDR], "rpc_users": [] }),
        ),
        (
            "same cluster",
            first_host().with_own_file(of_old_cluster.clone()).with_label("red").joining_label("red"),
            of_old_cluster.clone(),
        ),
        (
            "another cluster",
            first_host()
                .with_own_file(of_old_cluster)
                .with_label("red")
                .without_keyring()
                .joining_label("blue"),
            json!({ "label": "blue", "rpc_users": ["ops"] }),
        ),
    ] {
        let content = case.decide().unwrap().settings.encode();
        assert_eq!(serde_json::from_str::<Value>(&content).unwrap(), expected, "{name}");
    }
}

#[test]
fn only_a_host_with_a_cluster_has_to_find_members() {
    for (name, case, expected) in [
        ("new installation", fresh(), false),
        ("first host with a new address", first_host().moving(), false),
        ("stopped member, whose peers may be down as well", cluster_member().stopped(), false),
        ("running member", cluster_member(), true),
        ("stopped member with a new address", cluster_member().stopped().moving(), true),
        ("host with seeds and a new address", first_host().with_seed().moving(), true),
    ] {
        assert_eq!(case.decide().unwrap().expects_members, expected, "{name}");
    }
}

#[test]
fn only_an_agent_with_the_same_settings_and_keys_needs_no_restart() {
    let current = || {
        first_host().with_agent(|agent| {
            agent.members = vec![member(addr(OWN_ADDR))];
            agent.info.has_rpc_users = Some(true);
            agent.info.settings_checksum = Some(SettingsChecksum(1));
            agent.info.keys_checksum = Some(keys(1).checksum());
        })
    };
    for (name, case, expected) in [
        ("no change", current(), true),
        ("stopped", current().stopped(), false),
        ("agent of HashiCorp", current().with_agent(|it| it.info.settings_checksum = None), false),
        ("changed file", current().with(|it| it.settings_checksum = SettingsChecksum(2)), false),
        ("missing setting", current().with_config(|it| it.tags_file = None), false),
        ("new address", current().moving(), false),
        ("address from a flag", current().with_agent(|it| it.members = vec![member(addr(NEW_ADDR))]), false),
    ] {
        let decision = case.decide().unwrap();
        let agent = find_up_to_date_agent(&case.facts, &decision.settings, decision.bind);
        assert_eq!(agent.is_some(), expected, "{name}");
    }
    let replaced_keyring = || current().with(|it| it.keys = StoredKeys::Present(keys(2)));
    assert_eq!(replaced_keyring().decide().err(), Some(InitRefusal::KeysDifferFromAgent));
    assert!(replaced_keyring().stopped().decide().is_ok());
}

#[test]
fn temporary_host_keeps_rejoin_after_leave_off() {
    for has_rejoin_setting in [false, true] {
        let mut case = fresh();
        case.facts.has_rejoin_setting = has_rejoin_setting;
        let settings = complete_settings(&case.facts, addr(OWN_ADDR));
        assert_eq!(settings.contains("rejoin_after_leave"), !has_rejoin_setting);
    }
}
