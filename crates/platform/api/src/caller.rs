//! The user at the other end of the control socket.

use axum::extract::connect_info::Connected;
use axum::extract::rejection::ExtensionRejection;
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use axum::serve::IncomingStream;
use cresset_hub::error::ServiceError;
use tokio::net::UnixListener;

use crate::users::is_person;

/// Who is at the other end, as the kernel says.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// Unix user id; `None` if the kernel does not tell, or if it stands for nobody in particular.
    pub uid: Option<u32>,
}

impl Caller {
    /// The user, for what is recorded with a name or takes two people.
    pub fn person(self) -> Result<u32, ServiceError> {
        self.uid.ok_or_else(|| {
            ServiceError::usage("the system does not say who asks")
                .hint("ask as a user of this machine, not as one of the subordinate ids in /etc/subuid")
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
        Self { uid: uid.filter(|uid| is_person(*uid)) }
    }
}
