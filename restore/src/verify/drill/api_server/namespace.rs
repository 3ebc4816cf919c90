//! Moves this process into a new network namespace, which has nothing but loopback.

use std::io;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, recv, send, socket};
use rustix::thread::UnshareFlags;

/// Of rtnetlink(7), netlink(7) and netdevice(7).
const RTM_NEWLINK: u16 = 16;
const NLM_F_REQUEST_AND_ACK: u16 = 1 | 4;
const NLMSG_ERROR: u16 = 2;
const IFF_UP: u32 = 1;
/// Loopback has this index in every namespace.
const LOOPBACK: u32 = 1;

/// The process must have one thread. Without the right to make a network namespace, it gets that
/// in a new user namespace. No ids are mapped there: it keeps its user's access to files, and what
/// it starts has no capability.
#[expect(deprecated, reason = "the call is unsound only with the flag FILES")]
pub(super) fn enter() -> io::Result<()> {
    use rustix::thread::unshare;
    unshare(UnshareFlags::NEWNET)
        .or_else(|_| unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNET))?;
    switch_loopback_on()
}

fn switch_loopback_on() -> io::Result<()> {
    let request = [
        // nlmsghdr: length, type, flags, sequence number and port.
        &32_u32.to_ne_bytes()[..],
        &RTM_NEWLINK.to_ne_bytes(),
        &NLM_F_REQUEST_AND_ACK.to_ne_bytes(),
        &[0; 8],
        // ifinfomsg: family and type, index, flags, and which of them to change.
        &[0; 4],
        &LOOPBACK.to_ne_bytes(),
        &IFF_UP.to_ne_bytes(),
        &IFF_UP.to_ne_bytes(),
    ];
    let kernel = socket(AddressFamily::NETLINK, SocketType::RAW, None)?;
    send(&kernel, &request.concat(), SendFlags::empty())?;
    let mut answer = [0_u8; 64];
    recv(&kernel, &mut answer, RecvFlags::empty())?;
    if answer[4..6] != NLMSG_ERROR.to_ne_bytes() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    match i32::from_ne_bytes([answer[16], answer[17], answer[18], answer[19]]) {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error.saturating_neg())),
    }
}
