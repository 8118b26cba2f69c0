//! A running signer, and the calls that wait for its answers.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::wire::{Frame, Opened, Opening, Outcome, Reply, Request, encode, read_frame, write_frame};
use crate::error::KeyStoreError;
use crate::permits::Permits;
use crate::pin::Pin;
use crate::pkcs11::FailedTries;
use crate::settings::Pkcs11Config;

/// Longest silence before the module counts as hanging, and its process is ended. A network HSM answers in 50 ms; one that comes back
/// after a restart of its own may take seconds.
const ANSWER_DEADLINE: Duration = Duration::from_secs(12);

/// Processes that were killed and have not ended. One that hangs in the kernel stays for as long as its device does not answer.
static ENDING: AtomicUsize = AtomicUsize::new(0);
/// No further one is started beyond so many.
const ENDING_MAX: usize = 8;

/// A process with an open token. Dropping it ends the process.
pub(super) struct Signer {
    socket: Mutex<UnixStream>,
    /// Whoever waits for one has not called yet: a slow token is not taken for a hanging one.
    permits: Permits,
    calls: Arc<Calls>,
    number: AtomicU64,
}

/// How the login before went.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LastLogin {
    /// The token took the PIN, or there was none.
    #[default]
    Answered,
    /// Nobody knows.
    Unanswered,
}

/// Why there is no signer.
#[derive(Debug)]
pub(super) enum StartFault {
    /// The token or its module said no before it had the PIN.
    Refused(KeyStoreError),
    /// It said no to the PIN, or to what came after.
    RefusedWithPin(KeyStoreError),
    /// The process ended or hung before it had the PIN.
    Lost,
    /// It ended or hung with the PIN: the token may have counted a try.
    LostWithPin,
}

/// The process ended, or hung and was ended.
#[derive(Debug)]
pub(super) struct Lost;

/// What the process shares with the thread that hears it.
struct Calls {
    /// `None` once it is killed.
    process: Mutex<Option<Child>>,
    /// Who waits for which answer; `None` once there will be no more.
    waiting: Mutex<Option<BTreeMap<u64, SyncSender<Frame>>>>,
}

impl Signer {
    /// Starts a process and lets it open the token. Gives its answer to the PIN as well.
    pub(super) fn start(
        config: &Pkcs11Config,
        pin: &Pin,
        last_login: LastLogin,
        command: fn() -> Command,
    ) -> Result<(Self, Opened), StartFault> {
        if ENDING.load(Ordering::Relaxed) >= ENDING_MAX {
            return Err(StartFault::Lost);
        }
        let cannot = |error: io::Error| {
            let said = format!("the process for the token's module cannot be started: {error}");
            StartFault::Refused(KeyStoreError::Signer { said })
        };
        let (mut socket, theirs) = UnixStream::pair().map_err(cannot)?;
        let process =
            command().stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null()).spawn().map_err(cannot)?;
        let calls = Arc::new(Calls { process: Mutex::new(Some(process)), waiting: Mutex::new(Some(BTreeMap::new())) });
        let opened = open(&mut socket, config, pin, last_login);
        let hearing = opened.and_then(|answer| {
            let hearing = socket.try_clone().map_err(cannot)?;
            hearing.set_read_timeout(None).map_err(cannot)?;
            let heard = calls.clone();
            std::thread::Builder::new().name("signer".into()).spawn(move || heard.hear(hearing)).map_err(cannot)?;
            Ok(answer)
        });
        match hearing {
            Ok(opened) => {
                let permits = Permits::new(opened.calls);
                Ok((Self { socket: Mutex::new(socket), permits, calls, number: AtomicU64::new(1) }, opened))
            }
            Err(fault) => {
                calls.end();
                Err(fault)
            }
        }
    }

    /// Makes a call and waits for the answer.
    pub(super) fn call(&self, request: Request<'_>) -> Result<Result<Frame, KeyStoreError>, Lost> {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let ready = encode(&Request { number, ..request }).and_then(|frame| Ok((frame, self.permits.take()?)));
        let (frame, _permit) = match ready {
            Ok(ready) => ready,
            Err(error) => return Ok(Err(error)),
        };
        let (sender, answer) = sync_channel(1);
        self.calls.waiting().as_mut().ok_or(Lost)?.insert(number, sender);
        let written = write_frame(&mut *self.socket.lock().unwrap_or_else(PoisonError::into_inner), &frame);
        let answer = written.ok().and_then(|()| answer.recv_timeout(ANSWER_DEADLINE).ok());
        let Some(answer) = answer else {
            // Whatever it still does, it does too late.
            self.calls.end();
            return Err(Lost);
        };
        Ok(content(&answer))
    }

    /// Whether the process is gone.
    pub(super) fn has_ended(&self) -> bool {
        self.calls.waiting().is_none()
    }
}

impl Drop for Signer {
    fn drop(&mut self) {
        self.calls.end();
    }
}

impl Calls {
    /// Hands out answers until the process is gone.
    fn hear(&self, mut socket: UnixStream) {
        while let Ok(frame) = read_frame(&mut socket) {
            let Ok(Reply { number, .. }) = minicbor::decode(&frame) else { break };
            let caller = self.waiting().as_mut().and_then(|waiting| waiting.remove(&number));
            // A caller that is gone had given up.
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
                Ok(status) => tracing::debug!(%status, "the process of the token's module has ended"),
                Err(error) => tracing::warn!(%error, "cannot tell how the process of the token's module ended"),
            }
            ENDING.fetch_sub(1, Ordering::Relaxed);
        };
        if let Err(error) = std::thread::Builder::new().name("signer-end".into()).spawn(reap) {
            ENDING.fetch_sub(1, Ordering::Relaxed);
            tracing::warn!(%error, "nobody waits for the end of the token's process");
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Option<BTreeMap<u64, SyncSender<Frame>>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Names the token, and hands over the PIN once the module has found it. After a login without an answer only a token that counts no
/// failed try gets it.
fn open(
    socket: &mut UnixStream,
    config: &Pkcs11Config,
    pin: &Pin,
    last_login: LastLogin,
) -> Result<Opened, StartFault> {
    let lost = |_| StartFault::Lost;
    socket.set_read_timeout(Some(ANSWER_DEADLINE)).map_err(lost)?;
    socket.set_write_timeout(Some(ANSWER_DEADLINE)).map_err(lost)?;
    write_frame(socket, &encode(&Opening::from(config)).map_err(StartFault::Refused)?).map_err(lost)?;
    let tries = content(&read_frame(socket).map_err(lost)?).map_err(StartFault::Refused)?;
    let tries = minicbor::decode(&tries).map_err(|_| StartFault::Refused(garbled()))?;
    if (last_login, tries) == (LastLogin::Unanswered, FailedTries::Counted) {
        return Err(StartFault::Refused(KeyStoreError::LoginUnanswered));
    }
    write_frame(socket, pin.expose().as_bytes()).map_err(|_| StartFault::LostWithPin)?;
    let opened = content(&read_frame(socket).map_err(|_| StartFault::LostWithPin)?);
    minicbor::decode(&opened.map_err(StartFault::RefusedWithPin)?).map_err(|_| StartFault::RefusedWithPin(garbled()))
}

fn content(frame: &Frame) -> Result<Frame, KeyStoreError> {
    match minicbor::decode::<Reply<'_>>(frame) {
        Ok(Reply { outcome: Outcome::Done(content), .. }) => Ok(Frame::new(content.to_vec())),
        Ok(Reply { outcome: Outcome::Refused(refusal), .. }) => Err(refusal.into()),
        Err(_) => Err(garbled()),
    }
}

fn garbled() -> KeyStoreError {
    KeyStoreError::Signer { said: "the process of the token's module gave a garbled answer".into() }
}
