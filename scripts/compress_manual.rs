//! Cargo's build script. It compresses the topics of the manual, which `src/manual.rs` includes in the program.
#![allow(clippy::disallowed_methods, reason = "a build script reads and writes files")]

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};
use weezl::BitOrder;
use weezl::encode::Encoder;

const MANUAL: &str = "src/manual";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={MANUAL}");
    let output = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    for entry in fs::read_dir(MANUAL)? {
        let entry = entry?;
        // Editors keep hidden files beside the topics, which may be dangling links.
        if entry.file_name().to_str().is_some_and(|name| name.ends_with(".md") && !name.starts_with('.')) {
            let compressed = Encoder::new(BitOrder::Lsb, 8).encode(&fs::read(entry.path())?);
            let compressed = compressed.map_err(|error| error.to_string())?;
            fs::write(output.join(entry.file_name()).with_extension("lzw"), compressed)?;
        }
    }
    Ok(())
}
