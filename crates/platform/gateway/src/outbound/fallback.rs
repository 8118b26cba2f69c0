//! Reaches old servers and middleboxes that reject a ClientHello with a hybrid key share.
//!
//! A failed handshake is repeated once with a small ClientHello. An active attacker can force that, unless
//! `[tls] require_hybrid` turns it off.

use std::error::Error as StdError;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long the fallback is tried first once it has worked. Some servers fail only by a timeout.
const FALLBACK_TIME: Duration = Duration::from_secs(600);

/// A way to connect to one server, with its variant that sends a small ClientHello.
#[derive(Clone, Debug)]
pub(super) struct WithFallback<T> {
    pub(super) preferred: T,
    small_hello: Option<T>,
    fell_back_at: Arc<Mutex<Option<Instant>>>,
}

impl<T> WithFallback<T> {
    pub(super) fn new(preferred: T, small_hello: Option<T>) -> Self {
        Self { preferred, small_hello, fell_back_at: Arc::default() }
    }

    pub(super) fn try_map<U, E>(self, convert: impl Fn(T) -> Result<U, E>) -> Result<WithFallback<U>, E> {
        Ok(WithFallback::new(convert(self.preferred)?, self.small_hello.map(convert).transpose()?))
    }

    /// The variant to try first, and the one to try if its handshake fails.
    pub(super) fn choose(&self) -> (&T, Option<&T>) {
        let has_fallen_back = self.fell_back_at.lock().is_some_and(|at| at.elapsed() < FALLBACK_TIME);
        match &self.small_hello {
            Some(small_hello) if has_fallen_back => (small_hello, None),
            small_hello => (&self.preferred, small_hello.as_ref()),
        }
    }

    /// Call this when the second attempt has connected.
    pub(super) fn record_fallback(&self, server: &str) {
        tracing::warn!(server, "the server rejected a post-quantum TLS handshake, and accepted a classical one");
        *self.fell_back_at.lock() = Some(Instant::now());
    }
}

/// Whether a connection may have failed because of the ClientHello's size: the peer aborted the handshake, or never answered.
pub(super) fn may_be_rejected_hello(error: &(dyn StdError + 'static)) -> bool {
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return matches!(error, rustls::Error::AlertReceived(_) | rustls::Error::InvalidMessage(_));
    }
    let Some(error) = error.downcast_ref::<io::Error>() else {
        return error.source().is_some_and(may_be_rejected_hello);
    };

    let is_cut_off = matches!(
        error.kind(),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::TimedOut
    );
    // `source` would skip the error that an `io::Error` wraps.
    is_cut_off || error.get_ref().is_some_and(|inner| may_be_rejected_hello(inner))
}
