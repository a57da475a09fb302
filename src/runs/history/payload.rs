//! Payloads of the query `_serf_jobs` and of its response. The stored file uses the same encoding of entries.

use crate::model::{
    Audience, CallerPart, DatedRun, HistoryEntry, HistoryRequest, HistoryStorage, JobId, JobOutcome,
    MemberHistory, OutlineGroup, Problem, ResultGroup, RunFlags, RunLabel, RunPart, RunRole, RunSelection,
    TargetPart, TargetStep, Text,
};
use crate::runs::payload::{
    JobState, UNKNOWN_VALUE, Value, duration, encode, number, optional_name, read_duration, read_name,
    read_optional,
};
use crate::wire::msgpack::{DecodeError, Reader, Record};
use crate::wire::payload::read_payload;
use std::collections::BTreeSet;
use std::time::Duration;

// Type bytes of the payloads. The numbers are above the range that `_serf_run` uses.
const REQUEST: u8 = 80;
const HISTORY: u8 = 81;
const TARGET_ENTRY: u8 = 82;
const CALLER_ENTRY: u8 = 83;
const RESULT_GROUP: u8 = 84;
const OUTLINE_GROUP: u8 = 85;
const RUN_FLAGS: u8 = 86;

/// Maximum number of list items to preallocate while decoding. The encoded length of a list cannot be trusted.
const MAX_RESERVED_ITEMS: usize = 256;

/// Variants for the fields `Step` and `Storage`, which are encoded as an index into these lists.
const STEPS: [TargetStep; 4] = [TargetStep::Script, TargetStep::Reboot, TargetStep::Check, TargetStep::Done];
const STORAGES: [HistoryStorage; 6] = [
    HistoryStorage::Memory,
    HistoryStorage::File,
    HistoryStorage::DamagedFile,
    HistoryStorage::Unwritten,
    HistoryStorage::OutdatedFile,
    HistoryStorage::OtherKey,
];

pub fn encode_request(request: &HistoryRequest) -> Vec<u8> {
    let full = ("Full", Value::Switch(request.audience == Audience::Operator));
    match &request.runs {
        RunSelection::Outline => encode(REQUEST, &[("Outline", Value::Switch(true)), full]),
        RunSelection::Listed(ids) => encode(REQUEST, &[("Runs", Value::Bytes(&encode_ids(ids))), full]),
        RunSelection::One(id) => encode(REQUEST, &[("ID", number(Some(id.0))), full]),
    }
}

pub fn decode_request(bytes: &[u8]) -> Result<HistoryRequest, Problem> {
    read_payload(REQUEST, bytes, |r| {
        let runs = match read_optional(r, "ID")? {
            Some(id) => RunSelection::One(JobId(id)),
            None if r.field("Outline").read_bool()? => RunSelection::Outline,
            None => RunSelection::Listed(read_ids(r, "Runs")?),
        };
        let audience = if r.field("Full").read_bool()? { Audience::Operator } else { Audience::Reader };
        Ok(HistoryRequest { runs, audience })
    })
}

pub fn encode_entry(entry: &HistoryEntry) -> Vec<u8> {
    let RunLabel { id, date, handler, payload, is_payload_cut, caller, user } = &entry.label;
    let common = [
        ("ID", number(Some(id.0))),
        ("Date", number(u64::try_from(date.as_millis()).ok())),
        ("Name", Value::Bytes(handler.as_bytes())),
        ("Payload", Value::Bytes(payload.as_bytes())),
        ("Cut", Value::Switch(*is_payload_cut)),
        ("Caller", Value::Bytes(caller.as_bytes())),
        ("User", optional_name(user)),
        ("Running", Value::Switch(entry.is_running)),
    ];
    match &entry.part {
        RunPart::Target(TargetPart { name, step, outcome, reboot, has_check, boot }) => {
            let outcome = encode_outcome(outcome);
            let own = [
                ("Target", Value::Bytes(name.as_bytes())),
                ("Step", encode_position(STEPS.iter().position(|known| known == step))),
                ("Outcome", Value::Bytes(&outcome)),
                ("Reboot", Value::Switch(*reboot)),
                ("Check", Value::Switch(*has_check)),
                ("Boot", number(*boot)),
            ];
            encode(TARGET_ENTRY, &[&common[..], &own].concat())
        }
        RunPart::Caller(CallerPart { flags, results, unfinished, stop_reason }) => {
            let flags = flags.as_ref().map(encode_flags).unwrap_or_default();
            let groups: Vec<Vec<u8>> = results.iter().map(encode_group).collect();
            let groups: Vec<&[u8]> = groups.iter().map(Vec::as_slice).collect();
            let unfinished: Vec<&[u8]> = unfinished.iter().map(Text::as_bytes).collect();
            let own = [
                ("Flags", Value::Bytes(&flags)),
                ("Results", Value::List(&groups)),
                ("Unfinished", Value::List(&unfinished)),
                ("Stopped", Value::Switch(stop_reason.is_some())),
                ("Reason", optional_name(stop_reason)),
            ];
            encode(CALLER_ENTRY, &[&common[..], &own].concat())
        }
    }
}

fn encode_flags(
    RunFlags { batch, check, drain, pause, max_failures, reboot, timeout }: &RunFlags,
) -> Vec<u8> {
    let fields = [
        ("Batch", optional_name(batch)),
        ("Check", optional_name(check)),
        ("Drain", duration(*drain)),
        ("Pause", duration(*pause)),
        ("Failures", number(Some(*max_failures).filter(|count| *count > 0))),
        ("Reboot", Value::Switch(*reboot)),
        ("Timeout", duration(*timeout)),
    ];
    encode(RUN_FLAGS, &fields)
}

fn encode_position(at: Option<usize>) -> Value<'static> {
    number(at.map(|at| at as u64))
}

fn encode_outcome(outcome: &JobOutcome) -> Vec<u8> {
    JobState::ended(outcome.clone()).encode()
}

fn encode_group(group: &ResultGroup) -> Vec<u8> {
    let members: Vec<&[u8]> = group.members.iter().map(Text::as_bytes).collect();
    let outcome = encode_outcome(&group.outcome);
    encode(RESULT_GROUP, &[("Outcome", Value::Bytes(&outcome)), ("Members", Value::List(&members))])
}

fn encode_ids(ids: &[JobId]) -> Vec<u8> {
    ids.iter().flat_map(|id| id.0.to_be_bytes()).collect()
}

/// Encodes a group. Each run takes four bytes for its id, and eight for its date in milliseconds.
fn encode_outline_group(group: &OutlineGroup) -> Vec<u8> {
    let mut runs = Vec::new();
    for DatedRun { id, date } in &group.runs {
        runs.extend(id.0.to_be_bytes());
        runs.extend(u64::try_from(date.as_millis()).unwrap_or_default().to_be_bytes());
    }
    let targets: Vec<&[u8]> = group.targets.iter().map(Text::as_bytes).collect();
    let is_caller = Value::Switch(group.role == RunRole::Caller);
    encode(
        OUTLINE_GROUP,
        &[("Caller", is_caller), ("Targets", Value::List(&targets)), ("Runs", Value::Bytes(&runs))],
    )
}

#[cfg(any(test, feature = "internals"))]
pub fn encode_response(history: &MemberHistory) -> Vec<u8> {
    encode_response_with(&history.entries.iter().map(encode_entry).collect::<Vec<_>>(), history)
}

/// Encodes a response from already encoded `entries` and the other fields of `rest`. `rest.entries` is ignored.
pub(super) fn encode_response_with(entries: &[Vec<u8>], rest: &MemberHistory) -> Vec<u8> {
    encode_history(entries, rest, env!("CARGO_PKG_VERSION"))
}

/// Encodes `history`, with `entries` instead of its own entries. Each of `entries` is a result of [`encode_entry`].
/// An empty `release` is left out.
pub(super) fn encode_history(entries: &[Vec<u8>], history: &MemberHistory, release: &str) -> Vec<u8> {
    let outline: Vec<Vec<u8>> = history.outline.iter().map(encode_outline_group).collect();
    encode(
        HISTORY,
        &[
            ("Entries", Value::List(&entries.iter().map(Vec::as_slice).collect::<Vec<_>>())),
            ("Outline", Value::List(&outline.iter().map(Vec::as_slice).collect::<Vec<_>>())),
            ("Key", number(history.key)),
            ("Drains", Value::Bytes(&encode_ids(&history.drained_for))),
            ("Storage", encode_position(STORAGES.iter().position(|known| *known == history.storage))),
            ("Release", Value::Bytes(release.as_bytes())),
        ],
    )
}

pub fn decode_response(bytes: &[u8]) -> Result<MemberHistory, Problem> {
    read_payload(HISTORY, bytes, |r| {
        let encoded = read_list(r, "Entries")?;
        let mut entries = Vec::with_capacity(encoded.len().min(MAX_RESERVED_ITEMS));
        for bytes in encoded {
            entries.push(read_entry(bytes)?);
        }
        let mut outline = Vec::new();
        for bytes in read_list(r, "Outline")? {
            outline.push(read_outline_group(bytes)?);
        }
        let drained_for = read_ids(r, "Drains")?;
        let storage = *STORAGES.get(r.field("Storage").read_int::<usize>()?).ok_or(UNKNOWN_VALUE)?;
        Ok(MemberHistory { entries, outline, key: read_optional(r, "Key")?, drained_for, storage })
    })
}

/// Returns the release of the member that has sent a response, or `None` for releases before 1.6.0.
pub fn decode_release(response: &[u8]) -> Result<Option<Text>, Problem> {
    read_payload(HISTORY, response, |r| read_name(r, "Release"))
}

fn read_list<'a>(record: &Record<'a>, field: &str) -> Result<Vec<&'a [u8]>, DecodeError> {
    let mut list = record.field(field);
    let len = list.read_list_len()?;
    let mut items = Vec::with_capacity(len.min(MAX_RESERVED_ITEMS));
    for _ in 0..len {
        items.push(list.read_bytes()?);
    }
    Ok(items)
}

fn read_ids(record: &Record, field: &str) -> Result<Vec<JobId>, DecodeError> {
    let (ids, _) = record.field(field).read_bytes()?.as_chunks();
    Ok(ids.iter().map(|id| JobId(u32::from_be_bytes(*id))).collect())
}

fn read_outline_group(bytes: &[u8]) -> Result<OutlineGroup, DecodeError> {
    let r = &Reader::new(bytes.strip_prefix(&[OUTLINE_GROUP]).ok_or(UNKNOWN_VALUE)?).read_record()?;
    let role = if r.field("Caller").read_bool()? { RunRole::Caller } else { RunRole::Target };
    let mut targets = BTreeSet::new();
    targets.extend(read_list(r, "Targets")?.into_iter().map(Text::from));
    let (runs, _) = r.field("Runs").read_bytes()?.as_chunks::<12>();
    let read_run = |&[a, b, c, d, date @ ..]: &[u8; 12]| DatedRun {
        id: JobId(u32::from_be_bytes([a, b, c, d])),
        date: Duration::from_millis(u64::from_be_bytes(date)),
    };
    Ok(OutlineGroup { role, targets, runs: runs.iter().map(read_run).collect() })
}

fn read_outcome(record: &Record) -> Result<JobOutcome, DecodeError> {
    match JobState::decode(record.field("Outcome").read_bytes()?) {
        Some(JobState::Ended { outcome, .. }) => Ok(outcome),
        _ => Err(UNKNOWN_VALUE),
    }
}

pub(super) fn read_entry(bytes: &[u8]) -> Result<HistoryEntry, DecodeError> {
    let mut reader = Reader::new(bytes);
    let kind = reader.read_raw_byte()?;
    let r = &reader.read_record()?;
    let label = RunLabel {
        id: JobId(r.field("ID").read_int()?),
        date: Duration::from_millis(r.field("Date").read_int()?),
        handler: r.field("Name").read_bytes()?.into(),
        payload: r.field("Payload").read_bytes()?.into(),
        is_payload_cut: r.field("Cut").read_bool()?,
        caller: r.field("Caller").read_bytes()?.into(),
        user: read_name(r, "User")?,
    };
    let part = match kind {
        TARGET_ENTRY => RunPart::Target(TargetPart {
            name: r.field("Target").read_bytes()?.into(),
            step: *STEPS.get(r.field("Step").read_int::<usize>()?).ok_or(UNKNOWN_VALUE)?,
            outcome: read_outcome(r)?,
            reboot: r.field("Reboot").read_bool()?,
            has_check: r.field("Check").read_bool()?,
            boot: read_optional(r, "Boot")?,
        }),
        CALLER_ENTRY => RunPart::Caller(read_caller_part(r)?),
        _ => return Err(UNKNOWN_VALUE),
    };
    Ok(HistoryEntry { label, is_running: r.field("Running").read_bool()?, part })
}

fn read_flags(bytes: &[u8]) -> Result<RunFlags, DecodeError> {
    let r = &Reader::new(bytes.strip_prefix(&[RUN_FLAGS]).ok_or(UNKNOWN_VALUE)?).read_record()?;
    Ok(RunFlags {
        batch: read_name(r, "Batch")?,
        check: read_name(r, "Check")?,
        drain: read_duration(r, "Drain")?,
        pause: read_duration(r, "Pause")?,
        max_failures: r.field("Failures").read_int()?,
        reboot: r.field("Reboot").read_bool()?,
        timeout: read_duration(r, "Timeout")?,
    })
}

fn read_caller_part(r: &Record) -> Result<CallerPart, DecodeError> {
    let flags = Some(r.field("Flags").read_bytes()?).filter(|bytes| !bytes.is_empty());
    let mut part = CallerPart { flags: flags.map(read_flags).transpose()?, ..CallerPart::default() };
    for bytes in read_list(r, "Results")? {
        let group = Reader::new(bytes.strip_prefix(&[RESULT_GROUP]).ok_or(UNKNOWN_VALUE)?).read_record()?;
        let members = read_list(&group, "Members")?.into_iter().map(Text::from).collect();
        part.results.push(ResultGroup { outcome: read_outcome(&group)?, members });
    }
    part.unfinished.extend(read_list(r, "Unfinished")?.into_iter().map(Text::from));
    if r.field("Stopped").read_bool()? {
        part.stop_reason = Some(r.field("Reason").read_bytes()?.into());
    }
    Ok(part)
}
