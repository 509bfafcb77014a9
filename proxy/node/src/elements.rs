//! Elements of sets and maps, straight to the kernel.
//!
//! nft takes 10 to 20 ms to start and end, and 20 µs for each element that it reads. Rules need it; elements are plain bytes, and
//! all that a change of endpoints is made of.
//!
//! Source: `nf_tables.h`.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use nix::sys::socket::SockProtocol;
use proxy_core::element::{Front, Key, Value};
use proxy_core::node::Family;
use proxy_core::observed::Protocol;
use proxy_core::transaction::{Command, Transaction};

use crate::netlink::{self, NESTED, REQUEST, message, put_attribute};

/// `NFNL_SUBSYS_NFTABLES`, and with it `NFT_MSG_NEWSETELEM` and `NFT_MSG_DELSETELEM`.
const NFTABLES: u16 = 10;
const ADD: u16 = NFTABLES << 8 | 12;
const DELETE: u16 = NFTABLES << 8 | 14;
/// `NFTA_SET_ELEM_LIST_TABLE`, `_SET`, `_ELEMENTS`; `NFTA_LIST_ELEM`.
const TABLE: u16 = 1;
const SET: u16 = 2;
const ELEMENTS: u16 = 3 | NESTED;
const ELEMENT: u16 = 1 | NESTED;
/// `NFTA_SET_ELEM_KEY`, `_DATA`, `_KEY_END`; `NFTA_DATA_VALUE`, `_VERDICT`; `NFTA_VERDICT_CODE`, `_CHAIN`.
const KEY: u16 = 1 | NESTED;
const DATA: u16 = 2 | NESTED;
const KEY_END: u16 = 10 | NESTED;
const VALUE: u16 = 1;
const VERDICT: u16 = 2 | NESTED;
const CODE: u16 = 1;
const CHAIN: u16 = 2;
/// `NF_DROP`, `NFT_JUMP`, `NFT_GOTO`.
const DROP: i32 = 0;
const JUMP: i32 = -3;
const GOTO: i32 = -4;
/// Elements in one message: an attribute holds 64 KiB, and an element has less than 512 bytes.
const TOGETHER_MAX: usize = 127;

/// The way to the kernel. It stays open: closing waits until the kernel has freed what was deleted.
#[derive(Default)]
pub(crate) struct Elements(Option<OwnedFd>);

impl Elements {
    /// Carries out, all or none, transactions that are about elements alone.
    pub(crate) fn apply(&mut self, transactions: &[Transaction]) -> io::Result<()> {
        let mut messages = Vec::new();
        for transaction in transactions {
            put_messages(&mut messages, transaction);
        }
        // One that heard a refusal may have more of them to tell, and isn't used again.
        let socket = self.0.take().map_or_else(|| netlink::open(SockProtocol::NetlinkNetFilter), Ok)?;
        netlink::commit(&socket, NFTABLES, &messages)?;
        self.0 = Some(socket);
        Ok(())
    }
}

fn put_messages(messages: &mut Vec<u8>, transaction: &Transaction) {
    // `NFPROTO_IPV4`, `NFPROTO_IPV6`.
    let family = if transaction.family() == Family::V4 { 2 } else { 10 };
    let all: Vec<_> = transaction.commands().iter().filter_map(Command::element).collect();
    let what = |(key, value): &(&Key, Option<&Value>)| (if value.is_some() { ADD } else { DELETE }, key.set());
    let mut attributes = Vec::new();
    for some in all.chunk_by(|a, b| what(a) == what(b)).flat_map(|alike| alike.chunks(TOGETHER_MAX)) {
        let (kind, set) = what(&some[0]);
        attributes.clear();
        put_text(&mut attributes, TABLE, "keelson");
        put_text(&mut attributes, SET, set);
        put_attribute(&mut attributes, ELEMENTS, |bytes| {
            for (key, value) in some {
                put_attribute(bytes, ELEMENT, |bytes| put_element(bytes, key, *value));
            }
        });
        messages.extend(message(kind, REQUEST, family, &attributes));
    }
}

fn put_text(bytes: &mut Vec<u8>, kind: u16, text: impl Display) {
    // Writing to memory can't fail.
    put_attribute(bytes, kind, |bytes| drop(write!(bytes, "{text}\0")));
}

fn put_element(bytes: &mut Vec<u8>, key: &Key, value: Option<&Value>) {
    put_value(bytes, KEY, |fields| match *key {
        Key::ClusterIp(address) => fields.address(address),
        Key::Refused(front)
        | Key::Masqueraded(front)
        | Key::Local(front)
        | Key::Walled(front)
        | Key::Affine(front)
        | Key::Period(front)
        | Key::Service(_, front) => fields.front(front),
        Key::Allowed(front, range) => fields.front(front).address(range.first()),
        Key::Endpoint(_, front, number) | Key::Tag(_, front, number) => fields.front(front).number(number),
        Key::Tagged(_, front, tag) => fields.front(front).number(tag.0),
    });
    if let Key::Allowed(front, range) = *key
        && let Some(last) = range.nth((1 << range.host_bits()) - 1)
    {
        put_value(bytes, KEY_END, |fields| fields.front(front).address(last));
    }
    match value {
        None | Some(Value::Member) => {}
        Some(Value::Pick(chain)) => put_verdict(bytes, GOTO, Some(chain)),
        Some(Value::Remember(chain)) => put_verdict(bytes, JUMP, Some(chain)),
        Some(Value::Drop) => put_verdict(bytes, DROP, None),
        Some(Value::Endpoint((address, port))) => put_value(bytes, DATA, |fields| fields.address(*address).port(*port)),
        Some(Value::Tag(tag)) => put_value(bytes, DATA, |fields| fields.number(tag.0)),
    }
}

fn put_value(bytes: &mut Vec<u8>, kind: u16, write: impl FnOnce(Fields<'_>) -> Fields<'_>) {
    put_attribute(bytes, kind, |bytes| {
        put_attribute(bytes, VALUE, |bytes| {
            write(Fields(bytes));
        });
    });
}

fn put_verdict(bytes: &mut Vec<u8>, code: i32, chain: Option<&dyn Display>) {
    put_attribute(bytes, DATA, |bytes| {
        put_attribute(bytes, VERDICT, |bytes| {
            put_attribute(bytes, CODE, |bytes| bytes.extend_from_slice(&code.to_be_bytes()));
            if let Some(chain) = chain {
                put_text(bytes, CHAIN, chain);
            }
        });
    });
}

/// Values side by side, as the kernel's registers hold them: each filled up to four bytes.
struct Fields<'a>(&'a mut Vec<u8>);

impl Fields<'_> {
    fn and(self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    fn front(self, Front { address, protocol, port }: Front) -> Self {
        address.into_iter().fold(self, Self::address).protocol(protocol).port(port)
    }

    fn number(self, number: u32) -> Self {
        self.and(&number.to_ne_bytes())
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
