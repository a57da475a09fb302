//! Writes the files that `serf init` has planned, and restores them after a failure. Also protects these changes from
//! signals and from concurrent calls.

use super::host::{InitFacts, load_config};
use super::plan::{NewKeyring, Plan};
use super::settings::OWN_FILE;
use crate::agent::keys::encode_keyring;
use crate::cli::console::Failure;
use crate::config::AgentConfig;
use crate::model::{Context, Problem, problem};
use crate::system::accounts::Accounts;
use crate::system::privileges::explain_file_error;
use crate::system::service::{self, CONFIG_FOLDER};
use crate::system::{atomic_file, links, with_context};
use crate::wire::seal::Keyring;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, fchown};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

const OTHER_CALL: &str = "Another 'serf init' is running on this host. Repeat this command afterwards.";

/// In-progress change to the configuration file and the keyring, which can be rolled back.
pub(super) struct FileChange<'a> {
    plan: &'a Plan,
    /// Content of [`OWN_FILE`] before the change.
    old_file: Option<&'a [u8]>,
    pub(super) has_new_settings: bool,
    /// Lock against other calls of `serf init`, released on drop.
    _lock: File,
}

impl<'a> FileChange<'a> {
    /// Takes the `serf init` lock, and creates the directories and the keyring. If two commands run at once, one of
    /// them fails here, before it has changed any file.
    pub(super) fn begin(facts: &'a InitFacts, plan: &'a Plan) -> Result<FileChange<'a>, Problem> {
        create_folders().map_err(Problem::new)?;
        let lock = lock_host()?;
        if fs::read(OWN_FILE).ok() != facts.own_file {
            return Err(OTHER_CALL.into());
        }
        if let Some(NewKeyring { path, keys }) = &plan.new_keyring {
            create_keyring(path, keys)
                .map_err(explain_file_error)
                .context(format_args!("Error creating {}", path.display()))?;
        }
        let has_new_settings = plan.settings != facts.own_settings;
        Ok(FileChange { plan, old_file: facts.own_file.as_deref(), has_new_settings, _lock: lock })
    }

    /// Writes the settings, and returns the resulting configuration. After an error, call [`FileChange::undo`].
    pub(super) fn write_settings(&self) -> Result<AgentConfig, Problem> {
        if self.has_new_settings {
            write_own_file(self.plan.settings.encode().as_bytes()).map_err(Problem::new)?;
        }
        let config = load_config()?;
        if config.bind != self.plan.bind {
            return Err(problem!("Another file in {CONFIG_FOLDER} overrides 'bind'. Remove that setting."));
        }
        Ok(config)
    }

    pub(super) fn changes_nothing(&self) -> bool {
        !self.has_new_settings && self.plan.new_keyring.is_none()
    }

    /// Restores the settings, and removes a new keyring.
    pub(super) fn undo(&self) -> io::Result<()> {
        match self.old_file {
            Some(content) => write_own_file(content)?,
            None => remove_if_present(Path::new(OWN_FILE))?,
        }
        if let Some(keyring) = &self.plan.new_keyring {
            remove_if_present(&keyring.path)?;
        }
        Ok(())
    }
}

/// Adds "Nothing has been changed" to the error of a check that runs before any change.
pub(super) fn add_nothing_changed_note(why: Problem) -> Failure {
    problem!("{why}\nNothing has been changed.").into()
}

/// Catches SIGINT, SIGTERM and SIGHUP, so that they cannot end the process between two changes of the host. Returns the
/// flag that these signals set.
pub(super) fn catch_signals() -> Result<Arc<AtomicBool>, Problem> {
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted)).map_err(Problem::new)?;
    }
    Ok(is_interrupted)
}

/// Fails unless this process may change the configuration folder, or create it.
pub(super) fn check_is_writable() -> Result<(), Problem> {
    let folder =
        Path::new(CONFIG_FOLDER).ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("/"));
    rustix::fs::access(folder, rustix::fs::Access::WRITE_OK)
        .map_err(|why| problem!("Cannot write to {CONFIG_FOLDER}: {}", explain_file_error(why.into())))
}

/// Takes a lock that prevents concurrent runs of `serf init` on this host. Closing the returned file releases the lock.
/// The state directory must exist.
pub(super) fn lock_host() -> Result<File, Problem> {
    let folder = service::state_folder();
    let lock = File::open(folder).map_err(explain_file_error);
    let lock = lock.context(format_args!("Error opening {}", folder.display()))?;
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        return Err(OTHER_CALL.into());
    }
    Ok(lock)
}

pub(super) fn remove_if_present(path: &Path) -> io::Result<()> {
    if path.exists() { links::remove_file(path) } else { Ok(()) }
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
                .map_err(explain_file_error)
                .map_err(with_context(&format!("Error creating {}", folder.display())))?;
        }
    }
    Ok(())
}

/// Replaces [`OWN_FILE`] atomically. A newly created file is made world-readable regardless of the umask, because it
/// contains no secrets.
fn write_own_file(content: &[u8]) -> io::Result<()> {
    let path = Path::new(OWN_FILE);
    let is_new = !Path::new(OWN_FILE).exists();
    atomic_file::replace_keeping_permissions(path, content, &[])
        .and_then(|()| if is_new { fs::set_permissions(path, Permissions::from_mode(0o644)) } else { Ok(()) })
        .map_err(with_context(&format!("Error writing {OWN_FILE}")))
}

/// Creates the keyring file, and makes the service's user its owner. That user is the owner of the state directory.
fn create_keyring(path: &Path, keys: &Keyring) -> io::Result<()> {
    let folder = fs::metadata(service::state_folder())?;
    // Under OpenRC, runit and s6, root owns the state directory until the agent's first start. In that case, give the
    // keyring to the `serf` user.
    let user = Accounts::read().ids(service::USER).filter(|_| folder.uid() == 0);
    let (uid, gid) = user.unwrap_or((folder.uid(), folder.gid()));
    let mut file = atomic_file::create_private_file(path)?;
    fchown(&file, Some(uid), Some(gid))
        .and_then(|()| writeln!(file, "{}", encode_keyring(keys).as_str()))
        .and_then(|()| file.sync_all())
        .inspect_err(|_| drop(links::remove_file(path)))
}
