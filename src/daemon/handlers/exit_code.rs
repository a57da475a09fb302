//! Explains why a shell could not run an existing script. The shell itself only reports "not found" or "permission
//! denied".

use rustix::fs::{Access, access};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Characters that separate the words of a shell command.
const WORD_SEPARATORS: [char; 13] = [' ', '\t', '\n', ';', '&', '|', '(', ')', '<', '>', '\'', '"', '='];

/// Exit code of a shell if it has no permission to run a command.
const EXIT_NOT_EXECUTABLE: i32 = 126;
/// Exit code of a shell if it does not find a command.
const EXIT_NOT_FOUND: i32 = 127;

/// Explains why the shell could not run a file named in `command`. Returns `None` if the exit code is neither 126 nor
/// 127, or if no cause is found.
pub(super) fn explain_exit_code(command: &str, code: i32) -> Option<String> {
    if code != EXIT_NOT_EXECUTABLE && code != EXIT_NOT_FOUND {
        return None;
    }
    let files = command.split(WORD_SEPARATORS).filter(|word| word.contains('/') && Path::new(word).is_file());
    files.into_iter().find_map(|file| {
        if code == EXIT_NOT_EXECUTABLE && access(file, Access::EXEC_OK).is_err() {
            return Some(format!("{file} is there, but may not be run: chmod +x"));
        }
        let mut head = Vec::new();
        File::open(file).and_then(|file| file.take(256).read_to_end(&mut head)).ok()?;
        let line = head.split(|byte| *byte == b'\n').next()?;
        if line.ends_with(b"\r") {
            return Some(format!(
                "{file} is there, but its lines end with CR LF, which no shell understands"
            ));
        }
        let interpreter = str::from_utf8(line.strip_prefix(b"#!")?).ok()?.split_whitespace().next()?;
        (!Path::new(interpreter).exists())
            .then(|| format!("{file} is there, but {interpreter}, which is to run it, is not"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::shell::SHELL;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;
    use std::process::{Command, Stdio};

    #[test]
    fn reason_is_found_for_scripts_that_shell_cannot_run() {
        let dir = std::env::temp_dir().join(format!("serf-fault-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let fault = |name: &str, text: &str, mode: u32, command: &str| {
            let path = dir.join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            let command = command.replace("FILE", path.to_str().unwrap());
            let ended = Command::new(SHELL).args(["-c", &command]).stderr(Stdio::null()).status().unwrap();
            let said = explain_exit_code(&command, ended.code().unwrap()).unwrap_or_default();
            said.replace(dir.to_str().unwrap(), "")
        };
        assert_eq!(
            fault("a", "#!/bin/sh\r\ntrue\r\n", 0o755, "A=1 FILE x"),
            "/a is there, but its lines end with CR LF, which no shell understands"
        );
        assert_eq!(
            fault("b", "#!/bin/sh\n", 0o644, "cd / && 'FILE'"),
            "/b is there, but may not be run: chmod +x"
        );
        assert_eq!(
            fault("c", "#!/no/such -x\n", 0o755, "FILE"),
            "/c is there, but /no/such, which is to run it, is not"
        );
        assert_eq!(fault("d", "#!/bin/sh\nexit 127\n", 0o755, "FILE"), "");
        assert_eq!(fault("e", "#!/bin/sh\r\n", 0o644, "false FILE"), "");
        fs::remove_dir_all(&dir).unwrap();
    }
}
