//! Sample members and events for tests.

use crate::model::{
    Event, Incarnation, LamportTime, Member, MemberEventKind, MemberEvents, Moment, NodeName, QueryEvent,
    QueryKey, Status, Tags, UserEvent, Versions,
};

pub(crate) fn member(name: &str, ip: &str, tags: &[&str]) -> Member {
    Member {
        name: NodeName::new(name).unwrap(),
        addr: (ip.parse::<std::net::IpAddr>().unwrap(), 7946).into(),
        meta: Tags::from_pairs(tags).unwrap().encode().unwrap().into(),
        status: Status::Alive,
        versions: Versions::OURS,
        incarnation: Incarnation(1),
    }
}

pub(crate) fn join(names: &[&str]) -> Event {
    let members = names.iter().map(|name| member(name, "10.0.0.9", &[])).collect();
    Event::Members(MemberEvents { kind: MemberEventKind::Join, members })
}

/// Returns a user event with Lamport time 7.
pub(crate) fn user(name: &str, payload: &str) -> Event {
    let name = name.to_string();
    let payload = payload.as_bytes().to_vec();
    Event::User(UserEvent { ltime: LamportTime(7), name: name.into(), payload, coalesce: false, stamp: None })
}

/// Returns a query with Lamport time 9 and the payload `name?`.
pub(crate) fn query(name: &str, deadline: Moment) -> Event {
    let key = QueryKey { ltime: LamportTime(9), id: 1 };
    let payload = format!("{name}?").into_bytes();
    Event::Query(QueryEvent {
        key,
        sender: crate::model::NodeName::new("a").unwrap(),
        name: name.into(),
        payload,
        deadline,
    })
}
