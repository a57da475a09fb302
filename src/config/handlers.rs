//! Parses the configuration of event handlers: `[filter,…=]script`, as in HashiCorp's Serf.
//!
//! `messaging/event_filter.rs` applies the filters, and `tasks.rs` decides when the scripts run.

use super::options::setting_spec;
use super::raw::{RawConfig, Value, ValueSource};
use super::reading::Setting;
use crate::messaging::event_filter::{EventFilter, MAX_EVENT_FILTERS};
use crate::model::{Problem, Text, problem, split_pair};
pub(super) use crate::tasks::EventScript;
use std::collections::BTreeMap;

pub(super) const EMPTY_SCRIPT_WARNING: &str =
    "has an empty script, which always succeeds; look for an unset variable";

/// Returns the event handlers from files and flags, and warns about those that are probably mistakes.
pub(super) fn read_event_handlers(raw: &mut RawConfig) -> Result<Vec<EventScript>, Problem> {
    let handlers: Vec<EventScript> = Vec::read(raw, const { setting_spec("event_handlers") })?;
    let mut warnings = Vec::new();
    let mut files_by_query = BTreeMap::new();
    for (handler, Value { source, .. }) in handlers.iter().zip(raw.all_values("event_handlers")) {
        if let Some(EventFilter::User(Some(name)) | EventFilter::Query(Some(name))) = handler.filters.last()
            && name.as_bytes().ends_with(b" ")
        {
            warnings.push(format!(
                "{source}: the handler runs only for the name '{name}', which ends with a space; remove the spaces \
                 around '='"
            ));
        }
        for filter in &handler.filters {
            if let EventFilter::User(Some(name)) | EventFilter::Query(Some(name)) = filter
                && name.as_bytes().contains(&b'*')
            {
                warnings.push(format!(
                    "{source}: the handler runs only for the name '{name}', because '*' is no wildcard in a name; \
                     list the names, or write only 'user' or 'query'"
                ));
            }
        }
        if handler.script.as_bytes().trim_ascii().is_empty() {
            warnings.push(format!("{source}: a handler {EMPTY_SCRIPT_WARNING}"));
        }
        let ValueSource::File { path, .. } = source else { continue };
        for filter in &handler.filters {
            if let EventFilter::Query(Some(name)) = filter
                && let Some(earlier) = files_by_query.insert(name, path).filter(|earlier| *earlier != path)
            {
                warnings.push(format!(
                    "both '{}' and '{}' handle the query '{name}', so both scripts run; remove one of them, unless \
                     that is intended",
                    earlier.display(),
                    path.display()
                ));
            }
        }
    }
    warnings.into_iter().for_each(|text| raw.warn(text));
    Ok(handlers)
}

impl EventScript {
    /// Parses `script`, `event=script` or `event,event=script`. The text before the first `=` is the filter; an empty
    /// filter matches all events. As in HashiCorp's Serf, the script may be empty. Error messages begin with the same
    /// text as in HashiCorp's Serf.
    pub(crate) fn parse(text: impl AsRef<[u8]>) -> Result<EventScript, Problem> {
        let text = text.as_ref();
        let (filter, script) = split_pair(text).unwrap_or((&[], text));
        let script = Text::from(script);
        if filter.is_empty() {
            return Ok(EventScript { filters: vec![EventFilter::All], script });
        }
        let items = || filter.split(|byte| *byte == b',');
        let count = items().count();
        if count > MAX_EVENT_FILTERS {
            return Err(problem!(
                "Invalid event script: {count} events invoking '{script}': at most {MAX_EVENT_FILTERS} can be named"
            ));
        }
        let parse_item = |item: &[u8]| {
            EventFilter::parse_item(item).ok_or_else(|| {
                let event = String::from_utf8_lossy(item);
                let known = EventFilter::describe_valid_filters();
                let advice = if item.ends_with(b" ") { "write no spaces around '='; " } else { "" };
                format!(
                    "Invalid event script: Event '{event}' invoking '{script}': '{event}' is no event (expected \
                     {known}; {advice}before a script that contains '=' write '*=')"
                )
            })
        };
        let filters = items().map(parse_item).collect::<Result<_, _>>()?;
        Ok(EventScript { filters, script })
    }

    /// Returns the filters in the format of `serf info`: `event:name`, or `event:` if the filter matches all names.
    pub(crate) fn filter_names(&self) -> impl Iterator<Item = String> {
        let shown = |name: &Option<Text>| name.as_ref().map(Text::to_string).unwrap_or_default();
        self.filters.iter().map(move |filter| match filter {
            EventFilter::All => "*:".to_string(),
            EventFilter::Member(kind) => format!("{kind}:"),
            EventFilter::User(name) => format!("user:{}", shown(name)),
            EventFilter::Query(name) => format!("query:{}", shown(name)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messaging::event_filter::any_matches;
    use crate::model::{Event, LamportTime, MemberEventKind, MemberEvents, UserEvent};
    use EventFilter::{All, Member, Query, User};
    use MemberEventKind::{Join, Leave};

    #[test]
    fn specifications_are_parsed_like_in_hashicorp_serf() {
        let user = |name: &str| User(Some(name.into()));
        for (text, filters, script) in [
            ("script.sh", vec![All], "script.sh"),
            ("cat > /tmp/x", vec![All], "cat > /tmp/x"),
            ("", vec![All], ""),
            ("=x", vec![All], "x"),
            ("*=x", vec![All], "x"),
            ("*=A=1 x", vec![All], "A=1 x"),
            ("member-join=x", vec![Member(Join)], "x"),
            ("member-join=", vec![Member(Join)], ""),
            ("member-join=a=b=c", vec![Member(Join)], "a=b=c"),
            ("member-join,member-leave=x", vec![Member(Join), Member(Leave)], "x"),
            ("member-join,user:deploy=x", vec![Member(Join), user("deploy")], "x"),
            ("user=x", vec![User(None)], "x"),
            ("user:=x", vec![User(None)], "x"),
            ("user:deploy prod=x", vec![user("deploy prod")], "x"),
            ("query=x", vec![Query(None)], "x"),
            ("query:load=uptime", vec![Query(Some("load".into()))], "uptime"),
            // Without `=`, the whole text is the script.
            ("member-join", vec![All], "member-join"),
        ] {
            assert_eq!(
                EventScript::parse(text),
                Ok(EventScript { filters, script: script.into() }),
                "{text:?}"
            );
        }
    }

    #[test]
    fn errors_name_the_invalid_event_and_the_script() {
        for (text, phrase) in [
            ("foo=x", "Invalid event script: Event 'foo' invoking 'x': 'foo' is no event"),
            ("member-join,=x", "Invalid event script: Event '' invoking 'x'"),
            ("member-join, user=x", "Invalid event script: Event ' user' invoking 'x'"),
            ("A=1 foo", "Invalid event script: Event 'A' invoking '1 foo'"),
            ("member-join,foo=x", "Invalid event script: Event 'foo' invoking 'x'"),
            ("*:x=y", "Invalid event script: Event '*:x' invoking 'y'"),
            ("user:a,b=c", "Invalid event script: Event 'b' invoking 'c'"),
            ("Member-Join=x", "Invalid event script: Event 'Member-Join' invoking 'x'"),
        ] {
            let error = EventScript::parse(text).unwrap_err();
            assert!(error.starts_with(phrase), "{text:?}: {error}");
        }
        let many = format!("{}=x", vec!["user"; MAX_EVENT_FILTERS + 1].join(","));
        let error = EventScript::parse(&many).unwrap_err();
        assert!(error.starts_with("Invalid event script: 257 events invoking 'x'"), "{error}");
    }

    #[test]
    fn an_event_matches_if_it_passes_any_filter() {
        let join = Event::Members(MemberEvents { kind: Join, members: vec![] });
        let user = |name: &str| {
            let ltime = LamportTime::default();
            Event::User(UserEvent { ltime, name: name.into(), payload: vec![], coalesce: false, stamp: None })
        };
        let matches =
            |text: &str, event: &Event| any_matches(&EventScript::parse(text).unwrap().filters, event);
        assert!(matches("x", &join));
        assert!(matches("member-leave,member-join=x", &join));
        assert!(!matches("member-leave,user=x", &join));
        assert!(matches("user:a,user:b=x", &user("b")));
        assert!(!matches("user:a,user:b=x", &user("c")));
        assert!(matches("user:=x", &user("c")));
    }
}
