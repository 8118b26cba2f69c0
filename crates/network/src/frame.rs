//! Framing of the stream protocols: length u32 big-endian (of what follows), kind u8, payload.

use std::io;
use std::time::Duration;

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::limits::FRAME_BYTES_MAX;
use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use minicbor::{Decode, Encode};

use super::messages::RequestRejection;

/// A peer that is silent for this long counts as stalled.
pub(crate) const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// Payload size of the data frames that we send.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

const KIND_END: u8 = 0;
const KIND_DATA: u8 = 1;
const KIND_REFUSED: u8 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// End of the stream in this direction.
    End,
    /// A message or a piece of one.
    Data(Vec<u8>),
    /// End of the stream, with a reason.
    Refused(RequestRejection),
}

/// Reads one frame of at most [`FRAME_BYTES_MAX`] payload bytes; the limit is checked before allocating.
pub(crate) async fn read<R: AsyncRead + Unpin>(stream: &mut R) -> Result<Frame, FrameError> {
    let reading = async {
        let (kind, length) = read_kind_and_length(stream).await?;
        read_payload(stream, kind, length).await
    };
    within(FRAME_TIMEOUT, reading).await
}

/// The kind of a frame and the length of its payload.
async fn read_kind_and_length<R: AsyncRead + Unpin>(stream: &mut R) -> Result<(u8, usize), FrameError> {
    let mut head = [0; 5];
    stream.read_exact(&mut head).await?;
    let [a, b, c, d, kind] = head;
    let announced = u32::from_be_bytes([a, b, c, d]) as usize;
    let length = announced.checked_sub(1).ok_or(FrameError::Empty)?;
    if length > FRAME_BYTES_MAX {
        return Err(FrameError::TooLarge { length });
    }
    Ok((kind, length))
}

async fn read_payload<R: AsyncRead + Unpin>(stream: &mut R, kind: u8, length: usize) -> Result<Frame, FrameError> {
    // Grow as data arrives, so that a peer cannot force a large allocation just by announcing it.
    let mut payload = Vec::new();
    stream.take(length as u64).read_to_end(&mut payload).await?;
    if payload.len() != length {
        return Err(FrameError::Io(io::ErrorKind::UnexpectedEof.into()));
    }

    match kind {
        KIND_END if payload.is_empty() => Ok(Frame::End),
        KIND_DATA => Ok(Frame::Data(payload)),
        KIND_REFUSED => Ok(Frame::Refused(codec::decode(&payload, FRAME_BYTES_MAX)?)),
        _ => Err(FrameError::Kind { kind }),
    }
}

/// Reads a frame that must be one message.
pub(crate) async fn read_message<R, T>(stream: &mut R) -> Result<T, FrameError>
where
    R: AsyncRead + Unpin,
    T: Encode<()> + for<'b> Decode<'b, ()>,
{
    match read(stream).await? {
        Frame::Data(payload) => Ok(codec::decode(&payload, FRAME_BYTES_MAX)?),
        Frame::Refused(refusal) => Err(FrameError::Refused(refusal)),
        Frame::End => Err(FrameError::Empty),
    }
}

pub(crate) async fn write<W: AsyncWrite + Unpin>(stream: &mut W, frame: &Frame) -> Result<(), FrameError> {
    match frame {
        Frame::End => write_frame_unflushed(stream, KIND_END, &[]).await?,
        Frame::Data(payload) => write_frame_unflushed(stream, KIND_DATA, payload).await?,
        Frame::Refused(reason) => write_frame_unflushed(stream, KIND_REFUSED, &codec::encode(reason)).await?,
    }
    flush(stream).await
}

pub(crate) async fn write_message<W, T>(stream: &mut W, message: &T) -> Result<(), FrameError>
where
    W: AsyncWrite + Unpin,
    T: Encode<()>,
{
    write_message_unflushed(stream, message).await?;
    flush(stream).await
}

/// Writes bytes as data frames of [`CHUNK_BYTES`].
pub(crate) async fn write_data_frames<W: AsyncWrite + Unpin>(stream: &mut W, bytes: &[u8]) -> Result<(), FrameError> {
    write_bytes_unflushed(stream, bytes).await?;
    flush(stream).await
}

/// Like [`write_message`] but without a flush, for batching small messages in a buffered writer.
pub(crate) async fn write_message_unflushed<W, T>(stream: &mut W, message: &T) -> Result<(), FrameError>
where
    W: AsyncWrite + Unpin,
    T: Encode<()>,
{
    write_frame_unflushed(stream, KIND_DATA, &codec::encode(message)).await
}

/// [`write_data_frames`] without a flush.
pub(crate) async fn write_bytes_unflushed<W: AsyncWrite + Unpin>(
    stream: &mut W,
    bytes: &[u8],
) -> Result<(), FrameError> {
    for chunk in bytes.chunks(CHUNK_BYTES) {
        write_frame_unflushed(stream, KIND_DATA, chunk).await?;
    }
    Ok(())
}

async fn flush<W: AsyncWrite + Unpin>(stream: &mut W) -> Result<(), FrameError> {
    within(FRAME_TIMEOUT, stream.flush()).await
}

async fn write_frame_unflushed<W: AsyncWrite + Unpin>(
    stream: &mut W,
    kind: u8,
    payload: &[u8],
) -> Result<(), FrameError> {
    if payload.len() > FRAME_BYTES_MAX {
        return Err(FrameError::TooLarge { length: payload.len() });
    }

    let announced = (payload.len() as u32 + 1).to_be_bytes();
    let sending = async {
        stream.write_all(&announced).await?;
        stream.write_all(&[kind]).await?;
        stream.write_all(payload).await
    };
    within(FRAME_TIMEOUT, sending).await
}

/// Reads `length` bytes from data frames. The caller must have checked `length` against a limit.
pub(crate) async fn read_bytes<R: AsyncRead + Unpin>(stream: &mut R, length: u64) -> Result<Vec<u8>, FrameError> {
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < length {
        match read(stream).await? {
            Frame::Data(chunk) if chunk.is_empty() => return Err(FrameError::Empty),
            Frame::Data(chunk) => bytes.extend_from_slice(&chunk),
            Frame::Refused(refusal) => return Err(FrameError::Refused(refusal)),
            Frame::End => return Err(FrameError::Io(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    if bytes.len() as u64 == length { Ok(bytes) } else { Err(FrameError::TooLarge { length: bytes.len() }) }
}

/// Fills `buffer` directly from data frames. The last frame must end exactly at the end of the buffer.
pub(crate) async fn fill_buffer_from_data_frames<R: AsyncRead + Unpin>(
    stream: &mut R,
    mut buffer: &mut [u8],
) -> Result<(), FrameError> {
    while !buffer.is_empty() {
        let length = within(FRAME_TIMEOUT, read_one_data_frame(stream, buffer)).await?;
        buffer = buffer.split_at_mut(length).1;
    }
    Ok(())
}

/// Reads one data frame into the start of a buffer, and returns its length.
async fn read_one_data_frame<R: AsyncRead + Unpin>(stream: &mut R, buffer: &mut [u8]) -> Result<usize, FrameError> {
    let (kind, length) = read_kind_and_length(stream).await?;
    if kind != KIND_DATA || length == 0 {
        return Err(match read_payload(stream, kind, length).await? {
            Frame::Refused(refusal) => FrameError::Refused(refusal),
            Frame::End | Frame::Data(_) => FrameError::Empty,
        });
    }

    stream.read_exact(buffer.get_mut(..length).ok_or(FrameError::TooLarge { length })?).await?;
    Ok(length)
}

/// Fails with [`FrameError::Stalled`] if an exchange takes longer than `limit`.
pub(crate) async fn within<T>(
    limit: Duration,
    exchange: impl Future<Output = Result<T, impl Into<FrameError>>>,
) -> Result<T, FrameError> {
    tokio::time::timeout(limit, exchange).await.map_err(|_| FrameError::Stalled)?.map_err(Into::into)
}

/// An error while reading or writing frames.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The connection failed or the stream was closed.
    #[error("the stream failed")]
    Io(#[from] io::Error),
    /// The frame exceeds the size limit.
    #[error("a frame of {length} bytes is too large")]
    TooLarge {
        /// Payload bytes.
        length: usize,
    },
    /// The stream ended where a message was expected.
    #[error("expected a message, got an empty frame")]
    Empty,
    #[error("unknown frame kind {kind}")]
    Kind {
        /// The received kind byte.
        kind: u8,
    },
    /// The payload does not decode as the expected message.
    #[error("malformed message")]
    Malformed(#[from] CodecError),
    /// No data within the frame timeout.
    #[error("the peer stalled")]
    Stalled,
    /// The peer refused the request.
    #[error(transparent)]
    Refused(RequestRejection),
}

#[cfg(test)]
#[path = "frame_tests.rs"]
mod tests;
