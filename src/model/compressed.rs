//! Long texts that are embedded in the binary in compressed form. The build script `scripts/compress_texts.rs`
//! compresses them.

/// Returns the text that the build script has compressed under this name. Each call decompresses the text again.
macro_rules! compressed_text {
    ($name:literal) => {{
        const BYTES: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".deflate"));
        // Use a static so that the data gets a symbol name. The linker script `scripts/packaging/small.ld` uses the
        // name to place the data in a separate section, which then stays out of a running agent's resident memory.
        static COMPRESSED_TEXT: [u8; BYTES.len()] = *BYTES.first_chunk().unwrap();
        $crate::model::compressed::decompress(&COMPRESSED_TEXT)
    }};
}
pub(crate) use compressed_text;

pub(crate) fn decompress(compressed: &[u8]) -> String {
    let bytes = miniz_oxide::inflate::decompress_to_vec(compressed).unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}
