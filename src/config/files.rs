//! Finds and loads configuration files. The `json` module parses their content.

use super::json;
use super::raw::RawConfig;
use super::text_file::{FileKind, TextFile, io_error_text};
use crate::model::{Problem, Text, compact, problem};
use std::fs::{self, Metadata};
use std::io;
use std::path::{Path, PathBuf};

/// Maximum number of files in a configuration directory.
pub(super) const MAX_FILES: usize = 1024;
/// Name prefixes of the lock and metadata files that editors and macOS create. Such files are not loaded.
const IGNORED_PREFIXES: [&[u8]; 2] = [b".#", b"._"];

/// Loads the configuration files and directories in the order of `paths`.
pub(super) fn read_config_paths(paths: &[Text], raw: &mut RawConfig) -> Result<(), Problem> {
    for path in paths.iter().map(|path| Path::new(path.as_os_str())) {
        if !metadata(path)?.is_dir() {
            read_config_file(path, raw)?;
            continue;
        }
        let files = list_json_files(path, &mut raw.skipped_files)?;
        if files.is_empty() {
            let path = path.display();
            raw.warn(format!("no file in '{path}' ends in .json: nothing is read from there"));
        }
        // Keep reading after an invalid file. A later file may enable syslog, and the error must then be logged there.
        let mut result = Ok(());
        for file in &files {
            result = result.and(read_config_file(file, raw));
        }
        result?;
    }
    Ok(())
}

/// Returns the regular files of a directory whose names end in `.json`, sorted by name. Subdirectories are not
/// searched. Adds the other entries to `skipped`, unless they are hidden.
fn list_json_files(directory: &Path, skipped: &mut Vec<PathBuf>) -> Result<Vec<PathBuf>, Problem> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(|e| read_error_message(directory, &e))? {
        let name = entry.map_err(|e| read_error_message(directory, &e))?.file_name();
        let bytes = name.as_encoded_bytes();
        if bytes.ends_with(b".json") && !IGNORED_PREFIXES.iter().any(|start| bytes.starts_with(start)) {
            files.push(directory.join(name));
        } else if !bytes.starts_with(b".") && skipped.len() < MAX_FILES {
            skipped.push(directory.join(name));
        }
        if files.len() > MAX_FILES {
            let directory = directory.display();
            return Err(problem!(
                "Error reading '{directory}': more than {MAX_FILES} files in it end in .json"
            ));
        }
    }
    compact::sort(&mut files);
    let mut regular = Vec::with_capacity(files.len());
    for path in files {
        if metadata(&path)?.is_file() {
            regular.push(path);
        } else {
            skipped.push(path);
        }
    }
    compact::sort(skipped);
    Ok(regular)
}

fn read_config_file(path: &Path, raw: &mut RawConfig) -> Result<(), Problem> {
    let file = TextFile::read(path, FileKind::Settings, raw.is_reload)?;
    raw.files.push(path.into());
    if let Some(warning) = file.encoding_warning() {
        raw.warn(warning);
    }
    let secret = json::read_settings(path, &file.text, raw).map_err(|problem| file.error_message(problem))?;
    if let Some(key) = secret {
        file.warn_if_world_readable(&format!("'{key}'"), raw);
    }
    Ok(())
}

fn metadata(path: &Path) -> Result<Metadata, Problem> {
    fs::metadata(path).map_err(|e| read_error_message(path, &e))
}

fn read_error_message(path: &Path, error: &io::Error) -> Problem {
    problem!("Error reading '{}': {}", path.display(), io_error_text(error))
}
