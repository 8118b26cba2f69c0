//! What the writer thread receives from its handle and from the signing threads.

use std::time::Duration;

use cresset_protocol::ids::HubId;
use cresset_protocol::log::writer::PeerView;
use cresset_protocol::signing::{MlDsa65Signature, P384Signature};
use cresset_token::error::KeyStoreError;

use super::{Lane, Reply, SigningPeriod};
use crate::own_log::PreparedLeaf;

pub(crate) enum Message {
    Append { appends: Vec<(Vec<PreparedLeaf>, Reply)>, lane: Lane },
    FlushSoon,
    PeerHead { hub: HubId, view: PeerView },
    PeersAsked,
    RosterChanged { keys: Vec<SigningPeriod>, active_hubs: usize },
    Override,
    Convicted,
    Half(Half),
    Pause,
    Stop,
}

/// One of the two signatures of a signing job.
pub(crate) struct Half {
    pub(super) job: u64,
    pub(super) result: HalfResult,
    pub(super) took: Duration,
}

pub(super) enum HalfResult {
    P384(Result<P384Signature, KeyStoreError>),
    MlDsa65(Result<MlDsa65Signature, KeyStoreError>),
}
