//! The options of a publish. Review cases store them, so that an approved object is published with its original addressing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use cresset_interop::Warning;
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_policy::release::ReleaseAudit;
use cresset_policy::{Addressing, Lane, Overrides};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::inputs::DerivationInputs;

/// The source of what people publish with the command or the console.
pub const OPERATORS: &str = "operators";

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
    /// and name, such as `feed:open`. If absent, a new version keeps the source of the earlier one.
    #[n(7)]
    pub source: Option<String>,
    /// For a follow-up: the only hubs that may get it. Its addressing is complete, and no standing rule adds to it.
    #[n(15)]
    pub followers: Option<BTreeSet<HubId>>,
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

    /// The same options without any recipient, so that the object stays at this hub.
    pub(crate) fn without_recipients(&self) -> Self {
        Self { addressing: Addressing { only: true, ..Addressing::default() }, ..self.clone() }
    }

    /// The options as a review case stores them.
    pub(crate) fn without_amendments(&self) -> Self {
        let addressing = self.addressing.clone();
        let media_type = self.media_type.clone();
        let derived_from = self.derived_from.clone();
        let source = self.source.clone();
        let followers = self.followers.clone();
        Self { addressing, media_type, derived_from, source, followers, amendments: EventAmendments::new(), ..*self }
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
    let container = table.container_class().and_then(|class| table.classes.get(class as usize));
    container.is_some_and(|class| class.purposes.contains(MATCHABLE_PURPOSE))
}

/// The destroy-by time of the whole object that a release decision table is about.
pub(crate) fn find_destruction_deadline(table: &ReleaseAudit) -> Option<UnixSeconds> {
    table.classes.get(table.container_class()? as usize)?.destroy_by
}

/// The changes made by publish options, by event and version.
pub type EventAmendments = BTreeMap<(ObjectUuid, ObjectVersion), EventAmendment>;

/// Describes a MISP distribution of 0 or 1.
pub(crate) fn describe_misp_distribution(level: u8) -> String {
    let name = if level == 0 { "your organisation only" } else { "this community only" };
    format!("its MISP distribution is {level} ({name})")
}
