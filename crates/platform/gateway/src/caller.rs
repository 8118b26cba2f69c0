//! The authenticated account behind a request.

use std::ops::Deref;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use tokio::sync::OwnedSemaphorePermit;

use crate::accounts::Account;
use crate::error::HttpError;

/// An extractor for handlers. It holds one of the account's concurrency permits: keep it for as long as the work lasts, so that a client
/// cannot free the permit by disconnecting.
#[derive(Clone, Debug)]
pub struct Caller {
    account: Arc<Account>,
    _permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl Caller {
    pub fn new(account: Arc<Account>, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { account, _permit: permit.map(Arc::new) }
    }
}

impl Deref for Caller {
    type Target = Account;

    fn deref(&self) -> &Account {
        &self.account
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        // A route that was mounted outside authentication must serve nobody.
        parts.extensions.get::<Self>().cloned().ok_or_else(HttpError::unauthenticated)
    }
}
