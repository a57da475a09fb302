//! The history of this member: what it has done in recent runs, as their caller or as a target. Each member has only
//! its own history, and sends it in response to the query `_serf_jobs`.
//!
//! `serf jobs` first asks all members for a short index of their runs (an *outline*), and chooses the runs to list. It
//! then requests the full entries of those runs. The local agent forwards the responses to the command without decoding
//! them.
//!
//! | file | content |
//! | --- | --- |
//! | `survey` | asks the members, a limited number at a time |
//! | `outline` | which runs are listed |
//! | `summary` | combines the entries of a run, and decides whose result counts |
//! | `payload` | the encoding of the query and of its response |
//! | `file` | the format of the stored file |
//!
//! Architecture invariant: decisions about jobs never depend on the history, so a lost or damaged history cannot affect
//! a run.

pub mod file;
pub(super) mod outline;
pub mod payload;
pub(super) mod summary;
pub(super) mod survey;

use super::params::{RunParams, RunProgress};
use super::relay::{JobNote, JobResponse, MAX_DATAGRAM_STATE};
use crate::membership::Config;
use crate::model::{
    Audience, CallerPart, HistoryEntry, HistoryRequest, HistoryStorage, HostFacts, JobId, JobOutcome,
    JobResult, MemberHistory, Moment, NodeName, QueryKey, RebootEvidence, RebootVerdict, ResultGroup,
    RunLabel, RunPart, RunSelection, TargetPart, TargetStep, Text, judge_reboot,
};
use crate::wire::message::Query;
use file::encode_file;
use outline::outline_entries;
use payload::{decode_request, encode_entry, encode_response_with};
use std::borrow::Cow;
use std::time::Duration;
use survey::response_time;

/// Maximum number of entries.
const MAX_HISTORY_ENTRIES: usize = 256;
/// Maximum total size of the encoded entries, in bytes.
pub const MAX_HISTORY_BYTES: usize = 256 * 1024;
/// Maximum size of one encoded entry, in bytes. A larger entry is dropped, because it would evict most other entries.
/// Only the caller of a run on thousands of members creates an entry that large.
const MAX_ENTRY_BYTES: usize = MAX_HISTORY_BYTES / 2;
/// Maximum number of payload bytes in an entry. A longer payload keeps only its beginning.
const MAX_PAYLOAD_BYTES: usize = 1024;
/// Maximum number of output bytes in an entry. A longer output keeps only its end.
const MAX_OUTPUT_BYTES: usize = 2048;
/// Maximum delay before the progress of a run is written to the history file. Writes are batched, because each write
/// wears out flash memory. A short run therefore causes only one write, when it ends.
const STORE_DELAY: Duration = Duration::from_secs(1);
/// Time during which repetitions of a request are ignored, once its response has been sent over TCP. The TCP transfer
/// has its own retries, so a second response is not needed.
const STREAM_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of responses sent over TCP within [`STREAM_PAUSE`]. Requests above this rate limit are ignored, and
/// their senders retry.
const MAX_RECENT_STREAMS: usize = 64;

/// Response that was sent over TCP.
#[derive(Debug)]
struct RecentStream {
    key: QueryKey,
    sent: Moment,
}

#[derive(Debug, Default)]
pub struct History {
    own: MemberHistory,
    host: HostFacts,
    /// Whether the last attempt to write the file has failed.
    pub is_unwritten: bool,
    /// Time at which [`History::flush`] applies the size limits and stores the entries. `None` if nothing has changed.
    store_at: Option<Moment>,
    recent_streams: Vec<RecentStream>,
}

impl History {
    /// Restores the history that the previous agent process stored. All entries are marked as not running; the entry of
    /// a job is marked as running again if that job is recovered. `keys` contains the fingerprints of the encryption
    /// keys, starting with the primary key.
    pub fn restore(&mut self, stored: MemberHistory, keys: &[u32]) {
        self.own = stored;
        // Discard the history if it was written under an encryption key that the agent no longer has. The host has
        // probably moved to another cluster, which must not see the old payloads. The file is not overwritten until the
        // next run, so moving the host back restores the history.
        //
        // Keep the history if the file is known to be outdated, because the key may have been rotated after the last
        // write.
        let is_current = self.own.storage != HistoryStorage::OutdatedFile;
        if is_current && self.own.key.is_some_and(|former| !keys.is_empty() && !keys.contains(&former)) {
            self.own = MemberHistory { storage: HistoryStorage::OtherKey, ..MemberHistory::default() };
        }
        self.set_primary_key(keys.first().copied());
        for entry in &mut self.own.entries {
            if std::mem::take(&mut entry.is_running)
                && let RunPart::Caller(part) = &mut entry.part
            {
                part.stop_reason = Some("the agent of the caller has stopped".into());
            }
        }
    }

    /// Records the fingerprint of the primary encryption key in the history file. At startup, the agent discards a
    /// history with an unknown key, assuming that it belongs to another cluster. The file must therefore be updated
    /// after each key rotation.
    pub fn set_primary_key(&mut self, key: Option<u32>) {
        if std::mem::replace(&mut self.own.key, key) != key && !self.own.entries.is_empty() {
            self.schedule_write(Moment::ZERO);
        }
    }

    /// Records the facts about this host, which can show that the reboot of an earlier job has happened.
    pub fn set_host(&mut self, host: HostFacts) {
        self.host = host;
        for entry in &mut self.own.entries {
            if let RunPart::Target(part @ TargetPart { step: TargetStep::Reboot, .. }) = &mut entry.part {
                advance_after_script(part, host);
            }
        }
    }

    // ---- this member as a target ----

    /// Records the progress of a job on the member `name`. `date` is the current Unix time.
    pub fn record_job(&mut self, note: JobNote, name: &NodeName, date: Duration, now: Moment) {
        match note {
            JobNote::ScriptAccepted { label, options } => {
                let part = TargetPart {
                    name: name.into(),
                    reboot: options.reboot,
                    has_check: options.check.is_some(),
                    boot: self.host.boot,
                    ..TargetPart::default()
                };
                // Replace any earlier entry for this run. The caller sends the job again if the previous agent process
                // stopped before the script could start.
                self.own.entries.retain(|entry| !is_target_of(entry, label.id));
                self.add(RunLabel { date, ..label }, RunPart::Target(part), now);
            }
            JobNote::CheckAccepted(id) => self.update_target_entry(id, now, |part| {
                // The member that coordinates the run asks for the health check only after the script and any reboot
                // have succeeded, so the request implies success.
                count_as_success(&mut part.outcome);
                part.step = TargetStep::Check;
                Activity::Running
            }),
            JobNote::Recovered(id) => {
                if let Some(entry) = self.own.entries.iter_mut().find(|entry| is_target_of(entry, id)) {
                    entry.is_running =
                        matches!(entry.part, RunPart::Target(TargetPart { step: TargetStep::Script, .. }));
                }
            }
            JobNote::ScriptEnded(id, outcome) => self.end_script(id, outcome, now),
            JobNote::CheckEnded(id, outcome) => self.update_target_entry(id, now, |part| {
                part.outcome.result = outcome.result;
                part.outcome.message = outcome.message;
                part.step = TargetStep::Done;
                Activity::Idle
            }),
            JobNote::Drains(runs) => self.own.drained_for = runs,
        }
    }

    fn end_script(&mut self, id: JobId, mut outcome: JobOutcome, now: Moment) {
        // After a restart, the agent reports the end of a job again, even if the history has already recorded it.
        // Ignore the duplicate, because it could move the entry back to an earlier step.
        if !self.own.entries.iter().any(|entry| is_target_of(entry, id) && entry.is_running) {
            return;
        }
        let excess = outcome.output.len().saturating_sub(MAX_OUTPUT_BYTES);
        outcome.output = outcome.output.split_off(excess);
        outcome.output.shrink_to_fit();
        outcome.is_truncated |= excess > 0;
        let host = self.host;
        self.update_target_entry(id, now, |part| {
            if part.step == TargetStep::Script {
                part.outcome = outcome;
                advance_after_script(part, host);
            }
            Activity::Idle
        });
    }

    fn update_target_entry(
        &mut self,
        id: JobId,
        now: Moment,
        change: impl FnOnce(&mut TargetPart) -> Activity,
    ) {
        if let Some(entry) = self.own.entries.iter_mut().find(|entry| is_target_of(entry, id.run_id()))
            && let RunPart::Target(part) = &mut entry.part
        {
            entry.is_running = change(part) == Activity::Running;
            self.schedule_write_of_run(id.run_id(), now);
        }
    }

    // ---- this member as the caller ----

    /// Records that this member starts a run as its caller, or resumes a run of the previous agent process. `date` is
    /// the current Unix time.
    pub fn begin_run(&mut self, id: JobId, params: RunParams, caller: Text, date: Duration, now: Moment) {
        if params.is_dry {
            return;
        }
        if let Some(entry) = self.own.entries.iter_mut().find(|entry| is_caller_of(entry, id))
            && let RunPart::Caller(part) = &mut entry.part
        {
            part.stop_reason = None;
            entry.is_running = true;
            return self.schedule_write(Moment::ZERO);
        }
        if params.resume.is_some() {
            // The rollout is being resumed, but its history entry is missing. A new entry could lack some of the
            // original targets, and would still look complete. So create none; `serf jobs` then shows the record as
            // incomplete.
            return;
        }
        if params.batch.is_some() {
            // Write the list of targets immediately. It has to survive a crash, because the rollout may be resumed.
            self.schedule_write(Moment::ZERO);
        }
        let mut part = CallerPart { flags: Some(params.flags()), ..CallerPart::default() };
        part.unfinished.extend(params.targets.iter().map(Text::from));
        let payload = params.payload.into();
        let label = RunLabel {
            id,
            date,
            handler: params.name,
            payload,
            is_payload_cut: false,
            caller,
            user: params.user,
        };
        self.add(label, RunPart::Caller(part), now);
    }

    /// Records the progress of a run that this member has started, as it is reported to the RPC client.
    pub fn record_progress(&mut self, id: JobId, progress: &RunProgress, now: Moment) {
        let Some(entry) = self.own.entries.iter_mut().find(|entry| is_caller_of(entry, id)) else { return };
        let RunPart::Caller(part) = &mut entry.part else { return };
        match progress {
            RunProgress::Result(names, outcome) => {
                let members: Vec<Text> = names.iter().map(Text::from).collect();
                for name in &members {
                    part.unfinished.remove(name);
                }
                match part.results.iter_mut().find(|group| group.outcome == *outcome) {
                    Some(group) => group.members.extend(members),
                    None => part.results.push(ResultGroup { outcome: outcome.clone(), members }),
                }
                self.schedule_write(now + STORE_DELAY);
            }
            RunProgress::Done(error) => {
                part.stop_reason = error.as_ref().map(|why| why.to_string().into());
                entry.is_running = false;
                self.schedule_write(Moment::ZERO);
            }
            _ => {}
        }
    }

    // ---- limits and storage ----

    fn add(&mut self, mut label: RunLabel, part: RunPart, now: Moment) {
        label.is_payload_cut = label.payload.as_bytes().len() > MAX_PAYLOAD_BYTES;
        if let Some(beginning) = label.payload.as_bytes().get(..MAX_PAYLOAD_BYTES) {
            label.payload = beginning.into();
        }
        while self.own.entries.len() >= MAX_HISTORY_ENTRIES {
            self.own.entries.remove(self.next_to_evict());
        }
        let id = label.id;
        self.own.entries.push(HistoryEntry { label, is_running: true, part });
        self.schedule_write_of_run(id, now);
    }

    /// Returns the index of the oldest entry that is not running, or of the oldest entry if all are running.
    fn next_to_evict(&self) -> usize {
        self.own.entries.iter().position(|entry| !entry.is_running).unwrap_or(0)
    }

    /// Schedules a write of the history after the run `id` has changed. The write is delayed if more changes are
    /// expected. It is immediate if the run reboots this host, because the reboot may kill the agent before a delayed
    /// write.
    fn schedule_write_of_run(&mut self, id: JobId, now: Moment) {
        let entries = || self.own.entries.iter().filter(|entry| entry.label.id == id);
        let reboots = entries().any(|it| matches!(it.part, RunPart::Target(TargetPart { reboot: true, .. })));
        let will_change = entries().any(|it| {
            it.is_running || matches!(it.part, RunPart::Target(TargetPart { step: TargetStep::Check, .. }))
        });
        self.schedule_write(if will_change && !reboots { now + STORE_DELAY } else { Moment::ZERO });
    }

    fn schedule_write(&mut self, latest: Moment) {
        self.store_at = Some(self.next_deadline().min(latest));
    }

    /// Returns when [`History::flush`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        self.store_at.unwrap_or(Moment::NEVER)
    }

    /// Applies the size limits. Returns the complete content for the history file, or `None` if nothing has changed or
    /// the agent has no such file.
    pub fn flush(&mut self) -> Option<Vec<u8>> {
        self.store_at.take()?;
        let mut encoded = Vec::new();
        self.own.entries.retain(|entry| {
            let bytes = encode_entry(entry);
            let fits = bytes.len() <= MAX_ENTRY_BYTES;
            if fits {
                encoded.push(bytes);
            }
            fits
        });
        while encoded.iter().map(Vec::len).sum::<usize>() > MAX_HISTORY_BYTES {
            let at = self.next_to_evict();
            self.own.entries.remove(at);
            encoded.remove(at);
        }
        (self.own.storage != HistoryStorage::Memory).then(|| encode_file(&encoded, self.own.key))
    }

    // ---- responses ----

    /// Handles the query `_serf_jobs`. An invalid request gets no response.
    pub fn handle_request(&mut self, query: &Query, config: &Config, now: Moment) -> Option<JobResponse> {
        let key = query.key();
        self.recent_streams.retain(|stream| now < stream.sent + STREAM_PAUSE);
        if self.recent_streams.len() >= MAX_RECENT_STREAMS
            || self.recent_streams.iter().any(|stream| stream.key == key)
        {
            return None;
        }
        let payload = self.encode_selection(&decode_request(&query.payload).ok()?);
        let mut stream_deadline = None;
        if payload.len() > MAX_DATAGRAM_STATE {
            self.recent_streams.push(RecentStream { key, sent: now });
            stream_deadline = Some(now + response_time(config));
        }
        Some(JobResponse { key, to: query.source.clone(), payload, stream_deadline, substitute: None })
    }

    fn encode_selection(&self, request: &HistoryRequest) -> Vec<u8> {
        let storage = match self.own.storage {
            // The response can report only one storage problem. Report a failed write only if there is no other
            // problem, because the others are worse: they mean that entries are already lost.
            HistoryStorage::File if self.is_unwritten => HistoryStorage::Unwritten,
            storage => storage,
        };
        let mut response =
            MemberHistory { drained_for: self.own.drained_for.clone(), storage, ..MemberHistory::default() };
        let runs = match &request.runs {
            RunSelection::Outline => {
                response.outline = outline_entries(&self.own.entries);
                &[]
            }
            RunSelection::Listed(ids) => ids.as_slice(),
            RunSelection::One(id) => std::slice::from_ref(id),
        };
        let selected = self.own.entries.iter().filter(|entry| runs.contains(&entry.label.id));
        let entries: Vec<Vec<u8>> = selected.map(|entry| encode_entry(&redact(entry, request))).collect();
        encode_response_with(&entries, &response)
    }
}

/// Whether the agent is still working on a job.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    Running,
    Idle,
}

fn is_target_of(entry: &HistoryEntry, run: JobId) -> bool {
    entry.label.id == run && matches!(entry.part, RunPart::Target(_))
}

fn is_caller_of(entry: &HistoryEntry, run: JobId) -> bool {
    entry.label.id == run && matches!(entry.part, RunPart::Caller(_))
}

/// Sets the next step of a target whose script has ended, depending on the script's outcome and on whether the host has
/// rebooted.
fn advance_after_script(part: &mut TargetPart, host: HostFacts) {
    if part.reboot {
        match judge_reboot(&part.outcome, RebootEvidence::on_target(part.boot, host)) {
            RebootVerdict::AwaitsBoot => {
                part.step = TargetStep::Reboot;
                return;
            }
            RebootVerdict::Succeeded => count_as_success(&mut part.outcome),
            RebootVerdict::Failed => {}
        }
    }
    let awaits_check = part.has_check && part.outcome.result == JobResult::Ok;
    part.step = if awaits_check { TargetStep::Check } else { TargetStep::Done };
}

/// Changes the result to `ok`, for a script that was killed by the requested reboot of its host.
fn count_as_success(outcome: &mut JobOutcome) {
    if outcome.result != JobResult::Ok {
        outcome.result = JobResult::Ok;
        outcome.exit_status = None;
        outcome.signal = None;
        outcome.message = "the host has rebooted before the script ended".into();
    }
}

/// Returns the entry without the output, payload and messages that the client has not requested or is not
/// allowed to read.
fn redact<'a>(entry: &'a HistoryEntry, request: &HistoryRequest) -> Cow<'a, HistoryEntry> {
    let is_reader = request.audience == Audience::Reader;
    let has_output = matches!(&entry.part,
        RunPart::Target(TargetPart { outcome, .. }) if !outcome.output.is_empty() || outcome.is_truncated);
    let hides_output = has_output && !matches!(request.runs, RunSelection::One(_));
    if !is_reader && !hides_output {
        return Cow::Borrowed(entry);
    }
    let mut entry = entry.clone();
    if let RunPart::Target(part) = &mut entry.part {
        part.outcome.output = Vec::new();
        part.outcome.is_truncated = false;
    }
    if is_reader {
        entry.label.payload = Text::default();
        entry.label.is_payload_cut = false;
        match &mut entry.part {
            RunPart::Target(part) => part.outcome.message = Text::default(),
            RunPart::Caller(part) => {
                part.stop_reason = part.stop_reason.as_ref().map(|_| Text::default());
                part.results.iter_mut().for_each(|group| group.outcome.message = Text::default());
            }
        }
    }
    Cow::Owned(entry)
}

#[cfg(test)]
mod tests;
