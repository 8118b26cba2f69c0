//! The hub's side: a key store whose token is open in another process.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::signing::{
    MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey, P384Signature,
};
use zeroize::Zeroizing;

use super::process::{LastLogin, SignerProcess, SignerStartError};
use super::wire::{KeyOperation, SignerRequest};
use crate::error::KeyStoreError;
use crate::file::keys::KeyBytesResult;
use crate::health::KeyStoreHealth;
use crate::keystore::{KeyName, KeyStore};
use crate::kind::KeyKind;
use crate::pin::Pin;
use crate::pkcs11::backoff::Backoff;
use crate::settings::Pkcs11Config;
use crate::signature_check;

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
    pub fn open(config: &Pkcs11Config, pin: Pin, command: fn() -> Command) -> Result<Self, KeyStoreError> {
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

            self.lock_state().record_signer_response(&answer);
            return answer;
        }

        Err(KeyStoreError::Unavailable { retry_after: self.lock_state().backoff.start_pause(Instant::now()) })
    }

    /// Returns the signer, the child process that talks to the hardware token, and restarts it if it has ended, for
    /// example because the vendor's driver crashed.
    ///
    /// The state stays locked throughout, so concurrent callers wait for one restart instead of each starting a
    /// process.
    fn get_or_start_signer(&self) -> Result<Arc<SignerProcess>, KeyStoreError> {
        let mut state = self.lock_state();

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
    fn start_signer(&self, state: &mut SignerState) -> Result<Arc<SignerProcess>, KeyStoreError> {
        let (signer, _) = SignerProcess::spawn_and_log_in(&self.config, &self.pin, state.last_login, self.command)
            .map_err(|fault| state.record_start_failure(&fault))?;

        // The PIN was accepted, so the doubts about it are cleared.
        state.last_login = LastLogin::Answered;
        state.is_pin_withheld = false;
        Ok(state.signer.insert(Arc::new(signer)).clone())
    }

    fn lock_state(&self) -> MutexGuard<'_, SignerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn generate_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>, KeyStoreError> {
        self.evict_public_key(name);
        Ok(self.call_and_record_health(KeyOperation::Generate(kind), name, &[], &[])?.to_vec())
    }

    fn load_public_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>, KeyStoreError> {
        let cache_key = (name.clone(), kind);
        if let Some(key) = self.lock_public_keys().get(&cache_key) {
            return Ok(key.clone());
        }
        let key = self.call_and_record_health(KeyOperation::Public(kind), name, &[], &[])?.to_vec();
        self.lock_public_keys().insert(cache_key, key.clone());
        Ok(key)
    }

    /// Drops the cached public key, because the key may have been replaced.
    fn evict_public_key(&self, name: &KeyName) {
        self.lock_public_keys().retain(|(known, _), _| known != name);
    }

    fn lock_public_keys(&self) -> MutexGuard<'_, BTreeMap<(KeyName, KeyKind), Vec<u8>>> {
        self.public_keys.lock().unwrap_or_else(PoisonError::into_inner)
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

fn faulty_key_error(name: &KeyName) -> KeyStoreError {
    KeyStoreError::Faulty { name: name.as_str().to_owned(), what: "public key" }
}

impl KeyStore for IsolatedKeyStore {
    fn pq_custody(&self) -> PqCustody {
        self.custody
    }

    fn trouble(&self) -> Option<&'static str> {
        self.health.current_problem()
    }

    fn generate_p384(&self, name: &KeyName) -> Result<P384PublicKey, KeyStoreError> {
        P384PublicKey::try_from(self.generate_key(name, KeyKind::P384)?.as_slice()).map_err(|_| faulty_key_error(name))
    }

    fn generate_ml_dsa_65(&self, name: &KeyName) -> Result<MlDsa65PublicKey, KeyStoreError> {
        MlDsa65PublicKey::try_from(self.generate_key(name, KeyKind::MlDsa65)?.as_slice())
            .map_err(|_| faulty_key_error(name))
    }

    fn generate_ml_dsa_87(&self, name: &KeyName) -> Result<MlDsa87PublicKey, KeyStoreError> {
        MlDsa87PublicKey::try_from(self.generate_key(name, KeyKind::MlDsa87)?.as_slice())
            .map_err(|_| faulty_key_error(name))
    }

    fn generate_wrapping(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        self.generate_key(name, KeyKind::Wrapping).map(drop)
    }

    fn p384(&self, name: &KeyName) -> Result<P384PublicKey, KeyStoreError> {
        P384PublicKey::try_from(self.load_public_key(name, KeyKind::P384)?.as_slice())
            .map_err(|_| faulty_key_error(name))
    }

    fn ml_dsa_65(&self, name: &KeyName) -> Result<MlDsa65PublicKey, KeyStoreError> {
        MlDsa65PublicKey::try_from(self.load_public_key(name, KeyKind::MlDsa65)?.as_slice())
            .map_err(|_| faulty_key_error(name))
    }

    fn ml_dsa_87(&self, name: &KeyName) -> Result<MlDsa87PublicKey, KeyStoreError> {
        MlDsa87PublicKey::try_from(self.load_public_key(name, KeyKind::MlDsa87)?.as_slice())
            .map_err(|_| faulty_key_error(name))
    }

    fn sign_p384(&self, name: &KeyName, message: &[u8]) -> Result<P384Signature, KeyStoreError> {
        let public = self.p384(name)?;
        let raw = self.call_and_record_health(KeyOperation::Sign(KeyKind::P384), name, &[], message)?;
        signature_check::normalise_and_verify_p384(name, &public, message, &raw)
            .inspect_err(|_| self.evict_public_key(name))
    }

    fn sign_ml_dsa_65(&self, name: &KeyName, message: &[u8]) -> Result<MlDsa65Signature, KeyStoreError> {
        let public = self.ml_dsa_65(name)?;
        let raw = self.call_and_record_health(KeyOperation::Sign(KeyKind::MlDsa65), name, &[], message)?;
        signature_check::verify_ml_dsa_65(name, &public, message, &raw).inspect_err(|_| self.evict_public_key(name))
    }

    fn sign_ml_dsa_87(&self, name: &KeyName, message: &[u8]) -> Result<MlDsa87Signature, KeyStoreError> {
        let public = self.ml_dsa_87(name)?;
        let raw = self.call_and_record_health(KeyOperation::Sign(KeyKind::MlDsa87), name, &[], message)?;
        signature_check::verify_ml_dsa_87(name, &public, message, &raw).inspect_err(|_| self.evict_public_key(name))
    }

    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, KeyStoreError> {
        Ok(self.call_and_record_health(KeyOperation::Wrap, name, context, secret)?.to_vec())
    }

    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyStoreError> {
        self.call_and_record_health(KeyOperation::Unwrap, name, context, wrapped)
    }

    fn destroy(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        self.evict_public_key(name);
        self.call_and_record_health(KeyOperation::Destroy, name, &[], &[]).map(drop)
    }
}
