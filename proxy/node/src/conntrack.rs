//! Connections that the kernel remembers: those to an endpoint that is gone are forgotten.
//!
//! By UDP nobody notices that an endpoint is gone: as long as the client goes on sending, the kernel goes on translating as
//! it did for the first datagram. Once it has forgotten that, the next datagram meets the rules again.
//!
//! Source: `nfnetlink_conntrack.h`. Kernels before 5.8 don't filter what they list, so that it is looked at here as well.

use std::io;
use std::net::IpAddr;

use nix::sys::socket::SockProtocol;

use crate::netlink::{self, NESTED, ask, attribute, find, message};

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

type Place = (IpAddr, u16);

/// What says that an address is of its family: `AF_INET` or `AF_INET6`, and `CTA_IP_V4_SRC` or `CTA_IP_V6_SRC`; and its bytes.
fn source(address: IpAddr) -> (u8, u16, Vec<u8>) {
    match address {
        IpAddr::V4(address) => (2, 1, address.octets().to_vec()),
        IpAddr::V6(address) => (10, 3, address.octets().to_vec()),
    }
}

/// The tuple of what was asked, of a connection that this place answers by UDP.
fn asked(attributes: &[u8], (address, port): Place) -> Option<&[u8]> {
    let answered = find(attributes, ANSWERED)?;
    let (ip, protocol) = (find(answered, 1)?, find(answered, 2)?);
    let (_, kind, octets) = source(address);
    let is_it = find(ip, kind)? == octets && find(protocol, 1)? == [UDP] && find(protocol, 2)? == port.to_be_bytes();
    find(attributes, ASKED).filter(|_| is_it)
}

/// Makes the kernel forget UDP connections to these places. It takes microseconds for each, so nobody else is let in.
///
/// # Errors
/// What the kernel refuses.
pub(crate) fn forget(places: impl IntoIterator<Item = Place>) -> io::Result<()> {
    let netlink = netlink::open(SockProtocol::NetlinkNetFilter)?;
    for (address, port) in places {
        let (family, kind, octets) = source(address);
        let ip = attribute(1 | NESTED, &attribute(kind, &octets));
        let protocol = [attribute(1, &[UDP]), attribute(2, &port.to_be_bytes())].concat();
        let answered = attribute(ANSWERED | NESTED, &[ip, attribute(2 | NESTED, &protocol)].concat());
        // Of IPv6 the kernel would list those that have another address (seen with 6.18).
        let by_address = if address.is_ipv4() { BY_ADDRESS } else { 0 };
        let compared = by_address | BY_PROTOCOL | BY_PORT;
        let filter = attribute(FILTER | NESTED, &attribute(2, &compared.to_ne_bytes()));
        let mut found = Vec::new();
        ask(&netlink, &message(GET, LIST, family, &[answered, filter].concat()), |said| {
            found.extend(asked(netlink::attributes(said), (address, port)).map(<[u8]>::to_vec));
        })?;
        for tuple in found {
            let question = message(DELETE, ACKNOWLEDGE, family, &attribute(ASKED | NESTED, &tuple));
            let forgotten = ask(&netlink, &question, |_| {});
            match forgotten {
                // It has ended by itself.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                forgotten => forgotten?,
            }
        }
    }
    Ok(())
}
