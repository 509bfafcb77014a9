//! From a client's message to its reply, or to what other servers must be asked first.
//!
//! Invariants
//!   A1  What isn't a query is never answered: two servers can't keep each other busy.
//!   A2  A reply is never longer than the client takes; what was left out is said (TC).
//!   A3  What another server says counts only if it repeats the number and the question it was asked.
//! Checked by: reply/tests.rs.

use hickory_proto::op::{Edns, MessageType, Metadata, OpCode, Query};
pub use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder};

use super::zone::{Found, Wanted, Zone};

#[cfg(test)]
mod tests;

/// Bytes of a reply by UDP to who says nothing of what he takes. Source: RFC 1035 section 4.2.1.
const UDP_BYTES: u16 = 512;
/// Bytes that fit into one packet on any network, whatever the client takes. Source: DNS flag day 2020.
const UDP_BYTES_MAX: u16 = 1232;
/// Bytes of a message's header.
const HEADER_BYTES: usize = 12;
/// Of the shortest record of the zone: a pointer to its name, type, class, time and length, and an address of IPv4.
const RECORD_BYTES_MIN: usize = 16;

/// By what a message came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// Replies have to be short.
    Udp,
    /// They needn't.
    Tcp,
}

/// What to do about a message.
#[derive(Debug)]
pub enum Outcome {
    /// Send this back.
    Reply(Vec<u8>),
    /// Ask other servers, then send back what comes of it.
    Ask(Box<Ask>),
    /// Nothing: it isn't a query.
    Ignore,
}

/// Whom the reply is for.
#[derive(Debug, Clone)]
struct Client {
    metadata: Metadata,
    query: Query,
    /// Whether he speaks EDNS, and wants signatures.
    edns: Option<bool>,
    bytes_max: u16,
}

/// A question for other servers.
#[derive(Debug, Clone)]
pub struct Ask {
    client: Client,
    /// Aliases that lead from the client's question to this one.
    aliases: Vec<Record>,
    question: Question,
}

/// What is asked; the same for all who want to know the same.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Question {
    name: Name,
    kind: RecordType,
    class: DNSClass,
    /// Whether signatures are wanted, and whether unchecked answers are.
    flags: (bool, bool),
}

/// Answers a message out of the zone, or says whom to ask.
pub fn respond(zone: &Zone, message: &[u8], transport: Transport) -> Outcome {
    // A1: the bit that tells replies from queries.
    if message.len() < HEADER_BYTES || message[2] & 0x80 != 0 {
        return Outcome::Ignore;
    }
    let Ok(mut message) = Message::from_vec(message) else {
        let id = u16::from_be_bytes([message[0], message[1]]);
        return encoded(&Message::error_msg(id, OpCode::Query, ResponseCode::FormErr), UDP_BYTES);
    };
    let metadata = Metadata::response_from_request(&message.metadata);
    let refuse = |code| encoded(&Message::error_msg(metadata.id, metadata.op_code, code), UDP_BYTES);
    if metadata.op_code != OpCode::Query {
        return refuse(ResponseCode::NotImp);
    }
    let (Some(query), true) = (message.queries.pop(), message.queries.is_empty()) else {
        return refuse(ResponseCode::FormErr);
    };
    let edns = message.edns.as_ref();
    let bytes_max = match transport {
        Transport::Tcp => u16::MAX,
        Transport::Udp => edns.map_or(UDP_BYTES, |edns| edns.max_payload().clamp(UDP_BYTES, UDP_BYTES_MAX)),
    };
    let client = Client { metadata, query, edns: edns.map(|edns| edns.flags().dnssec_ok), bytes_max };
    if edns.is_some_and(|edns| edns.version() != 0) {
        return client.reply(ResponseCode::BADVERS, |_| {});
    }
    client.answer(zone)
}

fn encoded(message: &Message, bytes_max: u16) -> Outcome {
    encode(message, bytes_max).map_or(Outcome::Ignore, Outcome::Reply)
}

/// A2. `None` can't happen to a message made of records that were decoded or checked.
fn encode(message: &Message, bytes_max: u16) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(usize::from(UDP_BYTES));
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(bytes_max);
    message.emit(&mut encoder).ok()?;
    Some(bytes)
}

impl Client {
    fn answer(self, zone: &Zone) -> Outcome {
        let (name, kind) = (self.query.name(), self.query.query_type());
        // More than fit, so that the reply says that it is cut (A2).
        let wanted = Wanted { most: usize::from(self.bytes_max) / RECORD_BYTES_MIN + 1, from: self.metadata.id.into() };
        let found =
            if self.query.query_class() == DNSClass::IN { zone.find(name, kind, wanted) } else { Found::Elsewhere };
        let negative = |code| {
            self.reply(code, |message| {
                message.metadata.authoritative = true;
                message.authorities.extend(zone.authority());
            })
        };
        match found {
            Found::Records(mut records, more) => self.reply(ResponseCode::NoError, |message| {
                // Clients take the first: each gets another one, by the number that it drew.
                if records.iter().all(|record| record.record_type() == kind) && !records.is_empty() {
                    let turn = usize::from(self.metadata.id) % records.len();
                    records.rotate_left(turn);
                }
                message.metadata.authoritative = true;
                message.answers = records;
                message.additionals = more;
            }),
            Found::NoData => negative(ResponseCode::NoError),
            Found::NoName => negative(ResponseCode::NXDomain),
            Found::Alias(aliases, target) => self.ask(aliases, target),
            Found::Elsewhere => {
                let name = name.clone();
                self.ask(Vec::new(), name)
            }
        }
    }

    fn ask(self, aliases: Vec<Record>, mut name: Name) -> Outcome {
        // So that all ways to write it are one question.
        name = name.to_lowercase();
        let flags = (self.edns == Some(true), self.metadata.checking_disabled);
        let question = Question { name, kind: self.query.query_type(), class: self.query.query_class(), flags };
        Outcome::Ask(Box::new(Ask { client: self, aliases, question }))
    }

    /// A message for him with this code, and what `fill` puts into it.
    fn reply(&self, code: ResponseCode, fill: impl FnOnce(&mut Message)) -> Outcome {
        let mut message = Message::response(self.metadata.id, self.metadata.op_code);
        message.metadata = self.metadata;
        message.metadata.recursion_available = true;
        message.metadata.response_code = code;
        message.queries.push(self.query.clone());
        message.edns = self.edns.map(edns);
        fill(&mut message);
        encoded(&message, self.bytes_max)
    }
}

fn edns(signatures: bool) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(UDP_BYTES_MAX).set_dnssec_ok(signatures);
    edns
}

impl Ask {
    /// What is asked.
    pub fn question(&self) -> &Question {
        &self.question
    }

    /// The message for another server, under a number that nobody can guess.
    pub fn message(&self, id: u16) -> Option<Vec<u8>> {
        let (signatures, unchecked) = self.question.flags;
        let mut message = Message::new(id, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.metadata.checking_disabled = unchecked;
        let mut query = Query::query(self.question.name.clone(), self.question.kind);
        query.set_query_class(self.question.class);
        message.queries.push(query);
        message.edns = Some(edns(signatures));
        encode(&message, UDP_BYTES)
    }

    /// Reads what another server sent; `None` if it isn't the answer to message `id` (A3).
    pub fn read(&self, id: u16, bytes: &[u8]) -> Option<Message> {
        let message = Message::from_vec(bytes).ok()?;
        let answers = |query: &Query| {
            let question = &self.question;
            (query.name(), query.query_type(), query.query_class()) == (&question.name, question.kind, question.class)
        };
        let fits = message.metadata.message_type == MessageType::Response
            && message.metadata.id == id
            && matches!(message.queries.as_slice(), [query] if answers(query));
        fits.then_some(message)
    }

    /// The client's reply, made of what another server said so many seconds ago.
    pub fn reply(&self, said: Message, seconds: u32) -> Option<Vec<u8>> {
        let aged = |mut records: Vec<Record>| {
            records.iter_mut().for_each(|record| record.ttl = record.ttl.saturating_sub(seconds));
            records
        };
        let outcome = self.client.reply(said.metadata.response_code, |message| {
            message.metadata.truncation = said.metadata.truncation;
            message.metadata.authentic_data = said.metadata.authentic_data;
            message.answers = [self.aliases.clone(), aged(said.answers)].concat();
            message.authorities = aged(said.authorities);
            message.additionals = aged(said.additionals);
        });
        outcome.bytes()
    }

    /// The client's reply if nobody knows.
    pub fn failed(&self) -> Option<Vec<u8>> {
        self.client.reply(ResponseCode::ServFail, |_| {}).bytes()
    }
}

impl Outcome {
    fn bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::Reply(bytes) => Some(bytes),
            Self::Ask(_) | Self::Ignore => None,
        }
    }
}
