//! Withdrawals and their receipts.

use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::{Class, Exclusion};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

/// Withdraws objects, and reports what the hubs have said so far.
pub trait Withdrawals: Send + Sync {
    /// Withdraws every version of an object of this hub that the reader sees.
    fn withdraw(
        &self,
        reader: &Reader<'_>,
        object: &ObjectUuid,
        class: Class,
        reason: &str,
    ) -> Result<(), ServiceError>;

    /// The newest `limit` withdrawals of either kind, of objects that the reader could see.
    fn list(&self, reader: &Reader<'_>, limit: usize) -> Result<WithdrawalList, ServiceError>;

    /// This hub's withdrawal of one object; `None` if there is none, or the reader could not see the object.
    fn own(&self, reader: &Reader<'_>, object: &ObjectUuid) -> Result<Option<OwnWithdrawal>, ServiceError>;

    /// The places that receipts do not cover.
    fn unseen_channels(&self) -> &'static [&'static str];
}

/// Withdrawals, the newest first.
#[derive(Clone, Debug, Default)]
pub struct WithdrawalList {
    /// By this hub.
    pub own: Vec<OwnWithdrawal>,
    /// By other hubs.
    pub received: Vec<ReceivedWithdrawal>,
}

/// An object that this hub withdrew.
#[derive(Clone, Debug)]
pub struct OwnWithdrawal {
    /// Hyphenated UUID.
    pub object: String,
    /// Name of its class.
    pub class: String,
    /// Why.
    pub reason: String,
    /// Who ordered it.
    pub by: String,
    /// When.
    pub at: UnixSeconds,
    /// This hub's copy; absent if only those of others were withdrawn.
    pub here: Option<CopyState>,
    /// Recipients first.
    pub receipts: Vec<Receipt>,
}

/// What another hub has reported.
#[derive(Clone, Debug)]
pub struct Receipt {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Whether it was given the object; otherwise it only relayed ciphertext.
    pub is_recipient: bool,
    /// Its copy.
    pub copy: CopyState,
    /// Why it is not sent the withdrawal.
    pub undelivered: Option<Exclusion>,
    /// When it last responded.
    pub reported: Option<UnixSeconds>,
}

/// Another hub's object of which this hub had a copy.
#[derive(Clone, Debug)]
pub struct ReceivedWithdrawal {
    /// Hyphenated UUID.
    pub object: String,
    /// Name of its class.
    pub class: String,
    /// When it was withdrawn.
    pub at: UnixSeconds,
    /// This hub's copy.
    pub here: CopyState,
}

/// What has become of a copy.
#[derive(Clone, Debug)]
pub struct CopyState {
    /// The state as `cresset withdrawals --json` names it.
    pub state: String,
    /// When it was or will be destroyed.
    pub destruction: Option<UnixSeconds>,
    /// The ground of a legal hold.
    pub ground: Option<String>,
}
