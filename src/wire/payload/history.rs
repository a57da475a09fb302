//! Payloads of the query `_serf_jobs` and of its response, and the file in which an agent stores its history.
//!
//! The file has the form of a response, followed by a checksum. Without the checksum, damage could turn the record of
//! one run into a plausible record of another.

use super::job::{JobState, UNKNOWN_VALUE, Value, encode, number, optional_name, read_name, read_optional};
use super::read_payload;
use crate::model::{
    Audience, CallerPart, FNV_START, HistoryEntry, HistoryRequest, HistoryStorage, JobId, JobOutcome,
    MemberHistory, Problem, ResultGroup, RunLabel, RunPart, RunSelection, TargetPart, TargetStep, Text,
    fnv1a,
};
use crate::wire::msgpack::{DecodeError, Reader, Record};
use std::time::Duration;

// Type bytes. They follow those of `_serf_run`.
const REQUEST: u8 = 80;
const HISTORY: u8 = 81;
const TARGET_ENTRY: u8 = 82;
const CALLER_ENTRY: u8 = 83;
const RESULT_GROUP: u8 = 84;

/// Values of the fields `Step` and `Storage`, which contain a position in these lists.
const STEPS: [TargetStep; 4] = [TargetStep::Script, TargetStep::Reboot, TargetStep::Check, TargetStep::Done];
const STORAGES: [HistoryStorage; 3] =
    [HistoryStorage::Memory, HistoryStorage::File, HistoryStorage::DamagedFile];

pub fn encode_request(request: HistoryRequest) -> Vec<u8> {
    let runs = match request.runs {
        RunSelection::Newest(count) => ("Newest", number(Some(count as u64))),
        RunSelection::One(id) => ("ID", number(Some(id.0))),
    };
    encode(REQUEST, &[runs, ("Full", Value::Switch(request.audience == Audience::Operator))])
}

pub fn decode_request(bytes: &[u8]) -> Result<HistoryRequest, Problem> {
    read_payload(REQUEST, bytes, |r| {
        let runs = match read_optional(r, "ID")? {
            Some(id) => RunSelection::One(JobId(id)),
            None => RunSelection::Newest(r.field("Newest").read_int()?),
        };
        let audience = if r.field("Full").read_bool()? { Audience::Operator } else { Audience::Reader };
        Ok(HistoryRequest { runs, audience })
    })
}

pub fn encode_entry(entry: &HistoryEntry) -> Vec<u8> {
    let RunLabel { id, date, handler, payload, caller, user } = &entry.label;
    let encode_with_label = |kind: u8, fields_of_part: Vec<(&str, Value)>| {
        let mut fields = vec![
            ("ID", number(Some(id.0))),
            ("Date", number(u64::try_from(date.as_millis()).ok())),
            ("Name", Value::Bytes(handler.as_bytes())),
            ("Payload", Value::Bytes(payload.as_bytes())),
            ("Caller", Value::Bytes(caller.as_bytes())),
            ("User", optional_name(user)),
            ("Running", Value::Switch(entry.is_running)),
        ];
        fields.extend(fields_of_part);
        encode(kind, &fields)
    };
    match &entry.part {
        RunPart::Target(TargetPart { step, outcome, reboot, has_check, boot }) => encode_with_label(
            TARGET_ENTRY,
            vec![
                ("Step", position(STEPS.iter().position(|known| known == step))),
                ("Outcome", Value::Bytes(&encode_outcome(outcome))),
                ("Reboot", Value::Switch(*reboot)),
                ("Check", Value::Switch(*has_check)),
                ("Boot", number(*boot)),
            ],
        ),
        RunPart::Caller(CallerPart { results, unfinished, stop_reason }) => {
            let groups: Vec<Vec<u8>> = results.iter().map(encode_group).collect();
            encode_with_label(
                CALLER_ENTRY,
                vec![
                    ("Results", Value::List(&groups.iter().map(Vec::as_slice).collect::<Vec<_>>())),
                    ("Unfinished", Value::List(&unfinished.iter().map(Text::as_bytes).collect::<Vec<_>>())),
                    ("Stopped", Value::Switch(stop_reason.is_some())),
                    ("Reason", optional_name(stop_reason)),
                ],
            )
        }
    }
}

fn position(at: Option<usize>) -> Value<'static> {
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

/// Encodes a response from the results of [`encode_entry`].
pub fn encode_response(entries: &[Vec<u8>], drained_for: &[JobId], storage: HistoryStorage) -> Vec<u8> {
    let entries: Vec<&[u8]> = entries.iter().map(Vec::as_slice).collect();
    let drains: Vec<u8> = drained_for.iter().flat_map(|id| id.0.to_be_bytes()).collect();
    let storage = position(STORAGES.iter().position(|known| *known == storage));
    encode(
        HISTORY,
        &[("Entries", Value::List(&entries)), ("Drains", Value::Bytes(&drains)), ("Storage", storage)],
    )
}

pub fn decode_response(bytes: &[u8]) -> Result<MemberHistory, Problem> {
    read_payload(HISTORY, bytes, |r| {
        let mut entries = Vec::new();
        for bytes in read_list(r, "Entries")? {
            entries.push(read_entry(bytes)?);
        }
        let (drains, _) = r.field("Drains").read_bytes()?.as_chunks();
        let drained_for = drains.iter().map(|id| JobId(u32::from_be_bytes(*id))).collect();
        let storage = *STORAGES.get(r.field("Storage").read_int::<usize>()?).ok_or(UNKNOWN_VALUE)?;
        Ok(MemberHistory { entries, drained_for, storage })
    })
}

/// Encodes the file from the results of [`encode_entry`].
pub fn encode_file(entries: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = encode_response(entries, &[], HistoryStorage::File);
    bytes.extend(fnv1a(FNV_START, &bytes).to_be_bytes());
    bytes
}

pub fn decode_file(bytes: &[u8]) -> Result<MemberHistory, Problem> {
    match bytes.split_last_chunk() {
        Some((content, sum)) if fnv1a(FNV_START, content) == u64::from_be_bytes(*sum) => {
            decode_response(content)
        }
        _ => Err("its checksum is wrong".into()),
    }
}

fn read_list<'a>(record: &Record<'a>, field: &str) -> Result<Vec<&'a [u8]>, DecodeError> {
    let mut list = record.field(field);
    let mut items = Vec::new();
    for _ in 0..list.read_list_len()? {
        items.push(list.read_bytes()?);
    }
    Ok(items)
}

fn read_outcome(record: &Record) -> Result<JobOutcome, DecodeError> {
    match JobState::decode(record.field("Outcome").read_bytes()?) {
        Some(JobState::Ended { outcome, .. }) => Ok(outcome),
        _ => Err(UNKNOWN_VALUE),
    }
}

fn read_entry(bytes: &[u8]) -> Result<HistoryEntry, DecodeError> {
    let mut reader = Reader::new(bytes);
    let kind = reader.read_raw_byte()?;
    let r = &reader.read_record()?;
    let label = RunLabel {
        id: JobId(r.field("ID").read_int()?),
        date: Duration::from_millis(r.field("Date").read_int()?),
        handler: r.field("Name").read_bytes()?.into(),
        payload: r.field("Payload").read_bytes()?.into(),
        caller: r.field("Caller").read_bytes()?.into(),
        user: read_name(r, "User")?,
    };
    let part = match kind {
        TARGET_ENTRY => RunPart::Target(TargetPart {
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

fn read_caller_part(r: &Record) -> Result<CallerPart, DecodeError> {
    let mut part = CallerPart::default();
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
