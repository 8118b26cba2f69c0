//! What the ledger says about one object.

use cresset_hub::access::{Delivered, Disclosure};
use cresset_hub::withdrawal::{Class, asks_more};
use cresset_protocol::ids::{ObjectVersion, UnixSeconds};
use cresset_protocol::log::private::WithdrawCode;
use minicbor::{Decode, Encode};

/// What the receiver was told about an object, and what is still to be done about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct Entry {
    #[n(0)]
    pub(super) delivered: Delivered,
    /// None of them covers a later one.
    #[n(1)]
    pub(super) withdrawals: Vec<Retraction>,
    /// The last file that named the object, unless a resend has replaced that.
    #[n(2)]
    pub(super) file: Option<u64>,
    /// The receiver may lack the view that crossed last.
    #[n(3)]
    pub(super) is_lost: bool,
    /// When it is examined again.
    #[n(4)]
    pub(super) due: Option<UnixSeconds>,
}

/// A withdrawal that crossed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct Retraction {
    /// The highest version that it takes back.
    #[n(0)]
    pub(super) version: ObjectVersion,
    #[n(1)]
    pub(super) class: WithdrawCode,
    /// The last file that logged it.
    #[n(2)]
    pub(super) file: u64,
    /// When the first one did.
    #[n(3)]
    pub(super) at: UnixSeconds,
    /// One of its versions has crossed again since. A repetition would take that back too.
    #[n(4)]
    pub(super) is_overtaken: bool,
}

impl Retraction {
    pub(super) fn new(version: ObjectVersion, class: Class, file: u64, at: UnixSeconds) -> Self {
        Self { version, class: WithdrawCode(class), file, at, is_overtaken: false }
    }

    fn covers(&self, other: &Self) -> bool {
        self.version >= other.version && !asks_more(other.class.0, self.class.0)
    }
}

impl Entry {
    /// Whether the receiver has been asked for as much before.
    pub(super) fn knows(&self, withdrawal: &Retraction) -> bool {
        self.withdrawals.iter().any(|known| !known.is_overtaken && known.covers(withdrawal))
    }

    /// Notes a withdrawal that goes into its file.
    pub(super) fn withdraw(&mut self, withdrawal: Retraction) {
        self.withdrawals.retain(|known| !withdrawal.covers(known));
        self.withdrawals.push(withdrawal);
        self.delivered.live.take_if(|live| live.version <= withdrawal.version);
        self.file = Some(withdrawal.file);
    }

    /// Whether the receiver needs this view.
    pub(super) fn lacks(&self, view: &Disclosure) -> bool {
        // Those two are final at the receiver, even for what an erasure has left of the version.
        let bars = |known: &Retraction| {
            known.version >= view.version && matches!(known.class.0, Class::PersonalData | Class::LegalOrder)
        };
        let is_new = |live: &Disclosure| live.version <= view.version && (self.is_lost || live != view);
        self.delivered.live.as_ref().is_none_or(is_new) && !self.withdrawals.iter().any(bars)
    }

    /// Notes a view that goes into a file.
    pub(super) fn deliver(&mut self, view: Disclosure, file: u64) {
        for known in &mut self.withdrawals {
            known.is_overtaken |= known.version >= view.version;
        }
        self.delivered.add(view);
        (self.file, self.is_lost) = (Some(file), false);
    }
}
