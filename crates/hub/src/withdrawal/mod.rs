//! Local and received withdrawals, destruction of copies, and legal holds (`protocol-spec/13-withdrawal.md`).
//!
//! The logs are the source of truth: a hub that was offline or restored from a backup rebuilds this state from them. Local
//! withdrawals are also in the journal, which works without a peer.
//!
//! Start reading at `order.rs` for the owner's side, and at `follow.rs` for that of the hubs that hold a copy.

mod apply;
mod blind;
mod cascade;
mod case;
mod class;
mod copies;
mod destruction;
mod direct;
mod distrust;
mod editions;
mod follow;
mod imported;
mod input_changes;
mod journaled;
mod legal_hold;
mod mass_limit;
mod order;
mod outdated;
mod pending_supersessions;
mod rebuilt;
mod rebuilt_inputs;
mod record;
mod replay;
mod supersessions;
mod suppress;
#[cfg(test)]
pub(crate) mod tests;
mod too_wide;
mod undelivered;
mod unshared;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_provenance::Store;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::log::LocalLog;
use crate::publish::Publisher;
use crate::review::ReviewQueue;

pub use cascade::run_cascade_loop;
pub use case::{WithdrawalCase, is_withdrawn};
pub use class::{CLASSES, Class, class_name, is_stronger_class, parse_class};
pub use destruction::{DestructionOutcome, DestructionScope, destroy_when_due};
pub(crate) use direct::register_direct_view;
pub(crate) use imported::drop_reimported_copies;
pub(crate) use journaled::finish_unapplied_withdrawals;
pub use legal_hold::LegalHold;
pub use order::{LocalWithdrawalOutcome, LocalWithdrawalRequest};
pub(crate) use pending_supersessions::run_supersession_logging_loop;
pub use record::{ComplianceReport, ComplianceStatus, WithdrawalRecord};
pub(crate) use replay::log_cut_off_withdrawals;
pub use too_wide::run_overshare_withdrawal_loop;
pub use undelivered::{UndeliveredReason, UnnotifiedRecipient};

/// Withdraws, hides and destroys objects. Every method blocks.
pub struct Withdrawals {
    log: Arc<LocalLog>,
    store: Arc<Store>,
    publisher: Arc<Publisher>,
    review: Arc<ReviewQueue>,
    /// Seconds from a withdrawal to the destruction of this hub's copy.
    destroy_after_s: u64,
    /// Held while the logs are followed.
    following: Mutex<()>,
    /// Held during a round of the cascade to derived objects.
    propagating: Mutex<()>,
    /// Read-locked during a withdrawal, so that the scan of the local log does not mistake it for one interrupted by a crash.
    ordering: RwLock<()>,
    /// Held while a [`WithdrawalCase`] is read and written back.
    cases: Mutex<()>,
    /// Held while a [`WithdrawalRecord`] is read and written back.
    recalls: Mutex<()>,
    /// Held from the check for a legal hold to the destruction, so that a hold is never placed in between.
    destroying: Mutex<()>,
    /// Notified when a mirrored leaf may be a withdrawal.
    pub(crate) arrived: Notify,
    /// Notified when this hub has withdrawn something.
    pub(crate) recalled: Notify,
    /// Notified when a copy may be due for destruction.
    due: Notify,
    /// Notified when derived objects may have to be withdrawn with an input.
    cascading: Notify,
    revision: AtomicU64,
}

impl Withdrawals {
    pub(crate) fn new(publisher: Arc<Publisher>, review: Arc<ReviewQueue>, destroy_after_s: u64) -> Self {
        Self {
            log: publisher.log().clone(),
            store: publisher.store().clone(),
            publisher,
            review,
            destroy_after_s,
            following: Mutex::new(()),
            propagating: Mutex::new(()),
            ordering: RwLock::new(()),
            cases: Mutex::new(()),
            recalls: Mutex::new(()),
            destroying: Mutex::new(()),
            arrived: Notify::new(),
            recalled: Notify::new(),
            due: Notify::new(),
            cascading: Notify::new(),
            revision: AtomicU64::new(0),
        }
    }

    /// Triggers an immediate log scan if one of these new leaves may be a withdrawal.
    pub(crate) fn wake_on_withdrawal_leaves<'l>(&self, mut leaves: impl Iterator<Item = &'l Leaf>) {
        if leaves.any(|leaf| leaf.kind == LeafKind::Withdraw || leaf.kind == LeafKind::Private && leaf.flags.urgent) {
            self.arrived.notify_one();
        }
    }
}
