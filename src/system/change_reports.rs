//! Kernel notifications about changes to this host's addresses and interfaces (rtnetlink(7)). On systems other than
//! Linux, [`ChangeReports::open`] fails.
//!
//! Notifications about adding or renewing a floating (virtual) IP address are filtered out, because the elected leader
//! renews its address four times per second. Removal and expiry of such an address are still reported.

use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use rustix::io::Errno;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    Addresses,
    /// Address and interface changes. The kernel can report a lost link up to a second late, so callers should poll the
    /// link state instead of relying on the notification.
    AddressesAndInterfaces,
}

#[derive(Debug)]
pub(crate) struct ChangeReports(OwnedFd);

impl ChangeReports {
    #[cfg(target_os = "linux")]
    pub(crate) fn open(subject: Subject) -> io::Result<ChangeReports> {
        use rustix::net::netlink::SocketAddrNetlink;
        use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
        const RTMGRP_LINK: u32 = 0x1;
        const RTMGRP_IPV4_IFADDR: u32 = 0x10;
        const RTMGRP_IPV6_IFADDR: u32 = 0x100;
        let groups = match subject {
            Subject::Addresses => RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR,
            Subject::AddressesAndInterfaces => RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR | RTMGRP_LINK,
        };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        // `None` selects protocol 0, which is NETLINK_ROUTE.
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        // Failing to attach the filter is harmless: the extra notifications only cost CPU time.
        if let Err(why) = socket2::SockRef::from(&socket).attach_filter(&renewal_filter()) {
            log::debug!(target: "agent", "The kernel also reports the renewals of floating addresses: {why}");
        }
        bind(&socket, &SocketAddrNetlink::new(0, groups))?;
        Ok(ChangeReports(socket))
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn open(_: Subject) -> io::Result<ChangeReports> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Registers the socket with a mio poll, so that each notification wakes the poll.
    pub(crate) fn register(&self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut SourceFd(&self.0.as_raw_fd()), token, Interest::READABLE)
    }

    /// Discards the waiting reports. Returns whether anything may have changed since the last call.
    pub(crate) fn drain(&self) -> bool {
        let mut has_changed = false;
        loop {
            // A one-byte buffer is enough to consume a notification, because the kernel discards the part that does not
            // fit.
            match rustix::io::read(&self.0, &mut [0; 1]) {
                // NOBUFS means that reports were lost, because the socket's buffer was full.
                Ok(1..) | Err(Errno::NOBUFS) => has_changed = true,
                Err(Errno::AGAIN) => return has_changed,
                Ok(0) | Err(_) => return true,
            }
        }
    }
}

/// Returns a classic BPF socket filter that drops notifications about the agent adding or renewing its own floating
/// (virtual) IP addresses. The filter recognizes these addresses by their flags, their prefix length and their short
/// lifetime, much like `InterfaceAddress::is_floating`.
#[cfg(target_os = "linux")]
fn renewal_filter() -> [socket2::SockFilter; 19] {
    use super::netlink::{HEADER_LEN, IFA_CACHEINFO, IFA_F_DEPRECATED, IFA_F_PERMANENT, RTM_NEWADDR};
    use nix::libc::{
        AF_INET, BPF_ABS, BPF_ALU, BPF_AND, BPF_B, BPF_H, BPF_IMM, BPF_IND, BPF_JEQ, BPF_JGT, BPF_JMP,
        BPF_JSET, BPF_LD, BPF_LDX, BPF_MISC, BPF_RET, BPF_TAX, BPF_W, SKF_AD_NLATTR, SKF_AD_OFF,
    };
    let max_lifetime = crate::tasks::floating::MAX_ADDRESS_LIFETIME.as_secs() as u32;
    let body = HEADER_LEN as u32;
    let jump =
        |code: u32, value, if_true, if_false| socket2::SockFilter::new(code as u16, if_true, if_false, value);
    let step = |code, value| jump(code, value, 0, 0);
    // BPF loads numbers as big-endian. Jump offsets are the number of instructions to skip. The last instruction
    // accepts the message, and the one before it drops the message.
    [
        step(BPF_LD | BPF_H | BPF_ABS, 4),
        jump(BPF_JMP | BPF_JEQ, RTM_NEWADDR.to_be().into(), 0, 16),
        // A floating (virtual) IPv6 address always has the prefix length 128, so accept messages about other IPv6
        // addresses. For IPv4, jump over this check.
        step(BPF_LD | BPF_B | BPF_ABS, body),
        jump(BPF_JMP | BPF_JEQ, AF_INET.cast_unsigned(), 2, 0),
        step(BPF_LD | BPF_B | BPF_ABS, body + 1),
        jump(BPF_JMP | BPF_JEQ, 128, 0, 12),
        step(BPF_LD | BPF_B | BPF_ABS, body + 2),
        step(BPF_ALU | BPF_AND, (IFA_F_DEPRECATED | IFA_F_PERMANENT).into()),
        jump(BPF_JMP | BPF_JEQ, IFA_F_DEPRECATED.into(), 0, 9),
        // Find the attribute with the lifetimes.
        step(BPF_LD | BPF_IMM, body + 8),
        step(BPF_LDX | BPF_IMM, IFA_CACHEINFO.into()),
        step(BPF_LD | BPF_W | BPF_ABS, (SKF_AD_OFF + SKF_AD_NLATTR).cast_unsigned()),
        jump(BPF_JMP | BPF_JEQ, 0, 5, 0),
        step(BPF_MISC | BPF_TAX, 0),
        step(BPF_LD | BPF_W | BPF_IND, 8),
        // Accept the message if the lifetime exceeds `max_lifetime`. BPF loads the value as big-endian, so on a
        // little-endian host its bytes are swapped, and `>` works only for values up to 255. The first jump therefore
        // accepts every lifetime above 255. The second jump compares the remaining ones.
        jump(BPF_JMP | BPF_JSET, (!0xff_u32).to_be(), 2, 0),
        jump(BPF_JMP | BPF_JGT, max_lifetime.to_be(), 1, 0),
        step(BPF_RET, 0),
        step(BPF_RET, u32::MAX),
    ]
}
