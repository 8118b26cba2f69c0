//! Connection limits for the issuing service, so that idle clients cannot lock others out.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;

/// Connections at once; others wait.
const CONNECTIONS_MAX: usize = 512;
/// Maximum connections per IP address; further ones are closed.
pub(super) const PER_SOURCE_MAX: usize = 16;
/// Maximum lifetime of a connection: long enough for a welcome bundle with years of rosters.
const LIFE: Duration = Duration::from_secs(120);

pub(super) struct ConnectionLimitListener {
    listener: TcpListener,
    connection_permits: Arc<Semaphore>,
    sources: ConnectionsPerAddress,
}

#[derive(Clone, Default)]
struct ConnectionsPerAddress(Arc<Mutex<BTreeMap<IpAddr, usize>>>);

/// A connection whose I/O fails once its lifetime is over.
pub(super) struct DeadlineConnection {
    stream: TcpStream,
    deadline: Pin<Box<Sleep>>,
    _counted: ConnectionCountGuard,
    _place: OwnedSemaphorePermit,
}

/// One connection counted against its address until dropped.
struct ConnectionCountGuard(ConnectionsPerAddress, IpAddr);

impl ConnectionLimitListener {
    pub(super) async fn listen(address: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        Ok(Self { listener, connection_permits: places, sources: ConnectionsPerAddress::default() })
    }
}

impl Listener for ConnectionLimitListener {
    type Io = DeadlineConnection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (DeadlineConnection, SocketAddr) {
        loop {
            // The semaphore is never closed, so this cannot fail.
            let Ok(place) = self.connection_permits.clone().acquire_owned().await else {
                return std::future::pending().await;
            };
            let (stream, from) = Listener::accept(&mut self.listener).await;
            if let Some(counted) = self.sources.try_add_connection(from.ip()) {
                let end = Box::pin(tokio::time::sleep(LIFE));
                return (DeadlineConnection { stream, deadline: end, _counted: counted, _place: place }, from);
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl ConnectionsPerAddress {
    fn try_add_connection(&self, source: IpAddr) -> Option<ConnectionCountGuard> {
        let mut sources = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = sources.entry(source).or_default();
        if *count >= PER_SOURCE_MAX {
            return None;
        }
        *count += 1;
        Some(ConnectionCountGuard(self.clone(), source))
    }
}

impl Drop for ConnectionCountGuard {
    fn drop(&mut self) {
        let mut sources = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = sources.get_mut(&self.1) {
            *count -= 1;
            if *count == 0 {
                sources.remove(&self.1);
            }
        }
    }
}

impl DeadlineConnection {
    /// Returns the stream, or an error once the connection's deadline has passed.
    fn stream_unless_expired(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        match self.deadline.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::ErrorKind::TimedOut.into()),
            Poll::Pending => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl AsyncRead for DeadlineConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_expired(cx)?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for DeadlineConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream_unless_expired(cx)?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_expired(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_expired(cx)?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn one_address_gets_only_its_share() {
        let mut callers = ConnectionLimitListener::listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = callers.local_addr().unwrap();
        let mut silent = Vec::new();
        for _ in 0..PER_SOURCE_MAX {
            let client = TcpStream::connect(address).await.unwrap();
            silent.push((client, callers.accept().await));
        }
        let mut surplus = TcpStream::connect(address).await.unwrap();
        let closed = tokio::select! {
            _ = callers.accept() => false,
            read = surplus.read_u8() => read.is_err(),
        };
        assert!(closed);
        silent.pop();
        let _next = TcpStream::connect(address).await.unwrap();
        callers.accept().await;
    }
}
