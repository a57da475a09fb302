//! Decides which files `serf init` writes, writes them, and takes them back.

use super::address;
use super::host::{RunningAgent, find_agent, load_config, load_keys, read_former_peers};
use super::token::Token;
use crate::agent::keys::encode_keyring;
use crate::cli::keygen::random_key;
use crate::config::options::SettingKind;
use crate::config::{AgentConfig, KeySource, parse_listen_address};
use crate::model::{ResultTag, Text};
use crate::newcomer::Newcomer;
use crate::rpc::record::MemberInfo;
use crate::system::accounts::Accounts;
use crate::system::service::{self, CONFIG_FOLDER};
use crate::system::{atomic_file, with_context};
use crate::wire::message::Source;
use crate::wire::seal::Keyring;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, fchown};
use std::path::{Path, PathBuf};

/// The command's own file. It is read after `agent.json` of the packages, and so overrides its `bind`.
pub(super) const OWN_FILE: &str = "/etc/serf/init.json";
/// Name of the tags file. With `.json`, the agent would read it as configuration on OpenWrt.
const TAGS_FILE: &str = "tags";
/// Maximum number of addresses that one call adds to `retry_join`.
const MAX_NEW_SEEDS: usize = 8;

/// Changes that have passed all checks.
pub(super) struct Plan {
    /// Content of [`OWN_FILE`] before the changes.
    old_file: Option<Vec<u8>>,
    /// New content of [`OWN_FILE`].
    settings: Map<String, Value>,
    /// Keyring file to create, and its keys.
    pub(super) keyring: Option<(PathBuf, Keyring)>,
    /// Tags of the agent before its restart.
    pub(super) old_tags: BTreeMap<Text, Text>,
    bind: SocketAddr,
    /// Whether the restarted agent has to find another member, which also confirms a new address.
    pub(super) expects_members: bool,
    /// Addresses in the cluster of the token, one of which the restarted agent has to find.
    pub(super) others: Vec<SocketAddr>,
}

impl Plan {
    pub(super) fn new(given_bind: Option<&Text>, token: Option<&Token>) -> Result<Plan, String> {
        let config = load_config()?;
        let agent = find_agent(&config)?;
        check_encryption(&config, agent.as_ref(), token.is_some())?;
        let had_members = agent.as_ref().is_some_and(|agent| agent.members.len() > 1);
        let old_tags = read_old_tags(&config, agent.as_ref())?;
        let old_file = fs::read(OWN_FILE).ok();
        let mut settings: Map<String, Value> = serde_json::from_slice(old_file.as_deref().unwrap_or(b"{}"))
            .map_err(|why| format!("Error in {OWN_FILE}: {why}"))?;
        let [has_own_label, has_own_users] = ["label", "rpc_users"].map(|key| settings.contains_key(key));
        let mut set_if = |is_needed: bool, key: &str, value: Value| {
            if is_needed {
                settings.insert(key.into(), value);
            }
        };
        let path_value = |name| Value::from(service::state_folder().join(name).to_string_lossy());
        set_if(config.keys == KeySource::None, "keyring_file", path_value("keyring"));
        set_if(config.snapshot_path.is_none(), "snapshot_path", path_value("snapshot"));
        set_if(config.tags_file.is_none(), "tags_file", path_value(TAGS_FILE));
        set_if(!config.rejoin_after_leave, "rejoin_after_leave", true.into());
        // Lists add up. Without this one, the removal of a file with users would open the agent to all.
        set_if(!has_own_users, "rpc_users", Value::Array(Vec::new()));

        let source = match &config.keys {
            KeySource::None => KeySource::File(service::state_folder().join("keyring")),
            configured => configured.clone(),
        };
        let keyring = choose_new_keyring(&source, token)?;

        let bind = choose_bind(&config, given_bind, token)?;
        set_if(bind != config.bind, "bind", bind.to_string().into());
        let advertise = config.advertise.filter(|addr| !addr.ip().is_unspecified());
        let was_set_up = old_file.is_some() || config.keys != KeySource::None && !is_unset(config.bind);
        let has_moved = was_set_up && bind != config.bind;
        let mut others = Vec::new();
        if let Some(advertise) = advertise.filter(|addr| has_moved && *addr != bind) {
            return Err(format!(
                "The setting 'advertise' still announces {advertise}. Correct it first. If it is right, as behind NAT, \
                 change 'bind' in {OWN_FILE} yourself."
            ));
        }
        if let Some(token) = token {
            let has_other_label = config.label != token.label;
            if has_other_label && !config.label.is_empty() && !(has_own_label && keyring.is_some()) {
                return Err("The setting 'label' of this host differs from that of the cluster.".into());
            }
            set_if(has_other_label, "label", String::from_utf8_lossy(token.label.as_bytes()).into());
            let is_member = keyring.is_none()
                && bind == config.bind
                && agent.is_some_and(|agent| agent.is_encrypted && agent.members.len() > 1);
            let keys = if keyring.is_some() { None } else { load_keys(&source)? };
            let me = Source { node: config.node_name.clone(), addr: advertise.unwrap_or(bind) };
            let newcomer = Newcomer::new(keys.unwrap_or(token.keys.clone()), token.label.clone(), me, bind);
            let seeds =
                if is_member { newcomer.check_as_member(&token.seeds) } else { newcomer.check(&token.seeds) };
            others = seeds.map_err(|why| {
                if why.contains(&format!("the member at {};", config.bind)) {
                    format!(
                        "The cluster lists this host at {}. To change its address, leave out -join.",
                        config.bind
                    )
                } else {
                    why
                }
            })?;
            // The seeds that go with an earlier key belong to another cluster.
            if keyring.is_some() {
                settings.remove("retry_join");
            }
            add_seeds(&mut settings, others.iter().copied());
        } else if bind != config.bind || config.snapshot_path.is_none() {
            // The seeds of the other hosts may name the old address, so this host has to find them after a restart.
            let alive =
                agent.iter().flat_map(|agent| agent.members.iter().skip(1).map(MemberInfo::gossip_addr));
            add_seeds(&mut settings, alive.chain(read_former_peers(&config)));
        }
        let expects_members =
            had_members || has_moved && (config.has_seeds() || settings.contains_key("retry_join"));
        Ok(Plan { old_file, settings, keyring, old_tags, bind, expects_members, others })
    }

    /// Creates the folders and the keyring, and returns a lock that lasts until it is dropped. Of two commands that run
    /// at once, one fails here, before it has changed a file.
    pub(super) fn lock_and_save_key(&self) -> Result<File, String> {
        create_folders().map_err(|why| why.to_string())?;
        let folder = service::state_folder();
        let lock = File::open(folder).map_err(|why| format!("Error opening {}: {why}", folder.display()))?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK)
            || fs::read(OWN_FILE).ok() != self.old_file
        {
            return Err("Another 'serf init' is running on this host. Repeat this command afterwards.".into());
        }
        if let Some((path, keys)) = &self.keyring {
            create_keyring(path, keys).map_err(|why| format!("Error creating {}: {why}", path.display()))?;
        }
        Ok(lock)
    }

    /// Writes the settings, and returns the resulting configuration. After an error, call [`Plan::undo`].
    pub(super) fn apply(&self) -> Result<AgentConfig, String> {
        let content = format!("{:#}\n", Value::Object(self.settings.clone()));
        write_own_file(content.as_bytes()).map_err(|why| why.to_string())?;
        let config = load_config()?;
        let checks = [("bind", config.bind == self.bind), ("rejoin_after_leave", config.rejoin_after_leave)];
        match checks.iter().find(|(_, holds)| !holds) {
            Some((key, _)) => {
                Err(format!("Another file in {CONFIG_FOLDER} overrides '{key}'. Remove that setting."))
            }
            None => Ok(config),
        }
    }

    /// Restores the files.
    pub(super) fn undo(&self) -> io::Result<()> {
        let remove = |path: &Path| if path.exists() { fs::remove_file(path) } else { Ok(()) };
        self.old_file.as_deref().map_or_else(|| remove(Path::new(OWN_FILE)), write_own_file)?;
        self.keyring.as_ref().map_or(Ok(()), |(path, _)| remove(path))
    }
}

/// Returns the tags of the running agent. Fails if its restart would end a maintenance.
fn read_old_tags(config: &AgentConfig, agent: Option<&RunningAgent>) -> Result<BTreeMap<Text, Text>, String> {
    let tags = agent.and_then(|agent| agent.members.first()).map(|own| own.tags.clone()).unwrap_or_default();
    let is_lost = |(name, value): &(&Text, &Text)| {
        ResultTag::parse(value) == Some(ResultTag::Maintenance)
            && config.tags_file.is_none()
            && config.tags.0.get(*name) != Some(*value)
    };
    match tags.iter().find(is_lost) {
        Some((name, _)) => Err(format!(
            "The agent has no tags_file yet, so its restart would end the maintenance of '{name}'. Finish the maintenance \
             first, or stop the agent."
        )),
        None => Ok(tags),
    }
}

/// Adds up to [`MAX_NEW_SEEDS`] addresses to `retry_join`.
fn add_seeds(settings: &mut Map<String, Value>, seeds: impl Iterator<Item = SocketAddr>) {
    let mut list = settings.get("retry_join").and_then(Value::as_array).cloned().unwrap_or_default();
    let limit = list.len() + MAX_NEW_SEEDS;
    for seed in seeds.map(|seed| Value::from(seed.to_string())) {
        if list.len() < limit && !list.contains(&seed) {
            list.push(seed);
        }
    }
    if !list.is_empty() {
        settings.insert("retry_join".into(), list.into());
    }
}

/// Checks that the agent will insist on encryption, and that a new key would not cut this host off from a cluster.
fn check_encryption(
    config: &AgentConfig,
    agent: Option<&RunningAgent>,
    is_joining: bool,
) -> Result<(), String> {
    if std::env::var_os("SERF_ENCRYPT_KEY").is_some() {
        return Err("The service would not get the key in SERF_ENCRYPT_KEY. Unset that variable.".into());
    }
    if matches!(&config.keys, KeySource::File(path) if path.is_relative()) {
        return Err("The service may run in another folder. Give 'keyring_file' an absolute path.".into());
    }
    if !config.encrypt_verify_incoming || !config.encrypt_verify_outgoing {
        return Err("The agent would work without the key. Remove the settings encrypt_verify_incoming and \
                    encrypt_verify_outgoing."
            .into());
    }
    let had_peers = config.has_seeds() || !read_former_peers(config).is_empty();
    let is_encrypted = agent.is_some_and(|agent| agent.is_encrypted);
    match &config.keys {
        KeySource::File(path) if !path.exists() && !is_joining && (had_peers || is_encrypted) => {
            return Err(format!(
                "This host belongs to a cluster, but {} is missing. Get the key with 'serf init -join'. To start a new \
                 cluster instead, stop the agent, and remove its seeds and its snapshot.",
                path.display()
            ));
        }
        KeySource::File(_) | KeySource::Key(_) => return Ok(()),
        KeySource::None if is_encrypted => {
            return Err(format!(
                "The running agent has a key that is not in {CONFIG_FOLDER}. Move it to a keyring file first."
            ));
        }
        KeySource::None => {}
    }
    if agent.is_some_and(|agent| agent.members.len() > 1)
        || had_peers && !is_joining && !config.bind.ip().is_loopback()
    {
        return Err("This host belongs to a cluster without encryption. 'serf help security' shows how to turn it on. To start \
                    a new cluster instead, stop the agent, and remove its seeds and its snapshot."
            .into());
    }
    Ok(())
}

/// Returns the keyring file to create and its keys, or `None` if the host has its keys.
fn choose_new_keyring(
    source: &KeySource,
    token: Option<&Token>,
) -> Result<Option<(PathBuf, Keyring)>, String> {
    Ok(match (source, token) {
        (KeySource::File(path), Some(token)) if !path.exists() => Some((path.clone(), token.keys.clone())),
        (KeySource::File(path), None) if !path.exists() => {
            Some((path.clone(), Keyring::new(random_key().map_err(|why| why.to_string())?)))
        }
        _ => check_existing_key(source, token).map(|()| None)?,
    })
}

/// Checks that the existing keys can be read, and that the token has one of them.
fn check_existing_key(source: &KeySource, token: Option<&Token>) -> Result<(), String> {
    let keys = load_keys(source)?;
    if token.is_none_or(|token| keys.is_some_and(|keys| keys.keys().any(|key| key == token.keys.primary()))) {
        return Ok(());
    }
    let place =
        if let KeySource::File(path) = source { path.display().to_string() } else { "that setting".into() };
    Err(format!(
        "This host already has another key, and 'serf init' never replaces a key. If the token is outdated, get a new one. \
         If this host has missed a change of the key, or moves to another cluster, stop the agent, move {place} aside, and repeat this command."
    ))
}

/// Returns whether `bind` names no address at which other hosts would reach the agent.
fn is_unset(bind: SocketAddr) -> bool {
    bind.ip().is_loopback() || bind.ip().is_unspecified()
}

fn choose_bind(
    config: &AgentConfig,
    given: Option<&Text>,
    token: Option<&Token>,
) -> Result<SocketAddr, String> {
    let bind = match given {
        Some(text) => {
            parse_listen_address("bind", &text.to_lossy(), SettingKind::Listen(Some(config.bind.port())))?
        }
        None if !is_unset(config.bind) => config.bind,
        // The user has configured how the agent finds its address.
        None if config.bind.ip().is_unspecified() && config.advertise.is_some() => return Ok(config.bind),
        None => SocketAddr::new(
            address::choose_address(token.map_or(&[], |token| &token.seeds), config.interface.as_deref())?,
            config.bind.port(),
        ),
    };
    let is_usable = address::is_reachable_address(bind.ip()) || given.is_none() && is_unset(config.bind);
    if is_usable && bind.port() != 0 {
        return Ok(bind);
    }
    Err(format!(
        "{bind} is not an address of this host that others can reach. Pass the right one with -bind."
    ))
}

fn create_folders() -> io::Result<()> {
    let owner = Accounts::read().ids(service::USER);
    for (folder, mode, owner) in
        [(Path::new(CONFIG_FOLDER), 0o755, None), (service::state_folder(), 0o750, owner)]
    {
        if !folder.exists() {
            let (uid, gid) = owner.unzip();
            fs::create_dir_all(folder)
                .and_then(|()| fs::set_permissions(folder, Permissions::from_mode(mode)))
                .and_then(|()| chown(folder, uid, gid))
                .map_err(with_context(&format!("Error creating {}", folder.display())))?;
        }
    }
    Ok(())
}

/// Replaces [`OWN_FILE`]. A new file is readable for all, whatever the umask is, because it contains no secret.
fn write_own_file(content: &[u8]) -> io::Result<()> {
    let path = Path::new(OWN_FILE);
    let is_new = !Path::new(OWN_FILE).exists();
    atomic_file::replace_keeping_permissions(path, content)
        .and_then(|()| if is_new { fs::set_permissions(path, Permissions::from_mode(0o644)) } else { Ok(()) })
        .map_err(with_context(&format!("Error writing {OWN_FILE}")))
}

/// Creates a keyring that belongs to the owner of the state folder, who is the user of the service.
fn create_keyring(path: &Path, keys: &Keyring) -> io::Result<()> {
    let folder = fs::metadata(service::state_folder())?;
    // OpenRC, runit and s6 give the folder to the user `serf` only when the agent starts.
    let user = Accounts::read().ids(service::USER).filter(|_| folder.uid() == 0);
    let (uid, gid) = user.unwrap_or((folder.uid(), folder.gid()));
    let mut file = atomic_file::create_private_file(path)?;
    fchown(&file, Some(uid), Some(gid))
        .and_then(|()| writeln!(file, "{}", encode_keyring(keys).as_str()))
        .and_then(|()| file.sync_all())
        .inspect_err(|_| drop(fs::remove_file(path)))
}
