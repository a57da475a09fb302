//! Text in a configuration file that has no effect: the earlier value of a repeated key, and whatever follows the JSON
//! object. HashiCorp's Serf accepts such files, so they cannot be refused at the start.

use super::options::settings;
use crate::model::{FNV_START, fnv1a};

/// Settings whose loss takes a service or a floating address away.
const VITAL_KEYS: [&str; 2] = ["checks", "leader"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IgnoredText {
    /// File, line and cause. It does not quote the text, which may be secret.
    pub(crate) description: String,
    /// Hash by which a reload recognises the text, even after it has been moved or indented.
    pub(crate) fingerprint: u64,
    /// Whether the text is or contains the key `checks` or `leader`.
    pub(crate) is_vital: bool,
    /// Key of the first setting in text that follows the JSON object.
    pub(crate) cut_off_setting: Option<&'static str>,
}

impl IgnoredText {
    /// Describes the earlier value of a repeated key. `key` includes the keys of the enclosing objects.
    pub(super) fn replaced_value(key: &str, value: &str, description: String) -> IgnoredText {
        IgnoredText {
            description,
            fingerprint: fingerprint(&[key, value]),
            is_vital: is_vital_key(key),
            cut_off_setting: None,
        }
    }

    /// Describes the text after the JSON object, which need not be valid JSON.
    pub(super) fn remainder(text: &str, description: String) -> IgnoredText {
        let pieces = || text.split('"');
        let pairs = pieces().zip(pieces().skip(1));
        let mut keys = pairs.filter(|(_, next)| next.trim_start().starts_with(':')).map(|(word, _)| word);
        IgnoredText {
            description,
            fingerprint: fingerprint(&[text]),
            is_vital: keys.clone().any(is_vital_key),
            cut_off_setting: keys.find_map(find_setting),
        }
    }
}

/// Returns the name of the setting, or of the group of settings, that a key stands for.
fn find_setting(key: &str) -> Option<&'static str> {
    settings().filter_map(|option| option.key().split('.').next()).find(|name| name.eq_ignore_ascii_case(key))
}

fn is_vital_key(key: &str) -> bool {
    VITAL_KEYS.iter().any(|vital| vital.eq_ignore_ascii_case(key))
}

fn fingerprint(texts: &[&str]) -> u64 {
    let words = texts.iter().flat_map(|text| text.split_ascii_whitespace());
    words.fold(FNV_START, |hash, word| fnv1a(hash, word.as_bytes()))
}
