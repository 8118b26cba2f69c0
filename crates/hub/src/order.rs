//! The options of a publish. Review cases store them, so that an approved object is published with its original addressing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use cresset_interop::Warning;
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_policy::{Addressing, Ceiling, Lane, Overrides, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::objects::ObjectRecord;
use minicbor::{Decode, Encode};

use crate::inputs::DerivationInputs;

pub use cresset_policy::sharing::OPERATORS;

/// The options of a publish, resolved against the roster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PublishParameters {
    /// Addressed groups and hubs.
    #[n(0)]
    pub addressing: Addressing,
    /// The URGENT lane.
    #[n(1)]
    pub urgent: bool,
    /// The media type that was stated for the document. Without one it is in the default format.
    #[n(2)]
    pub media_type: Option<String>,
    /// When every holder has to destroy the objects.
    #[n(3)]
    pub destroy_by: Option<UnixSeconds>,
    /// The retention period in seconds after publication, from a retention class.
    #[n(4)]
    pub retain_s: Option<u64>,
    /// What the objects are derived from. If absent, a new version keeps the inputs of the earlier one.
    #[n(5)]
    pub derived_from: Option<Box<DerivationInputs>>,
    /// Whether the objects' values may be offered for private matching. They are then stored even if no other hub gets them.
    #[cbor(n(6), skip_if = "Not::not")]
    pub matchable: bool,
    /// Who supplies the objects, as `sharing.toml` names it: `operators`, `account:ORGANISATION`, or a connector's section
    /// and name, such as `feed:open`. Absent in the hub's own follow-ups, which go to exactly `addressing` and keep their
    /// object's [`Terms`].
    #[n(7)]
    pub source: Option<String>,
    /// `--to all`: the recipients and `--only` of the earlier version are not inherited.
    #[cbor(n(8), skip_if = "Not::not")]
    pub lifts_recipients: bool,
    /// `--destroy-by none`: nor are its destroy-by time and retention period.
    #[cbor(n(9), skip_if = "Not::not")]
    pub lifts_destroy_by: bool,
    /// `--to constituents`: the objects are not kept, even if no hub gets them.
    #[cbor(n(10), skip_if = "Not::not")]
    pub serves_constituents: bool,
    /// Whether objects that no hub gets are served under policy, unless a `[[share]]` is about their source.
    #[cbor(n(11), skip_if = "Not::not")]
    pub keeps_readers: bool,
    /// The object whose terms are inherited, if its successor has another UUID.
    #[n(12)]
    pub predecessor: Option<ObjectUuid>,
    /// For a follow-up: the only hubs that may get it. Its addressing is complete, and no standing rule adds to it.
    #[n(15)]
    pub followers: Option<BTreeSet<HubId>>,
    /// The user number of the account that sends it. Once that is disabled, nothing of it leaves without a person.
    #[n(16)]
    pub account: Option<u32>,
    /// What [`EventAmendment::has_derived_uuid`] said when the document began to wait. It has its UUID since.
    #[cbor(n(17), skip_if = "Not::not")]
    pub had_no_uuid: bool,
    /// How the operator's options changed the document. Stored with each release decision table instead of here.
    #[cbor(skip)]
    pub amendments: EventAmendments,
}

impl PublishParameters {
    /// Reconstructs the options from a release decision table.
    pub fn from_release_audit(table: &ReleaseAudit, overrides: Option<Overrides>) -> Self {
        let situation = &table.situation;
        let addressing = Addressing {
            groups: situation.addressed_groups.clone(),
            to: table.named.clone(),
            only: situation.only,
            ceiling: table.ceiling(),
        };
        let amendments = Self::extract_amendments(table, overrides).collect();
        Self { addressing, urgent: situation.lane == Lane::Urgent, amendments, ..Self::default() }
    }

    /// Whether they name any recipient, or `--only`. Otherwise recipients are inherited, or follow from `[[share]]`.
    pub fn states_recipients(&self) -> bool {
        is_addressed(&self.addressing) || self.serves_constituents
    }

    /// The same options without any recipient, so that the object stays at this hub.
    pub(crate) fn without_recipients(&self) -> Self {
        Self { addressing: Addressing { only: true, ..Addressing::default() }, ..self.clone() }
    }

    /// The options as a review case stores them.
    pub(crate) fn without_amendments(&self) -> Self {
        Self {
            addressing: self.addressing.clone(),
            media_type: self.media_type.clone(),
            derived_from: self.derived_from.clone(),
            source: self.source.clone(),
            followers: self.followers.clone(),
            had_no_uuid: self.is_for_file_without_uuid(),
            amendments: EventAmendments::new(),
            ..*self
        }
    }

    /// Whether the document is a list or another file that the hub has made an object of. Such a file is one object.
    pub(crate) fn is_for_file_without_uuid(&self) -> bool {
        self.had_no_uuid || (self.amendments.len() == 1 && self.amendments.values().all(|only| only.has_derived_uuid))
    }

    pub(crate) fn extract_amendments(
        table: &ReleaseAudit,
        overrides: Option<Overrides>,
    ) -> impl Iterator<Item = ((ObjectUuid, ObjectVersion), EventAmendment)> {
        let destroy_by = find_destruction_deadline(table);
        let amended = EventAmendment {
            overrides,
            destroy_by,
            matchable: allows_private_matching(table),
            ..EventAmendment::default()
        };
        let amended = Some(amended).filter(|amended| *amended != EventAmendment::default());
        amended.map(|amended| ((table.object, table.version), amended)).into_iter()
    }
}

/// What a local version passes on to the next, and who may read it. It is stored with the version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Terms {
    /// See [`PublishParameters::source`]. Earlier releases did not record it.
    #[n(0)]
    pub source: Option<String>,
    /// The stated recipients. Their ceiling is the strictest label that they got.
    #[n(1)]
    pub addressing: Addressing,
    #[n(2)]
    pub serves_constituents: bool,
    /// Whether a connector's section states the recipients.
    #[n(3)]
    pub is_from_configuration: bool,
    #[n(4)]
    pub destroy_by: Option<UnixSeconds>,
    #[n(5)]
    pub retain_s: Option<u64>,
    /// The ceiling under which the version was planned. It also binds the versions that the hub makes from it.
    #[n(6)]
    pub planned_ceiling: Option<Ceiling>,
    #[n(7)]
    pub reach: Reach,
    /// The number in the waiting room of the last rejected version whose limits they include.
    #[n(8)]
    pub(crate) last_rejected: Option<u64>,
}

impl Terms {
    /// `None` for another hub's object, and for a version that an earlier release stored or a peer gave back.
    pub fn of(record: &ObjectRecord) -> Option<Self> {
        minicbor::decode(record.terms.as_deref()?).ok()
    }

    /// The source as rules read it.
    pub fn source(&self) -> &str {
        self.source.as_deref().unwrap_or(OPERATORS)
    }

    /// Whether any recipient is stated, or `--only`.
    pub fn has_recipients(&self) -> bool {
        is_addressed(&self.addressing) || self.serves_constituents
    }
}

/// Who may read a local object, as far as policy permits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Reach {
    /// Its author and this hub's own people.
    #[n(0)]
    Kept,
    /// As `Kept`, and its values are offered for private matching.
    #[n(1)]
    KeptButMatched,
    /// Everybody at this hub.
    #[default]
    #[n(2)]
    National,
    /// As `National`, and a hub got this version or an earlier one.
    #[n(3)]
    Released,
}

impl Reach {
    /// The reach of any stored version.
    pub fn of(record: &ObjectRecord) -> Self {
        // Earlier releases stored no terms, and kept nothing back.
        if record.terms.is_none() {
            return Self::Released;
        }
        Terms::of(record).map_or(Self::Kept, |terms| terms.reach)
    }

    pub const fn is_kept(self) -> bool {
        matches!(self, Self::Kept | Self::KeptButMatched)
    }
}

/// Adds the hubs and groups that a release was addressed to.
pub(crate) fn add_recipients_of(addressing: &mut Addressing, release: &ReleaseAudit) {
    addressing.to.extend(&release.named);
    addressing.groups.extend(&release.situation.addressed_groups);
    addressing.only &= release.situation.only;
}

fn is_addressed(addressing: &Addressing) -> bool {
    addressing.only || !addressing.to.is_empty() || !addressing.groups.is_empty()
}

/// How the publish options changed one event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventAmendment {
    /// The overrides to log in the release record.
    pub overrides: Option<Overrides>,
    /// Why an option had no effect.
    pub warning: Option<Warning>,
    /// The destroy-by time in its saved plan.
    pub destroy_by: Option<UnixSeconds>,
    /// Whether it is matchable in its saved plan.
    pub matchable: bool,
    /// Whether an operator's file gave it no UUID, so that it has one from its content.
    pub has_derived_uuid: bool,
    /// The stored list with its title and half of its values. If it has that list's UUID, a person has to confirm this.
    pub resembles: Option<ObjectUuid>,
}

/// Whether the whole object that a release decision table is about may be offered for private matching.
pub(crate) fn allows_private_matching(table: &ReleaseAudit) -> bool {
    let container = table.container_marking();
    container.is_some_and(|class| class.purposes.contains(MATCHABLE_PURPOSE))
}

/// The destroy-by time of the whole object that a release decision table is about.
pub(crate) fn find_destruction_deadline(table: &ReleaseAudit) -> Option<UnixSeconds> {
    table.container_marking()?.destroy_by
}

/// The changes made by publish options, by event and version.
pub type EventAmendments = BTreeMap<(ObjectUuid, ObjectVersion), EventAmendment>;

/// Describes a MISP distribution of 0 or 1.
pub(crate) fn describe_misp_distribution(level: u8) -> String {
    let name = if level == 0 { "your organisation only" } else { "this community only" };
    format!("its MISP distribution is {level} ({name})")
}
