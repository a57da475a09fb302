//! Converts the values of settings to the types of the configuration.
//!
//! A field whose type implements [`Setting`] is converted using only the `OptionSpec` of its setting. The
//! `cross_checks` module handles settings that depend on other settings.

use super::addresses::parse_listen_address;
use super::options::{Limits, OptionSpec, SettingKind, format_short_duration};
use super::raw::{RawConfig, invalid_value_message};
use crate::dns::Domain;
use crate::membership::Profile;
use crate::model::{HostPort, Label, Problem, Text, format_duration, problem};
use crate::tasks::EventScript;
use crate::telemetry::{Facility, Format, parse_level};
use log::LevelFilter;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Type of a configuration field that can be parsed from its `OptionSpec` alone, without looking at other settings.
pub(super) trait Setting: Sized {
    /// Parses one value, and checks the limits of the setting.
    fn parse(text: &Text, row: &OptionSpec) -> Result<Self, Problem>;

    /// Returns the value of a setting or its default.
    fn read(raw: &mut RawConfig, row: &OptionSpec) -> Result<Self, Problem> {
        Option::read(raw, row)?.ok_or_else(|| invalid_value_message(row, "nothing", "a value"))
    }
}

impl<T: Setting> Setting for Option<T> {
    fn parse(text: &Text, row: &OptionSpec) -> Result<Self, Problem> {
        T::parse(text, row).map(Some)
    }

    fn read(raw: &mut RawConfig, row: &OptionSpec) -> Result<Self, Problem> {
        let parsed = raw.text_or_default(row).map(|text| T::parse(&text, row)).transpose();
        parsed.map_err(|problem| raw.error_message(row.key(), problem))
    }
}

impl<T: Setting> Setting for Vec<T> {
    fn parse(text: &Text, row: &OptionSpec) -> Result<Self, Problem> {
        T::parse(text, row).map(|item| vec![item])
    }

    fn read(raw: &mut RawConfig, row: &OptionSpec) -> Result<Self, Problem> {
        let values = raw.all_values(row.key()).iter();
        values
            .map(|value| T::parse(&value.text, row).map_err(|problem| value.source.error_message(problem)))
            .collect()
    }
}

impl Setting for Duration {
    fn parse(text: &Text, row: &OptionSpec) -> Result<Duration, Problem> {
        let duration = row.parse_duration(&text.to_lossy())?;
        match row.limits {
            Limits::Within(min, max) if !(min..=max).contains(&duration) => {
                let [value, min, max] = [duration, min, max].map(format_short_duration);
                Err(invalid_value_message(row, &value, &format!("{min} to {max}")))
            }
            _ => Ok(duration),
        }
    }

    /// Reads the duration. If it is below the setting's minimum, returns the minimum and adds a warning.
    fn read(raw: &mut RawConfig, row: &OptionSpec) -> Result<Duration, Problem> {
        let duration = Option::read(raw, row)?.unwrap_or_default();
        match row.limits {
            Limits::AtLeast(least) if duration < least => {
                let name = serf_setting_name(row.key());
                let least_text = format_duration(least);
                raw.warn(format!("'{name}' is too low. Setting to {least_text}"));
                Ok(least)
            }
            _ => Ok(duration),
        }
    }
}

impl Setting for usize {
    fn parse(text: &Text, row: &OptionSpec) -> Result<usize, Problem> {
        let number: i64 = text.to_lossy().parse().unwrap_or_default();
        let number = match row.limits {
            Limits::Between(least, most) if !(least..=most).contains(&number) => {
                let unit = if row.kind == SettingKind::Size { " bytes" } else { "" };
                let expected = format!("{least} to {most}{unit}");
                return Err(invalid_value_message(row, &number.to_string(), &expected));
            }
            Limits::NotBelow(least) => number.max(least),
            _ => number,
        };
        Ok(usize::try_from(number).unwrap_or(usize::MAX))
    }
}

impl Setting for bool {
    fn parse(text: &Text, _: &OptionSpec) -> Result<bool, Problem> {
        Ok(*text == "true")
    }
}

impl Setting for String {
    fn parse(text: &Text, row: &OptionSpec) -> Result<String, Problem> {
        if row.kind == SettingKind::HostPort {
            HostPort::parse_destination(&text.to_lossy(), 0)
                .map_err(|error| format!("Invalid {} address: {error}", row.key()))?;
        }
        Ok(text.to_string())
    }
}

impl Setting for PathBuf {
    fn parse(text: &Text, _: &OptionSpec) -> Result<PathBuf, Problem> {
        Ok(text.as_os_str().into())
    }
}

impl Setting for SocketAddr {
    fn parse(text: &Text, row: &OptionSpec) -> Result<SocketAddr, Problem> {
        parse_listen_address(row.key(), &text.to_lossy(), row.kind)
    }
}

impl Setting for Label {
    fn parse(text: &Text, row: &OptionSpec) -> Result<Label, Problem> {
        let expected = format!("at most {} bytes", Label::MAX_LEN);
        let text = text.to_lossy();
        Label::new(&text)
            .ok_or_else(|| invalid_value_message(row, &format!("{} bytes", text.len()), &expected))
    }
}

impl Setting for Domain {
    fn parse(text: &Text, row: &OptionSpec) -> Result<Domain, Problem> {
        let domain = text.to_lossy().parse();
        domain.map_err(|expected: Problem| {
            invalid_value_message(row, &format!("'{text}'"), &expected.to_string())
        })
    }
}

impl Setting for EventScript {
    fn parse(text: &Text, _: &OptionSpec) -> Result<EventScript, Problem> {
        EventScript::parse(text)
    }
}

impl Setting for Profile {
    fn parse(text: &Text, _: &OptionSpec) -> Result<Profile, Problem> {
        text.to_lossy().parse()
    }
}

impl Setting for Facility {
    fn parse(text: &Text, _: &OptionSpec) -> Result<Facility, Problem> {
        text.to_lossy().parse()
    }
}

impl Setting for LevelFilter {
    fn parse(text: &Text, _: &OptionSpec) -> Result<LevelFilter, Problem> {
        parse_level(&text.to_lossy()).ok_or_else(|| {
            problem!("Invalid log level: {text}. Valid log levels are: [TRACE DEBUG INFO WARN ERR]")
        })
    }
}

impl Setting for Format {
    fn parse(text: &Text, row: &OptionSpec) -> Result<Format, Problem> {
        match text.to_lossy().to_ascii_lowercase().as_str() {
            "serf" => Ok(Format::Serf),
            "json" => Ok(Format::Json),
            _ => Err(invalid_value_message(row, &format!("'{text}'"), "serf or json")),
        }
    }
}

/// Returns the name that HashiCorp's Serf uses for a setting in warnings: `RetryInterval` for `retry_interval`.
fn serf_setting_name(key: &str) -> String {
    let capital = |word: &str| word[..1].to_ascii_uppercase() + &word[1..];
    key.split(['_', '.']).filter(|word| !word.is_empty()).map(capital).collect()
}
