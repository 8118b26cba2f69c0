//! A store's health status. It has its own lock, so that a status request never waits for a slow token call.

use parking_lot::Mutex;

use crate::error::KeyStoreError;

#[derive(Default)]
pub(crate) struct KeyStoreHealth {
    trouble: Mutex<Option<&'static str>>,
}

impl KeyStoreHealth {
    /// Records a failure that affects all calls. A success clears nothing: a cache or a key in memory may have answered.
    pub(crate) fn record_outage<T>(&self, result: &Result<T, KeyStoreError>) {
        if let Some(outage) = result.as_ref().err().and_then(describe_outage) {
            self.set_problem(Some(outage));
        }
    }

    /// Records the result of a computation that only the token can do. Nothing else clears a problem.
    pub(crate) fn record_token_computation<T>(&self, result: &Result<T, KeyStoreError>) {
        match result {
            Ok(_) => self.set_problem(None),
            // These are faults of the request. During a move to another token, each store is asked for the other's keys.
            Err(KeyStoreError::NotFound { .. } | KeyStoreError::WrongKind { .. } | KeyStoreError::BadLength { .. }) => {
            }
            Err(error) => {
                self.set_problem(describe_outage(error).or(Some("the token returns errors or wrong results")))
            }
        }
    }

    fn set_problem(&self, problem: Option<&'static str>) {
        *self.trouble.lock() = problem;
    }

    pub(crate) fn current_problem(&self) -> Option<&'static str> {
        *self.trouble.lock()
    }
}

fn describe_outage(error: &KeyStoreError) -> Option<&'static str> {
    match error {
        KeyStoreError::PinRefused | KeyStoreError::PinLocked => {
            Some("the token rejected the PIN: correct it and restart the hub")
        }
        KeyStoreError::LoginUnanswered => {
            Some("a login got no response: log in to the token once by hand, and restart the hub")
        }
        _ if error.is_transient() => Some("the token is temporarily unavailable"),
        _ => None,
    }
}
