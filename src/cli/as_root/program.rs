//! Decides which files `serf as-root` may execute. A file is allowed if only root can modify or replace it.

use crate::model::{Problem, Text, problem};
use crate::system::links::{MAX_LINKS, walk};
use crate::system::service::CONFIG_FOLDER;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const FOLDER: &str = "/etc/serf/root";
/// Maximum length of a name, in bytes.
const MAX_NAME_LEN: usize = 64;
/// Maximum nesting depth of `#!` interpreters, where an interpreter is itself a script. Linux has the same limit.
const MAX_INTERPRETERS: usize = 5;
/// Maximum length of a shebang (`#!`) line in bytes, as in Linux.
const MAX_FIRST_LINE_LEN: usize = 256;

/// Validated name of a file in [`FOLDER`]. The name allows no path traversal, and is safe to log.
pub(super) struct ProgramName(Text);

impl ProgramName {
    pub(super) fn parse(name: &[u8]) -> Result<ProgramName, Problem> {
        let is_plain = name.len() <= MAX_NAME_LEN
            && name.first().is_some_and(u8::is_ascii_alphanumeric)
            && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte));
        if is_plain {
            return Ok(ProgramName(name.into()));
        }
        Err(problem!(
            "Invalid name '{}'. Give the name of a file in {FOLDER}: at most {MAX_NAME_LEN} letters, digits, dots, \
             dashes and underscores, with a letter or a digit at the beginning.",
            name[..name.len().min(MAX_NAME_LEN)].escape_ascii()
        ))
    }

    pub(super) fn text(&self) -> &Text {
        &self.0
    }

    pub(super) fn path(&self) -> PathBuf {
        Path::new(FOLDER).join(self.0.as_os_str())
    }
}

/// Returns the path of a program with all links resolved. Fails unless only root can change the program and its
/// interpreters.
pub(super) fn find_trusted_program(name: &ProgramName) -> Result<PathBuf, Problem> {
    let file = find_trusted_file(&name.path())?;
    let mut script = file.clone();
    for _ in 0..MAX_INTERPRETERS {
        let Some(interpreter) = read_interpreter(&script).map_err(|why| explain_read_error(&script, &why))?
        else {
            break;
        };
        script = find_trusted_file(&interpreter).map_err(|why| {
            problem!("The first line of {} names an unusable interpreter: {why}", script.display())
        })?;
    }
    Ok(file)
}

/// Returns the interpreter from the file's shebang (`#!`) line, or `None` if there is no such line.
fn read_interpreter(file: &Path) -> io::Result<Option<PathBuf>> {
    let mut start = [0; MAX_FIRST_LINE_LEN];
    let length = File::open(file)?.read(&mut start)?;
    let Some(rest) = start[..length].strip_prefix(b"#!") else { return Ok(None) };
    let line = rest.split(|byte| b"\n\0".contains(byte)).next().unwrap_or_default();
    let word = line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty());
    // Resolve a relative interpreter path against `/`, which will be the program's working directory.
    Ok(word.map(|word| Path::new("/").join(OsStr::from_bytes(word))))
}

/// Returns the path of an executable file with all symbolic links resolved. Fails if any user other than root could
/// modify the file or redirect the path.
///
/// The path is checked component by component, starting at `/`. Only root can change a component that has passed the
/// check, so no other user can swap the file between the check and the start of the program.
fn find_trusted_file(start: &Path) -> Result<PathBuf, Problem> {
    let mut links = 0;
    let checked = walk(start, |path| {
        let metadata = fs::symlink_metadata(path).map_err(|why| explain_read_error(path, &why))?;
        check_ownership(path, &metadata)?;
        links += usize::from(metadata.is_symlink());
        if links > MAX_LINKS {
            return Err(problem!("{} is in a loop of links. Correct the link.", path.display()));
        }
        let target = metadata.is_symlink().then(|| fs::read_link(path));
        target.transpose().map_err(|why| explain_read_error(path, &why))
    })?;
    let metadata = fs::metadata(&checked).map_err(|why| explain_read_error(&checked, &why))?;
    if !metadata.is_file() {
        return Err(problem!("{} is not a regular file. Put a program in its place.", checked.display()));
    }
    if metadata.mode() & 0o111 == 0 {
        return Err(problem!("{0} is not executable. Run 'sudo chmod +x {0}'.", checked.display()));
    }
    Ok(checked)
}

fn check_ownership(path: &Path, metadata: &Metadata) -> Result<(), Problem> {
    let refuse = |fault: &str, repair: &str| {
        let shown = path.display();
        // Suggest `chown` or `chmod` only within the configuration folder. Changing other folders, such as /tmp, could
        // break the system.
        if path.starts_with(CONFIG_FOLDER) {
            problem!("{shown} {fault}. Check its content and run 'sudo {repair} {shown}'.")
        } else {
            problem!("{shown} {fault}. Use a file that only root can replace, such as a copy in {FOLDER}.")
        }
    };
    if metadata.uid() != 0 {
        return Err(refuse("does not belong to root", "chown -h root"));
    }
    // Skip symbolic links, whose mode has no effect. Access control lists need no separate check, because the
    // permissions that they grant show up in the group bits.
    if !metadata.is_symlink() && metadata.mode() & 0o022 != 0 {
        return Err(refuse("can be written by others than root", "chmod go-w"));
    }
    Ok(())
}

fn explain_read_error(path: &Path, why: &io::Error) -> Problem {
    // Escape the path, so that the carriage return in the first line of a script from Windows becomes visible.
    let shown = path.as_os_str().as_bytes().escape_ascii();
    if why.kind() != io::ErrorKind::NotFound {
        problem!("Error reading {shown}: {why}")
    } else if path.starts_with(CONFIG_FOLDER) {
        problem!(
            "{shown} does not exist. Install the program with 'sudo install -D -m 755 FILE {FOLDER}/NAME'."
        )
    } else {
        problem!("{shown} does not exist. Install it, or correct the path.")
    }
}
