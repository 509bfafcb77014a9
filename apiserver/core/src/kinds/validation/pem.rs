//! PEM as Go reads it: what is no whole block is a comment, and a block may have headers.
//!
//! Source: RFC 1421; the documentation of Go's `encoding/pem`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

pub(super) struct Block {
    pub(super) label: String,
    pub(super) has_headers: bool,
    pub(super) content: Vec<u8>,
}

pub(super) fn blocks(text: &str) -> Vec<Block> {
    ["\n", text].concat().split("\n-----BEGIN ").skip(1).filter_map(block).collect()
}

/// `text` begins with the label.
fn block(text: &str) -> Option<Block> {
    let (within, behind) = text.split_once("\n-----END ")?;
    let [label, closing] = [within, behind].map(|part| part.lines().next()?.trim_end().strip_suffix("-----"));
    let encoded = within.lines().skip(1).skip_while(|line| line.contains(':')).flat_map(str::split_ascii_whitespace);
    Some(Block {
        label: label.filter(|_| label == closing)?.to_owned(),
        has_headers: within.lines().nth(1).is_some_and(|line| line.contains(':')),
        content: STANDARD.decode(encoded.collect::<String>()).ok()?,
    })
}
