//! Payloads of internal queries. A payload consists of Serf's type byte and a MessagePack map with Go's field names.
//! Even native members use this format, because they exchange these queries with HashiCorp agents as well.

pub mod keys;

use crate::model::{Member, Problem, Status, problem};
use crate::wire::msgpack::{DecodeError, Reader, Record, Writer};
use std::net::SocketAddr;

const CONFLICT_RESPONSE: u8 = 6;

/// Member statuses in the order of Serf's `MemberStatus`, whose numeric values start at 1.
const STATUSES: [Status; 4] = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];

/// Response to the name conflict query `_serf_conflict`: the member that the responder lists under the disputed name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NameHolder {
    pub addr: SocketAddr,
    /// Status of the member, or `None` if the response contains an unknown status code.
    pub status: Option<Status>,
}

/// Decodes a payload of the type `kind`.
pub(crate) fn read_payload<T>(
    kind: u8,
    bytes: &[u8],
    read: impl FnOnce(&Record) -> Result<T, DecodeError>,
) -> Result<T, Problem> {
    match bytes.split_first() {
        Some((&actual, body)) if actual == kind => {
            Reader::new(body).read_record().and_then(|record| read(&record)).map_err(Problem::new)
        }
        Some((actual, _)) => Err(problem!("it is of type {actual}")),
        None => Err("it is empty".into()),
    }
}

/// Encodes the response to `_serf_conflict`: this agent's data about the member as Serf's `Member` struct, or nil if
/// the member is unknown. The fields have the same order as in Serf.
pub fn write_conflict_response(member: Option<&Member>) -> Vec<u8> {
    let mut w = Writer::with_type(CONFLICT_RESPONSE);
    let Some(member) = member else {
        w.write_bytes_or_nil(&[]);
        return w.out;
    };
    w.write_map_len(11);
    w.field("Name").write_bytes(member.name.as_bytes());
    w.field("Addr").write_ip(member.addr.ip().to_canonical());
    w.field("Port").write_uint(member.addr.port());
    w.field("Tags").write_text_map(&member.meta.tags().0);
    let status = STATUSES.iter().position(|status| *status == member.status);
    w.field("Status").write_uint(status.map_or(0, |at| at as u64 + 1));
    let versions = ["ProtocolMin", "ProtocolMax", "ProtocolCur", "DelegateMin", "DelegateMax", "DelegateCur"];
    for (name, version) in versions.into_iter().zip(member.versions.to_bytes()) {
        w.field(name).write_uint(version);
    }
    w.out
}

/// Decodes a response to `_serf_conflict`. Returns `None` if the sender does not know the member.
pub fn read_conflict_response(bytes: &[u8]) -> Result<Option<NameHolder>, Problem> {
    if bytes == write_conflict_response(None) {
        return Ok(None);
    }
    read_payload(CONFLICT_RESPONSE, bytes, |r| {
        let ip = r.field("Addr").read_ip()?.to_canonical();
        let status = r.field("Status").read_int::<usize>()?.checked_sub(1).and_then(|at| STATUSES.get(at));
        Ok(Some(NameHolder {
            addr: SocketAddr::new(ip, r.field("Port").read_int()?),
            status: status.copied(),
        }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Incarnation, NodeName, Tags, Versions};
    use proptest::prelude::*;

    fn member(addr: &str, status: Status) -> Member {
        Member {
            name: NodeName::new("x").unwrap(),
            addr: addr.parse().unwrap(),
            meta: Tags::from_pairs(["role=web"]).unwrap().encode().unwrap().into(),
            status,
            versions: Versions::OURS,
            incarnation: Incarnation::FIRST,
        }
    }

    #[test]
    fn conflict_response_has_the_encoding_of_serf() {
        let bytes = write_conflict_response(Some(&member("10.0.0.9:7946", Status::Failed)));
        let expected = b"\x06\x8b\xa4Name\xa1x\xa4Addr\xa4\x0a\x00\x00\x09\xa4Port\xcd\x1f\x0a\
            \xa4Tags\x81\xa4role\xa3web\xa6Status\x04\
            \xabProtocolMin\x01\xabProtocolMax\x48\xabProtocolCur\x02\
            \xabDelegateMin\x02\xabDelegateMax\x05\xabDelegateCur\x05";
        assert_eq!(bytes, expected);
        assert_eq!(write_conflict_response(None), b"\x06\xc0");
    }

    #[test]
    fn read_reverses_write() {
        for status in STATUSES {
            for addr in ["10.0.0.9:7946", "[fd00::9]:80"] {
                let member = member(addr, status);
                let read = read_conflict_response(&write_conflict_response(Some(&member)));
                assert_eq!(read, Ok(Some(NameHolder { addr: member.addr, status: Some(status) })));
            }
        }
        assert_eq!(read_conflict_response(b"\x06\xc0"), Ok(None));
    }

    #[test]
    fn all_encodings_of_an_ipv4_address_are_read() {
        let mapped =
            b"\x06\x83\xa4Addr\xb0\0\0\0\0\0\0\0\0\0\0\xff\xff\x0a\0\0\x09\xa4Port\x07\xa6Status\x01";
        let modern = b"\x06\x83\xa4Addr\xc4\x04\x0a\0\0\x09\xa4Port\x07\xa6Status\x01";
        let expected = NameHolder { addr: SocketAddr::from(([10, 0, 0, 9], 7)), status: Some(Status::Alive) };
        assert_eq!(read_conflict_response(mapped), Ok(Some(expected)));
        assert_eq!(read_conflict_response(modern), Ok(Some(expected)));
    }

    #[test]
    fn invalid_conflict_responses_are_rejected() {
        assert_eq!(read_conflict_response(b""), Err("it is empty".into()));
        assert_eq!(read_conflict_response(b"\x08\xc0"), Err("it is of type 8".into()));
        for bad in [&b"\x06"[..], b"\x06\x81", b"\x06\x80", b"\x06\x81\xa4Addr\xa1x", b"\x06\x07"] {
            assert!(read_conflict_response(bad).is_err(), "{bad:?}");
        }
        let unknown = b"\x06\x82\xa4Addr\xa4\x0a\0\0\x09\xa6Status\x63";
        assert_eq!(read_conflict_response(unknown).unwrap().unwrap().status, None);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = read_conflict_response(&bytes);
            bytes.insert(0, CONFLICT_RESPONSE);
            let _ = read_conflict_response(&bytes);
        }
    }
}
