//! Plan files: written by a dry run, reviewed and approved, and later executed only if nothing has changed.
//!
//! A plan holds no value of its document, only a blinded commitment to it and the types of its units.

use std::collections::BTreeSet;

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::domain;
use cresset_protocol::ids::{
    Country, HubId, ObjectUuid, ObjectVersion, PlanDigest, RosterDigest, RosterVersion, UnixSeconds,
};
use cresset_protocol::object::cti::UnitKind;
use minicbor::{Decode, Encode};
use thiserror::Error;

use super::approval::{Approval, Approver};
use super::build::{deduplicate_with_indices, encode_runs};
use super::{PlannedUnit, ReleasePlan};
use crate::input::HubPrincipal;
use crate::release::{Overrides, ReleaseAudit, ReleaseError, UnitRun};

/// Maximum size of an encoded plan file.
pub const PLAN_FILE_BYTES_MAX: usize = 16 << 20;
/// The version of the file format.
const LAYOUT: u8 = 1;

/// The plan of one document.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PlanFile {
    #[n(0)]
    layout: u8,
    /// The hub that would release.
    #[n(1)]
    pub hub: HubId,
    /// When it was made.
    #[n(2)]
    pub made: UnixSeconds,
    /// The roster in force then.
    #[n(3)]
    pub roster_version: RosterVersion,
    #[n(4)]
    pub roster: RosterDigest,
    /// The document's objects, in its order.
    #[n(5)]
    pub objects: Vec<PlannedObject>,
    /// The media type that the publisher gave for the document, if any. Encoded as an optional extension field.
    #[n(1000)]
    pub media_type: Option<String>,
    /// The source objects that the document was derived from, if any. Encoded as an optional extension field.
    #[n(1001)]
    pub derived_from: Option<Vec<(ObjectUuid, ObjectVersion)>>,
    /// The options that the publisher stated, as the hub encodes them. The tables cannot tell them from inherited ones.
    #[cbor(n(1002), with = "minicbor::bytes")]
    pub options: Option<Vec<u8>>,
}

/// The plan of one object.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PlannedObject {
    /// Random bytes that prevent testing a guessed document against `content`.
    #[cbor(n(0), with = "minicbor::bytes")]
    blinding: [u8; 32],
    /// Blinded commitment to the document and to `names`.
    #[cbor(n(1), with = "minicbor::bytes")]
    content: [u8; 32],
    /// The distinct unit types, in order of first use.
    #[n(2)]
    pub names: Vec<UnitName>,
    /// Each unit's type in document order, run-length encoded. `class` is an index into `names`.
    #[n(3)]
    names_of_units: Vec<UnitRun>,
    /// Who would get what.
    #[n(4)]
    pub table: ReleaseAudit,
    /// The operator's overrides, as an optional extension field. Omits the user id, because the publisher is not known yet.
    #[n(1000)]
    pub overrides: Option<Overrides>,
}

/// A unit's kind and type for display, without its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct UnitName {
    #[n(0)]
    pub kind: UnitKind,
    /// The format-specific type name.
    #[n(1)]
    pub type_name: String,
}

impl PlanFile {
    /// Creates a plan file.
    pub fn new(
        hub: HubId,
        made: UnixSeconds,
        roster: (RosterVersion, RosterDigest),
        objects: Vec<PlannedObject>,
    ) -> Self {
        let (roster_version, roster) = roster;
        Self {
            layout: LAYOUT,
            hub,
            made,
            roster_version,
            roster,
            objects,
            media_type: None,
            derived_from: None,
            options: None,
        }
    }

    /// The canonical bytes.
    ///
    /// # Errors
    /// Fails if the encoded plan exceeds [`PLAN_FILE_BYTES_MAX`].
    pub fn to_bytes(&self) -> Result<Vec<u8>, PlanFileError> {
        let bytes = codec::encode(self);
        if bytes.len() > PLAN_FILE_BYTES_MAX { Err(PlanFileError::TooLarge(bytes.len())) } else { Ok(bytes) }
    }

    /// Decodes and checks a file from outside.
    ///
    /// # Errors
    /// The encoding is not canonical, the layout is unknown, or the plan is inconsistent.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, PlanFileError> {
        let file: Self = codec::decode(bytes, PLAN_FILE_BYTES_MAX)?;
        if file.layout != LAYOUT {
            return Err(PlanFileError::Layout(file.layout));
        }
        file.objects.iter().try_for_each(PlannedObject::check_consistency)?;
        Ok(file)
    }

    /// The number of unit and hub pairs in the plan. Check it before expanding the plan: a short file can describe billions.
    pub fn answers(&self) -> u64 {
        let count_pairs = |table: &ReleaseAudit| table.unit_count().saturating_mul(table.recipients.len() as u64);
        self.objects.iter().map(|object| count_pairs(&object.table)).fold(0, u64::saturating_add)
    }

    /// Digest of the whole file, by which people and the control API name it.
    pub fn digest(&self) -> PlanDigest {
        PlanDigest(domain::PLAN_FILE.digest(&[&codec::encode(self)]))
    }
}

impl PlannedObject {
    /// Converts a release plan for saving. `native` is the digest of the object in its original format.
    pub fn new(plan: &ReleasePlan, native: &[u8; 32], blinding: [u8; 32]) -> Self {
        let (names, names_of_units) = encode_unit_names(plan);
        let content = compute_content_commitment(native, &blinding, &names, &names_of_units);
        Self {
            blinding,
            content,
            names,
            names_of_units,
            table: plan.audit.without_time_and_approval(),
            overrides: None,
        }
    }

    /// Name of every unit, in document order.
    pub fn unit_names(&self) -> impl Iterator<Item = &UnitName> {
        let runs = self.names_of_units.iter();
        runs.flat_map(|run| (0..run.count).filter_map(|_| self.names.get(run.class as usize)))
    }

    /// Compares the plan with what would be decided now for a document.
    ///
    /// # Errors
    /// Fails with the most significant difference if the plan is out of date.
    pub fn compare(&self, now: &ReleasePlan, native: &[u8; 32]) -> Result<(), StalePlanError> {
        let (names, names_of_units) = encode_unit_names(now);
        let saved = &self.table;
        let table = now.audit.without_time_and_approval();

        if compute_content_commitment(native, &self.blinding, &names, &names_of_units) != self.content {
            return Err(StalePlanError::Document);
        }
        if (&saved.bundles, saved.schema, &saved.engine) != (&table.bundles, table.schema, &table.engine) {
            return Err(StalePlanError::Policy);
        }

        let hubs = find_changed_countries(&saved.recipients, &table.recipients);
        if !hubs.is_empty() {
            return Err(StalePlanError::Hubs(hubs));
        }
        if *saved == table { Ok(()) } else { Err(StalePlanError::Decisions) }
    }

    /// Builds the approval to store in the release record.
    pub fn approval(&self, roster: RosterDigest, publisher: u32, approvers: &BTreeSet<Approver>) -> Approval {
        let plan = self.table.plan_digest(&roster, &self.content);
        Approval { plan, roster, content: self.content, publisher, approvers: approvers.iter().copied().collect() }
    }

    fn check_consistency(&self) -> Result<(), PlanFileError> {
        self.table.check()?;
        let fault = |fault| Err(PlanFileError::Inconsistent(fault));
        if self.table != self.table.without_time_and_approval() {
            return fault("its decision table contains a time or an approval");
        }
        if self.overrides.is_some_and(|overrides| overrides.user.is_some()) {
            return fault("it contains a publisher's user id, which a dry run never records");
        }

        let count: u64 = self.names_of_units.iter().map(|run| u64::from(run.count)).sum();
        let is_named = |run: &UnitRun| (run.class as usize) < self.names.len();
        if count != self.table.unit_count() || !self.names_of_units.iter().all(is_named) {
            return fault("the list of unit types does not match the object's units");
        }
        Ok(())
    }
}

fn encode_unit_names(plan: &ReleasePlan) -> (Vec<UnitName>, Vec<UnitRun>) {
    let name = |unit: &PlannedUnit| UnitName { kind: unit.kind, type_name: unit.type_name.to_string() };
    let (names, numbers) = deduplicate_with_indices(plan.units.iter().map(name));
    (names, encode_runs(numbers.into_iter()))
}

fn compute_content_commitment(
    native: &[u8; 32],
    blinding: &[u8; 32],
    names: &[UnitName],
    runs: &[UnitRun],
) -> [u8; 32] {
    domain::PLAN_CONTENT.digest(&[blinding, native, &codec::encode(&(names, runs))])
}

/// The countries of the hubs that were added, removed or changed.
fn find_changed_countries(then: &[HubPrincipal], now: &[HubPrincipal]) -> BTreeSet<Country> {
    let then: BTreeSet<_> = then.iter().collect();
    let now: BTreeSet<_> = now.iter().collect();
    then.symmetric_difference(&now).map(|hub| hub.country).collect()
}

/// Why a saved plan is no longer valid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StalePlanError {
    /// Another document, or another version of it.
    #[error("the document is not the one that the plan was made for")]
    Document,
    /// The policy bundles or the engine version changed.
    #[error("the policy in force changed since the plan was made")]
    Policy,
    /// The hubs of these countries changed in status, roles or groups.
    #[error("hubs, their status or their groups changed since the plan was made: {}", format_countries(.0))]
    Hubs(BTreeSet<Country>),
    /// The same rules and hubs now give different decisions.
    #[error(
        "the decisions differ from the plan: an embargo or a retention period has ended, or a rule depends on the time"
    )]
    Decisions,
    /// The roster changed, although the decisions of this release are unaffected.
    #[error("the roster changed since the plan was made")]
    Roster,
}

fn format_countries(countries: &BTreeSet<Country>) -> String {
    countries.iter().map(Country::as_str).collect::<Vec<_>>().join(", ")
}

/// An error from encoding or decoding a plan file.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PlanFileError {
    /// Not canonical.
    #[error("invalid plan file")]
    Codec(#[from] CodecError),
    /// Written by another version.
    #[error("unsupported plan file layout {0}")]
    Layout(u8),
    /// Over the limit.
    #[error("the plan is {0} bytes long, but the limit is {PLAN_FILE_BYTES_MAX}; hint: plan the document in parts")]
    TooLarge(usize),
    /// A decision table that contradicts itself.
    #[error(transparent)]
    Table(#[from] ReleaseError),
    /// The file decodes, but no dry run could have written it.
    #[error("plan file is inconsistent: {0}")]
    Inconsistent(&'static str),
}

#[cfg(test)]
mod tests;
