//! Local and received withdrawals, destruction of copies, and legal holds (`protocol-spec/13-withdrawal.md`).
//!
//! A hub that was offline learns of withdrawals from the logs. What it has applied is in the journal too, so a restore needs no peer.
//!
//! Start reading at `order.rs` for the owner's side, and at `follow.rs` for that of the hubs that hold a copy.

mod apply;
mod cascade;

mod destruction;
mod follow;
mod imported;
mod order;
mod rebuilt;
mod receipts;
mod record;
mod replay;
mod supersessions;
#[cfg(test)]
pub(crate) mod tests;
mod too_wide;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_provenance::Store;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::catalog::Catalog;
use crate::log::LocalLog;
use crate::publish::Publisher;
use crate::serving::{Serving, strength};
pub use crate::serving::{WithdrawalCase, is_withdrawn};

pub use cascade::run_cascade_loop;

pub use cresset_protocol::log::leaf::WithdrawReason as Class;
pub use destruction::{DestructionOutcome, DestructionScope, LegalHold, destroy_when_due};
pub(crate) use follow::register_direct_view;
pub(crate) use imported::drop_reimported_copies;
pub use order::{LocalWithdrawalOutcome, LocalWithdrawalRequest};
pub use record::{ComplianceReport, ComplianceStatus, UndeliveredReason, UnnotifiedRecipient, WithdrawalRecord};
pub(crate) use replay::log_lost_withdrawals;
pub(crate) use supersessions::run_supersession_logging_loop;
pub use too_wide::run_overshare_withdrawal_loop;

/// The names of the classes.
pub const CLASSES: [&str; 4] = ["error", "personal-data", "source-protection", "legal-order"];

/// Withdraws, hides and destroys objects. Every method blocks.
pub struct Withdrawals {
    log: Arc<LocalLog>,
    store: Arc<Store>,
    catalog: Arc<Catalog>,
    publisher: Arc<Publisher>,
    serving: Arc<Serving>,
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
    pub(crate) fn new(publisher: Arc<Publisher>, destroy_after_s: u64) -> Self {
        Self {
            log: publisher.log().clone(),
            store: publisher.store.clone(),
            catalog: publisher.catalog.clone(),
            serving: publisher.serving.clone(),
            publisher,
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

/// The name of a class in commands and responses.
pub const fn class_name(class: Class) -> &'static str {
    match class {
        Class::Error => "error",
        Class::PersonalData => "personal-data",
        Class::SourceProtection => "source-protection",
        Class::LegalOrder => "legal-order",
    }
}

pub fn parse_class(name: &str) -> Result<Class, String> {
    let class = Class::ALL.into_iter().find(|class| class_name(*class) == name);
    class.ok_or_else(|| format!("unknown class of withdrawal; use one of {}", CLASSES.join(", ")))
}

/// Whether `second` is a stronger class than `first`. A repeated withdrawal has no effect unless it is stronger.
pub fn is_stronger_class(second: Class, first: Class) -> bool {
    strength(second) > strength(first)
}
