//! Runs an operation on the token, with escalating recovery steps when it fails.
//!
//! Each operation in flight has a session of its own, from a bounded pool.

use std::time::Instant;

use cryptoki::session::Session;
use parking_lot::Mutex;

use crate::error::{KeyStoreError, Result};
use crate::health::KeyStoreHealth;
use crate::permits::{self, Permits};
use crate::pkcs11::fault::{AttemptError, AttemptResult, Backoff, RecoveryStep, module_error_name};
use crate::pkcs11::keys::{KeyCache, TokenCall};
use crate::pkcs11::login::{Login, LoginEpoch};
use crate::pkcs11::module::{Module, ModuleGuard};

/// A token in use: module, login, sessions and handles.
pub(crate) struct Token {
    module: std::sync::Arc<Module>,
    login: Login,
    pool: SessionPool,
    keys: KeyCache,
    backoff: Mutex<Backoff>,
    pub(crate) health: KeyStoreHealth,
}

impl Token {
    pub(crate) fn new(module: std::sync::Arc<Module>, login: Login, sessions: u16, keys: KeyCache) -> Self {
        let pool = SessionPool::new(sessions);
        Self { module, login, pool, keys, backoff: Mutex::default(), health: KeyStoreHealth::default() }
    }

    pub(crate) fn end_backoff(&self) {
        self.backoff.lock().reset();
    }

    /// Runs the operation: as is, then in a new session, after a new login, after re-initialising the module; then the
    /// store closes for a while. The operation may run several times and must be safe to repeat.
    pub(crate) fn run_and_record_health<T>(&self, operation: impl Fn(&TokenCall<'_>) -> AttemptResult<T>) -> Result<T> {
        let result = self.run_with_recovery(operation);
        self.health.record_outage(&result);
        result
    }

    /// Repeats the operation after ever stronger recovery steps, until it succeeds or no step is left that could
    /// help.
    fn run_with_recovery<T>(&self, operation: impl Fn(&TokenCall<'_>) -> AttemptResult<T>) -> Result<T> {
        if let Some(retry_after) = self.backoff.lock().remaining(Instant::now()) {
            return Err(KeyStoreError::Unavailable { retry_after });
        }

        // Taken before the module is entered: waiting for a permit inside would stop a re-initialisation.
        let permit = self.pool.acquire_permit()?;

        let mut step = RecoveryStep::AsIs;
        let mut last_epoch = LoginEpoch::default();
        loop {
            match self.attempt_operation(&permit, step, &mut last_epoch, &operation) {
                Ok(value) => {
                    self.record_success();
                    return Ok(value);
                }
                Err(fault) => match fault.next_recovery_step(step) {
                    Some(next_step) => step = next_step,
                    None => return Err(self.record_failure(fault)),
                },
            }
        }
    }

    /// Handles a fault that no recovery step cured, and returns the error for the caller.
    fn record_failure(&self, fault: AttemptError) -> KeyStoreError {
        if fault.needs_backoff() {
            return self.start_backoff(&fault);
        }
        if let AttemptError::Vanished(name) = &fault {
            // The key is still missing after re-initialisation, so it was destroyed. Skip recovery next time.
            self.keys.remove(name);
        }
        fault.into_error()
    }

    fn record_success(&self) {
        let mut backoff = self.backoff.lock();
        if backoff.last_attempt_failed() {
            tracing::info!("the token works again");
            backoff.reset();
        }
    }

    /// Runs the operation without recovery, so that opening a store reports errors immediately.
    pub(crate) fn run_once<T>(&self, operation: impl Fn(&TokenCall<'_>) -> AttemptResult<T>) -> Result<T> {
        let permit = self.pool.acquire_permit()?;
        self.attempt_operation(&permit, RecoveryStep::AsIs, &mut LoginEpoch::default(), &operation)
            .map_err(AttemptError::into_error)
    }

    /// Takes one recovery step and then runs the operation once.
    ///
    /// `last_epoch` carries the login that an attempt used to the next attempt, which can then skip a recovery that
    /// another thread has done in between.
    fn attempt_operation<T>(
        &self,
        permit: &Permit<'_>,
        step: RecoveryStep,
        last_epoch: &mut LoginEpoch,
        operation: impl Fn(&TokenCall<'_>) -> AttemptResult<T>,
    ) -> AttemptResult<T> {
        self.apply_recovery_step(step, *last_epoch)?;

        // Record the generation first: the next attempt needs it even if the login fails.
        let module = self.module.lock_shared();
        last_epoch.generation = module.generation();
        let (slot, epoch) = self.login.ensure_logged_in(&module)?;
        *last_epoch = epoch;

        // Recovery distrusts the idle sessions.
        let idle = if step == RecoveryStep::AsIs { permit.take_idle_session(&module, epoch) } else { None };
        let session = match idle {
            Some(session) => session,
            None => self.login.open_working_session(&module, slot)?,
        };

        let result = operation(&TokenCall { session: &session, keys: &self.keys, epoch });
        match &result {
            // A refused request leaves the session as good as new; anything else makes it suspect.
            Ok(_) | Err(AttemptError::Final(_)) => permit.return_session(epoch, session),
            Err(_) => permit.discard_session(&module, epoch, session),
        }
        result
    }

    /// Discards the state that `step` distrusts: cached key handles, and then the login or the module's initialisation.
    fn apply_recovery_step(&self, step: RecoveryStep, last_epoch: LoginEpoch) -> AttemptResult<()> {
        if step == RecoveryStep::AsIs {
            return Ok(());
        }

        if self.backoff.lock().last_attempt_failed() {
            tracing::debug!(rung = ?step, "trying the token again");
        } else {
            tracing::warn!(rung = ?step, "recovering from a token failure");
        }

        self.keys.clear_handles();
        match step {
            RecoveryStep::AsIs | RecoveryStep::NewSession => {}
            RecoveryStep::LogIn => self.login.invalidate(last_epoch),
            RecoveryStep::Initialise => self.module.reinitialise(last_epoch.generation)?,
        }
        Ok(())
    }

    fn start_backoff(&self, fault: &AttemptError) -> KeyStoreError {
        let mut backoff = self.backoff.lock();
        let is_first_failure = !backoff.last_attempt_failed();
        let retry_after = backoff.start_pause(Instant::now());
        drop(backoff);
        let code = match fault {
            AttemptError::Token(error) => module_error_name(error),
            AttemptError::NotLoggedIn => "not logged in".into(),
            AttemptError::NoToken(KeyStoreError::Unavailable { .. }) => "the device is locked or starting".into(),
            AttemptError::Final(_) | AttemptError::NoToken(_) | AttemptError::Vanished(_) => "no such token".into(),
        };
        if is_first_failure {
            tracing::error!(code, "the token cannot be recovered; failing closed, and trying again every few seconds");
        }
        KeyStoreError::Unavailable { retry_after }
    }
}

struct SessionPool {
    permits: Permits,
    idle: Mutex<Vec<(LoginEpoch, Session)>>,
}

/// The right to have one operation in flight.
pub(crate) struct Permit<'a> {
    pool: &'a SessionPool,
    _permit: permits::Permit<'a>,
}

impl SessionPool {
    fn new(sessions: u16) -> Self {
        Self { permits: Permits::new(sessions), idle: Mutex::default() }
    }

    /// Waits for a permit. Call this before `Module::lock_shared`, so that waiting does not block re-initialisation.
    fn acquire_permit(&self) -> Result<Permit<'_>> {
        Ok(Permit { pool: self, _permit: self.permits.acquire()? })
    }
}

impl Permit<'_> {
    /// Gives a working session back for reuse.
    fn return_session(&self, epoch: LoginEpoch, session: Session) {
        self.pool.idle.lock().push((epoch, session));
    }

    /// Closes a session, unless the module has been re-initialised since it was opened.
    fn discard_session(&self, entered: &ModuleGuard<'_>, epoch: LoginEpoch, session: Session) {
        if epoch.generation == entered.generation() {
            // It failed, so it may well be gone already.
            let _ = session.close();
        }
    }

    /// Takes an idle session of this login, and discards those of earlier ones.
    fn take_idle_session(&self, module: &ModuleGuard<'_>, epoch: LoginEpoch) -> Option<Session> {
        let mut idle = self.pool.idle.lock();
        while let Some((session_epoch, session)) = idle.pop() {
            if session_epoch == epoch {
                return Some(session);
            }
            self.discard_session(module, session_epoch, session);
        }
        None
    }
}
