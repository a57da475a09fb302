//! The tags file, which keeps the tags that were changed at run time across restarts.

use super::maintenance::read_host_maintenance;
use crate::config::AgentConfig;
use crate::config::text_file::{self, FileKind, FileProblem, TextFile};
use crate::model::compact::CollectMap;
use crate::model::{Problem, Tags, Text, problem};
use crate::system::atomic_file;
use crate::tasks::OwnTags;
use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

/// Returns the tags with which an agent starts, and the number of tags in its tags file.
pub(super) fn restore_tags(
    config: &AgentConfig,
    mut warn: impl FnMut(String),
) -> io::Result<(OwnTags, usize)> {
    let stored = config.tags_file.as_ref().map(|path| read_tags_file(path, &mut warn)).transpose()?;
    let num_stored = stored.as_ref().map_or(0, BTreeMap::len);
    let place = config.tags_file.as_ref().map(|path| format!(" (with the tags in '{}')", path.display()));
    let mut tags = OwnTags::new(config.tags.clone(), stored);
    tags.restore_host_maintenance(read_host_maintenance(config, &mut warn));
    let tags = tags
        .with_config(config.tags.clone(), config.check_and_election_tags(), config.longest_port_tags(), warn)
        .map_err(|why| io::Error::other(format!("{why}{}", place.unwrap_or_default())))?;
    Ok((tags, num_stored))
}

/// Fails if the folder of the tags file does not exist. The agent starts nevertheless, but cannot store any tag.
pub(super) fn check_tags_folder(config: &AgentConfig) -> Result<(), Problem> {
    let folder = config.tags_file.as_deref().and_then(Path::parent).filter(|folder| *folder != Path::new(""));
    match folder {
        Some(folder) if matches!(folder.try_exists(), Ok(false)) => Err(problem!(
            "The folder '{}' of 'tags_file' does not exist, so a restart would undo 'serf tags' and a maintenance; \
             create it",
            folder.display()
        )),
        _ => Ok(()),
    }
}

/// Reads the tags file. A missing file is treated as empty. Warnings about the content are passed to `warn`.
fn read_tags_file(path: &Path, mut warn: impl FnMut(String)) -> io::Result<BTreeMap<Text, Text>> {
    if fs::metadata(path).is_err_and(|e| e.kind() == io::ErrorKind::NotFound) {
        return Ok(BTreeMap::new());
    }
    let file = TextFile::read(path, FileKind::Tags, false).map_err(io::Error::other)?;
    let tags =
        parse_tags_file(&file.text).map_err(|problem| io::Error::other(file.error_message(problem)))?;
    if let Some(warning) = file.encoding_warning() {
        warn(warning);
    }
    Ok(tags)
}

/// Returns whether the tags in the file differ from the tags that the agent has stored. A pipe is not read again.
pub(super) fn is_tags_file_edited(path: &Path, stored: &Tags) -> bool {
    !text_file::is_stream(path) && read_tags_file(path, drop).is_ok_and(|tags| tags != stored.0)
}

pub(super) fn write_tags_file(path: &Path, tags: &Tags) -> Result<(), Problem> {
    atomic_file::replace(path, &format_tags_file(tags)).map_err(|why| problem!("{}: {why}", path.display()))
}

/// Parses the content of a tags file. As in HashiCorp's Serf, a top-level `null` means no tags, and a `null` value
/// means an empty string.
fn parse_tags_file(text: &[u8]) -> Result<BTreeMap<Text, Text>, FileProblem> {
    let tags: Option<BTreeMap<Text, Option<Text>>> = text_file::parse_json(text)?;
    let tags = tags.unwrap_or_default().into_iter();
    Ok(tags.map(|(key, value)| (key, value.unwrap_or_default())).collect_map())
}

/// Returns the content of a tags file, in the format of HashiCorp's Serf. Bytes that are not UTF-8 are written
/// unchanged, and `parse_tags_file` accepts them.
fn format_tags_file(tags: &Tags) -> Vec<u8> {
    fn quote(text: &Text) -> Vec<u8> {
        let mut quoted = vec![b'"'];
        for chunk in text.as_bytes().utf8_chunks() {
            let valid = serde_json::Value::from(chunk.valid()).to_string();
            quoted.extend_from_slice(&valid.as_bytes()[1..valid.len() - 1]);
            quoted.extend_from_slice(chunk.invalid());
        }
        quoted.push(b'"');
        quoted
    }
    let lines: Vec<_> = tags
        .0
        .iter()
        .map(|(key, value)| [&b"\n  "[..], &quote(key), b": ", &quote(value)].concat())
        .collect();
    let end: &[u8] = if lines.is_empty() { b"}" } else { b"\n}" };
    [b"{", &lines.join(&b',')[..], end].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn tags(pairs: &[&str]) -> Tags {
        Tags::from_pairs(pairs).unwrap()
    }

    #[test]
    fn tags_file_is_written_and_loaded_again() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        let path = directory.join("tags.json");
        let restore = || read_tags_file(&path, drop).map(Tags);
        assert_eq!(restore().unwrap(), Tags::default());
        write_tags_file(&path, &tags(&["role=web", "a=b"])).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "{\n  \"a\": \"b\",\n  \"role\": \"web\"\n}");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        // The RPC protocol allows a tag with an empty name, as HashiCorp's Serf does.
        for stored in [Tags([(Text::default(), "x".into())].into()), tags(&["role=web"]), Tags::default()] {
            write_tags_file(&path, &stored).unwrap();
            assert_eq!(restore().unwrap(), stored);
        }

        for (content, expected) in [
            ("[]", ", line 1: expected an object, found list"),
            ("{\n\"a\": 1}", ", line 2, column 6: expected a text, found integer `1`"),
            ("{\"a\": \"b\",}", ", line 1, column 11: trailing comma"),
            ("", ": the file is empty (expected a JSON object of texts, such as {\"role\": \"web\"})"),
        ] {
            std::fs::write(&path, content).unwrap();
            let error = restore().unwrap_err().to_string();
            assert_eq!(error, format!("Error in tags file '{}'{expected}", path.display()));
        }
        for (content, restored) in [(&b"null"[..], tags(&[])), (b"\xef\xbb\xbf{\"a\": null}", tags(&["a="]))]
        {
            std::fs::write(&path, content).unwrap();
            assert_eq!(restore().unwrap(), restored);
        }

        std::fs::remove_dir_all(directory).unwrap();
        let error = write_tags_file(&path, &Tags::default()).unwrap_err();
        assert!(error.starts_with(&format!("{}: ", path.display())), "{error}");
    }

    /// Files may contain Latin-1 text, which must not be replaced by U+FFFD.
    #[test]
    fn invalid_utf8_in_tags_file_is_preserved() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("tags.json");
        std::fs::write(&path, b"{\"city\": \"K\xf6ln\", \"n\": \"\\\"1\\u00e9\"}").unwrap();
        let mut stored = Tags(read_tags_file(&path, drop).unwrap());
        stored.0.insert("role".into(), "web".into());
        write_tags_file(&path, &stored).unwrap();
        let expected = b"{\n  \"city\": \"K\xf6ln\",\n  \"n\": \"\\\"1\xc3\xa9\",\n  \"role\": \"web\"\n}";
        assert_eq!(
            std::fs::read(&path).unwrap().escape_ascii().to_string(),
            expected.escape_ascii().to_string()
        );
        assert_eq!(read_tags_file(&path, drop).unwrap(), stored.0);
    }
}
