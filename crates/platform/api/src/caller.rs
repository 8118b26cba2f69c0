//! The user at the other end of the control socket.

use axum::extract::connect_info::Connected;
use axum::extract::rejection::ExtensionRejection;
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use axum::serve::IncomingStream;
use cresset_hub::error::ServiceError;
use tokio::net::UnixListener;

use crate::users::is_non_subordinate_uid;

/// The caller's identity, from the socket's peer credentials.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// Unix user id; `None` if it is unavailable, or a subordinate id that identifies no person.
    pub uid: Option<u32>,
}

impl Caller {
    /// The caller's user id, required for actions that are recorded or need two people.
    pub fn require_uid(self) -> Result<u32, ServiceError> {
        self.uid.ok_or_else(|| {
            ServiceError::usage_error("cannot identify the calling user").with_hint(
                "run the command as a regular user of this machine, not under a subordinate id from /etc/subuid",
            )
        })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ExtensionRejection> {
        Ok(ConnectInfo::<Self>::from_request_parts(parts, state).await?.0)
    }
}

impl Connected<IncomingStream<'_, UnixListener>> for Caller {
    fn connect_info(stream: IncomingStream<'_, UnixListener>) -> Self {
        let uid = stream.io().peer_cred().ok().map(|credentials| credentials.uid());
        Self { uid: uid.filter(|uid| is_non_subordinate_uid(*uid)) }
    }
}
