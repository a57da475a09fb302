//! The process groups of a script. Programs such as `timeout` move to a group of their own, where a signal to the
//! script's group would miss them.
//!
//! A group belongs to the script if it is in the same session and its leader's parent is in one of the script's groups.
//! Daemons are therefore excluded, because they start a new session. Without `/proc`, only the script's initial group
//! is tracked.

use super::process::Process;
use nix::unistd::{getpgid, getsid};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpid, kill_process, kill_process_group, test_kill_process_group,
    waitid,
};
use std::fs;

#[derive(Debug)]
pub(crate) struct ProcessGroups {
    groups: Vec<Group>,
    timeout_groups: TimeoutGroups,
}

/// Whether terminating a script also terminates the process groups that it started with the `timeout` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutGroups {
    Ended,
    /// The groups of `timeout` commands, and all groups below them, keep running until their own timeout expires.
    Spared,
}

#[derive(Debug)]
struct Group {
    id: Pid,
    /// Start time of the group leader, used to detect that its PID has been reused. It is not recorded for the script's
    /// initial group, so that a script that simply runs and exits causes no reads of `/proc`.
    leader_started: Option<u64>,
}

/// Part of a group to which a signal is sent.
enum Receiver {
    Group,
    Leader,
    Nobody,
}

/// Process that shares the session of the current process, but not its process group.
struct Neighbour {
    id: Pid,
    group: Pid,
}

impl ProcessGroups {
    /// Starts tracking the process groups of a script. `id` is the script's initial process group.
    pub(crate) fn below(id: Pid) -> ProcessGroups {
        ProcessGroups {
            groups: vec![Group { id, leader_started: None }],
            timeout_groups: TimeoutGroups::Ended,
        }
    }

    /// Exempts the process groups of `timeout` commands from all later signals, and returns the PIDs of these commands.
    ///
    /// Call this before sending any signal. The groups are found through their parent processes, so they cannot be
    /// found once a signal has killed the parents.
    pub(crate) fn spare_timeout_groups(&mut self) -> Vec<Pid> {
        self.update();
        let leaders: Vec<Pid> =
            self.groups.iter().map(|group| group.id).filter(|id| is_running_timeout(*id)).collect();
        // Stop tracking the groups of `timeout` commands and their descendants. To do so, drop all groups except the
        // script's initial one, which is dropped only if it is a `timeout` command itself. The next `update`
        // rediscovers the other groups, and skips `timeout` commands.
        self.groups.retain(|group| group.leader_started.is_none() && !leaders.contains(&group.id));
        self.timeout_groups = TimeoutGroups::Spared;
        leaders
    }

    /// Sends a signal to all process groups of the script, parents before children. If a child died first, its parent
    /// shell could start the next command before being signalled.
    pub(crate) fn send(&mut self, signal: Signal) {
        self.update();
        // Determine all receivers before sending, because the first signal may terminate processes that still have to
        // be inspected.
        let choose =
            |group: &Group| if signal == Signal::TERM { group.term_receiver() } else { Receiver::Group };
        let receivers: Vec<Receiver> = self.groups.iter().map(choose).collect();
        for (group, receiver) in self.groups.iter().zip(receivers) {
            // Errors are ignored. They only mean that the processes have exited, or that this user may not signal them.
            let _ = match receiver {
                Receiver::Group => kill_process_group(group.id, signal),
                Receiver::Leader => kill_process(group.id, signal),
                Receiver::Nobody => Ok(()),
            };
        }
    }

    /// Returns whether a process other than `ignored` runs in the groups, or `None` if that is unknown. Zombies do not
    /// count, because in some containers process 1 never reaps them.
    pub(crate) fn has_running_process(&mut self, ignored: Option<Pid>) -> Option<bool> {
        let members = self.update()?;
        let is_running = |id: Pid| Process::from(id).stat().is_some_and(|stat| !stat.has_ended);
        Some(members.into_iter().any(|id| Some(id) != ignored && is_running(id)))
    }

    /// Forgets the groups that have ended, and returns whether none is left. It does not look for new groups.
    pub(crate) fn have_ended(&mut self) -> bool {
        self.groups
            .retain(|group| test_kill_process_group(group.id) != Err(Errno::SRCH) && !group.is_replaced());
        self.groups.is_empty()
    }

    /// Adds the new groups of the script, and returns the processes of all its groups.
    fn update(&mut self) -> Option<Vec<Pid>> {
        if self.have_ended() {
            return Some(Vec::new());
        }
        let neighbours = list_neighbours()?;
        let mut others = Vec::new();
        for leader in neighbours.iter().filter(|it| it.id == it.group && !self.contains(it.group)) {
            if self.timeout_groups == TimeoutGroups::Spared && is_running_timeout(leader.id) {
                continue;
            }
            if let Some(stat) = Process::from(leader.id).stat()
                && let Some(parent_group) = stat.parent.and_then(read_group)
            {
                others.push((parent_group, Group { id: leader.id, leader_started: Some(stat.started) }));
            }
        }
        while let Some(at) = others.iter().position(|(parent_group, _)| self.contains(*parent_group)) {
            self.groups.push(others.swap_remove(at).1);
        }
        Some(neighbours.iter().filter(|it| self.contains(it.group)).map(|it| it.id).collect())
    }

    fn contains(&self, id: Pid) -> bool {
        self.groups.iter().any(|group| group.id == id)
    }
}

impl Group {
    /// Decides which processes of the group to send SIGTERM to. No process should get the signal twice, because a
    /// second SIGTERM would abort the cleanup trap of a bash script. `timeout` and `serf` with `-run` forward SIGTERM
    /// to the commands that they start, so those commands are not signalled directly.
    fn term_receiver(&self) -> Receiver {
        let leader = Process::from(self.id);
        // `leader_started` is `None` for the script's initial group. No other process forwards SIGTERM to that group,
        // so signal all of its processes.
        let Some(stat) = self.leader_started.and_then(|_| leader.stat()) else { return Receiver::Group };
        if stat.parent.map(Process::from).is_some_and(|it| it.has_name("serf") || it.has_name("serf-ctl")) {
            Receiver::Nobody
        } else if is_running_timeout(self.id) {
            Receiver::Leader
        } else {
            Receiver::Group
        }
    }

    /// Returns whether the leader's PID has been reused by another process, which means that the group no longer
    /// exists.
    fn is_replaced(&self) -> bool {
        let Some(started) = self.leader_started else { return false };
        Process::from(self.id).stat().is_some_and(|stat| stat.started != started)
    }
}

pub(crate) fn is_running_timeout(id: Pid) -> bool {
    let process = Process::from(id);
    process.has_name("timeout") && process.stat().is_some_and(|stat| !stat.has_ended)
}

/// Returns the process group of a process. Uses nix instead of rustix, because the kernel returns the id 0 for a group
/// outside the container, and rustix cannot handle that value.
fn read_group(id: Pid) -> Option<Pid> {
    Pid::from_raw(getpgid(Some(to_nix(id))).ok()?.as_raw())
}

fn to_nix(id: Pid) -> nix::unistd::Pid {
    nix::unistd::Pid::from_raw(id.as_raw_nonzero().get())
}

/// Kills the children of this process that have this name.
pub(crate) fn kill_children_named(name: &str) {
    let is_child = |id: Pid| Process::from(id).stat().is_some_and(|stat| stat.parent == Some(getpid()));
    for id in list_processes().into_iter().flatten() {
        if Process::from(id).has_name(name) && is_child(id) {
            // An error only means that the process has ended.
            let _ = kill_process(id, Signal::KILL);
        }
    }
}

/// Returns whether a process that the calling thread has created is still running, or has not been reaped yet.
pub(crate) fn current_thread_has_children() -> bool {
    /// `__WNOTHREAD` of Linux, which leaves out the children of other threads.
    const ONLY_THIS_THREAD: WaitIdOptions = WaitIdOptions::from_bits_retain(0x2000_0000);
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT | ONLY_THIS_THREAD;
    !matches!(waitid(WaitId::All, options), Err(Errno::CHILD))
}

fn list_processes() -> Option<impl Iterator<Item = Pid>> {
    // Give up if `/proc` belongs to another PID namespace, because its PIDs would not be valid for this process.
    if fs::read_link("/proc/self").ok()?.to_str()?.parse() != Ok(std::process::id()) {
        return None;
    }
    let entries = fs::read_dir("/proc").ok()?.flatten();
    Some(entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)))
}

/// Lists the processes that could belong to a script: those in the current session, but in another process group.
///
/// Uses `getsid` and `getpgid`, which are much faster than reading a `/proc` file for each of thousands of processes.
/// Speed matters when an elected leader steps down, because its `stop` script has to wait for this scan.
fn list_neighbours() -> Option<Vec<Neighbour>> {
    let own_session = getsid(None).ok()?;
    let own_group = read_group(getpid());
    let neighbours = list_processes()?
        .filter(|id| getsid(Some(to_nix(*id))) == Ok(own_session))
        .filter_map(|id| Some(Neighbour { id, group: read_group(id)? }));
    Some(neighbours.filter(|it| Some(it.group) != own_group).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::{CommandExt, ExitStatusExt};
    use std::process::Command;

    #[test]
    fn later_group_with_the_same_id_gets_no_signal() {
        let mut child = Command::new("sleep").arg("60").process_group(0).spawn().unwrap();
        let id = Pid::from_child(&child);
        let started = Process::from(id).stat().unwrap().started;
        for (started, signal) in [(started - 1, Signal::KILL), (started, Signal::TERM)] {
            let groups = vec![Group { id, leader_started: Some(started) }];
            ProcessGroups { groups, timeout_groups: TimeoutGroups::Ended }.send(signal);
        }
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
    }
}
