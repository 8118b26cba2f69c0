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
    next_request_number: AtomicU64,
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
    /// Starts the signer, a child process that talks to the hardware token so that a faulty driver cannot crash the
    /// hub, and has it log in with `pin`. Returns the signer and what it reports about the token.
    ///
    /// `last_login` says whether the previous signer was lost during a login. That matters because a few wrong PINs
    /// lock the token.
    pub(super) fn spawn_and_log_in(
        config: &Pkcs11Config,
        pin: &Pin,
        last_login: LastLogin,
        command: fn() -> Command,
    ) -> Result<(Self, OpenTokenResponse), SignerStartError> {
        // `ENDING` counts the killed signers that linger because their device hangs. Do not pile up more of them.
        if ENDING.load(Ordering::Relaxed) >= ENDING_MAX {
            return Err(SignerStartError::Lost);
        }

        // The child's standard input is its end of the socket, and carries both requests and responses.
        let (mut socket, child_socket) = UnixStream::pair().map_err(spawn_failure_to_error)?;
        let child_stdin = Stdio::from(OwnedFd::from(child_socket));
        let process = command().stdin(child_stdin).stdout(Stdio::null()).spawn().map_err(spawn_failure_to_error)?;
        let calls =
            Arc::new(PendingCalls { process: Mutex::new(Some(process)), waiting: Mutex::new(Some(BTreeMap::new())) });

        // Log in, and then start the thread that hands each response to its caller. Dropping a `Child` leaves it
        // running, so each failure from here on has to kill it.
        let response = open_token(&mut socket, config, pin, last_login).inspect_err(|_| calls.kill_process())?;
        if let Err(error) = spawn_response_reader(&socket, &calls) {
            calls.kill_process();
            return Err(spawn_failure_to_error(error));
        }

        // The signer has told us how many calls it can serve at once.
        let permits = Permits::new(response.calls);
        Ok((Self { socket: Mutex::new(socket), permits, calls, next_request_number: AtomicU64::new(1) }, response))
    }

    /// Sends a request to the signer, the child process that talks to the hardware token, and waits for its
    /// response.
    ///
    /// The outer error means that the process is lost, and a new one must be started. The inner error means that
    /// only this operation failed.
    pub(super) fn call(&self, request: SignerRequest<'_>) -> Result<Result<Frame, KeyStoreError>, SignerLost> {
        // Many threads share one socket, so each request has a number, which its response repeats.
        let number = self.next_request_number.fetch_add(1, Ordering::Relaxed);
        let frame = match encode(&SignerRequest { number, ..request }) {
            Ok(frame) => frame,
            Err(error) => return Ok(Err(error)),
        };

        // The permit limits how many calls the token has to handle at once.
        let _permit = match self.permits.acquire() {
            Ok(permit) => permit,
            Err(error) => return Ok(Err(error)),
        };

        let response = self.send_and_await_response(number, &frame)?;
        Ok(decode_response(&response))
    }

    /// Sends the request with this `number`, and waits for its response. Kills a signer that does not respond in time.
    fn send_and_await_response(&self, number: u64, request: &Frame) -> Result<Frame, SignerLost> {
        // Register before sending, so that the reader thread knows where the response goes. The map of waiting callers
        // is gone if the process has ended.
        let (sender, receiver) = sync_channel(1);
        self.calls.lock_waiting_callers().as_mut().ok_or(SignerLost)?.insert(number, sender);

        // Lock the socket only for the write, so that others can send while we wait.
        let written = write_frame(&mut *self.socket.lock().unwrap_or_else(PoisonError::into_inner), request);
        if written.is_ok()
            && let Ok(response) = receiver.recv_timeout(ANSWER_DEADLINE)
        {
            return Ok(response);
        }

        // The signer crashed or hangs. Kill it, which also fails all other waiting calls.
        self.calls.kill_process();
        Err(SignerLost)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.calls.lock_waiting_callers().is_none()
    }
}

impl Drop for SignerProcess {
    fn drop(&mut self) {
        self.calls.kill_process();
    }
}

impl PendingCalls {
    /// Dispatches responses to their callers until the process is gone.
    fn dispatch_responses(&self, mut socket: UnixStream) {
        while let Ok(frame) = read_frame(&mut socket) {
            let Ok(SignerResponse { number, .. }) = minicbor::decode(&frame) else { break };
            let caller = self.lock_waiting_callers().as_mut().and_then(|waiting| waiting.remove(&number));
            // Sending fails only if the caller has timed out.
            let _ = caller.map(|caller| caller.send(frame));
        }
        self.kill_process();
    }

    /// Ends the process without waiting for it: one that hangs in the kernel does not die.
    fn kill_process(&self) {
        // Dropping the senders wakes every caller, and nobody calls this process again.
        *self.lock_waiting_callers() = None;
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

    fn lock_waiting_callers(&self) -> MutexGuard<'_, Option<BTreeMap<u64, SyncSender<Frame>>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts the thread that passes the signer's responses to their callers.
fn spawn_response_reader(socket: &UnixStream, calls: &Arc<PendingCalls>) -> io::Result<()> {
    let reader = socket.try_clone()?;
    // The signer may be idle for any time. Each caller enforces its own deadline.
    reader.set_read_timeout(None)?;

    let calls = calls.clone();
    std::thread::Builder::new().name("signer".into()).spawn(move || calls.dispatch_responses(reader))?;
    Ok(())
}

fn spawn_failure_to_error(error: io::Error) -> SignerStartError {
    let message = format!("cannot start the PKCS#11 helper process: {error}");
    SignerStartError::Refused(KeyStoreError::Signer { said: message })
}

/// Sends the token's configuration, then the PIN. If the previous login got no response, sends the PIN only if the token reports no
/// failed attempt.
fn open_token(
    socket: &mut UnixStream,
    config: &Pkcs11Config,
    pin: &Pin,
    last_login: LastLogin,
) -> Result<OpenTokenResponse, SignerStartError> {
    // The unanswered login may have been the failed attempt. Repeating it could lock the token.
    let tries = send_configuration(socket, config)?;
    if last_login == LastLogin::Unanswered && tries == FailedTries::Counted {
        return Err(SignerStartError::Refused(KeyStoreError::LoginUnanswered));
    }

    send_pin(socket, pin)
}

/// Tells the signer which token to open, and returns whether that token has counted failed logins.
fn send_configuration(socket: &mut UnixStream, config: &Pkcs11Config) -> Result<FailedTries, SignerStartError> {
    let lost = |_| SignerStartError::Lost;
    socket.set_read_timeout(Some(ANSWER_DEADLINE)).map_err(lost)?;
    socket.set_write_timeout(Some(ANSWER_DEADLINE)).map_err(lost)?;

    let request = encode(&OpenTokenRequest::from(config)).map_err(SignerStartError::Refused)?;
    write_frame(socket, &request).map_err(lost)?;
    let status_frame = read_frame(socket).map_err(lost)?;
    let status = decode_response(&status_frame).map_err(SignerStartError::Refused)?;
    minicbor::decode(&status).map_err(|_| SignerStartError::Refused(malformed_response_error()))
}

/// Has the signer log in. Every error records that the token may have seen the PIN.
fn send_pin(socket: &mut UnixStream, pin: &Pin) -> Result<OpenTokenResponse, SignerStartError> {
    write_frame(socket, pin.expose().as_bytes()).map_err(|_| SignerStartError::LostWithPin)?;
    let login_frame = read_frame(socket).map_err(|_| SignerStartError::LostWithPin)?;
    let response = decode_response(&login_frame).map_err(SignerStartError::RefusedWithPin)?;
    minicbor::decode(&response).map_err(|_| SignerStartError::RefusedWithPin(malformed_response_error()))
}

fn decode_response(frame: &Frame) -> Result<Frame, KeyStoreError> {
    match minicbor::decode::<SignerResponse<'_>>(frame) {
        Ok(SignerResponse { outcome: SignerResult::Done(content), .. }) => Ok(Frame::new(content.to_vec())),
        Ok(SignerResponse { outcome: SignerResult::Refused(refusal), .. }) => Err(refusal.into()),
        Err(_) => Err(malformed_response_error()),
    }
}

fn malformed_response_error() -> KeyStoreError {
    KeyStoreError::Signer { said: "the PKCS#11 helper process sent a malformed response".into() }
}
