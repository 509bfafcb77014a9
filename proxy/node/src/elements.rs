//! Elements of sets and maps, straight to the kernel.
//!
//! nft takes 10 to 20 ms to start and end, and 20 µs for each element that it reads. Rules need it; elements are plain bytes, and
//! all that most changes are made of.
//!
//! Source: `nf_tables.h`.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use nix::sys::socket::SockProtocol;
use proxy_core::node::Family;
use proxy_core::observed::Protocol;
use proxy_core::ruleset::{Key, Verdict};
use proxy_core::transaction::{Command, Transaction};

use crate::netlink::{self, NESTED, REQUEST, attribute, message};

/// `NFNL_SUBSYS_NFTABLES`, and with it `NFT_MSG_NEWSETELEM` and `NFT_MSG_DELSETELEM`.
const NFTABLES: u16 = 10;
const ADD: u16 = NFTABLES << 8 | 12;
const DELETE: u16 = NFTABLES << 8 | 14;
/// `NFTA_SET_ELEM_LIST_TABLE`, `_SET`, `_ELEMENTS`; `NFTA_LIST_ELEM`.
const TABLE: u16 = 1;
const SET: u16 = 2;
const ELEMENTS: u16 = 3 | NESTED;
const ELEMENT: u16 = 1 | NESTED;
/// `NFTA_SET_ELEM_KEY`, `_DATA`; `NFTA_DATA_VALUE`, `_VERDICT`; `NFTA_VERDICT_CODE`, `_CHAIN`.
const KEY: u16 = 1 | NESTED;
const DATA: u16 = 2 | NESTED;
const VALUE: u16 = 1;
const VERDICT: u16 = 2 | NESTED;
const CODE: u16 = 1;
const CHAIN: u16 = 2;
/// `NF_DROP`, `NFT_GOTO`.
const DROP: i32 = 0;
const GOTO: i32 = -4;
/// Elements in one message: an attribute holds 64 KiB, and an element has less than 512 bytes.
const TOGETHER_MAX: usize = 127;

/// The way to the kernel. It stays open: closing waits until the kernel has freed what was deleted.
#[derive(Default)]
pub(crate) struct Elements(Option<OwnedFd>);

impl Elements {
    /// Carries out, all or none, transactions that are about elements alone.
    pub(crate) fn apply(&mut self, transactions: &[Transaction]) -> io::Result<()> {
        let messages: Vec<Vec<u8>> = transactions.iter().map(messages).collect();
        // One that heard a refusal may have more of them to tell, and isn't used again.
        let socket = self.0.take().map_or_else(|| netlink::open(SockProtocol::NetlinkNetFilter), Ok)?;
        netlink::commit(&socket, NFTABLES, &messages.concat())?;
        self.0 = Some(socket);
        Ok(())
    }
}

fn messages(transaction: &Transaction) -> Vec<u8> {
    // `NFPROTO_IPV4`, `NFPROTO_IPV6`.
    let family = if transaction.family() == Family::V4 { 2 } else { 10 };
    let all: Vec<_> = transaction.commands().iter().filter_map(Command::element).collect();
    let what = |(key, verdict): &(&Key, Option<&Verdict>)| (if verdict.is_some() { ADD } else { DELETE }, key.set());
    let mut messages = Vec::new();
    for some in all.chunk_by(|a, b| what(a) == what(b)).flat_map(|alike| alike.chunks(TOGETHER_MAX)) {
        let (kind, set) = what(&some[0]);
        let elements: Vec<Vec<u8>> = some.iter().map(|(key, verdict)| element(key, *verdict)).collect();
        let attributes = [text(TABLE, "keelson"), text(SET, set), attribute(ELEMENTS, &elements.concat())];
        messages.extend(message(kind, REQUEST, family, &attributes.concat()));
    }
    messages
}

fn text(kind: u16, text: &str) -> Vec<u8> {
    attribute(kind, &[text.as_bytes(), &[0]].concat())
}

fn element(key: &Key, verdict: Option<&Verdict>) -> Vec<u8> {
    let fields = Fields::default();
    let key = match *key {
        Key::ClusterIp(address) => fields.address(address),
        Key::Service(address, protocol, port) | Key::RefusedService(address, protocol, port) => {
            fields.address(address).protocol(protocol).port(port)
        }
        Key::NodePort(protocol, port) | Key::RefusedNodePort(protocol, port) => fields.protocol(protocol).port(port),
        Key::Endpoint(address, protocol, port, number) => {
            fields.address(address).protocol(protocol).port(port).and(&number.to_ne_bytes())
        }
    };
    let go_to =
        |chain: String| attribute(VERDICT, &[attribute(CODE, &GOTO.to_be_bytes()), text(CHAIN, &chain)].concat());
    let data = match verdict {
        None | Some(Verdict::Member) => None,
        Some(Verdict::Goto(chain)) => Some(go_to(chain.to_string())),
        Some(Verdict::Pick(chain)) => Some(go_to(chain.to_string())),
        Some(Verdict::Drop) => Some(attribute(VERDICT, &attribute(CODE, &DROP.to_be_bytes()))),
        Some(Verdict::Dnat(address, port)) => {
            Some(attribute(VALUE, &Fields::default().address(*address).port(*port).0))
        }
    };
    let data = data.map(|data| attribute(DATA, &data)).unwrap_or_default();
    attribute(ELEMENT, &[attribute(KEY, &attribute(VALUE, &key.0)), data].concat())
}

/// Values side by side, as the kernel's registers hold them: each filled up to four bytes.
#[derive(Default)]
struct Fields(Vec<u8>);

impl Fields {
    fn and(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    fn address(self, address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => self.and(&address.octets()),
            IpAddr::V6(address) => self.and(&address.octets()),
        }
    }

    fn protocol(self, protocol: Protocol) -> Self {
        self.and(match protocol {
            Protocol::Tcp => &[6],
            Protocol::Udp => &[17],
            Protocol::Sctp => &[132],
        })
    }

    fn port(self, port: u16) -> Self {
        self.and(&port.to_be_bytes())
    }
}
