//! Cargo's build script. It compresses the long texts that the program includes: the manual, the status page, and the
//! table of Unicode categories. `src/model/compressed.rs` reads the results.
#![allow(clippy::disallowed_methods, reason = "a build script reads and writes files")]

use miniz_oxide::deflate::{CompressionLevel, compress_to_vec};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs, io};
use unicode_general_category::get_general_category;

const MANUAL: &str = "src/manual";
const STATUS_PAGE: &str = "src/daemon/http/page";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={MANUAL}");
    println!("cargo::rerun-if-changed={STATUS_PAGE}");
    compress("manual", &join_topics()?)?;
    compress("status", &assemble_page()?)?;
    compress("categories", &list_categories())
}

/// Returns the status page as one file, in which each line `INCLUDE NAME` is replaced by the file of that name.
fn assemble_page() -> io::Result<String> {
    let read = |name: &str| fs::read_to_string(Path::new(STATUS_PAGE).join(name));
    let expand = |line: &str| line.strip_prefix("INCLUDE ").map_or_else(|| Ok(format!("{line}\n")), read);
    read("page.html")?.lines().map(expand).collect()
}

/// Returns all topics of the manual, separated by NUL characters. They have many phrases in common, so they compress
/// better together.
fn join_topics() -> io::Result<String> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(MANUAL)? {
        let entry = entry?;
        // Editors keep hidden files beside the topics, which may be dangling links.
        if entry.file_name().to_str().is_some_and(|name| name.ends_with(".md") && !name.starts_with('.')) {
            paths.push(entry.path());
        }
    }
    // The same sources have to produce the same program on every file system.
    paths.sort();
    let topics = paths.iter().map(fs::read_to_string).collect::<io::Result<Vec<_>>>()?;
    Ok(topics.join("\0"))
}

/// Returns a line for each run of characters with the same general category, in the order of the characters. A line
/// contains the category and the number of characters, for example `Lu 26`.
fn list_categories() -> String {
    let categories: Vec<_> = ('\0'..=char::MAX).map(get_general_category).collect();
    let runs = categories.chunk_by(|a, b| a == b);
    runs.map(|run| format!("{} {}\n", run[0].abbreviation(), run.len())).collect()
}

/// Writes a compressed text to the file `NAME.deflate` in the folder for the results of this script.
fn compress(name: &str, text: &str) -> Result<(), Box<dyn Error>> {
    let output = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let compressed = compress_to_vec(text.as_bytes(), CompressionLevel::UberCompression as u8);
    Ok(fs::write(output.join(name).with_extension("deflate"), compressed)?)
}
