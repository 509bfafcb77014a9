//! An answer on its way to a client who may never read it.
//!
//! HTTP/1.1 doesn't look at a body while its connection is full. So a task of the answer's own holds the text and its share of the budget, and
//! gives both up if it must (`admission` B3).

use axum::body::{Body, Bytes};
use futures::stream;
use tokio::sync::mpsc;

use crate::admission::Held;

/// HTTP takes a piece whole, however little the client reads.
const PIECE_BYTES_MAX: usize = 64 << 10;

/// The body for a text, which holds `held` until it is sent.
pub(super) fn body(text: Bytes, held: Option<Held>) -> Body {
    let Some(held) = held.filter(|_| text.len() > PIECE_BYTES_MAX) else { return text.into() };
    let ((sender, pieces), length) = (mpsc::channel(1), text.len());
    tokio::spawn(hand_over(text, held, sender));
    Body::from_stream(stream::try_unfold((pieces, length), |(mut pieces, left)| async move {
        if left == 0 {
            return Ok(None);
        }
        let piece: Bytes = pieces.recv().await.ok_or("the answer was broken off")?;
        let left = left - piece.len();
        Ok::<_, &str>(Some((piece, (pieces, left))))
    }))
}

async fn hand_over(text: Bytes, held: Held, sender: mpsc::Sender<Bytes>) {
    // Copies: a part would keep all of it.
    for piece in text.chunks(PIECE_BYTES_MAX).map(Bytes::copy_from_slice) {
        tokio::select! {
            biased;
            sent = sender.send(piece) => if sent.is_err() { return },
            () = held.overdue() => return,
        }
    }
}
