//! Connections that the kernel remembers: those to an endpoint that is gone, or past their Service, are forgotten.
//!
//! By UDP nobody notices that an endpoint is gone: as long as the client goes on sending, the kernel goes on translating as
//! it did for the first datagram. Once it has forgotten that, the next datagram meets the rules again.
//!
//! Source: `nfnetlink_conntrack.h`. Kernels before 5.8 don't filter what they list, so that it is looked at here as well.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use nix::sys::socket::SockProtocol;
use proxy_core::element::Place;
use proxy_core::fronts::Fronts;
use proxy_core::node::Family;

use crate::netlink::{self, NESTED, ask, attribute, find, message};

/// Places that are forgotten one by one, for each of which the kernel walks its whole table. With more it lists once.
const WALKS_MAX: usize = 8;

/// `NFNL_SUBSYS_CTNETLINK`, and with it `IPCTNL_MSG_CT_GET` and `IPCTNL_MSG_CT_DELETE`.
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
/// `NLM_F_REQUEST`, with `NLM_F_DUMP` or `NLM_F_ACK`.
const LIST: u16 = 0x301;
const ACKNOWLEDGE: u16 = 0x005;
/// `CTA_TUPLE_ORIG`, `CTA_TUPLE_REPLY`, `CTA_FILTER`.
const ASKED: u16 = 1;
const ANSWERED: u16 = 2;
const FILTER: u16 = 25;
/// What is compared of the tuple of answers: the source's address, the protocol, and the source's port.
const BY_ADDRESS: u32 = 1;
const BY_PROTOCOL: u32 = 1 << 3;
const BY_PORT: u32 = 1 << 4;
const UDP: u8 = 17;
/// `AF_UNSPEC`, `AF_INET`, `AF_INET6`.
const ANY_FAMILY: u8 = 0;
const V4: u8 = 2;
const V6: u8 = 10;
/// The ends of a tuple: `CTA_IP_V4_SRC` and `CTA_IP_V4_DST`. Those of IPv6 are two more, `CTA_PROTO_*_PORT` one more.
const FROM: u16 = 1;
const TO: u16 = 2;

/// What says that an address is of its family: `AF_INET` or `AF_INET6`, and `CTA_IP_V4_SRC` or `CTA_IP_V6_SRC`; and its bytes.
fn source(address: IpAddr) -> (u8, u16, Vec<u8>) {
    match address {
        IpAddr::V4(address) => (V4, 1, address.octets().to_vec()),
        IpAddr::V6(address) => (V6, 3, address.octets().to_vec()),
    }
}

/// One end of a connection's tuple, if it is of UDP.
fn end(attributes: &[u8], tuple: u16, end: u16) -> Option<Place> {
    let tuple = find(attributes, tuple)?;
    let (ip, protocol) = (find(tuple, 1)?, find(tuple, 2)?);
    let address = match find(ip, end) {
        Some(octets) => IpAddr::from(<[u8; 4]>::try_from(octets).ok()?),
        None => IpAddr::from(<[u8; 16]>::try_from(find(ip, end + 2)?).ok()?),
    };
    let port = u16::from_be_bytes(find(protocol, end + 1)?.try_into().ok()?);
    (find(protocol, 1)? == [UDP]).then_some((address, port))
}

/// What has the kernel list only connections whose tuple of answers is like this one in what is `compared`.
fn filter(answered: &[u8], compared: u32) -> Vec<u8> {
    [attribute(ANSWERED | NESTED, answered), attribute(FILTER | NESTED, &attribute(2, &compared.to_ne_bytes()))]
        .concat()
}

/// Lists connections once, and deletes those of UDP that are stale by whom they called and who answers.
fn delete(netlink: &OwnedFd, family: u8, filter: &[u8], is_stale: impl Fn(Place, Place) -> bool) -> io::Result<()> {
    let mut found = Vec::new();
    ask(netlink, &message(GET, LIST, family, filter), |said| {
        let attributes = netlink::attributes(said);
        if let (Some(called), Some(answering)) = (end(attributes, ASKED, TO), end(attributes, ANSWERED, FROM))
            && is_stale(called, answering)
        {
            found.extend(find(attributes, ASKED).map(|tuple| (source(called.0).0, tuple.to_vec())));
        }
    })?;
    for (family, tuple) in found {
        let question = message(DELETE, ACKNOWLEDGE, family, &attribute(ASKED | NESTED, &tuple));
        match ask(netlink, &question, |_| {}) {
            // It has ended by itself.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            forgotten => forgotten?,
        }
    }
    Ok(())
}

/// Has the kernel delete all that the filter matches. While it lists, for 12 ms, its core handles no packet and runs no thread;
/// this lets them in. Kernels before 6.12 take the filter's tuple for that of one connection, and refuse it as incomplete.
fn flush(netlink: &OwnedFd, family: u8, filter: &[u8]) -> io::Result<()> {
    ask(netlink, &message(DELETE, ACKNOWLEDGE, family, filter), |_| {})
}

/// Deletes what is stale out of one list of all UDP connections of the families that are wanted.
fn sweep(is_wanted: impl Fn(Family) -> bool, is_stale: impl Fn(Place, Place) -> bool) -> io::Result<()> {
    let only_udp = filter(&attribute(2 | NESTED, &attribute(1, &[UDP])), BY_PROTOCOL);
    let (family, filter) = match (is_wanted(Family::V4), is_wanted(Family::V6)) {
        (false, false) => return Ok(()),
        (true, false) => (V4, only_udp),
        (false, true) => (V6, only_udp),
        // The kernel filters within one family only.
        (true, true) => (ANY_FAMILY, Vec::new()),
    };
    let netlink = netlink::open(SockProtocol::NetlinkNetFilter)?;
    delete(&netlink, family, &filter, is_stale)
}

/// Makes the kernel forget UDP connections to these fronts that none of their endpoints answers. One list for all.
///
/// # Errors
/// What the kernel refuses.
pub(crate) fn forget_astray(fronts: &Fronts) -> io::Result<()> {
    sweep(|family| fronts.has(family), |called, answering| fronts.is_astray(called, answering))
}

/// Makes the kernel forget UDP connections to these places.
///
/// # Errors
/// What the kernel refuses.
pub(crate) fn forget(places: &BTreeSet<Place>) -> io::Result<()> {
    if places.len() > WALKS_MAX {
        let has = |family| places.iter().any(|(address, _)| Family::of(*address) == family);
        return sweep(has, |_, answering| places.contains(&answering));
    }
    let netlink = netlink::open(SockProtocol::NetlinkNetFilter)?;
    for &(address, port) in places {
        let (family, kind, octets) = source(address);
        let ip = attribute(1 | NESTED, &attribute(kind, &octets));
        let protocol = [attribute(1, &[UDP]), attribute(2, &port.to_be_bytes())].concat();
        let answered = [ip, attribute(2 | NESTED, &protocol)].concat();
        // Of IPv6 the kernel would list those that have another address (seen with 6.18).
        let by_address = if address.is_ipv4() { BY_ADDRESS } else { 0 };
        let filter = filter(&answered, by_address | BY_PROTOCOL | BY_PORT);
        if address.is_ipv6() || flush(&netlink, family, &filter).is_err() {
            delete(&netlink, family, &filter, |_, answering| answering == (address, port))?;
        }
    }
    Ok(())
}
