//! Finding the token and logging in to it. A PIN that the token may have refused is not sent again.

use cryptoki::error::{Error, RvError};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::Slot;
use cryptoki::types::AuthPin;
use parking_lot::Mutex;

use crate::error::KeyStoreError;
use crate::pin::Pin;
use crate::pkcs11::fault::{AttemptError, AttemptResult, PAUSE_MAX, module_error_name};
use crate::pkcs11::module::ModuleGuard;
use crate::pkcs11::profile::LoginScope;
use crate::settings::TokenSelector;

pub(crate) struct Login {
    selector: TokenSelector,
    pin: Pin,
    scope: LoginScope,
    state: Mutex<LoginTracker>,
}

/// Identifies the login to which sessions and handles belong. Those of an earlier login are discarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoginEpoch {
    pub(crate) generation: u64,
    pub(crate) login: u64,
}

struct LoginTracker {
    logins: u64,
    /// Whether the token went away during a login, and has accepted none since.
    was_interrupted: bool,
    state: LoginState,
}

enum LoginState {
    Out,
    In {
        epoch: LoginEpoch,
        slot: Slot,
        /// An idle session that is kept open, because closing a token's last session logs out.
        anchor: Session,
    },
    /// A login that is no longer valid.
    Stale {
        generation: u64,
        anchor: Session,
    },
    /// The token rejected the PIN, or may have. Permanent, because further attempts could lock the token.
    Refused,
}

#[derive(Debug)]
enum LoginOutcome {
    LoggedIn,
    /// The token cannot have looked at the PIN; recovery may submit it again.
    NotAsked(Error),
    /// The code does not say whether the token has counted a failed try.
    Unclear(Error),
    /// It refused the PIN.
    Refused(KeyStoreError),
}

impl Login {
    pub(crate) fn new(selector: TokenSelector, pin: Pin, scope: LoginScope) -> Self {
        let tracker = LoginTracker { logins: 0, was_interrupted: false, state: LoginState::Out };
        Self { selector, pin, scope, state: Mutex::new(tracker) }
    }

    /// Logs in to the PKCS#11 token, unless an earlier login still holds.
    ///
    /// Returns the token's slot, and an epoch that identifies the login, so that callers can recognise handles from
    /// an earlier one as stale.
    pub(crate) fn ensure_logged_in(&self, module: &ModuleGuard<'_>) -> AttemptResult<(Slot, LoginEpoch)> {
        let mut tracker = self.state.lock();
        match &tracker.state {
            // A refused PIN is never sent again, because that could lock the token.
            LoginState::Refused => return Err(AttemptError::Final(KeyStoreError::PinRefused)),

            // Initialising the vendor's library (the module) again ends the login, and raises its generation.
            LoginState::In { epoch, slot, .. } if epoch.generation == module.generation() => {
                return Ok((*slot, *epoch));
            }
            _ => {}
        }

        // We need a new login. First clean up what is left of the previous one.
        tracker.discard_previous_login(module);

        let slot = find_token_slot(module, &self.selector)?;
        let anchor = self.open_logged_in_session(module, slot, &mut tracker)?;

        tracker.logins += 1;
        let epoch = LoginEpoch { generation: module.generation(), login: tracker.logins };
        tracker.state = LoginState::In { epoch, slot, anchor };
        Ok((slot, epoch))
    }

    /// Opens a session for operations, and logs in on it if the token needs that.
    pub(crate) fn open_working_session(&self, module: &ModuleGuard<'_>, slot: Slot) -> AttemptResult<Session> {
        if self.scope == LoginScope::Shared {
            // Not closed on drop: after re-initialisation its handle may refer to another session.
            return Ok(module.pkcs11().open_rw_session_no_drop(slot)?);
        }

        // Logins take turns, so that a changed PIN costs one try, and not one for each thread.
        let mut tracker = self.state.lock();
        if matches!(tracker.state, LoginState::Refused) {
            return Err(AttemptError::Final(KeyStoreError::PinRefused));
        }
        self.open_logged_in_session(module, slot, &mut tracker)
    }

    /// Opens a session and submits the PIN on it, at most once. A refused PIN is recorded in `tracker`.
    fn open_logged_in_session(
        &self,
        module: &ModuleGuard<'_>,
        slot: Slot,
        tracker: &mut LoginTracker,
    ) -> AttemptResult<Session> {
        tracker.check_login_is_safe(module, slot)?;

        let session = module.pkcs11().open_rw_session_no_drop(slot)?;
        let result = session.login(UserType::User, Some(&AuthPin::new(self.pin.expose().into())));
        let is_token_gone = || check_token_present(module, slot).is_err();
        if let Err(fault) = tracker.record_outcome(classify_login_result(result), is_token_gone) {
            // This session does not close when it is dropped, so each failed login would otherwise leak one.
            let _ = session.close();
            return Err(fault);
        }
        Ok(session)
    }

    /// Makes the next [`Login::ensure_logged_in`] log in again, unless that happened since `seen`.
    pub(crate) fn invalidate(&self, seen: LoginEpoch) {
        let mut state = self.state.lock();
        state.state = match std::mem::replace(&mut state.state, LoginState::Out) {
            LoginState::In { epoch, anchor, .. } if epoch == seen => {
                LoginState::Stale { generation: epoch.generation, anchor }
            }
            other => other,
        };
    }
}

impl LoginTracker {
    /// Fails if the token could not judge a PIN now, or if a wrong one could lock it.
    fn check_login_is_safe(&self, module: &ModuleGuard<'_>, slot: Slot) -> AttemptResult<()> {
        check_token_present(module, slot)?;

        let token = module.pkcs11().get_token_info(slot)?;
        if !token.user_pin_initialized() {
            return Err(AttemptError::Final(KeyStoreError::PinNotInitialised));
        }
        // A service that restarts in a loop must not be what locks the token.
        if token.user_pin_locked() || token.user_pin_final_try() {
            return Err(AttemptError::Final(KeyStoreError::PinLocked));
        }
        if self.was_interrupted && token.user_pin_count_low() {
            return Err(AttemptError::Final(KeyStoreError::LoginUnanswered));
        }
        Ok(())
    }

    /// Forgets the previous login and closes its session, unless a re-initialisation has made that handle void.
    fn discard_previous_login(&mut self, module: &ModuleGuard<'_>) {
        if let LoginState::Stale { generation, anchor } = std::mem::replace(&mut self.state, LoginState::Out)
            && generation == module.generation()
        {
            // Before logging in: if this is the token's last session, closing it logs out. It may be gone already.
            let _ = anchor.close();
        }
    }

    /// Fails unless the login succeeded. A refusal is remembered for good, because further attempts could lock the token.
    fn record_outcome(&mut self, outcome: LoginOutcome, is_token_gone: impl Fn() -> bool) -> AttemptResult<()> {
        let refusal = match outcome {
            LoginOutcome::LoggedIn => {
                self.was_interrupted = false;
                return Ok(());
            }
            LoginOutcome::NotAsked(error) => return Err(AttemptError::Token(error)),

            // The device went down during the login. A PIN that it has accepted before gets one more try.
            LoginOutcome::Unclear(_) if self.logins > 0 && !self.was_interrupted && is_token_gone() => {
                self.was_interrupted = true;
                return Err(absent_token_error());
            }
            LoginOutcome::Unclear(error) => {
                // Log the real code, which the returned error does not carry.
                let code = module_error_name(&error);
                tracing::error!(code, "the token did not accept the login; the PIN is not submitted again");
                KeyStoreError::PinRefused
            }
            LoginOutcome::Refused(error) => {
                tracing::error!(%error, "the PIN is not submitted again");
                error
            }
        };

        self.state = LoginState::Refused;
        Err(AttemptError::Final(refusal))
    }
}

/// Fails if the slot is listed without its token. A locked NetHSM is, and answers a login as it does a wrong password.
pub(crate) fn check_token_present(module: &ModuleGuard<'_>, slot: Slot) -> AttemptResult<()> {
    if module.pkcs11().get_slot_info(slot)?.token_present() { Ok(()) } else { Err(absent_token_error()) }
}

fn absent_token_error() -> AttemptError {
    AttemptError::NoToken(KeyStoreError::Unavailable { retry_after: PAUSE_MAX })
}

/// Classifies the result of a PKCS#11 login (C_Login): it succeeded, it may be retried, or it must never be
/// repeated.
///
/// Tokens report a wrong PIN with many codes, so retry only if the PIN cannot have been checked: our four recovery
/// attempts would lock a token that allows three.
fn classify_login_result(result: Result<(), Error>) -> LoginOutcome {
    match result {
        // All sessions of a process share one login, so an existing one is as good as a new one.
        Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => LoginOutcome::LoggedIn,

        // These codes report the lack of a session, module or device, and mean that the PIN was not checked.
        Err(
            error @ Error::Pkcs11(
                RvError::SessionClosed
                | RvError::SessionHandleInvalid
                | RvError::SessionCount
                | RvError::CryptokiNotInitialized
                | RvError::TokenNotPresent
                | RvError::DeviceRemoved,
                _,
            ),
        ) => LoginOutcome::NotAsked(error),

        Err(Error::Pkcs11(RvError::PinLocked, _)) => LoginOutcome::Refused(KeyStoreError::PinLocked),
        Err(Error::Pkcs11(RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange, _)) => {
            LoginOutcome::Refused(KeyStoreError::PinRefused)
        }
        Err(error) => LoginOutcome::Unclear(error),
    }
}

/// The slot of the selected token.
pub(crate) fn find_token_slot(entered: &ModuleGuard<'_>, selector: &TokenSelector) -> AttemptResult<Slot> {
    let slots = entered.pkcs11().get_slots_with_token()?;
    let missing = || {
        let selector = format!("{selector}; the module has {}", describe_tokens(entered, &slots));
        AttemptError::NoToken(KeyStoreError::NoToken { selector })
    };

    let label = match selector {
        TokenSelector::Slot(id) => return slots.iter().copied().find(|slot| slot.id() == *id).ok_or_else(missing),
        TokenSelector::Label(label) => label,
    };

    // Skip slots that return an error, so that the others stay usable.
    let labelled = |slot: &Slot| entered.pkcs11().get_token_info(*slot).is_ok_and(|token| token.label() == label);
    let mut found = slots.iter().copied().filter(labelled);
    let slot = found.next().ok_or_else(missing)?;
    match found.next() {
        Some(_) => Err(AttemptError::Final(KeyStoreError::AmbiguousToken { selector: selector.to_string() })),
        None => Ok(slot),
    }
}

/// The initialised tokens that an operator can choose from, for an error message.
fn describe_tokens(entered: &ModuleGuard<'_>, slots: &[Slot]) -> String {
    let describe = |slot: &Slot| {
        let token = entered.pkcs11().get_token_info(*slot).ok()?;
        token.token_initialized().then(|| format!("`{}` in slot {}", token.label().escape_debug(), slot.id()))
    };
    let tokens: Vec<String> = slots.iter().filter_map(describe).collect();
    if tokens.is_empty() { "no initialised token that this user can see".to_owned() } else { tokens.join(", ") }
}

#[cfg(test)]
mod tests {
    use cryptoki::context::Function;

    use super::*;

    fn answered(code: RvError) -> LoginOutcome {
        classify_login_result(Err(Error::Pkcs11(code, Function::Login)))
    }

    fn tracker_after(logins: u64) -> LoginTracker {
        LoginTracker { logins, was_interrupted: false, state: LoginState::Out }
    }

    fn is_final(tracker: &mut LoginTracker, code: RvError, is_token_gone: bool) -> bool {
        let result = tracker.record_outcome(answered(code), || is_token_gone);
        matches!((result, &tracker.state), (Err(AttemptError::Final(KeyStoreError::PinRefused)), LoginState::Refused))
    }

    #[test]
    fn only_a_proven_pin_is_sent_again_after_an_interrupted_login_and_only_once() {
        assert!(is_final(&mut tracker_after(0), RvError::DeviceError, true));
        assert!(is_final(&mut tracker_after(1), RvError::PinIncorrect, true));

        let mut tracker = tracker_after(1);
        assert!(!is_final(&mut tracker, RvError::DeviceError, true));
        tracker.record_outcome(LoginOutcome::LoggedIn, || false).unwrap();
        assert!(!is_final(&mut tracker, RvError::DeviceError, true));
        assert!(is_final(&mut tracker, RvError::DeviceError, true));
    }

    #[test]
    fn only_codes_that_cannot_follow_a_look_at_the_pin_allow_another_try() {
        for code in [
            RvError::SessionClosed,
            RvError::SessionCount,
            RvError::SessionHandleInvalid,
            RvError::CryptokiNotInitialized,
            RvError::TokenNotPresent,
            RvError::DeviceRemoved,
        ] {
            assert!(matches!(answered(code), LoginOutcome::NotAsked(_)), "{code:?}");
        }
        for code in [
            RvError::PinIncorrect,
            RvError::PinInvalid,
            RvError::PinLenRange,
            RvError::PinExpired,
            RvError::GeneralError,
            RvError::FunctionFailed,
            RvError::FunctionCanceled,
            RvError::DeviceError,
            RvError::DeviceMemory,
            RvError::HostMemory,
            RvError::UserNotLoggedIn,
            RvError::UserTypeInvalid,
            RvError::VendorDefined(7),
            RvError::UnknownErrorCode(7),
        ] {
            assert!(is_final(&mut tracker_after(1), code, false), "{code:?}");
        }
        assert!(matches!(answered(RvError::PinLocked), LoginOutcome::Refused(KeyStoreError::PinLocked)));
        assert!(matches!(answered(RvError::UserAlreadyLoggedIn), LoginOutcome::LoggedIn));
        assert!(matches!(classify_login_result(Ok(())), LoginOutcome::LoggedIn));
    }
}
