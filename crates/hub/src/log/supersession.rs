//! The leaf that says "this view is superseded" (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! It is a WITHDRAW for an error, which every release obeys and every auditor accepts. Its blindings derive from the view's opening,
//! so only a holder of the view can tell it from a withdrawal.

use cresset_protocol::domain;
use cresset_protocol::ids::NodeHash;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{LeafKind, WithdrawReason};
use cresset_protocol::log::private::{WithdrawCode, WithdrawShare, withdrawal_binding};
use cresset_protocol::log::record::{AuditPart, Blinding, Opening};
use cresset_protocol::log::slot::LeafRef;
use cresset_protocol::suite::Suite;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{NewLeaf, Store, StoreError};

use super::records::{BlindedRecord, LeafMaker};

/// The reason that the auditor reads. Holders compute the commitment from it, so it must never change.
const REASON: &[u8] = b"superseded";
/// The only class that makes no holder destroy its copy.
const CLASS: WithdrawReason = WithdrawReason::Error;

/// Whether the holders of a superseded view are sent a later version, with which they can compare it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Succession {
    Follows,
    /// It waits, or not even a notice may be sent. So what is derived from the view ends with it.
    Withheld,
}

/// Builds the leaf that supersedes `target`. `None` without the target's opening.
pub(crate) fn build_leaf(
    store: &Store,
    maker: &LeafMaker<'_>,
    target: &LeafRef,
    succession: Succession,
) -> Result<Option<NewLeaf>, StoreError> {
    let Some(Opening { r: secret, .. }) = store.logs.opening(&target.log, target.index)? else { return Ok(None) };

    let share = WithdrawShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        target: target.index,
        target_leaf: target.leaf,
        target_log: (target.log != *maker.log).then_some(target.log),
        reason: WithdrawCode(CLASS),
    };

    // Derive the blindings from the view's own, so that a holder of the view can rebuild and recognise the leaf.
    let blinding = |number: u8| Blinding::new(domain::WITHDRAW.digest(&[secret.as_bytes(), REASON, &[number]]));
    let (r, r2) = match succession {
        Succession::Follows => (blinding(1), blinding(2)),
        Succession::Withheld => (blinding(3), blinding(4)),
    };
    let audit = AuditPart { r2, audit: REASON.to_vec() };
    let opening = Opening { r, share: share.to_bytes(), inner_mac: audit.inner_mac() };
    let record = BlindedRecord { opening, audit };

    let maker = LeafMaker { urgent: true, ..*maker };
    let leaf = match store.logs.entry(&target.log, target.index)?.leaf.kind {
        LeafKind::Publish => maker.build_withdraw_leaf(record, target.leaf, CLASS),
        _ => maker.build_private_leaf(record, withdrawal_binding(&secret, CLASS)),
    };
    Ok(Some(NewLeaf { publish_key: Some(idempotency_key(&target.leaf)), ..leaf }))
}

/// The idempotency key of the leaf that supersedes a view.
pub(crate) fn idempotency_key(target: &NodeHash) -> PublishKey {
    PublishKey(domain::LOG.digest(&[REASON, &target.0]))
}

/// The idempotency key of the leaf that withdraws a view. A superseded view can still be withdrawn in every class.
pub(crate) fn withdrawal_idempotency_key(target: &NodeHash, class: WithdrawReason) -> PublishKey {
    PublishKey(domain::LOG.digest(&[b"withdraw", &target.0, &[class as u8]]))
}
