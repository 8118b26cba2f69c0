//! A bounded number of operations in flight.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::error::KeyStoreError;

/// How long a caller waits for another operation to end.
const WAIT: Duration = Duration::from_secs(30);

/// A blocking counting semaphore.
pub(crate) struct Permits {
    free: Mutex<u16>,
    returned: Condvar,
}

/// The right to have one operation in flight.
pub(crate) struct Permit<'a>(&'a Permits);

impl Permits {
    /// Allows `count` concurrent operations, and at least one.
    pub(crate) fn new(count: u16) -> Self {
        Self { free: Mutex::new(count.max(1)), returned: Condvar::new() }
    }

    /// Waits until another operation ends, if need be.
    pub(crate) fn acquire(&self) -> Result<Permit<'_>, KeyStoreError> {
        let mut free = self.free.lock();
        self.returned.wait_while_for(&mut free, |free| *free == 0, WAIT);
        *free = free.checked_sub(1).ok_or(KeyStoreError::Busy)?;
        Ok(Permit(self))
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        *self.0.free.lock() += 1;
        self.0.returned.notify_one();
    }
}
