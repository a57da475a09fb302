//! The thread `serf-archive`, which finalizes the files of finished `serf run` jobs. It records on disk that each job's
//! result has been logged. If the process that supervised the script (the keeper) could not write the outcome, this
//! thread retries until the disk has free space.
//!
//! The thread starts when the first job has ended. No other thread waits for it, so a blocked disk delays nothing else.

use super::job_files::{JobFiles, MAX_FINISHED_JOBS};
use crate::channel::{Mailbox, ParkedReceiver, bounded};
use crate::model::Problem;
use crate::system::clock::Clock;
use crate::system::thread::{Actor, Service, StopFlag, Thread};
use crate::tasks::{EndedJob, WriteRetry};
use std::collections::VecDeque;
use std::io;

/// Capacity of the channel to the archive thread, in jobs. It is large because all jobs that are recovered after a
/// restart can arrive at once.
const CAPACITY: usize = 4 * MAX_FINISHED_JOBS;

/// Handle of the thread. Dropping the handle stops the thread after a last attempt to write.
#[derive(Default)]
pub(super) struct Archive(Option<Service<Mailbox<EndedJob>>>);

impl Archive {
    pub(super) fn add(&mut self, job: EndedJob, files: &JobFiles, clock: Clock) {
        let name = job.record.name.clone();
        if let Err(why) = self.send(job, files, clock) {
            log::warn!(target: "agent", "The result of '{name:.128}' may be lost or logged again after a restart: {why}");
        }
    }

    fn send(&mut self, job: EndedJob, files: &JobFiles, clock: Clock) -> io::Result<()> {
        let service = match &self.0 {
            Some(service) => service,
            None => self.0.insert(spawn(files.clone(), clock)?),
        };
        service.sender.send(job).map_err(|_| io::Error::other("the disk does not respond"))
    }
}

fn spawn(files: JobFiles, clock: Clock) -> io::Result<Service<Mailbox<EndedJob>>> {
    let (sender, jobs) = Mailbox::with_parking(bounded(CAPACITY));
    let retry = WriteRetry::new("results of 'serf run'");
    let actor = ArchiveActor { jobs, incomplete: VecDeque::new(), retry, files, clock };
    let waker = sender.clone();
    let thread = Thread::spawn(move || actor, move || waker.wake())?;
    Ok(Service { sender, thread })
}

struct ArchiveActor {
    jobs: ParkedReceiver<EndedJob>,
    /// Jobs whose files are not complete yet, the oldest first.
    incomplete: VecDeque<EndedJob>,
    retry: WriteRetry,
    files: JobFiles,
    clock: Clock,
}

impl Actor for ArchiveActor {
    const NAME: &'static str = "serf-archive";

    fn run(mut self: Box<Self>, stop: &StopFlag) {
        loop {
            self.jobs.wait(self.retry.next_deadline(), |at| self.clock.time_until(at));
            let is_stopping = stop.is_raised();
            while let Some(job) = self.jobs.next() {
                self.incomplete.push_back(job);
            }
            self.complete_files();
            if is_stopping {
                return;
            }
        }
    }
}

impl ArchiveActor {
    fn complete_files(&mut self) {
        let mut result = Ok(());
        self.incomplete.retain(|job| {
            let Err(why) = self.files.complete_job(job) else { return false };
            result = Err(Problem::new(why));
            true
        });
        self.retry.record(&result, self.clock.now());
        // Give up on the oldest jobs. The folder retains only `MAX_FINISHED_JOBS` jobs, so their files would be deleted
        // anyway.
        while self.incomplete.len() > MAX_FINISHED_JOBS {
            self.incomplete.pop_front();
        }
    }
}
