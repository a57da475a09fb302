//! Event filters, which select the events for an event handler or a stream.

use crate::model::{Event, MemberEventKind, Text};

/// Maximum number of items in an event filter.
pub const MAX_EVENT_FILTERS: usize = 256;

/// An item of an event filter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventFilter {
    /// `*`: all events.
    All,
    /// For example `member-join`.
    Member(MemberEventKind),
    /// `user`, or `user:name` for a single name.
    User(Option<Text>),
    /// `query`, or `query:name` for a single name.
    Query(Option<Text>),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid event filter")]
pub struct InvalidEventFilter;

/// Returns whether an event matches any of the filters. An event handler therefore runs once per event, even if several
/// of its filters match. In Serf, it runs once for each matching filter.
pub fn any_matches<'a>(filters: impl IntoIterator<Item = &'a EventFilter>, event: &Event) -> bool {
    filters.into_iter().any(|filter| filter.matches(event))
}

impl EventFilter {
    /// Parses a comma-separated list of up to [`MAX_EVENT_FILTERS`] filters. Spaces around the commas are not allowed.
    /// An empty string matches all events, and `user:` matches all user events.
    pub fn parse(text: impl AsRef<[u8]>) -> Result<Vec<EventFilter>, InvalidEventFilter> {
        let text = text.as_ref();
        if text.is_empty() {
            return Ok(vec![EventFilter::All]);
        }
        let items = || text.split(|byte| *byte == b',');
        if items().nth(MAX_EVENT_FILTERS).is_some() {
            return Err(InvalidEventFilter);
        }
        items().map(EventFilter::parse_item).collect::<Option<_>>().ok_or(InvalidEventFilter)
    }

    /// Parses a single filter.
    pub fn parse_item(item: &[u8]) -> Option<EventFilter> {
        let named = |name: &[u8]| (!name.is_empty()).then(|| name.into());
        if let Some(name) = item.strip_prefix(b"user:") {
            return Some(EventFilter::User(named(name)));
        }
        if let Some(name) = item.strip_prefix(b"query:") {
            return Some(EventFilter::Query(named(name)));
        }
        match item {
            b"*" => Some(EventFilter::All),
            b"user" => Some(EventFilter::User(None)),
            b"query" => Some(EventFilter::Query(None)),
            _ => MemberEventKind::from_name(item).map(EventFilter::Member),
        }
    }

    /// Returns whether the filter can match at least some user events.
    pub fn may_match_user_events(&self) -> bool {
        match self {
            EventFilter::All | EventFilter::User(_) => true,
            EventFilter::Member(_) | EventFilter::Query(_) => false,
        }
    }

    /// Returns whether the filter can match at least some queries.
    pub fn may_match_queries(&self) -> bool {
        match self {
            EventFilter::All | EventFilter::Query(_) => true,
            EventFilter::Member(_) | EventFilter::User(_) => false,
        }
    }

    /// Returns whether the filter selects the `serf run` job with this name. The filter must name the job explicitly.
    /// If wildcards matched, a misspelled job name would still run the catch-all handlers.
    pub fn matches_job(&self, name: &Text) -> bool {
        matches!(self, EventFilter::Query(Some(wanted)) if wanted == name)
    }

    pub fn matches(&self, event: &Event) -> bool {
        let named = |wanted: &Option<Text>, name: &Text| wanted.as_ref().is_none_or(|w| w == name);
        match (self, event) {
            (EventFilter::All, _) => true,
            (EventFilter::Member(kind), Event::Members(events)) => *kind == events.kind,
            (EventFilter::User(name), Event::User(event)) => named(name, &event.name),
            (EventFilter::Query(name), Event::Query(query)) => named(name, &query.name),
            (EventFilter::Member(_) | EventFilter::User(_) | EventFilter::Query(_), _) => false,
        }
    }

    /// Returns a comma-separated list of the valid filter forms, for error messages.
    pub fn describe_valid_filters() -> String {
        let members = MemberEventKind::ALL.iter().map(|kind| kind.as_str());
        members.chain(["user", "user:name", "query", "query:name or *"]).collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::MemberEvents;

    #[test]
    fn event_filters_are_parsed_like_in_serf() {
        use EventFilter::*;
        for (text, expected) in [
            ("", vec![All]),
            ("*", vec![All]),
            ("member-join,member-reap", vec![Member(MemberEventKind::Join), Member(MemberEventKind::Reap)]),
            ("user", vec![User(None)]),
            ("user:", vec![User(None)]),
            ("user:deploy,query:load", vec![User(Some("deploy".into())), Query(Some("load".into()))]),
            ("user:a:b", vec![User(Some("a:b".into()))]),
            ("query", vec![Query(None)]),
        ] {
            assert_eq!(EventFilter::parse(text), Ok(expected), "{text:?}");
        }
        for text in ["foo", "member-join, user", ",", "user,", "Member-join", "member-join:x", "*:x"] {
            assert_eq!(EventFilter::parse(text), Err(InvalidEventFilter), "{text:?}");
        }
        let failed = Event::Members(MemberEvents { kind: MemberEventKind::Failed, members: Vec::new() });
        assert!(All.matches(&failed) && Member(MemberEventKind::Failed).matches(&failed));
        assert!(!Member(MemberEventKind::Join).matches(&failed) && !User(None).matches(&failed));
    }
}
