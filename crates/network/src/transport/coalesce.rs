//! Joins frames that are ready at the same time into one write.
//!
//! Yamux flushes after every frame of 16 KiB, which would cost a system call and a wake-up of the peer each. It also takes the next frame
//! while a flush is pending, so a flush can wait until no frame is left.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::io::BufWriter;
use futures::{AsyncRead, AsyncWrite};

/// A buffered stream that flushes only when nothing was written since the last attempt. No timer is involved: the task is woken at once.
pub(super) struct CoalescingStream<S> {
    stream: BufWriter<S>,
    is_written: bool,
}

impl<S: AsyncWrite> CoalescingStream<S> {
    pub(super) fn new(stream: S, buffer_bytes: usize) -> Self {
        Self { stream: BufWriter::with_capacity(buffer_bytes, stream), is_written: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        // A write that waits for the peer must not make the task spin.
        self.is_written = poll.is_ready();
        poll
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.is_written) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::{AsyncWriteExt, FutureExt};

    use super::*;

    #[tokio::test]
    async fn frames_wait_for_each_other_and_the_last_one_is_sent() {
        let mut stream = CoalescingStream::new(Vec::new(), 16);
        for frame in [b"one", b"two"] {
            stream.write_all(frame).await.unwrap();
            assert!(stream.flush().now_or_never().is_none());
        }
        assert!(stream.stream.get_ref().is_empty());
        stream.write_all(b"three").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.stream.get_ref(), b"onetwothree");
    }
}
