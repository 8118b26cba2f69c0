//! One of this hub's objects that waits, and why.

use std::collections::BTreeSet;
use std::ops::Not;

use cresset_policy::Overrides;
use cresset_policy::plan::approval::Approval;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use cresset_provenance::queues::QueueNumber;
use minicbor::{Decode, Encode};

use crate::access::AccountId;
use crate::catalog::CatalogSummary;
use crate::order::{EventAmendment, PublishParameters, Terms};
use crate::text::format_utc_time;

/// Pseudo rule id for the question about a MISP distribution level.
pub(crate) const DISTRIBUTION: &str = "misp-distribution";

/// One version of a local object in the waiting room. Its document is stored beside it.
///
/// With only `questions`, whatever was clear has been released. With a cause, nothing has.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Waiting {
    #[n(0)]
    pub uuid: ObjectUuid,
    #[n(1)]
    pub version: ObjectVersion,
    #[n(2)]
    pub title: String,
    /// The organisation that created the object and can answer. Empty if the document does not say.
    #[n(3)]
    pub source: String,
    #[n(4)]
    pub questions: Vec<RuleQuestion>,
    /// The options with which it is decided again.
    #[n(5)]
    pub order: PublishParameters,
    /// When the object began to wait; later versions do not reset it.
    #[n(6)]
    pub since: UnixSeconds,
    /// What the operator has overridden in the document so far.
    #[n(7)]
    pub overrides: Option<Overrides>,
    #[cbor(n(8), default, skip_if = "Vec::is_empty")]
    pub causes: Vec<Cause>,
    /// The person who published it; `None` for a machine.
    #[n(9)]
    pub publisher: Option<u32>,
    /// Its strictest label. Releases up to 0.5.0 did not record it.
    #[n(10)]
    pub tlp: Option<Tlp>,
    /// The PAP of the object as a whole.
    #[n(18)]
    pub pap: Option<Pap>,
    /// The hubs that would get a part of it.
    #[cbor(n(11), default, skip_if = "BTreeSet::is_empty")]
    pub hubs: BTreeSet<HubId>,
    /// Who has approved which plan. The first person to approve a machine's object is its publisher.
    #[n(12)]
    pub approval: Option<Approval>,
    /// How many objects of the same publish precede it. They have consecutive numbers.
    #[cbor(n(13), default, skip_if = "is_zero")]
    pub position: u64,
    /// The digest of its document.
    #[cbor(n(14), with = "minicbor::bytes")]
    pub(crate) digest: Option<[u8; 32]>,
    /// A retention period counts from the publish, so that the plan stays the same while it waits.
    #[n(15)]
    pub(crate) destroy_by: Option<UnixSeconds>,
    /// The marking that a follow-up takes from the object that it is about.
    #[n(16)]
    pub(crate) floor: Option<Marking>,
    /// It has no document, and stands for the stored version.
    #[cbor(n(17), skip_if = "Not::not")]
    pub is_stored: bool,
    /// Its number in an earlier release's queue of holds or contributions.
    #[n(21)]
    pub(crate) former_id: Option<u64>,
    /// What it has inherited, and what its successor inherits.
    #[n(20)]
    pub(crate) terms: Option<Box<Terms>>,
    /// Decides who may see it, so that a list opens no document. Releases up to 0.5.0 did not record it.
    #[n(30)]
    pub outline: Option<CatalogSummary>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A review question that a policy rule raises about some units.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RuleQuestion {
    /// The rule's id.
    #[n(0)]
    pub rule: String,
    /// The rule's text.
    #[n(1)]
    pub words: String,
    /// Indices of the units.
    #[n(2)]
    pub units: Vec<u32>,
}

/// Why a whole version waits.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Cause {
    /// The rule with this id requires an approval.
    #[n(0)]
    SecondPerson(#[n(0)] String),
    /// Its hold window ends at this time.
    #[n(1)]
    Hold(#[n(0)] UnixSeconds),
    /// Its embargo ends at this time. Meanwhile it is this hub's current version.
    #[n(2)]
    Embargo(#[n(0)] UnixSeconds),
    /// The start-up check has not ended.
    #[n(3)]
    Signing,
    /// A dry run has saved its plan.
    #[n(4)]
    Saved,
    /// It would have left by itself, but for this reason.
    #[n(5)]
    Stopped(#[n(0)] String),
    /// It resembles this stored list.
    #[n(6)]
    SameList(#[n(0)] ObjectUuid),
    /// A person has withdrawn its predecessor.
    #[n(7)]
    Withdrawn,
    /// Hubs have it that the rule with this id now excludes.
    #[n(8)]
    Recall(#[n(0)] String),
    /// It is kept, and the rule with this id would now share it.
    #[n(9)]
    Share(#[n(0)] String),
    /// An account that may not publish it has submitted it. No other cause goes with this one.
    #[n(10)]
    Contribution(#[n(0)] Contributor),
}

/// Who has submitted a contribution, and what it takes of their quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Contributor {
    #[n(0)]
    pub organisation: ObjectUuid,
    #[n(1)]
    pub account: AccountId,
    #[n(2)]
    pub(crate) bytes: u64,
    /// Whether, when submitted, it would have replaced another owner's STIX object.
    #[n(3)]
    pub(crate) is_contested: bool,
}

impl Cause {
    /// The name of its group in the inbox.
    pub fn name(&self) -> String {
        match self {
            Self::SecondPerson(rule) => format!("second-person:{rule}"),
            Self::Hold(_) => "hold".to_owned(),
            Self::Embargo(_) => "embargo".to_owned(),
            Self::Signing => "signing".to_owned(),
            Self::Saved => "saved".to_owned(),
            Self::Stopped(_) => "stopped".to_owned(),
            Self::SameList(_) => "same-list".to_owned(),
            Self::Withdrawn => "withdrawn".to_owned(),
            Self::Recall(rule) => format!("recall:{rule}"),
            Self::Share(rule) => format!("share:{rule}"),
            Self::Contribution(_) => "contribution".to_owned(),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::SecondPerson(rule) => format!("the rule `{rule}` requires a second person"),
            Self::Hold(due) => format!("on hold until {}", format_utc_time(due.0)),
            Self::Embargo(end) => format!("under embargo until {}", format_utc_time(end.0)),
            Self::Signing => "waits until this hub may sign its log".to_owned(),
            Self::Saved => "a saved plan".to_owned(),
            Self::Stopped(reason) => format!("not sent: {reason}"),
            Self::SameList(list) => format!("resembles the list {}", list.hyphenated()),
            Self::Withdrawn => "its earlier version was withdrawn".to_owned(),
            Self::Recall(rule) => format!("went to hubs that the rule `{rule}` excludes"),
            Self::Share(rule) => format!("is kept, and the rule `{rule}` would share it"),
            Self::Contribution(_) => "an account has submitted it".to_owned(),
        }
    }

    /// The earliest time at which it ends by itself. `None` if it takes a person.
    pub fn ends_at(&self) -> Option<UnixSeconds> {
        match self {
            Self::Hold(time) | Self::Embargo(time) => Some(*time),
            Self::Signing => Some(UnixSeconds(0)),
            _ => None,
        }
    }
}

impl Waiting {
    /// An entry for a stored version, which is decided again with `order` once a person approves.
    pub fn for_stored_version(
        (uuid, version): (ObjectUuid, ObjectVersion),
        order: PublishParameters,
        cause: Cause,
        since: UnixSeconds,
    ) -> Self {
        Self { causes: vec![cause], is_stored: true, ..Self::new((uuid, version), order, since) }
    }

    pub(crate) fn new(
        (uuid, version): (ObjectUuid, ObjectVersion),
        order: PublishParameters,
        since: UnixSeconds,
    ) -> Self {
        Self {
            uuid,
            version,
            title: String::new(),
            source: String::new(),
            questions: Vec::new(),
            order,
            since,
            overrides: None,
            causes: Vec::new(),
            publisher: None,
            tlp: None,
            pap: None,
            hubs: BTreeSet::new(),
            approval: None,
            position: 0,
            digest: None,
            destroy_by: None,
            floor: None,
            is_stored: false,
            former_id: None,
            terms: None,
            outline: None,
        }
    }

    /// The groups of the inbox that it belongs to.
    pub fn cause_names(&self) -> Vec<String> {
        let questions = self.questions.iter().map(|question| format!("question:{}", question.rule));
        self.causes.iter().map(Cause::name).chain(questions).collect()
    }

    /// Whether it may replace a stored list or follow a withdrawal, unless `decided` is the group of that very cause.
    /// A person who decides about something else has not seen that.
    pub fn has_doubtful_predecessor(&self, decided: Option<&str>) -> bool {
        let mut doubts = self.causes.iter().filter(|cause| matches!(cause, Cause::SameList(_) | Cause::Withdrawn));
        doubts.any(|cause| decided != Some(cause.name().as_str()))
    }

    /// Why it waits, in one line.
    pub fn describe(&self) -> String {
        let questions = self.questions.iter().map(|question| question.words.clone());
        Vec::from_iter(self.causes.iter().map(Cause::describe).chain(questions)).join("; ")
    }

    /// When it may leave by itself. `None` if it waits for a person.
    pub fn leaves_at(&self) -> Option<UnixSeconds> {
        let ends: Option<Vec<_>> = self.causes.iter().map(Cause::ends_at).collect();
        ends?.into_iter().max()
    }

    /// Whether somebody has published it, and none of it has left.
    pub fn is_unsent(&self) -> bool {
        !self.causes.is_empty()
            && !self.is_stored
            && !self.causes.contains(&Cause::Saved)
            && self.contributor().is_none()
    }

    /// `None` unless it is a contribution.
    pub fn contributor(&self) -> Option<Contributor> {
        if let [Cause::Contribution(contributor)] = self.causes[..] { Some(contributor) } else { None }
    }

    /// The end of its hold window, if it has one.
    pub fn held_until(&self) -> Option<UnixSeconds> {
        self.causes.iter().find_map(|cause| if let Cause::Hold(due) = cause { Some(*due) } else { None })
    }

    /// Why it has not left by itself, if it was stopped.
    pub fn stop_reason(&self) -> Option<&str> {
        self.causes.iter().find_map(|cause| if let Cause::Stopped(reason) = cause { Some(&**reason) } else { None })
    }

    /// Makes it wait for a person.
    pub(crate) fn stop(&mut self, reason: &str) {
        self.causes.retain(|cause| !matches!(cause, Cause::Stopped(_)));
        self.causes.push(Cause::Stopped(reason.to_owned()));
    }

    /// The id that `publish undo` and `review contribution` take, given its own number. All objects of a publish have the same.
    pub fn publish_id(&self, number: QueueNumber) -> u64 {
        self.former_id.unwrap_or(number.0.saturating_sub(self.position))
    }

    /// The options with what they have changed in the document.
    pub(crate) fn to_parameters(&self) -> PublishParameters {
        let amendment = EventAmendment { overrides: self.overrides, destroy_by: self.destroy_by, ..Default::default() };
        PublishParameters { amendments: [((self.uuid, self.version), amendment)].into(), ..self.order.clone() }
    }

    /// Whether it is an operator's file that is held because of its MISP distribution.
    pub fn has_distribution_question(&self) -> bool {
        self.questions.iter().any(|question| question.rule == DISTRIBUTION)
    }

    /// The units that any question refers to.
    pub fn questioned_units(&self) -> BTreeSet<u32> {
        self.questions.iter().flat_map(|question| &question.units).copied().collect()
    }

    /// The units with an unknown identifier role.
    pub fn units_of_unknown_role(&self, object: &CtiObject) -> BTreeSet<u32> {
        let in_question = self.questioned_units();
        let unknown = Some(IdentifierRole::Unknown);
        let open = object.units.numbered(&in_question).filter(|(_, unit)| unit.marking.identifier_role == unknown);
        open.map(|(position, _)| position).collect()
    }
}
