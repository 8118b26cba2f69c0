//! The rules of `protocol-spec/13-withdrawal.md` by which exclusions give each copy its status. There is no I/O here.

use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The classes of withdrawal, weakest first.
const CLASSES: [WithdrawReason; 4] =
    [WithdrawReason::Error, WithdrawReason::LegalOrder, WithdrawReason::SourceProtection, WithdrawReason::PersonalData];

/// One reason not to serve some copies of an object. It may be known before they arrive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Exclusion {
    #[n(0)]
    pub(crate) scope: Scope,
    #[n(1)]
    pub(crate) last: ObjectRef,
    #[n(2)]
    pub(crate) cause: Cause,
    /// If the cause is a received successor, its strictest marking. Derived objects must obey that without its content.
    #[n(3)]
    pub(crate) marking: Option<ByteVec>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Scope {
    #[n(0)]
    Copy,
    /// The copies from the same log with no higher version and no later leaf. So neither a claim to another hub's UUID nor
    /// one excessive version number can block an object.
    #[n(1)]
    UpTo,
}

/// Weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) enum Cause {
    /// No cause, but the end of one: a reviewer has admitted a held copy.
    #[n(0)]
    HoldLifted,
    /// The next version was delivered directly. It counts only once a restore has lost that, since no peer can give it back.
    #[n(1)]
    SuccessorDelivered,
    /// The next version arrived, and is held, refused or unreadable.
    #[n(2)]
    SuccessorUnserved,
    /// The owner has declared it replaced.
    #[n(3)]
    Superseded,
    /// Another hub's object is derived from something that was taken back.
    #[n(4)]
    InputEnded,
    #[n(5)]
    Expired,
    /// It was removed here for a data subject.
    #[n(6)]
    Erased,
    /// The owner has withdrawn it, with this [`strength`].
    #[n(7)]
    Withdrawn(#[n(0)] usize),
    /// Another copy has taken its place: a repeated import, or another hub's object with its UUID.
    #[n(8)]
    Replaced,
    /// A reviewer has rejected it.
    #[n(9)]
    Rejected,
}

/// Orders the classes of withdrawal.
pub(crate) fn strength(class: WithdrawReason) -> usize {
    CLASSES.iter().take_while(|weaker| **weaker != class).count()
}

impl Cause {
    pub(crate) fn withdrawal_class(self) -> Option<WithdrawReason> {
        let Self::Withdrawn(strength) = self else { return None };
        CLASSES.get(strength).copied()
    }
}

impl Exclusion {
    pub(crate) fn covers(&self, copy: &ObjectRef) -> bool {
        let last = &self.last;
        match self.scope {
            Scope::Copy => copy == last,
            Scope::UpTo => copy.log == last.log && copy.version <= last.version && copy.index <= last.index,
        }
    }

    /// Whether `other` adds nothing to this one.
    pub(super) fn implies(&self, other: &Self) -> bool {
        self.cause == other.cause && self.scope >= other.scope && self.covers(&other.last)
    }

    /// The version whose arrival is the cause.
    pub(crate) const fn successor(&self) -> ObjectVersion {
        ObjectVersion(self.last.version.0.saturating_add(1))
    }
}

/// The strongest cause against one of an object's `copies`.
pub(crate) fn find_cause(copy: &ObjectRef, copies: &[ObjectRecord], exclusions: &[Exclusion]) -> Option<Cause> {
    let counts = |exclusion: &&Exclusion| match exclusion.cause {
        Cause::HoldLifted => false,
        Cause::SuccessorDelivered => copies.iter().all(|other| other.object.version < exclusion.successor()),
        _ => true,
    };
    exclusions.iter().filter(|exclusion| exclusion.covers(copy)).filter(counts).map(|exclusion| exclusion.cause).max()
}

/// The status of each copy of one object. Neither the order of the exclusions nor their repetition matters, and no copy that
/// has stopped being served returns.
///
/// Readers get the newest copy that is neither held nor dropped, unless it is withdrawn. A quarantine changes no status, so
/// that it can be lifted: readers apply `is_quarantined` themselves.
pub(super) fn decide(
    copies: &[ObjectRecord],
    exclusions: &[Exclusion],
    is_quarantined: impl Fn(&ObjectRecord) -> bool,
) -> Vec<ObjectStatus> {
    let mut verdicts = Vec::from_iter(copies.iter().map(|copy| Verdict::from_causes(copy, copies, exclusions)));

    // An erased view must not hide a fuller one of its version, which loses the value by itself.
    let admitted = verdicts.iter().filter(|verdict| verdict.status == ObjectStatus::Admitted);
    let admitted = Vec::from_iter(admitted.map(|verdict| verdict.copy));
    for verdict in verdicts.iter_mut().filter(|verdict| verdict.cause == Some(Cause::Erased)) {
        if admitted.iter().any(|other| is_fuller_view(other, verdict.copy)) {
            verdict.status = ObjectStatus::Dropped;
        }
    }

    // A superseded version keeps its status behind a later one, so that clients see an update and no ending.
    let counted = verdicts.iter().filter(|verdict| match verdict.status {
        ObjectStatus::Own | ObjectStatus::Withdrawn => true,
        ObjectStatus::Admitted => !is_quarantined(verdict.copy),
        ObjectStatus::Held | ObjectStatus::Dropped => false,
    });
    let newest = counted.map(|verdict| verdict.copy.object.version).max();
    for Verdict { copy, cause, status } in &mut verdicts {
        let is_readable = matches!(status, ObjectStatus::Own | ObjectStatus::Admitted) && !copy.is_content_lost();
        if is_readable && cause.is_some() && Some(copy.object.version) >= newest {
            *status = ObjectStatus::Withdrawn;
        }
    }

    verdicts.into_iter().map(|verdict| verdict.status).collect()
}

struct Verdict<'c> {
    copy: &'c ObjectRecord,
    cause: Option<Cause>,
    status: ObjectStatus,
}

impl<'c> Verdict<'c> {
    /// What follows whatever the status of the other copies is.
    fn from_causes(copy: &'c ObjectRecord, copies: &[ObjectRecord], exclusions: &[Exclusion]) -> Self {
        let cause = find_cause(&copy.object, copies, exclusions);
        let lifts_hold = |exclusion: &Exclusion| exclusion.cause == Cause::HoldLifted && exclusion.covers(&copy.object);
        let arrived = match copy.standing {
            ObjectStatus::Held if exclusions.iter().any(lifts_hold) => ObjectStatus::Admitted,
            status => status,
        };

        let status = match (arrived, cause) {
            // A held copy was never served, and its UUID may be another hub's, so it must hide no other.
            (ObjectStatus::Dropped, _) | (ObjectStatus::Held, Some(_)) => ObjectStatus::Dropped,
            (_, Some(Cause::Replaced | Cause::Rejected)) => ObjectStatus::Dropped,
            (_, Some(cause)) if cause >= Cause::InputEnded => ObjectStatus::Withdrawn,
            (status, _) => status,
        };
        Self { copy, cause, status }
    }
}

/// A received copy without an envelope is the rest that an erasure has kept.
fn is_fuller_view(other: &ObjectRecord, copy: &ObjectRecord) -> bool {
    other.object.version == copy.object.version && (other.units > copy.units || other.header.is_none())
}
