//! Decision logic of `serf keys -rotate`. It runs in the command rather than in the agent, so that a rotation survives
//! a restart of the agent.
//!
//! A rotation installs a new key, makes it the primary key, and removes each old key. Before and after each step, a
//! *survey* asks all members for their keys. The next step is always the first step that some member has not confirmed,
//! or that is not reflected in its keyring. If a member restarts, joins or loses a message, the rotation therefore just
//! repeats some steps. The keyring files are the only persistent state. If the command is run again, it treats all keys
//! in the keyrings as old keys.
//!
//! # Two rotations at once
//!
//! A rotation cannot tell whether a key belongs to an interrupted rotation or to a running one, and a survey may be
//! stale by the time of the next step. The members therefore check each step themselves: a step lists the keys that its
//! rotation knows, and a member that has any other key refuses the step. Besides its own new key, a rotation knows only
//! older keys. Once all members have the new key, they refuse the steps of all earlier rotations, so the keys of those
//! rotations can be removed safely.
//!
//! If a survey finds a key of another rotation, `Plan::judge_foreign_keys` decides which rotation continues.

use super::KeyOperation;
use super::rotation_query::{MemberReport, MemberResponse, RotationReport, RotationStep};
use crate::model::{Moment, Status, Text};
use crate::wire::key_text::KeyText;
use crate::wire::payload::keys::KeyStorage;
use std::fmt;
use std::time::Duration;

/// Time for which the caller waits when it receives [`RotationAction::Pause`].
pub const PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub struct RotationSettings {
    /// Maximum time for each step, including the wait for members that have stopped.
    pub timeout: Duration,
    /// Whether the operator has confirmed that members with [`KeyStorage::Unreported`] store their keys in keyring
    /// files.
    pub assumes_keyring_files: bool,
}

/// Next action that the caller of a [`Rotation`] has to perform. The first action is always `Survey`, which asks all
/// members for their keys.
pub enum RotationAction {
    /// Ask all members for their keys, and pass the report to [`Rotation::handle_survey`].
    Survey,
    /// Wait for [`PAUSE`], and then ask all members for their keys again. The field lists the members that block the
    /// rotation.
    Pause(Vec<Blocker>),
    /// Send the key change to all members, and pass the report of their responses to [`Rotation::handle_step`].
    Step(RotationStep),
    /// Pass a random key to [`Rotation::begin`].
    CreateKey,
    /// All members have exactly one key, and that key is new.
    Finish,
}

/// A member that keeps the rotation from continuing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    pub name: Text,
    pub obstacle: Obstacle,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Failed,
    Left,
    NoResponse,
    NoKeyringFile,
    UnreportedStorage,
    /// The member has responded to a step with this error.
    Refused(Text),
    /// The member was asked for its keys, and has responded with this error or with an incomplete list.
    UnlistedKeys(Text),
    /// The member has not confirmed that it has the new key, although the other members already encrypt with that key.
    /// This happens if the member joins in the middle of a rotation.
    MissedKey,
    /// The member has the key of a later rotation, which has not finished.
    ForeignKey,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Obstacle::Failed => "failed",
            Obstacle::Left => "left",
            Obstacle::NoResponse => "no response",
            Obstacle::NoKeyringFile => "no keyring file",
            Obstacle::UnreportedStorage => "keyring file unknown",
            Obstacle::MissedKey => "has missed the new key",
            Obstacle::Refused(message) | Obstacle::UnlistedKeys(message) => return message.fmt(f),
            Obstacle::ForeignKey => "key of another rotation",
        })
    }
}

/// Reason why a key rotation was aborted. After an abort, all members that were present when the rotation started can
/// still communicate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RotationError {
    /// These members were not running at the start, or cannot take part.
    Refused(Vec<Blocker>),
    /// These members have not completed a step in time.
    TimedOut(Vec<Blocker>),
    /// The rotation was aborted in favour of another key change that is in progress. It has not removed any key.
    GaveWay,
}

/// A member that takes part in the rotation. Every member that the local agent lists becomes a participant, and stays
/// one until the end. If the agent restarts, its list is incomplete for a while, and the rotation must not skip the
/// missing members.
struct Participant {
    name: Text,
    /// Checksums of the keys that the member has reported since the latest step, or the reason why its keys are
    /// unknown.
    keys: Result<Vec<u32>, Obstacle>,
    /// Number of rotation steps that the member has completed, up to the first step that it has missed.
    completed: usize,
    /// Error in the member's response to the latest step.
    refusal: Option<Text>,
}

/// The steps from the old keys to the new key.
struct Plan {
    new_key: KeyText,
    old_keys: Vec<KeyText>,
    /// Number of the step that was sent last.
    current: usize,
    /// Highest number of a step that has been sent.
    furthest: usize,
}

/// Action to take when members have keys of a concurrent rotation.
enum Contest {
    GiveWay,
    /// This rotation restarts with a newly generated key, and treats the keys of both rotations as old keys.
    StartOver,
    /// This rotation waits for the concurrent rotation, which will remove the remaining old keys.
    AwaitOther,
}

impl Plan {
    const INSTALL: usize = 0;
    const USE: usize = 1;
    const FIRST_REMOVAL: usize = 2;

    /// Returns the operation and the key of a step, or `None` after the last step.
    fn step(&self, number: usize) -> Option<(KeyOperation, &KeyText)> {
        match number {
            Plan::INSTALL => Some((KeyOperation::Install, &self.new_key)),
            Plan::USE => Some((KeyOperation::Use, &self.new_key)),
            _ => Some((KeyOperation::Remove, self.old_keys.get(number - Plan::FIRST_REMOVAL)?)),
        }
    }

    /// Returns the number of consecutive rotation steps, counted from the first, that a member's keyring reflects.
    /// `keys` contains the checksums of the member's keys, starting with the primary key.
    fn count_visible_steps(&self, keys: &[u32]) -> usize {
        let is_visible = |(operation, key): (KeyOperation, &KeyText)| match operation {
            KeyOperation::Install => keys.contains(&key.checksum()),
            KeyOperation::Use => keys.first() == Some(&key.checksum()),
            KeyOperation::Remove => !keys.contains(&key.checksum()),
        };
        (0..).take_while(|number| self.step(*number).is_some_and(is_visible)).count()
    }

    fn known_keys(&self) -> Vec<u32> {
        self.old_keys.iter().chain([&self.new_key]).map(KeyText::checksum).collect()
    }

    /// Checks whether a second rotation is running, and decides which of the two continues. `found` contains the
    /// checksums of all keys that members have reported. Returns `None` if this rotation knows all of these keys.
    ///
    /// If this rotation is still installing its new key, the rotation whose key has the higher checksum wins. After
    /// that step, an unknown key must come from a rotation that started later, and the later rotation wins.
    fn judge_foreign_keys(&self, found: &[u32]) -> Option<Contest> {
        let known = self.known_keys();
        let highest_foreign = *found.iter().filter(|key| !known.contains(key)).max()?;
        let own = self.new_key.checksum();
        Some(match self.furthest {
            Plan::INSTALL if found.contains(&own) && own > highest_foreign => Contest::StartOver,
            Plan::INSTALL | Plan::USE => Contest::GiveWay,
            _ => Contest::AwaitOther,
        })
    }
}

/// State of one call of `serf keys -rotate`.
pub struct Rotation {
    settings: RotationSettings,
    /// Deadline of the current step.
    deadline: Moment,
    /// Members that take part in the rotation, sorted by name.
    participants: Vec<Participant>,
    /// Keys that members have reported, but that are not yet in the plan's list of keys to remove.
    found_keys: Vec<KeyText>,
    /// Steps of the rotation. `None` until all members have reported their keys.
    plan: Option<Plan>,
}

type Decision = Result<RotationAction, RotationError>;

impl Rotation {
    pub fn new(settings: RotationSettings, now: Moment) -> Rotation {
        let deadline = now + settings.timeout;
        Rotation { settings, deadline, participants: Vec::new(), found_keys: Vec::new(), plan: None }
    }

    pub fn num_members(&self) -> usize {
        self.participants.len()
    }

    /// Returns whether the rotation has sent a step, so that some members may already have the new key.
    pub fn has_begun(&self) -> bool {
        self.plan.is_some()
    }

    /// Plans the steps that install `new_key`, make it the primary key, and remove all keys that members have reported.
    pub fn begin(&mut self, new_key: KeyText, now: Moment) -> Decision {
        let mut old_keys = self.plan.take().map(|plan| plan.old_keys).unwrap_or_default();
        old_keys.append(&mut self.found_keys);
        self.plan = Some(Plan { new_key, old_keys, current: Plan::INSTALL, furthest: Plan::INSTALL });
        self.decide(now)
    }

    /// Returns whether to retry after a request to the local agent has failed. If the agent has responded earlier in
    /// this rotation, it may just be restarting, so requests are retried until the deadline.
    pub fn waits_for_agent(&self, now: Moment) -> bool {
        !self.participants.is_empty() && now < self.deadline
    }

    pub fn handle_survey(&mut self, report: RotationReport, now: Moment) -> Decision {
        let is_start = self.participants.is_empty();
        for text in &report.keys {
            self.add_found_key(text);
        }
        let mut unfit = Vec::new();
        for member in report.members {
            if let Some(obstacle) = self.find_refusal(&member, is_start) {
                unfit.push(Blocker { name: member.name, obstacle });
                continue;
            }
            let participant = self.participant(&member.name);
            match (describe_absence(member.status), member.response) {
                (Some(absence), _) => participant.keys = Err(absence),
                (None, MemberResponse::Keys { checksums, .. }) => participant.keys = Ok(checksums),
                // The member has not responded this time, so keep the keys from its earlier response. In a large
                // cluster, every query loses some responses.
                (None, _) if participant.keys.is_ok() => {}
                (None, _) => participant.keys = Err(Obstacle::NoResponse),
            }
        }
        if !unfit.is_empty() {
            return Err(RotationError::Refused(unfit));
        }
        self.decide(now)
    }

    pub fn handle_step(&mut self, report: RotationReport) -> RotationAction {
        let Some(step) = self.plan.as_ref().map(|plan| plan.current) else { return RotationAction::Survey };
        for member in report.members {
            let participant = self.participant(&member.name);
            match member.response {
                MemberResponse::Confirmed if participant.completed == step => participant.completed += 1,
                MemberResponse::Refused(message) => participant.refusal = Some(message),
                MemberResponse::Confirmed | MemberResponse::Missing | MemberResponse::Keys { .. } => {}
            }
        }
        let blockers = self.list_members_behind(step);
        // Pause after the change of the primary key, because messages that were encrypted with the old key may still be
        // in transit.
        if blockers.is_empty() && step != Plan::USE {
            RotationAction::Survey
        } else {
            RotationAction::Pause(blockers)
        }
    }

    /// Checks a member's response to `list-keys`. Returns the reason if the rotation must be aborted immediately.
    fn find_refusal(&self, member: &MemberReport, is_start: bool) -> Option<Obstacle> {
        match &member.response {
            MemberResponse::Refused(message) => Some(Obstacle::UnlistedKeys(message.clone())),
            MemberResponse::Keys { storage: KeyStorage::Memory, .. } => Some(Obstacle::NoKeyringFile),
            MemberResponse::Keys { storage: KeyStorage::Unreported, .. }
                if !self.settings.assumes_keyring_files =>
            {
                Some(Obstacle::UnreportedStorage)
            }
            _ => describe_absence(member.status).filter(|_| is_start),
        }
    }

    fn add_found_key(&mut self, text: &Text) {
        let Ok(key) = KeyText::parse(&text.to_lossy()) else { return };
        let is_old = self.plan.as_ref().is_some_and(|plan| plan.old_keys.contains(&key));
        if !is_old && !self.found_keys.contains(&key) {
            self.found_keys.push(key);
        }
    }

    /// Returns the participant with this name, and adds it if it is new.
    fn participant(&mut self, name: &Text) -> &mut Participant {
        let index = self.participants.partition_point(|participant| participant.name < *name);
        if self.participants.get(index).is_none_or(|participant| participant.name != *name) {
            let keys = Err(Obstacle::NoResponse);
            self.participants
                .insert(index, Participant { name: name.clone(), keys, completed: 0, refusal: None });
        }
        &mut self.participants[index]
    }

    /// Decides on the next action from the keys of all participants.
    fn decide(&mut self, now: Moment) -> Decision {
        let has_switched = self.plan.as_ref().is_some_and(|plan| plan.furthest >= Plan::USE);
        let unknown = self.list_blockers(&|participant| {
            let obstacle = participant.keys.as_ref().err()?;
            Some(if has_switched && participant.completed == 0 {
                Obstacle::MissedKey
            } else {
                obstacle.clone()
            })
        });
        if !unknown.is_empty() {
            return self.wait_for(unknown, now);
        }
        let Some(plan) = &self.plan else { return Ok(RotationAction::CreateKey) };
        let mut found = Vec::new();
        for participant in &mut self.participants {
            let keys = participant.keys.as_deref().unwrap_or_default();
            participant.completed = participant.completed.min(plan.count_visible_steps(keys));
            found.extend_from_slice(keys);
        }
        match plan.judge_foreign_keys(&found) {
            None => self.start_next_step(now),
            Some(Contest::StartOver) if now < self.deadline => Ok(RotationAction::CreateKey),
            Some(Contest::StartOver | Contest::GiveWay) => Err(RotationError::GaveWay),
            Some(Contest::AwaitOther) if found.iter().all(|key| Some(key) == found.first()) => {
                Ok(RotationAction::Finish)
            }
            Some(Contest::AwaitOther) => {
                let known = plan.known_keys();
                let blockers = self.list_blockers(&|participant| {
                    let mut keys = participant.keys.iter().flatten();
                    keys.any(|key| !known.contains(key)).then_some(Obstacle::ForeignKey)
                });
                self.forget_responses();
                self.wait_for(blockers, now)
            }
        }
    }

    /// Starts the first step that some participant has not completed.
    fn start_next_step(&mut self, now: Moment) -> Decision {
        let number = self.participants.iter().map(|participant| participant.completed).min().unwrap_or(0);
        let Some(plan) = &mut self.plan else { return Ok(RotationAction::CreateKey) };
        let Some((operation, key)) = plan.step(number) else { return Ok(RotationAction::Finish) };
        let step = RotationStep { operation, key: key.clone(), known_keys: plan.known_keys() };
        plan.current = number;
        if number > plan.furthest {
            plan.furthest = number;
            self.deadline = now + self.settings.timeout;
        } else if now >= self.deadline {
            return Err(RotationError::TimedOut(self.list_members_behind(number)));
        }
        self.forget_responses();
        Ok(RotationAction::Step(step))
    }

    /// Discards the reported keys and errors, so that the next decision waits for a new response from each participant.
    fn forget_responses(&mut self) {
        for participant in &mut self.participants {
            participant.keys = Err(Obstacle::NoResponse);
            participant.refusal = None;
        }
    }

    fn wait_for(&self, blockers: Vec<Blocker>, now: Moment) -> Decision {
        if now < self.deadline {
            Ok(RotationAction::Pause(blockers))
        } else {
            Err(RotationError::TimedOut(blockers))
        }
    }

    /// Returns the participants that have not completed the step with the number `step`.
    fn list_members_behind(&self, step: usize) -> Vec<Blocker> {
        self.list_blockers(&|participant| {
            let obstacle = || participant.refusal.clone().map_or(Obstacle::NoResponse, Obstacle::Refused);
            (participant.completed <= step).then(obstacle)
        })
    }

    fn list_blockers(&self, find_obstacle: &dyn Fn(&Participant) -> Option<Obstacle>) -> Vec<Blocker> {
        let blocker = |participant: &Participant| {
            find_obstacle(participant).map(|obstacle| Blocker { name: participant.name.clone(), obstacle })
        };
        self.participants.iter().filter_map(blocker).collect()
    }
}

fn describe_absence(status: Status) -> Option<Obstacle> {
    match status {
        Status::Alive => None,
        Status::Leaving | Status::Left => Some(Obstacle::Left),
        Status::Failed => Some(Obstacle::Failed),
    }
}

#[cfg(test)]
mod tests;
