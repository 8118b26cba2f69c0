//! The user at the other end of the control socket.

use std::io::ErrorKind;

use axum::extract::connect_info::Connected;
use axum::extract::rejection::ExtensionRejection;
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use axum::serve::IncomingStream;
use cresset_hub::error::ServiceError;
use tokio::net::UnixListener;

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

/// `USER:FIRST:COUNT`, one range a line (subuid(5)).
const SUBORDINATE: &str = "/etc/subuid";

/// Whether a Unix user id identifies one person, that is, it is nobody's subordinate id.
///
/// A user can act under each of their subordinate ids, in a user namespace or through a set-uid program created in
/// one. Such an id must not count as a second person.
fn is_non_subordinate_uid(uid: u32) -> bool {
    match std::fs::read_to_string(SUBORDINATE) {
        Ok(ranges) => !is_subordinate(&ranges, uid),
        Err(error) => {
            if error.kind() != ErrorKind::NotFound {
                tracing::error!(%error, "cannot read {SUBORDINATE}: subordinate ids cannot be excluded from two-person approvals");
            }
            true
        }
    }
}

fn is_subordinate(ranges: &str, uid: u32) -> bool {
    let holds = |range: &str| {
        let (rest, count) = range.trim().rsplit_once(':')?;
        let (_user, first) = rest.rsplit_once(':')?;
        let first: u64 = first.parse().ok()?;
        let count: u64 = count.parse().ok()?;
        Some((first..first.saturating_add(count)).contains(&u64::from(uid)))
    };
    ranges.lines().filter_map(holds).any(|holds| holds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_that_somebody_was_given_beside_his_own_are_nobody() {
        let ranges = "alice:100000:65536\n# bob\n\nbob:165536:65536\n1003:300000:1\n";
        let check = |uid, expected| assert_eq!(is_subordinate(ranges, uid), expected, "{uid}");
        for person in [0, 1_001, 99_999, 231_072, 300_001, u32::MAX] {
            check(person, false);
        }
        for subordinate in [100_000, 165_535, 165_536, 231_071, 300_000] {
            check(subordinate, true);
        }
    }
}
