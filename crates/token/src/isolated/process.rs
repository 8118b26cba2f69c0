//! Starts the signer process and matches its responses to pending calls.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::wire::{
    Frame, OpenTokenRequest, OpenTokenResponse, SignerRequest, SignerResponse, SignerResult, encode, read_frame,
    write_frame,
};
use crate::error::KeyStoreError;
use crate::permits::Permits;
use crate::pin::Pin;
use crate::pkcs11::FailedTries;
use crate::settings::Pkcs11Config;

/// The signer is killed if a call takes longer. A network HSM needs 50 ms, but may need seconds after a restart.
const ANSWER_DEADLINE: Duration = Duration::from_secs(12);

/// The number of killed signers that have not exited yet. A process blocked in the kernel lingers until its device responds.
static ENDING: AtomicUsize = AtomicUsize::new(0);
/// No new signer is started while this many linger.
const ENDING_MAX: usize = 8;

/// A process with an open token. Dropping it ends the process.
pub(super) struct SignerProcess {
    socket: Mutex<UnixStream>,
    /// Acquired before the deadline starts, so that queueing for a slow token is not mistaken for a hang.
    permits: Permits,
    calls: Arc<PendingCalls>,
    number: AtomicU64,
}

/// The outcome of the previous login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LastLogin {
    /// The token accepted the PIN, or there was no login yet.
    #[default]
    Answered,
    /// The signer process crashed or hung, so the outcome is unknown.
    Unanswered,
}

#[derive(Debug)]
pub(super) enum SignerStartError {
    /// The token or module returned an error before the PIN was sent.
    Refused(KeyStoreError),
    /// The token or module returned an error after the PIN was sent.
    RefusedWithPin(KeyStoreError),
    /// The process ended or hung before it had the PIN.
    Lost,
    /// The process ended or hung after the PIN was sent, so the token may have counted a failed attempt.
    LostWithPin,
}

/// The process ended, or hung and was ended.
#[derive(Debug)]
pub(super) struct SignerLost;

/// State shared between callers and the thread that reads responses.
struct PendingCalls {
    /// `None` once it is killed.
    process: Mutex<Option<Child>>,
    /// Pending calls by request number; `None` once the process is gone.
    waiting: Mutex<Option<BTreeMap<u64, SyncSender<Frame>>>>,
}

impl SignerProcess {
    /// Starts a signer process and has it log in to the token.
    pub(super) fn start(
        config: &Pkcs11Config,
        pin: &Pin,
        last_login: LastLogin,
        command: fn() -> Command,
    ) -> Result<(Self, OpenTokenResponse), SignerStartError> {
        if ENDING.load(Ordering::Relaxed) >= ENDING_MAX {
            return Err(SignerStartError::Lost);
        }
        let cannot = |error: io::Error| {
            let said = format!("cannot start the PKCS#11 helper process: {error}");
            SignerStartError::Refused(KeyStoreError::Signer { said })
        };
        let (mut socket, theirs) = UnixStream::pair().map_err(cannot)?;
        let process =
            command().stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null()).spawn().map_err(cannot)?;
        let calls =
            Arc::new(PendingCalls { process: Mutex::new(Some(process)), waiting: Mutex::new(Some(BTreeMap::new())) });
        let opened = open(&mut socket, config, pin, last_login);
        let hearing = opened.and_then(|answer| {
            let hearing = socket.try_clone().map_err(cannot)?;
            hearing.set_read_timeout(None).map_err(cannot)?;
            let heard = calls.clone();
            let thread = std::thread::Builder::new().name("signer".into());
            thread.spawn(move || heard.dispatch_responses(hearing)).map_err(cannot)?;
            Ok(answer)
        });
        let opened = hearing.inspect_err(|_| calls.end())?;
        let permits = Permits::new(opened.calls);
        Ok((Self { socket: Mutex::new(socket), permits, calls, number: AtomicU64::new(1) }, opened))
    }

    pub(super) fn call(&self, request: SignerRequest<'_>) -> Result<Result<Frame, KeyStoreError>, SignerLost> {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let ready = encode(&SignerRequest { number, ..request }).and_then(|frame| Ok((frame, self.permits.take()?)));
        let (frame, _permit) = match ready {
            Ok(ready) => ready,
            Err(error) => return Ok(Err(error)),
        };
        let (sender, answer) = sync_channel(1);
        self.calls.waiting().as_mut().ok_or(SignerLost)?.insert(number, sender);
        let written = write_frame(&mut *self.socket.lock().unwrap_or_else(PoisonError::into_inner), &frame);
        let answer = written.ok().and_then(|()| answer.recv_timeout(ANSWER_DEADLINE).ok());
        let Some(answer) = answer else {
            // The signer crashed or timed out.
            self.calls.end();
            return Err(SignerLost);
        };
        Ok(content(&answer))
    }

    pub(super) fn has_ended(&self) -> bool {
        self.calls.waiting().is_none()
    }
}

impl Drop for SignerProcess {
    fn drop(&mut self) {
        self.calls.end();
    }
}

impl PendingCalls {
    /// Dispatches responses to their callers until the process is gone.
    fn dispatch_responses(&self, mut socket: UnixStream) {
        while let Ok(frame) = read_frame(&mut socket) {
            let Ok(SignerResponse { number, .. }) = minicbor::decode(&frame) else { break };
            let caller = self.waiting().as_mut().and_then(|waiting| waiting.remove(&number));
            // Sending fails only if the caller has timed out.
            let _ = caller.map(|caller| caller.send(frame));
        }
        self.end();
    }

    /// Ends the process without waiting for it: one that hangs in the kernel does not die.
    fn end(&self) {
        // Dropping the senders wakes every caller, and nobody calls this process again.
        *self.waiting() = None;
        let Some(mut process) = self.process.lock().unwrap_or_else(PoisonError::into_inner).take() else { return };
        // It may have ended by itself.
        let _ = process.kill();
        ENDING.fetch_add(1, Ordering::Relaxed);
        let reap = move || {
            match process.wait() {
                Ok(status) => tracing::debug!(%status, "the PKCS#11 helper process has exited"),
                Err(error) => tracing::warn!(%error, "cannot get the exit status of the PKCS#11 helper process"),
            }
            ENDING.fetch_sub(1, Ordering::Relaxed);
        };
        if let Err(error) = std::thread::Builder::new().name("signer-end".into()).spawn(reap) {
            ENDING.fetch_sub(1, Ordering::Relaxed);
            tracing::warn!(%error, "cannot start a thread to reap the PKCS#11 helper process");
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Option<BTreeMap<u64, SyncSender<Frame>>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends the token's configuration, then the PIN. If the previous login got no response, sends the PIN only if the token reports no
/// failed attempt.
fn open(
    socket: &mut UnixStream,
    config: &Pkcs11Config,
    pin: &Pin,
    last_login: LastLogin,
) -> Result<OpenTokenResponse, SignerStartError> {
    let lost = |_| SignerStartError::Lost;
    socket.set_read_timeout(Some(ANSWER_DEADLINE)).map_err(lost)?;
    socket.set_write_timeout(Some(ANSWER_DEADLINE)).map_err(lost)?;
    write_frame(socket, &encode(&OpenTokenRequest::from(config)).map_err(SignerStartError::Refused)?).map_err(lost)?;
    let tries = content(&read_frame(socket).map_err(lost)?).map_err(SignerStartError::Refused)?;
    let tries = minicbor::decode(&tries).map_err(|_| SignerStartError::Refused(garbled()))?;
    if (last_login, tries) == (LastLogin::Unanswered, FailedTries::Counted) {
        return Err(SignerStartError::Refused(KeyStoreError::LoginUnanswered));
    }
    write_frame(socket, pin.expose().as_bytes()).map_err(|_| SignerStartError::LostWithPin)?;
    let opened = content(&read_frame(socket).map_err(|_| SignerStartError::LostWithPin)?);
    minicbor::decode(&opened.map_err(SignerStartError::RefusedWithPin)?)
        .map_err(|_| SignerStartError::RefusedWithPin(garbled()))
}

fn content(frame: &Frame) -> Result<Frame, KeyStoreError> {
    match minicbor::decode::<SignerResponse<'_>>(frame) {
        Ok(SignerResponse { outcome: SignerResult::Done(content), .. }) => Ok(Frame::new(content.to_vec())),
        Ok(SignerResponse { outcome: SignerResult::Refused(refusal), .. }) => Err(refusal.into()),
        Err(_) => Err(garbled()),
    }
}

fn garbled() -> KeyStoreError {
    KeyStoreError::Signer { said: "the PKCS#11 helper process sent a malformed response".into() }
}
