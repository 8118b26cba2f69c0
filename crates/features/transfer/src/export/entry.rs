//! The record of what was sent to a receiver about one object.

use cresset_hub::access::{DeliveredVersions, TransferDisclosure};
use cresset_hub::withdrawal::{Class, is_stronger_class};
use cresset_protocol::ids::{ObjectVersion, UnixSeconds};
use cresset_protocol::log::private::WithdrawCode;
use minicbor::{Decode, Encode};

/// The content and withdrawals that were sent for one object, and any pending work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct ExportEntry {
    #[n(0)]
    pub(super) delivered: DeliveredVersions,
    /// The withdrawals sent so far, omitting any that another one covers.
    #[n(1)]
    pub(super) withdrawals: Vec<SentWithdrawal>,
    /// The last file that mentioned the object, unless a resend has replaced that file.
    #[n(2)]
    pub(super) file: Option<u64>,
    /// Whether the receiver may have missed the content last sent for this object.
    #[n(3)]
    pub(super) is_lost: bool,
    /// When to examine the object again.
    #[n(4)]
    pub(super) due: Option<UnixSeconds>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct SentWithdrawal {
    /// The highest withdrawn version.
    #[n(0)]
    pub(super) version: ObjectVersion,
    #[n(1)]
    pub(super) class: WithdrawCode,
    /// The last file for which the withdrawal was logged.
    #[n(2)]
    pub(super) file: u64,
    /// When the withdrawal was first logged.
    #[n(3)]
    pub(super) at: UnixSeconds,
    /// Whether a withdrawn version was sent again later. Repeating the withdrawal would then remove that version too.
    #[n(4)]
    pub(super) is_overtaken: bool,
}

impl SentWithdrawal {
    pub(super) fn new(version: ObjectVersion, class: Class, file: u64, at: UnixSeconds) -> Self {
        Self { version, class: WithdrawCode(class), file, at, is_overtaken: false }
    }

    fn covers(&self, other: &Self) -> bool {
        self.version >= other.version && !is_stronger_class(other.class.0, self.class.0)
    }
}

impl ExportEntry {
    /// Whether an earlier withdrawal that is still in effect subsumes this one.
    pub(super) fn has_covering_withdrawal(&self, withdrawal: &SentWithdrawal) -> bool {
        self.withdrawals.iter().any(|known| !known.is_overtaken && known.covers(withdrawal))
    }

    pub(super) fn record_withdrawal(&mut self, withdrawal: SentWithdrawal) {
        self.withdrawals.retain(|known| !withdrawal.covers(known));
        self.withdrawals.push(withdrawal);
        self.delivered.live.take_if(|live| live.version <= withdrawal.version);
        self.file = Some(withdrawal.file);
    }

    /// Whether the receiver lacks this view (the disclosed parts of one object version) and would accept it.
    pub(super) fn should_send_object_view(&self, view: &TransferDisclosure) -> bool {
        // After a withdrawal for personal data or by legal order, the receiver never accepts any part of that version again.
        let bars = |known: &SentWithdrawal| {
            known.version >= view.version && matches!(known.class.0, Class::PersonalData | Class::LegalOrder)
        };
        let is_new = |live: &TransferDisclosure| live.version <= view.version && (self.is_lost || live != view);
        self.delivered.live.as_ref().is_none_or(is_new) && !self.withdrawals.iter().any(bars)
    }

    pub(super) fn record_delivery(&mut self, view: TransferDisclosure, file: u64) {
        for known in &mut self.withdrawals {
            known.is_overtaken |= known.version >= view.version;
        }
        self.delivered.record_transfer(view);
        self.file = Some(file);
        self.is_lost = false;
    }
}
