//! Cargo's build script. It compresses the topics of the manual and the status page, which the program includes.
#![allow(clippy::disallowed_methods, reason = "a build script reads and writes files")]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};
use weezl::BitOrder;
use weezl::encode::Encoder;

const MANUAL: &str = "src/manual";
const STATUS_PAGE: &str = "src/daemon/http/status.html";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={MANUAL}");
    println!("cargo::rerun-if-changed={STATUS_PAGE}");
    for entry in fs::read_dir(MANUAL)? {
        let entry = entry?;
        // Editors keep hidden files beside the topics, which may be dangling links.
        if entry.file_name().to_str().is_some_and(|name| name.ends_with(".md") && !name.starts_with('.')) {
            compress(&entry.path())?;
        }
    }
    compress(Path::new(STATUS_PAGE))
}

/// Writes a compressed copy with the extension `lzw` to the folder for the results of this script.
fn compress(path: &Path) -> Result<(), Box<dyn Error>> {
    let output = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let compressed =
        Encoder::new(BitOrder::Lsb, 8).encode(&fs::read(path)?).map_err(|error| error.to_string())?;
    Ok(fs::write(output.join(path.file_name().unwrap_or_default()).with_extension("lzw"), compressed)?)
}
