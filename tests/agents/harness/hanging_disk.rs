//! A file system that stops replying, as a network disk does when its server is gone. Processes that use it then wait
//! in the kernel, where SIGKILL does not reach them.

use super::notes::skip;
use rustix::fs::OFlags;
use std::fs::{File, create_dir_all};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

// States of the thread that replies to the kernel.
const REPLIES: u8 = 0;
const HANGS: u8 = 1;
const ENDS: u8 = 2;

// Requests of the FUSE protocol, as the kernel's header fuse.h has them.
const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;
/// "Function not implemented".
const ENOSYS: u32 = 38;

/// An empty directory on a disk of its own. Dropping it releases the processes that wait for the disk.
pub(crate) struct HangingDisk {
    at: PathBuf,
    state: Arc<AtomicU8>,
    thread: Option<JoinHandle<()>>,
}

impl HangingDisk {
    /// Mounts the disk, if this machine permits it.
    pub(crate) fn mount(at: PathBuf) -> Option<HangingDisk> {
        create_dir_all(&at).expect("a directory can be made");
        let nonblocking = OFlags::NONBLOCK.bits().cast_signed();
        let device = File::options().read(true).write(true).custom_flags(nonblocking).open("/dev/fuse");
        let Ok(device) = device else { return skip("/dev/fuse cannot be used") };
        // The device is the standard input of `mount`.
        let mounted = Command::new("mount")
            .args(["-i", "-t", "fuse", "-o", "fd=0,rootmode=40000,user_id=0,group_id=0", "serf-test"])
            .arg(&at)
            .stdin(Stdio::from(device.try_clone().expect("a descriptor can be copied")))
            .status();
        if !mounted.is_ok_and(|status| status.success()) {
            return skip("no file system can be mounted that hangs");
        }
        let state = Arc::new(AtomicU8::new(REPLIES));
        let shared = state.clone();
        let thread = Some(thread::spawn(move || serve(device, &shared)));
        Some(HangingDisk { at, state, thread })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.at
    }

    /// Stops replying to the requests of the kernel.
    pub(crate) fn hang(&self) {
        self.state.store(HANGS, Ordering::Relaxed);
    }
}

impl Drop for HangingDisk {
    fn drop(&mut self) {
        // All that waits for the disk gets an error when the thread closes the device.
        self.state.store(ENDS, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
    }
}

fn serve(mut device: File, state: &AtomicU8) {
    let mut request = vec![0; 1 << 18];
    while state.load(Ordering::Relaxed) != ENDS {
        match device.read(&mut request) {
            Ok(_) if state.load(Ordering::Relaxed) == HANGS => {}
            Ok(_) => send_reply(&mut device, &request),
            Err(why) if why.kind() == ErrorKind::WouldBlock => thread::sleep(Duration::from_millis(2)),
            Err(_) => return,
        }
    }
}

fn send_reply(device: &mut File, request: &[u8]) {
    let word = |at: usize| u32::from_ne_bytes(request[4 * at..4 * at + 4].try_into().expect("four bytes"));
    let (body, error) = match word(1) {
        FORGET | INTERRUPT | BATCH_FORGET => return,
        // Version 7 and at most its revision 31, then sizes.
        INIT => (vec![7, word(11).min(31), 0, 0, 12 | 9 << 16, 4096, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0], 0),
        GETATTR => {
            // A directory with the inode 1, whose attributes nobody may cache.
            let mut attributes = vec![0; 26];
            attributes[4] = 1;
            attributes[19] = 0o40755;
            attributes[20] = 2;
            attributes[24] = 4096;
            if cfg!(target_endian = "big") {
                attributes.swap(4, 5);
            }
            (attributes, 0)
        }
        _ => (vec![], ENOSYS.wrapping_neg()),
    };
    let length = 16 + 4 * body.len() as u32;
    let words = [&[length, error, word(2), word(3)][..], &body].concat();
    // The kernel expects each reply in a single write.
    let bytes: Vec<u8> = words.into_iter().flat_map(u32::to_ne_bytes).collect();
    let _ = device.write(&bytes);
}
