//! Suggests the name that the user probably meant when a key, a flag or a command does not exist.

use super::options::{AGENT, CommandSpec, OptionSpec, settings};
use strsim::osa_distance;

/// Returns the setting whose key is closest to an unknown key, or `None` if no key is similar.
pub(super) fn suggest_setting(key: &str) -> Option<&'static str> {
    let key = key.to_ascii_lowercase().replace('-', "_");
    let flat = key.replace('.', "_");
    let keys = || settings().filter_map(|option| option.key);
    // The user may have written the name of a flag, which can differ from the key: the flag of `snapshot_path` is
    // `-snapshot`.
    let flag =
        settings().find(|option| option.flag_name().is_some_and(|flag| flag.replace('-', "_") == flat));
    // The user may have omitted the object that contains a key, and written `disable_ipv4` instead of
    // `mdns.disable_ipv4`.
    let part = || keys().find(|k| k.split('.').any(|part| part == key));
    let inside = || keys().find(|k| key.len() > 4 && (k.contains(&key) || key.contains(k)));
    let similar = || most_similar_word(&key, keys());
    flag.and_then(|option| option.key).or_else(similar).or_else(part).or_else(inside)
}

/// Suggests a replacement for an unknown flag: a similar flag, or a setting that exists only in configuration files.
pub(super) fn suggest_flag(command: &CommandSpec, name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    // The user may have written the key of a setting instead of its flag. Some settings have no flag.
    let is_key = |option: &&OptionSpec| option.key().replace(['_', '.'], "-") == name;
    let setting = settings().filter(|_| command.name == AGENT.name).find(is_key);
    if let Some(option) = setting.filter(|option| option.flag_name().is_none()) {
        return Some(format!("'{}' in a configuration file", option.key()));
    }
    let similar = || most_similar_word(&name, command.options.iter().map(OptionSpec::name));
    setting.and_then(OptionSpec::flag_name).or_else(similar).map(|flag| format!("-{flag}"))
}

/// Returns the known word that is closest to `word`, or `None` if none is similar. The first letter must match, because
/// it is rarely mistyped. Swapping two letters is a common typo, so it counts as a single edit.
pub(crate) fn most_similar_word<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // No known word is this long, so the edit distance need not be calculated.
    if word.len() > 64 {
        return None;
    }
    let known = known.filter(|known| known.chars().next() == word.chars().next());
    let (known, distance) = known.map(|known| (known, osa_distance(known, word))).min_by_key(|(_, d)| *d)?;
    (distance <= 2.max(known.len() / 4)).then_some(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_keys_and_flag_names_lead_to_the_setting() {
        for (key, meant) in [
            ("node_nam", Some("node_name")),
            ("node-name", Some("node_name")),
            ("node", Some("node_name")),
            ("snapshot", Some("snapshot_path")),
            ("retry_max", Some("retry_max_attempts")),
            ("Join", Some("start_join")),
            ("leave_on_interrupt", Some("skip_leave_on_interrupt")),
            ("event_handler", Some("event_handlers")),
            ("log-level", Some("log_level")),
            ("disable_ipv4", Some("mdns.disable_ipv4")),
            ("mdns.iface", Some("mdns.interface")),
            ("bogus", None),
            ("", None),
            ("x", None),
        ] {
            assert_eq!(suggest_setting(key), meant, "{key}");
        }
        assert_eq!(suggest_setting(&"bind".repeat(1000)), Some("bind"));
    }

    #[test]
    fn most_similar_word_is_found() {
        for (word, meant) in
            [("limts", Some("limits")), ("tag", Some("tags")), ("snapshots", None), ("", None)]
        {
            assert_eq!(most_similar_word(word, ["limits", "tags"].into_iter()), meant, "{word}");
        }
        assert_eq!(most_similar_word("tuor", ["top", "tour"].into_iter()), Some("tour"));
        assert_eq!(most_similar_word("x", [].into_iter()), None);
    }
}
