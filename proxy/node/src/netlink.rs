//! Messages to the kernel and back.
//!
//! Source: `netlink.h`, `nfnetlink.h`.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike as _};

/// `NLM_F_REQUEST`.
pub(crate) const REQUEST: u16 = 1;
/// `NFNL_MSG_BATCH_BEGIN`, `NFNL_MSG_BATCH_END`.
const BATCH: [u16; 2] = [0x10, 0x11];
/// Kinds of messages that end an answer: `NLMSG_ERROR`, `NLMSG_DONE`.
const ERROR: u16 = 2;
const DONE: u16 = 3;
pub(crate) const NESTED: u16 = 1 << 15;
/// Bytes of a `nlmsghdr` and of the `nfgenmsg` after it.
const HEAD_BYTES: usize = 16;
const FAMILY_BYTES: usize = 4;
/// Bytes that the kernel puts into one piece of a list.
const PIECE_BYTES_MAX: usize = 32 * 1024;
/// How long it may take to answer.
const ANSWER_SECONDS_MAX: i64 = 2;

/// An attribute: its length, its kind, its data, filled up to a multiple of four.
pub(crate) fn attribute(kind: u16, data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_attribute(&mut bytes, kind, |bytes| bytes.extend_from_slice(data));
    bytes
}

/// The same at the end of `bytes`, with the data that `write` adds there.
pub(crate) fn put_attribute(bytes: &mut Vec<u8>, kind: u16, write: impl FnOnce(&mut Vec<u8>)) {
    let start = bytes.len();
    bytes.extend_from_slice([[0; 2], kind.to_ne_bytes()].as_flattened());
    write(bytes);
    let length = u16::try_from(bytes.len() - start).unwrap_or(u16::MAX);
    bytes[start..start + 2].copy_from_slice(&length.to_ne_bytes());
    bytes.resize(bytes.len().next_multiple_of(4), 0);
}

pub(crate) fn message(kind: u16, flags: u16, family: u8, attributes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEAD_BYTES + FAMILY_BYTES + attributes.len()).unwrap_or(u32::MAX);
    let head = [length.to_ne_bytes().as_slice(), &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8]].concat();
    [&head, [family, 0, 0, 0].as_slice(), attributes].concat()
}

/// Those of one of netfilter's messages.
pub(crate) fn attributes(message: &[u8]) -> &[u8] {
    message.get(HEAD_BYTES + FAMILY_BYTES..).unwrap_or_default()
}

/// Parts that begin with their length, a `u16` for attributes.
pub(crate) fn find(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    while let [a, b, c, d, ..] = *attributes {
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let data = attributes.get(4..length)?;
        if u16::from_ne_bytes([c, d]) & !NESTED == wanted {
            return Some(data);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
    None
}

fn refusal(message: &[u8]) -> io::Result<()> {
    let code =
        message.get(HEAD_BYTES..HEAD_BYTES + 4).and_then(|code| code.try_into().ok()).map_or(0, i32::from_ne_bytes);
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(-code)) }
}

/// What the kernel says, message by message, until it is done.
pub(crate) fn ask(netlink: &OwnedFd, question: &[u8], mut hear: impl FnMut(&[u8])) -> io::Result<()> {
    sendto(netlink.as_raw_fd(), question, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
    let mut buffer = vec![0; PIECE_BYTES_MAX];
    loop {
        let length = recv(netlink.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        let mut rest = &buffer[..length];
        while let [a, b, c, d, e, f, ..] = *rest {
            let length = usize::try_from(u32::from_ne_bytes([a, b, c, d])).unwrap_or(usize::MAX);
            let message = rest.get(..length).filter(|message| message.len() >= HEAD_BYTES);
            let message = message.ok_or(io::ErrorKind::InvalidData)?;
            match u16::from_ne_bytes([e, f]) {
                ERROR => return refusal(message),
                DONE => return Ok(()),
                _ => hear(message),
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// Has a subsystem carry out all of these messages, or none.
pub(crate) fn commit(netlink: &OwnedFd, subsystem: u16, messages: &[u8]) -> io::Result<()> {
    let [begin, end] = BATCH.map(|kind| {
        let mut mark = message(kind, REQUEST, 0, &[]);
        mark[HEAD_BYTES + 2..].copy_from_slice(&subsystem.to_be_bytes());
        mark
    });
    let batch = [&begin, messages, &end].concat();
    // A batch is one datagram. Who may not make room for a large one hears so when he sends it.
    let _ = setsockopt(netlink, sockopt::SndBufForce, &batch.len().max(PIECE_BYTES_MAX));
    sendto(netlink.as_raw_fd(), &batch, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
    // The kernel is through with it by now, and has said nothing unless it refuses.
    let mut answer = [0; HEAD_BYTES + 4];
    match recv(netlink.as_raw_fd(), &mut answer, MsgFlags::MSG_DONTWAIT) {
        Err(Errno::EAGAIN) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => refusal(&answer),
    }
}

pub(crate) fn open(to: SockProtocol) -> io::Result<OwnedFd> {
    let netlink = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, to)?;
    setsockopt(&netlink, sockopt::ReceiveTimeout, &TimeVal::seconds(ANSWER_SECONDS_MAX))?;
    Ok(netlink)
}
