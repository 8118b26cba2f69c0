//! A store's health status. It has its own lock, so that a status request never waits for a slow token call.

use std::sync::{Mutex, PoisonError};

use crate::error::KeyStoreError;

#[derive(Default)]
pub(crate) struct KeyStoreHealth {
    trouble: Mutex<Option<&'static str>>,
}

impl KeyStoreHealth {
    /// Updates the status from the result of a call.
    pub(crate) fn record_result<T>(&self, result: &Result<T, KeyStoreError>) {
        let trouble = match result {
            Err(KeyStoreError::PinRefused | KeyStoreError::PinLocked) => {
                Some("the token rejected the PIN: correct it and restart the hub")
            }
            Err(KeyStoreError::LoginUnanswered) => {
                Some("a login got no response and the token reports a failed attempt: log in to it once by hand")
            }
            Err(error) if error.is_transient() => Some("the token is temporarily unavailable"),
            _ => None,
        };
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }

    pub(crate) fn current_problem(&self) -> Option<&'static str> {
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
