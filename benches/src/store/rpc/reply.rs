//! What has come of an answer, and its caller hasn't taken.
//!
//! Source: gRPC over HTTP/2, "Responses".

use store_http2::Event;

use super::Error;
use super::watching::Heard;

/// What gRPC's codes are called, from 0 on.
const CODES: [&str; 17] = [
    "Ok",
    "Cancelled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// What is made of an answer's data.
pub(super) enum Body {
    /// The bytes of one message.
    Message(Vec<u8>),
    Watch(Box<Heard>),
}

pub(super) struct Reply {
    pub(super) body: Body,
    /// Any data has come.
    pub(super) has_begun: bool,
    /// How it has ended.
    pub(super) end: Option<Result<(), Error>>,
    /// `grpc-status` by its name, and `grpc-message`.
    code: Option<&'static str>,
    message: String,
}

impl Reply {
    pub(super) fn new(body: Body) -> Self {
        Self { body, has_begun: false, end: None, code: None, message: String::new() }
    }

    pub(super) fn take(&mut self, event: Event<'_>) {
        match event {
            _ if self.end.is_some() => {}
            Event::Field((b":status", status)) if status != b"200" => {
                self.end = Some(Err(Error::Unavailable(format!("HTTP {}", status.escape_ascii()))));
            }
            Event::Field((b"grpc-status", code)) => {
                let number = str::from_utf8(code).ok().and_then(|code| code.parse::<usize>().ok());
                self.code = Some(number.and_then(|number| CODES.get(number)).unwrap_or(&"Unknown"));
            }
            Event::Field((b"grpc-message", message)) => {
                self.message = percent_encoding::percent_decode(message).decode_utf8_lossy().into_owned();
            }
            Event::Field(_) => {}
            Event::Data(piece) => {
                self.has_begun = true;
                match &mut self.body {
                    Body::Message(bytes) => bytes.extend_from_slice(piece),
                    Body::Watch(heard) => self.end = heard.take(piece).err().map(Err),
                }
            }
            Event::End => {
                self.end = Some(match self.code {
                    None => Err(Error::Wrong("an answer without an end")),
                    Some("Ok") => Ok(()),
                    Some(code) => Err(Error::Refused(code, std::mem::take(&mut self.message))),
                });
            }
            Event::Reset(code) => self.end = Some(Err(Error::Unavailable(format!("reset with HTTP/2's code {code}")))),
        }
    }
}
