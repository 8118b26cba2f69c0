//! Classifies a failed token operation, and selects the next recovery step and when the store may try again.

use std::time::{Duration, Instant};

use cryptoki::error::{Error, RvError};

use crate::error::KeyStoreError;
use crate::keystore::KeyName;

#[derive(Debug)]
pub(crate) enum AttemptError {
    /// Not recoverable: the request or the PIN is wrong.
    Final(KeyStoreError),
    /// The module answered with an error.
    Token(Error),
    /// The session turned out not to be logged in.
    NotLoggedIn,
    /// The configured token is not there. It may come back.
    NoToken(KeyStoreError),
    /// A known key is missing: it was destroyed, or the module lost access to its storage.
    Vanished(KeyName),
}

pub(crate) type AttemptResult<T> = Result<T, AttemptError>;

/// The recovery action before an attempt. Each failure escalates at least one step; after the last, the store fails closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecoveryStep {
    /// With a pooled session.
    AsIs,
    /// With a session opened for the purpose, and handles looked up again.
    NewSession,
    /// After logging in again.
    LogIn,
    /// After C_Finalize and C_Initialize.
    Initialise,
}

impl AttemptError {
    /// The recovery step for the next attempt, or `None` to give up.
    pub(crate) fn next_recovery_step(&self, tried: RecoveryStep) -> Option<RecoveryStep> {
        let wanted = match self {
            Self::Final(_) => return None,
            Self::NotLoggedIn => RecoveryStep::LogIn,
            Self::NoToken(_) | Self::Vanished(_) => RecoveryStep::Initialise,
            Self::Token(Error::Pkcs11(code, _)) => mildest_recovery_step(*code)?,
            Self::Token(_) => return None,
        };
        wanted.max(escalate_step(tried)?).into()
    }

    /// Whether the key store should reject all calls for a back-off period, instead of failing only this one.
    pub(crate) fn needs_backoff(&self) -> bool {
        match self {
            Self::NotLoggedIn | Self::NoToken(_) => true,
            Self::Token(Error::Pkcs11(code, _)) => mildest_recovery_step(*code).is_some(),
            Self::Final(_) | Self::Vanished(_) | Self::Token(_) => false,
        }
    }

    /// Whether the token cannot do the operation this way, so that another mechanism is worth trying.
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(
            self,
            Self::Token(Error::Pkcs11(
                // NSS leaves the GCM tag out of the output size that it reports, and then rejects a buffer of that size.
                RvError::MechanismInvalid | RvError::FunctionNotSupported | RvError::BufferTooSmall,
                _
            ))
        )
    }

    pub(crate) fn into_error(self) -> KeyStoreError {
        match self {
            Self::Final(error) | Self::NoToken(error) => error,
            Self::Vanished(name) => KeyStoreError::NotFound { name: name.as_str().to_owned() },
            Self::NotLoggedIn => KeyStoreError::Token { code: "UserNotLoggedIn".into() },
            Self::Token(Error::Pkcs11(RvError::SessionCount, _)) => KeyStoreError::Busy,
            Self::Token(error) => KeyStoreError::Token { code: module_error_name(&error) },
        }
    }
}

impl From<Error> for AttemptError {
    fn from(error: Error) -> Self {
        Self::Token(error)
    }
}

impl From<KeyStoreError> for AttemptError {
    fn from(error: KeyStoreError) -> Self {
        Self::Final(error)
    }
}

/// Name of a module error. The binding's own texts are paragraphs and may quote the platform, so they are not used.
pub(crate) fn module_error_name(error: &Error) -> String {
    match error {
        Error::Pkcs11(code, function) => format!("{code:?} in {function:?}"),
        Error::NullFunctionPointer => "a function is missing".into(),
        Error::LibraryLoading(_) | Error::MissingSymbol(_) => "not a PKCS#11 module".into(),
        _ => "a malformed response".into(),
    }
}

/// Chooses how to recover from a hardware token's PKCS#11 error code before the operation is retried.
///
/// From mild to drastic, the steps are a new session, a new login, and initialising the vendor's library (the
/// module) again. Returns the mildest that can help, or `None` if the request itself is invalid.
pub(super) fn mildest_recovery_step(code: RvError) -> Option<RecoveryStep> {
    match code {
        // The session, or a handle in it, is no longer usable.
        RvError::SessionClosed
        | RvError::SessionHandleInvalid
        | RvError::SessionCount
        | RvError::OperationActive
        | RvError::OperationNotInitialized
        | RvError::KeyHandleInvalid
        | RvError::ObjectHandleInvalid
        | RvError::Cancel
        | RvError::FunctionCanceled => Some(RecoveryStep::NewSession),

        RvError::UserNotLoggedIn => Some(RecoveryStep::LogIn),

        // The module has lost the device or its own state.
        RvError::CryptokiNotInitialized
        | RvError::TokenNotPresent
        | RvError::TokenNotRecognized
        | RvError::DeviceRemoved
        | RvError::SlotIdInvalid => Some(RecoveryStep::Initialise),

        // These can mean anything: the software token kryoptic reports a logout this way, and SoftHSM lost storage.
        // Start with the mildest step, from which the caller escalates.
        RvError::GeneralError
        | RvError::FunctionFailed
        | RvError::DeviceError
        | RvError::DeviceMemory
        | RvError::HostMemory
        | RvError::VendorDefined(_)
        | RvError::UnknownErrorCode(_) => Some(RecoveryStep::NewSession),

        // A bad argument or an unsupported algorithm, for example, would only fail again.
        _ => None,
    }
}

fn escalate_step(step: RecoveryStep) -> Option<RecoveryStep> {
    match step {
        RecoveryStep::AsIs => Some(RecoveryStep::NewSession),
        RecoveryStep::NewSession => Some(RecoveryStep::LogIn),
        RecoveryStep::LogIn => Some(RecoveryStep::Initialise),
        RecoveryStep::Initialise => None,
    }
}

/// First pause after recovery failed.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Longest pause, so that signing resumes within 5 s of the token's return. Retries send no PIN while the token is absent.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Exponential back-off after a failed recovery. During a pause, calls fail immediately.
#[derive(Default)]
pub(crate) struct Backoff {
    /// The end of the last pause, and the length that the next one doubles.
    last_pause: Option<(Instant, Duration)>,
}

impl Backoff {
    /// The time left in the current pause, if there is one at `now`.
    pub(crate) fn remaining(&self, now: Instant) -> Option<Duration> {
        let (until, _) = self.last_pause?;
        until.checked_duration_since(now).filter(|left| !left.is_zero())
    }

    /// Starts a pause in which calls fail immediately, and returns the time left. Further failures during a pause do not extend it.
    pub(crate) fn start_pause(&mut self, now: Instant) -> Duration {
        if let Some(left) = self.remaining(now) {
            return left;
        }
        let pause = self.last_pause.map_or(PAUSE_MIN, |(_, last)| (last * 2).min(PAUSE_MAX));
        self.last_pause = Some((now + pause, pause));
        pause
    }

    /// Whether the last attempt failed. Used to avoid repeating log messages.
    pub(crate) fn last_attempt_failed(&self) -> bool {
        self.last_pause.is_some()
    }

    pub(crate) fn reset(&mut self) {
        self.last_pause = None;
    }
}

#[cfg(test)]
mod tests {
    use cryptoki::context::Function;

    use super::*;

    fn token(code: RvError) -> AttemptError {
        AttemptError::Token(Error::Pkcs11(code, Function::Sign))
    }

    #[test]
    fn every_failure_climbs_and_the_ladder_ends() {
        for code in [RvError::GeneralError, RvError::SessionClosed, RvError::UserNotLoggedIn, RvError::TokenNotPresent]
        {
            let mut rung = RecoveryStep::AsIs;
            while let Some(next) = token(code).next_recovery_step(rung) {
                assert!(next > rung, "{code:?} went from {rung:?} to {next:?}");
                rung = next;
            }
            assert_eq!(rung, RecoveryStep::Initialise);
        }
    }

    #[test]
    fn known_failures_skip_rungs_that_cannot_help() {
        assert_eq!(
            token(RvError::SessionClosed).next_recovery_step(RecoveryStep::AsIs),
            Some(RecoveryStep::NewSession)
        );
        assert_eq!(token(RvError::UserNotLoggedIn).next_recovery_step(RecoveryStep::AsIs), Some(RecoveryStep::LogIn));
        assert_eq!(AttemptError::NotLoggedIn.next_recovery_step(RecoveryStep::AsIs), Some(RecoveryStep::LogIn));
        assert_eq!(
            token(RvError::DeviceRemoved).next_recovery_step(RecoveryStep::AsIs),
            Some(RecoveryStep::Initialise)
        );
    }

    #[test]
    fn the_pin_and_bad_requests_are_never_retried() {
        for code in [RvError::PinIncorrect, RvError::PinLocked, RvError::MechanismInvalid, RvError::DataLenRange] {
            assert_eq!(token(code).next_recovery_step(RecoveryStep::AsIs), None);
            assert!(!token(code).needs_backoff());
        }
        assert_eq!(AttemptError::Final(KeyStoreError::PinRefused).next_recovery_step(RecoveryStep::AsIs), None);
    }

    #[test]
    fn pauses_double_up_to_the_maximum_and_success_resets_them() {
        let mut now = Instant::now();
        let mut backoff = Backoff::default();
        for expected in [1, 2, 3, 3] {
            assert_eq!(backoff.remaining(now), None);
            assert_eq!(backoff.start_pause(now), Duration::from_secs(expected));
            now += Duration::from_secs(expected);
        }
        backoff.reset();
        assert_eq!(backoff.start_pause(now), PAUSE_MIN);
    }

    #[test]
    fn failures_of_one_moment_count_once() {
        let now = Instant::now();
        let mut backoff = Backoff::default();
        backoff.start_pause(now);
        assert_eq!(backoff.start_pause(now + PAUSE_MIN / 2), PAUSE_MIN / 2);
        assert_eq!(backoff.remaining(now + PAUSE_MIN / 2), Some(PAUSE_MIN / 2));
    }
}
