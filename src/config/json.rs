//! Parses a configuration file, which is a JSON object of settings, and finds the line of each setting.
//!
//! `serde_json` checks the syntax. Values are first kept as slices of the text ([`RawValue`]), because the start of a
//! slice gives the line of the value. Nested objects are parsed only as deeply as the option table defines settings.

use super::ignored_text::IgnoredText;
use super::nearest::suggest_setting;
use super::options::{OptionSpec, SettingKind, Syntax, settings};
use super::raw::{RawConfig, Value, ValueSource};
use super::text_file::{FileProblem, comment_error, locate_syntax_error};
use crate::model::Text;
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// Maximum number of characters of an invalid value in an error message.
const MAX_SHOWN_CHARS: usize = 40;
/// Description of the boolean type, for the "expected …" part of error messages.
pub(super) const BOOLEAN: &str = "true or false, without quotes";
/// Description of the number type, for the "expected …" part of error messages.
pub(super) const NUMBER: &str = "a whole number, without quotes";
/// Description of the string type, for the "expected …" part of error messages.
pub(super) const TEXT: &str = "text in quotes";
/// Limit up to which an `f64` represents every whole number exactly (2^53).
const MAX_EXACT: f64 = 9_007_199_254_740_992.0;

/// Adds the settings of a file to `raw`. Returns the name of the first secret setting in the file, if there is one.
pub fn read_settings(
    path: &Path,
    bytes: &[u8],
    raw: &mut RawConfig,
) -> Result<Option<&'static str>, FileProblem> {
    // Invalid UTF-8 is replaced by U+FFFD, as in HashiCorp's Serf.
    let text = String::from_utf8_lossy(bytes);
    let breaks = text.match_indices('\n').map(|(at, _)| at).collect();
    let mut reader = JsonReader { path, text: &text, breaks, raw, secret: None };
    reader.read_document()?;
    Ok(reader.secret)
}

struct JsonReader<'a, 'r> {
    path: &'a Path,
    text: &'a str,
    /// Offsets of the line breaks.
    breaks: Vec<usize>,
    raw: &'r mut RawConfig,
    secret: Option<&'static str>,
}

impl<'a> JsonReader<'a, '_> {
    fn read_document(&mut self) -> Result<(), FileProblem> {
        let start = self.text.trim_start();
        match start.chars().next() {
            Some('{') => {
                let object = self.first_json_value(start)?;
                self.read_object("", object)
            }
            // As in HashiCorp's Serf, `null` is an empty configuration.
            Some('n') if start.trim_end() == "null" => Ok(()),
            Some('/' | '#') => Err(comment_error(self.line_number(start))),
            _ => Err(FileProblem::on_line(self.line_number(start), "expected a JSON object: { ... }")),
        }
    }

    /// Returns the first JSON value of the file. Text after the value causes only a warning, because HashiCorp's Serf
    /// ignores such text.
    fn first_json_value(&mut self, start: &'a str) -> Result<&'a str, FileProblem> {
        let mut values = serde_json::Deserializer::from_str(start).into_iter::<&RawValue>();
        if !matches!(values.next(), Some(Ok(_))) {
            return Ok(start);
        }
        let (first, rest) = start.split_at(values.byte_offset());
        let rest = rest.trim_start();
        match rest.chars().next() {
            None => {}
            Some('/' | '#') => return Err(comment_error(self.line_number(rest))),
            Some(_) => {
                let what = "the text after the JSON object is ignored";
                self.raw.ignore(IgnoredText::remainder(rest, self.describe(self.line_number(rest), what)));
            }
        }
        Ok(first)
    }

    /// Returns the keys and values of a JSON object. If a key is repeated, the last value wins, as in HashiCorp's Serf.
    fn object_entries(
        &mut self,
        group: &str,
        text: &'a str,
    ) -> Result<Vec<(String, &'a RawValue)>, FileProblem> {
        let mut members = Vec::new();
        let mut later: BTreeMap<String, usize> = BTreeMap::new();
        for (key, value) in self.parse_slice::<Entries<'a>>(text)?.0.into_iter().rev() {
            let line = self.line_number(value.get());
            if let Some(again) = later.get(&key) {
                let full = qualified_key(group, &key);
                let shown = shorten_for_message(&full);
                let what = format!("key '{shown}' is set again on line {again}; the last value is used");
                self.raw.ignore(IgnoredText::replaced_value(&full, value.get(), self.describe(line, &what)));
            } else {
                later.insert(key.clone(), line);
                members.push((key, value));
            }
        }
        members.reverse();
        Ok(members)
    }

    fn describe(&self, line: usize, what: &str) -> String {
        format!("'{}', line {line}: {what}", self.path.display())
    }

    /// Adds the settings of a JSON object. `group` is the object's key, or empty for the top-level object.
    fn read_object(&mut self, group: &str, text: &'a str) -> Result<(), FileProblem> {
        let mut seen: BTreeMap<String, usize> = BTreeMap::new();
        for (key, value) in self.object_entries(group, text)? {
            let line = self.line_number(value.get());
            let full = qualified_key(group, &key);
            if let Some(first) = seen.insert(full.to_ascii_lowercase(), line) {
                let what = format!("key '{}' is already set on line {first}", shorten_for_message(&full));
                return Err(FileProblem::on_line(line, what));
            }
            // Reject keys that contain a dot. Dotted names such as `mdns.interface` are only the internal notation for
            // nested keys. In a file, that setting is written as `{"mdns": {"interface": …}}`.
            let is_dotted = key.contains('.');
            // As in HashiCorp's Serf, keys are case-insensitive.
            let known = || settings().filter(|_| !is_dotted);
            let option = known().find(|option| option.key().eq_ignore_ascii_case(&full));
            let mut groups = known().filter_map(|option| Some(option.key().split_once('.')?.0));
            let inner = groups.find(|group| group.eq_ignore_ascii_case(&full));
            match (option, inner) {
                // As in HashiCorp's Serf, `null` means that the key is not set.
                (Some(_), _) | (_, Some(_)) if value.get() == "null" => {}
                (Some(option), _) => self.read_setting(option, value)?,
                (None, Some(inner)) if value.get().starts_with('{') => {
                    self.read_object(inner, value.get())?
                }
                (None, Some(inner)) => {
                    let expected = "an object, such as {\"interface\": \"eth0\"}";
                    return Err(self.type_error(inner.to_string(), value, false, expected));
                }
                (None, None) => {
                    let nearest = suggest_setting(&full).filter(|_| !is_dotted);
                    let meant = nearest.map(|key| format!(" (did you mean '{key}'?)")).unwrap_or_default();
                    let what = format!("unknown key '{}'{meant}", shorten_for_message(&full));
                    return Err(FileProblem::on_line(line, what));
                }
            }
        }
        Ok(())
    }

    fn read_setting(&mut self, option: &OptionSpec, value: &'a RawValue) -> Result<(), FileProblem> {
        let key = option.key();
        let json = value.get();
        let (read, expected) = match (option.kind.syntax(), option.repeatable) {
            (Syntax::Switch, _) => (matches!(json, "true" | "false").then(|| json.to_string()), BOOLEAN),
            (Syntax::Number, _) => (parse_whole_number(json).map(|number| number.to_string()), NUMBER),
            (Syntax::Duration, _) => {
                let is_valid = |text: &String| text.is_empty() || option.parse_duration(text).is_ok();
                let read = self.parse_text(value)?.filter(is_valid);
                (read, "a duration in quotes, such as \"300ms\", \"30s\" or \"1h15m\"")
            }
            (Syntax::Text, false) => {
                let text = self.parse_text(value)?;
                let is_secret = option.secret && text.as_ref().is_some_and(|text| !text.is_empty());
                self.secret = self.secret.or(is_secret.then_some(key));
                (text, TEXT)
            }
            (Syntax::Text, true) if json.starts_with('[') => {
                let items: Vec<&'a RawValue> = self.parse_slice(json)?;
                if items.is_empty() {
                    self.raw.empty_values.insert(key, ValueSource::Default);
                }
                for (i, item) in items.into_iter().enumerate() {
                    let text = self.parse_text(item)?;
                    let text =
                        text.ok_or_else(|| self.type_error(format!("{key}[{i}]"), item, false, TEXT))?;
                    self.push_value(option, item, None, text);
                }
                return Ok(());
            }
            (Syntax::Text, true) => (None, "a list of texts, such as [\"one\", \"two\"]"),
            (Syntax::Pair, _) if json.starts_with('{') => {
                for (name, item) in self.object_entries(key, json)? {
                    let (text, expected) = match option.kind.object_example() {
                        Some(_) if item.get() == "null" => continue,
                        Some(example) => {
                            let object = Some(item.get()).filter(|object| object.starts_with('{'));
                            (object.map(str::to_string), format!("an object, such as {example}"))
                        }
                        None => (self.parse_text(item)?, TEXT.to_string()),
                    };
                    let place = || shorten_for_message(&format!("{key}.{name}"));
                    let text = text.ok_or_else(|| self.type_error(place(), item, false, &expected))?;
                    if option.kind.object_example().is_some() {
                        // Parse the nested object now and discard the result, just to warn about repeated keys. The
                        // warning needs line numbers, which are no longer known when the values are read later.
                        self.object_entries(&place(), item.get())?;
                    }
                    self.push_value(option, item, Some(name.into()), text);
                }
                return Ok(());
            }
            (Syntax::Pair, _) => match option.kind {
                SettingKind::Check => (None, "an object, such as {\"web\": {\"script\": \"true\"}}"),
                SettingKind::Election => {
                    (None, "an object, such as {\"vip\": {\"start\": \"…\", \"stop\": \"…\"}}")
                }
                _ => (None, "an object of texts, such as {\"role\": \"web\"}"),
            },
        };
        let read = read.ok_or_else(|| self.type_error(key.to_string(), value, option.secret, expected))?;
        self.push_value(option, value, None, read);
        Ok(())
    }

    fn type_error(&self, key: String, value: &RawValue, is_secret: bool, expected: &str) -> FileProblem {
        let found = if is_secret {
            "a value that is not shown".to_string()
        } else {
            shorten_for_message(value.get())
        };
        let what = format!("{found} (expected {expected})");
        FileProblem { key: Some(key), ..FileProblem::on_line(self.line_number(value.get()), what) }
    }

    /// Parses a string. As in HashiCorp's Serf, `null` is an empty string. Returns `None` if the value has another
    /// type.
    fn parse_text(&self, value: &'a RawValue) -> Result<Option<String>, FileProblem> {
        match value.get() {
            "null" => Ok(Some(String::new())),
            text if text.starts_with('"') => self.parse_slice(text).map(Some),
            _ => Ok(None),
        }
    }

    fn push_value(&mut self, option: &OptionSpec, written: &RawValue, name: Option<Text>, text: String) {
        let line = self.line_number(written.get());
        let source = ValueSource::File { path: self.path.into(), line, key: option.key() };
        self.raw.push_value(option, Value { name, text: text.into(), source });
    }

    /// Parses a slice of the file. Errors contain the position in the file.
    fn parse_slice<T: Deserialize<'a>>(&self, slice: &'a str) -> Result<T, FileProblem> {
        serde_json::from_str(slice).map_err(|e| {
            let before = self.text.get(..self.byte_offset(slice)).unwrap_or_default();
            let indent = before.len() - before.rfind('\n').map_or(0, |at| at + 1);
            locate_syntax_error(&e, slice.as_bytes(), self.line_number(slice), indent)
        })
    }

    /// Returns the number of the line on which a slice of the file begins.
    fn line_number(&self, slice: &str) -> usize {
        1 + self.breaks.partition_point(|at| *at < self.byte_offset(slice))
    }

    fn byte_offset(&self, slice: &str) -> usize {
        self.text.substr_range(slice).map_or(0, |range| range.start)
    }
}

fn qualified_key(group: &str, key: &str) -> String {
    if group.is_empty() { key.to_string() } else { format!("{group}.{key}") }
}

/// Parses a whole number. Accepts the form `4.0`, which some programs write.
pub(super) fn parse_whole_number(text: &str) -> Option<i64> {
    let whole = |text: &str| {
        let number: f64 = text.parse().ok()?;
        (number.fract() == 0.0 && number.abs() <= MAX_EXACT).then_some(number as i64)
    };
    text.parse().ok().or_else(|| whole(text))
}

/// Shortens text from the configuration file so that it fits on one line of an error message.
pub(super) fn shorten_for_message(text: &str) -> String {
    let mut shown: String = text.chars().take(MAX_SHOWN_CHARS).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    shown.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Entries of a JSON object in their original order, including duplicate keys.
struct Entries<'a>(Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for Entries<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ObjectMembers;
        impl<'de> Visitor<'de> for ObjectMembers {
            type Value = Vec<(String, &'de RawValue)>;

            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                std::iter::from_fn(|| map.next_entry().transpose()).collect()
            }
        }
        deserializer.deserialize_map(ObjectMembers).map(Entries)
    }
}
