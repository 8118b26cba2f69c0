//! What the writer thread receives from its handle and from the signing threads.

use std::time::Duration;

use cresset_protocol::ids::HubId;
use cresset_protocol::log::writer::PeerHeadReport;
use cresset_protocol::signing::{MlDsa65Signature, P384Signature};
use cresset_token::error::KeyStoreError;

use super::{AppendCallback, Lane, SigningPeriod};
use crate::own_log::PreparedLeaf;

pub(crate) enum WriterMessage {
    Append { appends: Vec<(Vec<PreparedLeaf>, AppendCallback)>, lane: Lane },
    FlushSoon,
    PeerHead { hub: HubId, view: PeerHeadReport },
    PeersAsked,
    RosterChanged { keys: Vec<SigningPeriod>, active_hubs: usize },
    Override,
    Convicted,
    Half(SignatureHalf),
    Pause,
    Stop,
}

/// One of the two signatures of a signing job.
pub(crate) struct SignatureHalf {
    pub(super) job: u64,
    pub(super) result: SignatureResult,
    pub(super) took: Duration,
}

pub(super) enum SignatureResult {
    P384(Result<P384Signature, KeyStoreError>),
    MlDsa65(Result<MlDsa65Signature, KeyStoreError>),
}
