//! Formats times: in the local time zone for log lines (`2026/11/22 15:41:34`), and in UTC for other programs.
//!
//! The logger reads the time zone once, when it starts. If the variable `TZ` is set, it contains the name of a zone
//! (`Europe/Vienna`) or a rule (`CET-1CEST,M3.5.0,M10.5.0/3`); an empty or invalid value stands for UTC. Otherwise the
//! zone is read from `/etc/localtime`, or from the rule in `/etc/TZ`, which OpenWrt uses. If neither exists, the zone
//! is UTC.

use std::time::{SystemTime, UNIX_EPOCH};
use tz::{DateTime, LocalTimeType, TimeZone, UtcDateTime};

/// Maximum length of the rule in `/etc/TZ`, in bytes. Rules have only a few dozen bytes.
const MAX_RULE_LEN: usize = 256;

const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

pub(super) struct TimeFormatter(TimeZone);

impl TimeFormatter {
    /// Returns the time zone of this process.
    pub(super) fn from_environment() -> TimeFormatter {
        match std::env::var_os("TZ") {
            Some(name) => TimeFormatter::from_zone_name(&name.to_string_lossy()),
            None => TimeFormatter::from_system_files(),
        }
    }

    fn from_zone_name(name: &str) -> TimeFormatter {
        let zone = if name.is_empty() { None } else { TimeZone::from_posix_tz(name).ok() };
        TimeFormatter(zone.unwrap_or_else(TimeZone::utc))
    }

    // The lint against file I/O is waived here, because this function runs only when the logger starts and when the
    // metrics are dumped.
    #[allow(clippy::disallowed_methods)]
    fn from_system_files() -> TimeFormatter {
        if let Ok(zone) = TimeZone::local() {
            return TimeFormatter(zone);
        }
        let rule = std::fs::read_to_string("/etc/TZ").unwrap_or_default();
        match rule.lines().next() {
            Some(rule) if rule.len() <= MAX_RULE_LEN => TimeFormatter::from_zone_name(rule.trim()),
            _ => TimeFormatter(TimeZone::utc()),
        }
    }

    /// Formats a time in this zone, or in UTC if the zone has no rule for that time. The closure `format` receives the
    /// date (`2026-11-22`) and the time of day (`15:41:34`) as text.
    fn format_time(&self, at: SystemTime, format: impl Fn(&DateTime, &str, &str) -> String) -> String {
        let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let unix = i64::try_from(since.as_secs()).unwrap_or(i64::MAX);
        let local = self.0.find_local_time_type(unix).copied().unwrap_or(LocalTimeType::utc());
        // The conversion fails only for years that are impossibly far in the future.
        let Ok(time) = DateTime::from_timespec_and_local(unix, since.subsec_nanos(), local) else {
            return String::new();
        };
        let text = time.to_string();
        let (date, rest) = text.split_once('T').unwrap_or_default();
        format(&time, date, rest.get(..8).unwrap_or_default())
    }

    /// Returns the timestamp of a log line: `2026/11/22 15:41:34`.
    pub(super) fn log_timestamp(&self, at: SystemTime) -> String {
        self.format_time(at, |_, date, clock| format!("{} {clock}", date.replace('-', "/")))
    }

    /// Returns a time in the format of Go: `2026-11-22 15:41:34 +0000 UTC`.
    pub(super) fn go_timestamp(&self, at: SystemTime) -> String {
        self.format_time(at, |time, date, clock| {
            let kind = time.local_time_type();
            let minutes = kind.ut_offset().unsigned_abs() / 60;
            let sign = if kind.ut_offset() < 0 { '-' } else { '+' };
            let name = kind.time_zone_designation();
            format!("{date} {clock} {sign}{:02}{:02} {name}", minutes / 60, minutes % 60)
        })
    }

    /// Returns the timestamp of a syslog line (RFC 3164): `Nov  2 15:41:34`.
    pub(super) fn syslog_timestamp(&self, at: SystemTime) -> String {
        self.format_time(at, |time, _, clock| format!("{} {:2} {clock}", month_name(time), time.month_day()))
    }
}

/// Returns a time in UTC in the format of RFC 3339: `2026-11-22T15:41:34.007Z`.
pub fn format_rfc3339(at: SystemTime) -> String {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let unix = i64::try_from(since.as_secs()).unwrap_or(i64::MAX);
    // The conversion fails only for years that are impossibly far in the future.
    let Ok(time) = UtcDateTime::from_timespec(unix, 0) else { return String::new() };
    let (year, month, day) = (time.year(), time.month(), time.month_day());
    let (hour, minute, second, millis) = (time.hour(), time.minute(), time.second(), since.subsec_millis());
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
}

/// Returns a time in the format of HTTP headers: `Sun, 22 Nov 2026 15:41:34 GMT`.
pub(crate) fn http_date(at: SystemTime) -> String {
    TimeFormatter(TimeZone::utc()).format_time(at, |time, _, clock| {
        let day = DAYS.get(usize::from(time.week_day())).unwrap_or(&"");
        format!("{day}, {:02} {} {} {clock} GMT", time.month_day(), month_name(time), time.year())
    })
}

fn month_name(time: &DateTime) -> &'static str {
    MONTHS.get(usize::from(time.month()) - 1).unwrap_or(&"")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// The time 2026-11-22 15:41:34 UTC.
    const WINTER: Duration = Duration::from_millis(1_795_362_094_007);
    const DAY: Duration = Duration::from_secs(86_400);

    fn stamp(zone: &str, unix: Duration) -> String {
        TimeFormatter::from_zone_name(zone).log_timestamp(UNIX_EPOCH + unix)
    }

    #[test]
    fn log_timestamps_have_local_time() {
        assert_eq!(stamp("", WINTER), "2026/11/22 15:41:34");
        assert_eq!(stamp("CET-1CEST,M3.5.0,M10.5.0/3", WINTER), "2026/11/22 16:41:34");
        assert_eq!(stamp("CET-1CEST,M3.5.0,M10.5.0/3", WINTER - 120 * DAY), "2026/07/25 17:41:34");
        assert_eq!(stamp("IST-5:30", WINTER), "2026/11/22 21:11:34");
    }

    #[test]
    fn timestamps_have_formats_of_go_and_syslog() {
        let at = UNIX_EPOCH + WINTER;
        assert_eq!(
            TimeFormatter::from_zone_name("IST-5:30").go_timestamp(at),
            "2026-11-22 21:11:34 +0530 IST"
        );
        assert_eq!(
            TimeFormatter::from_zone_name("NST3:30").go_timestamp(at),
            "2026-11-22 12:11:34 -0330 NST"
        );
        assert_eq!(TimeFormatter::from_zone_name("").syslog_timestamp(at - 20 * DAY), "Nov  2 15:41:34");
    }

    #[test]
    fn invalid_zone_stands_for_utc() {
        assert_eq!(stamp("No/Such_Zone", Duration::ZERO), "1970/01/01 00:00:00");
        assert_eq!(stamp("../../../etc/passwd", Duration::ZERO), "1970/01/01 00:00:00");
    }

    #[test]
    fn machine_readable_times_are_utc() {
        let at = UNIX_EPOCH + WINTER;
        assert_eq!(format_rfc3339(at), "2026-11-22T15:41:34.007Z");
        assert_eq!(http_date(at), "Sun, 22 Nov 2026 15:41:34 GMT");
        assert_eq!(http_date(UNIX_EPOCH), "Thu, 01 Jan 1970 00:00:00 GMT");
    }
}
