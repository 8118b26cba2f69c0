//! Sessions: one per operation in flight, a bounded number of them, reused.

use std::sync::{Mutex, PoisonError};

use cryptoki::session::Session;

use crate::error::KeyStoreError;
use crate::permits::{self, Permits};
use crate::pkcs11::login::LoginEpoch;
use crate::pkcs11::module::ModuleGuard;

pub(crate) struct SessionPool {
    permits: Permits,
    idle: Mutex<Vec<(LoginEpoch, Session)>>,
}

/// The right to have one operation in flight.
pub(crate) struct Permit<'a> {
    pool: &'a SessionPool,
    _permit: permits::Permit<'a>,
}

impl SessionPool {
    pub(crate) fn new(sessions: u16) -> Self {
        Self { permits: Permits::new(sessions), idle: Mutex::default() }
    }

    /// Waits for a permit. Call this before `Module::lock_shared`, so that waiting does not block re-initialisation.
    pub(crate) fn acquire_permit(&self) -> Result<Permit<'_>, KeyStoreError> {
        Ok(Permit { pool: self, _permit: self.permits.acquire()? })
    }
}

impl Permit<'_> {
    /// Gives a working session back for reuse.
    pub(crate) fn return_session(&self, epoch: LoginEpoch, session: Session) {
        self.pool.idle.lock().unwrap_or_else(PoisonError::into_inner).push((epoch, session));
    }

    /// Closes a session, unless the module has been re-initialised since it was opened.
    pub(crate) fn discard_session(&self, entered: &ModuleGuard<'_>, epoch: LoginEpoch, session: Session) {
        if epoch.generation == entered.generation() {
            // It failed, so it may well be gone already.
            let _ = session.close();
        }
    }

    /// Takes an idle session of this login, and discards those of earlier ones.
    pub(crate) fn take_idle_session(&self, module: &ModuleGuard<'_>, epoch: LoginEpoch) -> Option<Session> {
        let mut idle = self.pool.idle.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some((session_epoch, session)) = idle.pop() {
            if session_epoch == epoch {
                return Some(session);
            }
            self.discard_session(module, session_epoch, session);
        }
        None
    }
}
