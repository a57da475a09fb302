//! Long texts that the program includes in compressed form. The build script `scripts/compress_texts.rs` writes them.

/// Returns the text that the build script has compressed under this name. Each call decompresses the text again.
macro_rules! compressed_text {
    ($name:literal) => {
        $crate::model::compressed::decompress(include_bytes!(concat!(
            env!("OUT_DIR"),
            "/",
            $name,
            ".deflate"
        )))
    };
}
pub(crate) use compressed_text;

pub(crate) fn decompress(compressed: &[u8]) -> String {
    let bytes = miniz_oxide::inflate::decompress_to_vec(compressed).unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}
