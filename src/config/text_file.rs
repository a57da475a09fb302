//! Reads and parses text files: configuration, keys, keyrings and tags. Limits their size, skips a byte order mark,
//! and adds the line number to errors.
#![allow(clippy::disallowed_methods, reason = "reads the files")]

use super::raw::RawConfig;
use crate::model::{Problem, describe_lookalike, lookalike_hint, problem};
use crate::system::links;
use crate::wire::seal::Key;
use rustix::fs::OFlags;
use serde::Deserialize;
use std::fmt;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Byte order mark that Windows programs write at the start of a UTF-8 file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const NOT_UTF8: &str = "is not UTF-8; save it as UTF-8";
/// Permission bit that lets all users read a file.
const READABLE_BY_ALL: u32 = 0o004;

/// Purpose of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Settings,
    Key,
    /// Encryption keys of a cluster.
    Keyring,
    /// Tags of this member.
    Tags,
}

impl FileKind {
    /// Returns three properties of this kind of file: its name in error messages, a description of the expected
    /// content, and its maximum size in bytes.
    fn name_content_and_limit(self) -> (&'static str, &'static str, usize) {
        match self {
            FileKind::Settings => ("", "a JSON object; {} sets nothing", 1024 * 1024),
            FileKind::Key => ("encryption key file ", "a key in base64, see 'serf keygen'", 4096),
            FileKind::Keyring => ("keyring file ", "a JSON list of keys in base64", 64 * 1024),
            FileKind::Tags => {
                ("tags file ", "a JSON object of texts, such as {\"role\": \"web\"}", 64 * 1024)
            }
        }
    }
}

/// Problem in a text file, with its position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileProblem {
    /// Line number, starting from 1. 0 if the problem affects the whole file.
    pub line: usize,
    /// Position on the line in bytes, starting from 1. 0 if it is unknown.
    pub column: usize,
    /// Key of the affected setting, if any.
    pub key: Option<String>,
    pub what: String,
}

impl FileProblem {
    pub(crate) fn on_line(line: usize, what: impl Into<String>) -> FileProblem {
        FileProblem { line, what: what.into(), ..FileProblem::default() }
    }
}

impl fmt::Display for FileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line > 0 {
            write!(f, ", line {}", self.line)?;
        }
        if self.column > 0 {
            write!(f, ", column {}", self.column)?;
        }
        if let Some(key) = &self.key {
            write!(f, ", key '{key}'")?;
        }
        write!(f, ": {}", self.what)
    }
}

pub(crate) struct TextFile {
    kind: FileKind,
    path: PathBuf,
    /// Text without the byte order mark, never empty. The memory is cleared on drop, because the text may contain keys.
    pub(crate) text: Zeroizing<Vec<u8>>,
    metadata: Metadata,
}

impl TextFile {
    /// Reads a file. If `is_reload` is set, pipes and devices are rejected: they could block the running agent, and
    /// their content can be read only once.
    pub(crate) fn read(path: &Path, kind: FileKind, is_reload: bool) -> Result<TextFile, Problem> {
        let (name, content, max_size) = kind.name_content_and_limit();
        let unreadable = |why: &str| problem!("Error reading {name}'{}': {why}", path.display());
        let failed = |e: io::Error| unreadable(&io_error_text(&e));
        let metadata = fs::metadata(path).map_err(failed)?;
        if is_reload && !metadata.is_file() {
            return Err(unreadable("a pipe or a device is read only when the agent starts"));
        }
        // Allocate the full buffer up front, because reallocation would leave copies of encryption keys in freed
        // memory.
        let room = usize::try_from(metadata.len()).unwrap_or(max_size).min(max_size);
        let mut text =
            Zeroizing::new(Vec::with_capacity(1 + if metadata.is_file() { room } else { max_size }));
        // Root may be reading a keyring or tags file from a directory that the agent's user can write to. That user
        // could plant a symlink to any other file, so `links::open` refuses such links. Configuration files belong to
        // the administrator, and are opened normally.
        let file =
            if kind == FileKind::Settings { File::open(path) } else { links::open(path, OFlags::RDONLY) };
        // The file may grow in the meantime, so the size is checked again after reading.
        file.map_err(failed)?.take(max_size as u64 + 1).read_to_end(&mut text).map_err(failed)?;
        if text.len() > max_size {
            return Err(unreadable(&format!("it is too long (at most {max_size} bytes are read)")));
        }
        if text.starts_with(BYTE_ORDER_MARK) {
            text.drain(..BYTE_ORDER_MARK.len());
        }
        let file = TextFile { kind, path: path.to_path_buf(), text, metadata };
        if file.text.trim_ascii().is_empty() {
            let what = format!("the file is empty (expected {content})");
            return Err(file.error_message(FileProblem::on_line(0, what)));
        }
        Ok(file)
    }

    /// Formats an error message with the kind of file, its path and the problem. A wrong encoding is named too, because
    /// it can be the cause of a syntax error.
    pub(crate) fn error_message(&self, problem: FileProblem) -> Problem {
        let name = self.kind.name_content_and_limit().0;
        let hint = if self.is_utf8() { String::new() } else { format!("; the file {NOT_UTF8}") };
        problem!("Error in {name}'{}'{problem}{hint}", self.path.display())
    }

    /// Returns a warning if the file is not UTF-8.
    pub(crate) fn encoding_warning(&self) -> Option<String> {
        (!self.is_utf8()).then(|| format!("'{}' {NOT_UTF8}", self.path.display()))
    }

    fn is_utf8(&self) -> bool {
        str::from_utf8(&self.text).is_ok()
    }

    /// Returns whether this is a regular file. Unlike a pipe or a device, a regular file can be replaced with a new
    /// version.
    pub(crate) fn is_regular_file(&self) -> bool {
        self.metadata.is_file()
    }

    /// Returns the file's permission bits for its group and for other users.
    pub(crate) fn group_and_other_mode(&self) -> u32 {
        self.metadata.permissions().mode() & 0o077
    }

    /// Adds a warning to `raw` if the file is world-readable. `secret` names the secret that the file contains.
    pub(super) fn warn_if_world_readable(&self, secret: &str, raw: &mut RawConfig) {
        if self.group_and_other_mode() & READABLE_BY_ALL != 0 {
            raw.warn(format!(
                "everyone on this host can read {secret} in '{0}'; make the agent's user its owner, then run \
                 'chmod 600 {0}'",
                self.path.display()
            ));
        }
    }
}

/// Returns whether the path is a pipe, a device or an inherited file descriptor. Only one process can read the content
/// of such a file.
pub(crate) fn is_stream(path: &Path) -> bool {
    ["/dev/stdin", "/dev/fd", "/proc/self/fd"].iter().any(|start| path.starts_with(start))
        || fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir())
}

pub(crate) fn parse_json<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, FileProblem> {
    serde_json::from_slice(text).map_err(|e| locate_syntax_error(&e, text, 1, 0))
}

/// Converts an error from parsing a slice of a file into an error with a position in the whole file. The slice starts
/// on line `line`, after `indent` bytes.
pub(super) fn locate_syntax_error(
    e: &serde_json::Error,
    text: &[u8],
    line: usize,
    indent: usize,
) -> FileProblem {
    // The parser counts lines and columns from the start of the slice.
    let at = e.line().saturating_sub(1);
    let line = line + at;
    let column = if at == 0 { indent + e.column() } else { e.column() };
    let rest = text.split(|byte| *byte == b'\n').nth(at).unwrap_or_default();
    let rest = rest.trim_suffix(b"\r");
    let byte = e.column().saturating_sub(1);
    // The reported position may be in the middle of a multi-byte character.
    let start = (0..=byte).rev().find(|at| rest.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80));
    let found = rest.get(start.unwrap_or_default()..).and_then(|rest| rest.utf8_chunks().next());
    let found = found.and_then(|chunk| chunk.valid().chars().next());
    let line_start: usize = text.split_inclusive(|byte| *byte == b'\n').take(at).map(<[u8]>::len).sum();
    let parts = text.split_at_checked(line_start + start.unwrap_or_default()).filter(|_| e.is_syntax());
    let slip = parts.and_then(|(before, after)| Slip::recognise(before, after));
    let what = e.to_string();
    let mut what = what.rsplit_once(" at line ").map_or(&*what, |(what, _)| what).to_string();
    if let Some((found, expected)) =
        what.strip_prefix("invalid type: ").and_then(|what| what.rsplit_once(", expected "))
    {
        // Strip the quoted string value from the message, because it may be a secret.
        let found = found.split(" \"").next().unwrap_or_default();
        let plain = |text: &str| {
            text.replace("sequence", "list").replace("a map", "an object").replace("map", "object")
        };
        what = format!("expected {}, found {}", plain(expected), plain(found));
    }
    match slip {
        Some(Slip::Comment) => return comment_error(line),
        Some(Slip::TrailingComma) => what = "trailing comma".into(),
        Some(Slip::UnescapedQuote) => what += r#" (for a quote inside a text, write \")"#,
        None => {}
    }
    if let Some(found) = found.and_then(describe_lookalike) {
        what += &format!(" (found {found})");
    }
    FileProblem { column, ..FileProblem::on_line(line, what) }
}

/// Common mistake behind a JSON syntax error. The parser's own message does not identify these mistakes.
enum Slip {
    Comment,
    TrailingComma,
    UnescapedQuote,
}

impl Slip {
    /// Guesses the mistake from the text around a syntax error. `after` starts at the unexpected character.
    fn recognise(before: &[u8], after: &[u8]) -> Option<Slip> {
        let previous = before.trim_ascii_end().last();
        match after {
            [b'/', b'/' | b'*', ..] | [b'#', b' ', ..] => Some(Slip::Comment),
            [b'}' | b']', ..] if previous == Some(&b',') => Some(Slip::TrailingComma),
            [] | [b'}' | b']' | b',' | b':' | b'\r' | b'\n', ..] => None,
            _ if before.ends_with(b"\"") => Some(Slip::UnescapedQuote),
            [b'#', ..] => Some(Slip::Comment),
            _ => None,
        }
    }
}

pub(super) fn comment_error(line: usize) -> FileProblem {
    FileProblem::on_line(line, "JSON has no comments")
}

/// Parses an encryption key. To keep the key secret, the error message does not quote the input. It only points out
/// invisible or misleading characters.
pub(crate) fn parse_key(text: &str) -> Result<Key, Problem> {
    Key::from_base64(text).map_err(|e| problem!("{e}{}", lookalike_hint(text)))
}

/// Returns the message of a system error without the error number.
pub(super) fn io_error_text(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_string()
}
