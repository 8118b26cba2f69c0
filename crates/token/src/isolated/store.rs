//! The hub's side: a key store whose token is open in another process.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use cresset_protocol::membership::roster::PqCustody;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::wire::{
    Frame, KeyOperation, OpenTokenRequest, OpenTokenResponse, SignerRequest, SignerResponse, SignerResult, encode,
    read_frame, write_frame,
};
use crate::error::{KeyStoreError, Result};
use crate::file::KeyBytesResult;
use crate::health::KeyStoreHealth;
use crate::keystore::{self, KeyKind, KeyName, KeyStore};
use crate::permits::Permits;
use crate::pin::Pin;
use crate::pkcs11::FailedTries;
use crate::pkcs11::fault::Backoff;
use crate::settings::Pkcs11Config;

/// Attempts per call, each with a new process after a crash. Most crashes are transient, and calls are safe to repeat.
const ATTEMPTS: usize = 2;

/// A token whose module runs in a process of its own, which is started anew when it crashes or hangs.
pub struct IsolatedKeyStore {
    config: Pkcs11Config,
    pin: Pin,
    command: fn() -> Command,
    custody: PqCustody,
    state: Mutex<SignerState>,
    health: KeyStoreHealth,
    /// Cached public keys, against which returned signatures are verified.
    public_keys: Mutex<BTreeMap<(KeyName, KeyKind), Vec<u8>>>,
}

#[derive(Default)]
struct SignerState {
    signer: Option<Arc<SignerProcess>>,
    backoff: Backoff,
    last_login: LastLogin,
    /// The token reports a failed attempt after an unanswered login. Clears once an operator has logged in by hand.
    is_pin_withheld: bool,
    /// Never cleared: a rejected PIN is not submitted again.
    is_pin_refused: bool,
    /// Never cleared: a new signer was lost during its login, as the one before it may have been.
    is_login_abandoned: bool,
}

impl IsolatedKeyStore {
    /// Starts the process and lets it log in once.
    ///
    /// # Errors
    /// Any error of the token or module; [`KeyStoreError::LoginUnanswered`] if the process ends or hangs after receiving the PIN,
    /// and [`KeyStoreError::Signer`] if it does so earlier.
    pub fn open(config: &Pkcs11Config, pin: Pin, command: fn() -> Command) -> Result<Self> {
        let started = SignerProcess::spawn_and_log_in(config, &pin, LastLogin::Answered, command);
        let (signer, opened) = started.map_err(|fault| match fault {
            SignerStartError::Refused(error) | SignerStartError::RefusedWithPin(error) => error,
            // A distinct error, because an automatic restart would submit the same PIN again.
            SignerStartError::LostWithPin => KeyStoreError::LoginUnanswered,
            SignerStartError::Lost => KeyStoreError::Signer {
                said: format!("the PKCS#11 module `{}` crashes or hangs when it is started", config.module.display()),
            },
        })?;

        let custody = if opened.has_pq_keys { PqCustody::Token } else { PqCustody::Software };
        let state = Mutex::new(SignerState { signer: Some(Arc::new(signer)), ..SignerState::default() });
        let config = config.clone();
        Ok(Self {
            config,
            pin,
            command,
            custody,
            state,
            health: KeyStoreHealth::default(),
            public_keys: Mutex::default(),
        })
    }

    fn call_and_record_health(
        &self,
        action: KeyOperation,
        name: &KeyName,
        context: &[u8],
        content: &[u8],
    ) -> KeyBytesResult {
        let answer =
            self.call_with_restart(action, name, context, content).inspect_err(|_| self.evict_public_key(name));
        match action {
            KeyOperation::Sign(KeyKind::P384) | KeyOperation::Wrap => self.health.record_token_computation(&answer),
            _ => self.health.record_outage(&answer),
        }
        answer
    }

    /// Sends an operation to the signer process. If that crashes or hangs, tries again with a new one.
    fn call_with_restart(
        &self,
        action: KeyOperation,
        name: &KeyName,
        context: &[u8],
        content: &[u8],
    ) -> KeyBytesResult {
        for _ in 0..ATTEMPTS {
            let signer = self.get_or_start_signer()?;
            let Ok(answer) = signer.call(SignerRequest { number: 0, action, name: name.as_str(), context, content })
            else {
                tracing::error!("the token's module crashed or hung in its own process; starting it again");
                continue;
            };

            self.state.lock().record_signer_response(&answer);
            return answer;
        }

        Err(KeyStoreError::Unavailable { retry_after: self.state.lock().backoff.start_pause(Instant::now()) })
    }

    /// Returns the signer, the child process that talks to the hardware token, and restarts it if it has ended, for
    /// example because the vendor's driver crashed.
    ///
    /// The state stays locked throughout, so concurrent callers wait for one restart instead of each starting a
    /// process.
    fn get_or_start_signer(&self) -> Result<Arc<SignerProcess>> {
        let mut state = self.state.lock();

        // Every new signer logs in, and repeating a wrong PIN would lock the token.
        if state.is_pin_refused {
            return Err(KeyStoreError::PinRefused);
        }
        if state.is_login_abandoned {
            return Err(KeyStoreError::LoginUnanswered);
        }

        if let Some(signer) = state.signer.as_ref().filter(|signer| !signer.has_ended()) {
            return Ok(signer.clone());
        }

        if state.signer.take().is_some() {
            // It has ended, possibly in the middle of a login whose outcome we never saw. The next start must know that
            // a try of the PIN may have been used up.
            state.last_login = LastLogin::Unanswered;
        }

        // After a failed start, fail fast until the pause is over.
        if let Some(retry_after) = state.backoff.remaining(Instant::now()) {
            return Err(state.unavailable_error(retry_after));
        }

        self.start_signer(&mut state)
    }

    /// Starts a signer and records the outcome in `state`. A failure decides whether and when we try again.
    fn start_signer(&self, state: &mut SignerState) -> Result<Arc<SignerProcess>> {
        let (signer, _) = SignerProcess::spawn_and_log_in(&self.config, &self.pin, state.last_login, self.command)
            .map_err(|fault| state.record_start_failure(&fault))?;

        // The PIN was accepted, so the doubts about it are cleared.
        state.last_login = LastLogin::Answered;
        state.is_pin_withheld = false;
        Ok(state.signer.insert(Arc::new(signer)).clone())
    }

    /// Drops the cached public key, because the key may have been replaced.
    fn evict_public_key(&self, name: &KeyName) {
        self.public_keys.lock().retain(|(known, _), _| known != name);
    }
}

impl SignerState {
    /// Ends any back-off, because the signer responds, and remembers a refused PIN.
    fn record_signer_response(&mut self, answer: &KeyBytesResult) {
        if self.backoff.last_attempt_failed() {
            tracing::info!("the token's module works again");
            self.backoff.reset();
        }
        self.is_pin_refused |= matches!(answer, Err(KeyStoreError::PinRefused));
    }

    /// Records that the signer, the child process that talks to the hardware token, failed to start. Decides when
    /// it may be tried again, and returns the error for the caller.
    ///
    /// A token locks itself after a few failed logins. What matters is therefore whether the PIN had already been
    /// sent, which the `WithPin` variants of `fault` say.
    fn record_start_failure(&mut self, fault: &SignerStartError) -> KeyStoreError {
        // Log only the first failure of a series.
        if !self.backoff.last_attempt_failed() {
            tracing::error!(?fault, "the token's module cannot be started again");
        }

        // Note if we chose not to send the PIN because an earlier login went unanswered, so that the error can say
        // so.
        self.is_pin_withheld = matches!(fault, SignerStartError::Refused(KeyStoreError::LoginUnanswered));

        let retry_after = match fault {
            // A refused PIN is final, because trying it again could lock the token.
            SignerStartError::RefusedWithPin(KeyStoreError::PinRefused | KeyStoreError::PinLocked) => {
                self.is_pin_refused = true;
                return KeyStoreError::PinRefused;
            }

            // Two tries may be used up now. Many tokens lock at the third, and not all report their count.
            SignerStartError::LostWithPin => {
                tracing::error!("the token's module crashed or hung during a login; the PIN is not submitted again");
                self.is_login_abandoned = true;
                return KeyStoreError::LoginUnanswered;
            }

            // Nothing suggests that a try of the PIN was used up.
            _ => self.backoff.start_pause(Instant::now()),
        };

        self.unavailable_error(retry_after)
    }

    fn unavailable_error(&self, retry_after: Duration) -> KeyStoreError {
        if self.is_pin_withheld { KeyStoreError::LoginUnanswered } else { KeyStoreError::Unavailable { retry_after } }
    }
}

impl KeyStore for IsolatedKeyStore {
    fn pq_custody(&self) -> PqCustody {
        self.custody
    }

    fn trouble(&self) -> Option<&'static str> {
        self.health.current_problem()
    }

    fn generate(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>> {
        self.evict_public_key(name);
        Ok(self.call_and_record_health(KeyOperation::Generate(kind), name, &[], &[])?.to_vec())
    }

    fn public_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>> {
        let cache_key = (name.clone(), kind);
        if let Some(key) = self.public_keys.lock().get(&cache_key) {
            return Ok(key.clone());
        }

        let key = self.call_and_record_health(KeyOperation::Public(kind), name, &[], &[])?.to_vec();
        self.public_keys.lock().insert(cache_key, key.clone());
        Ok(key)
    }

    fn sign(&self, name: &KeyName, kind: KeyKind, message: &[u8]) -> Result<Vec<u8>> {
        let public = self.public_key(name, kind)?;
        let raw = self.call_and_record_health(KeyOperation::Sign(kind), name, &[], message)?;
        keystore::verify_signature(name, kind, &public, message, &raw).inspect_err(|_| self.evict_public_key(name))
    }

    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>> {
        Ok(self.call_and_record_health(KeyOperation::Wrap, name, context, secret)?.to_vec())
    }

    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        self.call_and_record_health(KeyOperation::Unwrap, name, context, wrapped)
    }

    fn destroy(&self, name: &KeyName) -> Result<()> {
        self.evict_public_key(name);
        self.call_and_record_health(KeyOperation::Destroy, name, &[], &[]).map(drop)
    }
}

/// The signer is killed if a call takes longer. A network HSM needs 50 ms, but may need seconds after a restart.
const ANSWER_DEADLINE: Duration = Duration::from_secs(12);

/// The number of killed signers that have not exited yet. A process blocked in the kernel lingers until its device responds.
static ENDING: AtomicUsize = AtomicUsize::new(0);
/// No new signer is started while this many linger.
const ENDING_MAX: usize = 8;

/// A process with an open token. Dropping it ends the process.
struct SignerProcess {
    socket: Mutex<UnixStream>,
    /// Acquired before the deadline starts, so that queueing for a slow token is not mistaken for a hang.
    permits: Permits,
    calls: Arc<PendingCalls>,
    next_request_number: AtomicU64,
}

/// The outcome of the previous login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LastLogin {
    /// The token accepted the PIN, or there was no login yet.
    #[default]
    Answered,
    /// The signer process crashed or hung, so the outcome is unknown.
    Unanswered,
}

#[derive(Debug)]
enum SignerStartError {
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
struct SignerLost;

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
    fn spawn_and_log_in(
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
    fn call(&self, request: SignerRequest<'_>) -> Result<Result<Frame>, SignerLost> {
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
        self.calls.waiting.lock().as_mut().ok_or(SignerLost)?.insert(number, sender);

        // Lock the socket only for the write, so that others can send while we wait.
        let written = write_frame(&mut *self.socket.lock(), request);
        if written.is_ok()
            && let Ok(response) = receiver.recv_timeout(ANSWER_DEADLINE)
        {
            return Ok(response);
        }

        // The signer crashed or hangs. Kill it, which also fails all other waiting calls.
        self.calls.kill_process();
        Err(SignerLost)
    }

    fn has_ended(&self) -> bool {
        self.calls.waiting.lock().is_none()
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
            let caller = self.waiting.lock().as_mut().and_then(|waiting| waiting.remove(&number));
            // Sending fails only if the caller has timed out.
            let _ = caller.map(|caller| caller.send(frame));
        }
        self.kill_process();
    }

    /// Ends the process without waiting for it: one that hangs in the kernel does not die.
    fn kill_process(&self) {
        // Dropping the senders wakes every caller, and nobody calls this process again.
        *self.waiting.lock() = None;
        let Some(mut process) = self.process.lock().take() else { return };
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
        if let Err(error) = thread::Builder::new().name("signer-end".into()).spawn(reap) {
            ENDING.fetch_sub(1, Ordering::Relaxed);
            tracing::warn!(%error, "cannot start a thread to reap the PKCS#11 helper process");
        }
    }
}

/// Starts the thread that passes the signer's responses to their callers.
fn spawn_response_reader(socket: &UnixStream, calls: &Arc<PendingCalls>) -> io::Result<()> {
    let reader = socket.try_clone()?;
    // The signer may be idle for any time. Each caller enforces its own deadline.
    reader.set_read_timeout(None)?;

    let calls = calls.clone();
    thread::Builder::new().name("signer".into()).spawn(move || calls.dispatch_responses(reader))?;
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

fn decode_response(frame: &Frame) -> Result<Frame> {
    match minicbor::decode::<SignerResponse<'_>>(frame) {
        Ok(SignerResponse { outcome: SignerResult::Done(content), .. }) => Ok(Frame::new(content.to_vec())),
        Ok(SignerResponse { outcome: SignerResult::Refused(refusal), .. }) => Err(refusal.into()),
        Err(_) => Err(malformed_response_error()),
    }
}

fn malformed_response_error() -> KeyStoreError {
    KeyStoreError::Signer { said: "the PKCS#11 helper process sent a malformed response".into() }
}
