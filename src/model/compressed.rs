//! Long texts that the program includes in compressed form. The build script `scripts/compress_texts.rs` writes them.

/// Returns the text that the build script has compressed under this name. Each call decompresses the text again.
macro_rules! compressed_text {
    ($name:literal) => {{
        const BYTES: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".deflate"));
        // A static array has a symbol name, by which `scripts/packaging/small.ld` keeps it out of an agent's memory.
        static COMPRESSED_TEXT: [u8; BYTES.len()] = *BYTES.first_chunk().unwrap();
        $crate::model::compressed::decompress(&COMPRESSED_TEXT)
    }};
}
pub(crate) use compressed_text;

pub(crate) fn decompress(compressed: &[u8]) -> String {
    let bytes = miniz_oxide::inflate::decompress_to_vec(compressed).unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}
