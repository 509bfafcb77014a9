//! What peers say to each other, on its way: a length, then the bytes of `store_core::peers`.

use std::io::IoSlice;

use bytes::{Buf as _, BytesMut};
use store_core::peers::{Frame, Greeting, Reception, Written};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Larger than any message: entries come in batches of a MiB or alone, and a request is a few MiB at most.
const FRAME_BYTES_MAX: usize = 64 << 20;
/// Space that is made for what was announced, before it comes.
const SPACE_BYTES_MAX: usize = 1 << 20;
/// Frames are read so much at a time.
const READ_BYTES: usize = 128 << 10;
/// A greeting names one URL.
const GREETING_BYTES_MAX: usize = 4096;

pub(super) fn wrong(what: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::InvalidData, what)
}

/// Sends frames that gathered, without copying what is large in them.
pub(crate) async fn write_gathered(
    stream: &mut (impl AsyncWrite + Unpin),
    written: &mut Written,
) -> std::io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = written.pieces().map(IoSlice::new).collect();
    let mut left = slices.as_mut_slice();
    while !left.is_empty() {
        match stream.write_vectored(left).await? {
            0 => return Err(std::io::ErrorKind::WriteZero.into()),
            sent => IoSlice::advance_slices(&mut left, sent),
        }
    }
    written.clear();
    stream.flush().await
}

/// Sends one frame.
pub(crate) async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), frame: Frame) -> std::io::Result<()> {
    let mut written = Written::default();
    written.add(frame).map_err(wrong)?;
    write_gathered(stream, &mut written).await
}

/// Reads one frame, and nothing behind it.
pub(crate) async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Frame> {
    Frame::decode(&read_bytes(stream, FRAME_BYTES_MAX).await?.into()).map_err(wrong)
}

/// Reads the next of many frames, and its length. `came` is what was read ahead: the same memory again and again, which so stays in the
/// processor's cache.
pub(crate) async fn next_frame(
    stream: &mut (impl AsyncRead + Unpin),
    came: &mut BytesMut,
) -> std::io::Result<(Frame, u64)> {
    fill(stream, came, size_of::<u32>()).await?;
    let length = within(came.get_u32(), FRAME_BYTES_MAX)?;
    fill(stream, came, length).await?;
    let bytes = came.split_to(length).freeze();
    if length > SPACE_BYTES_MAX {
        *came = BytesMut::from(&came[..]);
    }
    Ok((Frame::decode(&bytes).map_err(wrong)?, length as u64))
}

async fn fill(stream: &mut (impl AsyncRead + Unpin), came: &mut BytesMut, wanted: usize) -> std::io::Result<()> {
    while came.len() < wanted {
        came.reserve(if came.is_empty() { READ_BYTES } else { SPACE_BYTES_MAX.min(wanted - came.len()) });
        if stream.read_buf(came).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

fn within(length: u32, limit: usize) -> std::io::Result<usize> {
    let too_long = || wrong(format!("{length} bytes where at most {limit} are allowed"));
    Some(length as usize).filter(|length| *length <= limit).ok_or_else(too_long)
}

/// Says who dials, and what for.
pub(crate) async fn write_greeting(stream: &mut (impl AsyncWrite + Unpin), greeting: &Greeting) -> std::io::Result<()> {
    write_bytes(stream, &greeting.encode()).await?;
    stream.flush().await
}

/// Reads who dials.
pub(crate) async fn read_greeting(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Greeting> {
    Greeting::decode(&read_bytes(stream, GREETING_BYTES_MAX).await?).map_err(wrong)
}

/// Answers a greeting.
pub(crate) async fn write_reception(
    stream: &mut (impl AsyncWrite + Unpin),
    reception: Reception,
) -> std::io::Result<()> {
    stream.write_u8(reception.encode()).await?;
    stream.flush().await
}

/// Reads how a greeting was answered.
pub(crate) async fn read_reception(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Reception> {
    Reception::decode(stream.read_u8().await?).map_err(wrong)
}

/// A length and the bytes.
pub(crate) async fn write_bytes(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> std::io::Result<()> {
    stream.write_u32(u32::try_from(bytes.len()).map_err(wrong)?).await?;
    stream.write_all(bytes).await
}

/// Bytes behind their length, which is at most `limit`.
pub(crate) async fn read_bytes(stream: &mut (impl AsyncRead + Unpin), limit: usize) -> std::io::Result<Vec<u8>> {
    let length = within(stream.read_u32().await?, limit)?;
    read_exactly(stream, length).await
}

/// So many bytes.
pub(crate) async fn read_exactly(stream: &mut (impl AsyncRead + Unpin), length: usize) -> std::io::Result<Vec<u8>> {
    // Beyond this, space grows with what really comes, not with what was announced.
    let mut bytes = Vec::with_capacity(length.min(SPACE_BYTES_MAX));
    stream.take(length as u64).read_to_end(&mut bytes).await?;
    if bytes.len() < length { Err(std::io::ErrorKind::UnexpectedEof.into()) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests;
