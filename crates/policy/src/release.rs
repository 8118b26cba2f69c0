//! The decision table logged for auditors with each release: policy inputs and outcomes, once per distinct marking.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, PlanDigest, PolicyDigest, RosterDigest, UnixSeconds};
use cresset_protocol::limits::{ATTRIBUTES_MAX, HUBS_MAX, RELEASE_AUDIT_BYTES_MAX};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::sector::Sectors;
use minicbor::{Decode, Decoder, Encode};
use thiserror::Error;

use crate::decision::{OUTSIDE_HISTORY_GRANT, Obligation, Outcome};
use crate::engine::{ENGINE_VERSION, HISTORY_SUFFIX, TERMS_SUFFIX};
use crate::input::{CarrierScope, DecisionContext, DecisionInput, HubPrincipal, MarkingClass, ObjectFacts};

/// The whole decision table of one publish call.
///
/// The decision on (marking class m, recipient r) is `decisions[m * recipients.len() + r]`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ReleaseAudit {
    /// [`crate::engine::ENGINE_VERSION`] of the evaluator.
    #[n(0)]
    pub engine: String,
    /// SHA-256 of the Cedar schema.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub schema: [u8; 32],
    /// Bundles in force, baseline first.
    #[n(2)]
    pub bundles: Vec<PolicyDigest>,
    #[n(3)]
    pub object: ObjectUuid,
    #[n(4)]
    pub version: ObjectVersion,
    /// The circumstances, the same for every decision.
    #[n(5)]
    pub situation: DecisionContext,
    /// Hubs that the caller named with `--to`.
    #[n(6)]
    pub named: BTreeSet<HubId>,
    /// Marking classes, strictly ascending by their canonical bytes; each occurs in `units`.
    #[n(7)]
    pub classes: Vec<MarkingClass>,
    /// Each unit's class in document order, run-length encoded. The first unit is the container.
    #[n(8)]
    pub units: Vec<UnitRun>,
    /// Possible recipients, ascending by hub id.
    #[n(9)]
    pub recipients: Vec<HubPrincipal>,
    /// The distinct decisions, in order of first use.
    #[n(10)]
    pub answers: Vec<RecordedDecision>,
    /// Index into `answers` for every marking class and recipient.
    #[n(11)]
    pub decisions: Vec<u32>,
    /// Who may carry ciphertext, for every marking class.
    #[n(12)]
    pub relay: Vec<CarrierScope>,
    /// The approval of this plan, if any.
    #[n(13)]
    pub approval: Option<Approval>,
    /// The [`crate::detectors::DETECTORS_VERSION`] that produced the findings in `classes`.
    #[n(14)]
    pub detectors: String,
    /// Recorded only if somebody is addressed and a class is above it.
    #[n(15)]
    pub ceiling: Option<Ceiling>,
}

/// Bounds what addressing grants. A class above the ceiling is decided as if no hub and no group were addressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Ceiling {
    /// The strictest label that is covered.
    #[n(0)]
    pub tlp: Tlp,
    /// Whether classes with a default label are covered.
    #[n(1)]
    pub covers_unlabelled: bool,
    /// Whether raw telemetry and victims' notifications are covered.
    #[n(2)]
    pub covers_telemetry: bool,
}

impl Ceiling {
    /// Whether addressing counts for this class in an object of this kind.
    pub fn covers(&self, class: &MarkingClass, kind: ObjectKind) -> bool {
        class.tlp <= self.tlp
            && (self.covers_unlabelled || !class.tlp_is_default)
            && (self.covers_telemetry || kind == ObjectKind::Intelligence)
    }
}

/// Consecutive units of one class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct UnitRun {
    /// How many; at least one.
    #[n(0)]
    pub count: u32,
    /// Index into `classes`; differs from the preceding run's.
    #[n(1)]
    pub class: u32,
}

/// A decision without its input.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct RecordedDecision {
    /// Permit or forbid.
    #[n(0)]
    pub outcome: Outcome,
    /// Ids of the deciding rules, ordered by rank.
    #[n(1)]
    pub rules: Vec<String>,
    /// The obligations of a permit.
    #[n(2)]
    pub obligations: BTreeSet<Obligation>,
}

impl RecordedDecision {
    /// The decision that a history release records, without evaluating policy, for what its grant does not cover.
    pub(crate) fn outside_history_grant() -> Self {
        Self { outcome: Outcome::Forbid, rules: vec![OUTSIDE_HISTORY_GRANT.to_owned()], obligations: BTreeSet::new() }
    }

    fn content_changing_obligations(&self) -> BTreeSet<Obligation> {
        self.obligations.iter().copied().filter(|duty| duty.changes_content()).collect()
    }
}

impl ReleaseAudit {
    /// The sectors that the object was found to be about.
    pub fn victim_sectors(&self) -> Sectors {
        self.classes.first().into_iter().flat_map(|class| &class.findings.victim_sectors).copied().collect()
    }

    /// The canonical bytes.
    ///
    /// # Errors
    /// Fails if the encoded table exceeds [`RELEASE_AUDIT_BYTES_MAX`].
    pub fn to_bytes(&self) -> Result<Vec<u8>, ReleaseError> {
        self.to_record(None)
    }

    /// Encodes the table, with what operators and reviewers changed in an extension field. That does not affect decisions:
    /// [`ReleaseAudit::from_bytes`] skips it, and [`Interventions::of_record`] reads it.
    ///
    /// # Errors
    /// As [`ReleaseAudit::to_bytes`].
    pub fn to_record(&self, interventions: Option<Interventions>) -> Result<Vec<u8>, ReleaseError> {
        let mut bytes = codec::encode(self);
        if let Some(interventions) = interventions {
            codec::append_extension(&mut bytes, Interventions::KEY, &interventions);
        }

        if bytes.len() > RELEASE_AUDIT_BYTES_MAX {
            return Err(ReleaseError::TooLarge { len: bytes.len() });
        }
        Ok(bytes)
    }

    /// Decodes and checks a record.
    ///
    /// # Errors
    /// The encoding is not canonical or the table is inconsistent; [`ReleaseError::OtherEngine`] for another engine's format.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ReleaseError> {
        let audit: Self =
            codec::decode(bytes, RELEASE_AUDIT_BYTES_MAX).map_err(|error| match read_engine_version(bytes) {
                Some(engine) if strip_engine_suffixes(engine) != ENGINE_VERSION => {
                    ReleaseError::OtherEngine(engine.to_owned())
                }
                _ => error.into(),
            })?;
        audit.check()?;
        Ok(audit)
    }

    /// Whether this is a release of [history](crate::history).
    pub fn is_history(&self) -> bool {
        self.engine.ends_with(HISTORY_SUFFIX)
    }

    /// The ceiling of the addressing, if it made a difference.
    pub fn ceiling(&self) -> Option<Ceiling> {
        self.ceiling
    }

    /// Whether the table records a source or a ceiling.
    pub(crate) fn has_terms(&self) -> bool {
        self.ceiling.is_some() || self.situation.object.source.is_some()
    }

    /// The context that the rules see.
    pub(crate) fn build_decision_context(&self) -> DecisionContext {
        self.situation.clone().with_history(self.is_history())
    }

    /// Number of units.
    pub fn unit_count(&self) -> u64 {
        self.units.iter().map(|run| u64::from(run.count)).sum()
    }

    /// Class of every unit, in document order.
    pub fn unit_classes(&self) -> impl Iterator<Item = u32> + '_ {
        self.units.iter().flat_map(|run| (0..run.count).map(|_| run.class))
    }

    /// The marking class index of the container, the unit that holds the object's top-level fields.
    pub fn container_class(&self) -> Option<u32> {
        self.units.first().map(|run| run.class)
    }

    /// The marking of the top-level unit.
    pub fn container_marking(&self) -> Option<&MarkingClass> {
        self.classes.get(self.container_class()? as usize)
    }

    /// The logged decision for a marking class and a recipient, given by their indices.
    pub fn answer(&self, class: u32, recipient: usize) -> Option<&RecordedDecision> {
        let at = usize::try_from(class).ok()?.checked_mul(self.recipients.len())?.checked_add(recipient)?;
        let answer = *self.decisions.get(at)?;
        self.answers.get(usize::try_from(answer).ok()?)
    }

    /// The input of one decision, rebuilt.
    pub fn input(&self, class: u32, recipient: usize) -> Option<DecisionInput> {
        let marking = self.classes.get(usize::try_from(class).ok()?)?.clone();
        Some(self.input_for(marking, self.recipients.get(recipient)?.clone()))
    }

    /// The input for releasing a class to a hub under the addressing of this table, and at its time.
    pub fn input_for(&self, marking: MarkingClass, mut hub: HubPrincipal) -> DecisionInput {
        let mut context = self.build_decision_context();
        if self.ceiling.is_some_and(|ceiling| !ceiling.covers(&marking, context.object.kind)) {
            hub.named = false;
            context.addressed_groups.clear();
        }
        DecisionInput::release(marking, hub, context)
    }

    /// The marking classes released to a recipient. Empty if the object's top-level unit is withheld, as all others depend on it.
    pub fn released_classes(&self, recipient: usize) -> BTreeSet<u32> {
        let permitted = |class: &u32| self.answer(*class, recipient).is_some_and(|a| a.outcome == Outcome::Permit);
        match self.container_class() {
            Some(container) if permitted(&container) => {
                (0..u32::try_from(self.classes.len()).unwrap_or(u32::MAX)).filter(permitted).collect()
            }
            _ => BTreeSet::new(),
        }
    }

    /// Groups recipients by their released classes and content-changing obligations. Omits hubs that get nothing.
    pub fn groups_of_recipients(&self) -> BTreeMap<BTreeMap<u32, BTreeSet<Obligation>>, Vec<HubId>> {
        let count = self.recipients.len();
        let answers = |recipient| self.decisions.iter().skip(recipient).step_by(count);

        // Most neighbours in the table have the same answers, which are then read only once.
        let mut groups: BTreeMap<_, Vec<HubId>> = BTreeMap::new();
        let numbered = Vec::from_iter(self.recipients.iter().enumerate());
        for alike in numbered.chunk_by(|(one, _), (next, _)| answers(*one).eq(answers(*next))) {
            let released = alike.first().map_or_default(|(index, _)| self.collect_redactions_by_released_class(*index));
            if !released.is_empty() {
                groups.entry(released).or_default().extend(alike.iter().map(|(_, recipient)| recipient.hub));
            }
        }
        groups
    }

    /// Maps each class that is released to a recipient to its content-changing obligations.
    fn collect_redactions_by_released_class(&self, recipient: usize) -> BTreeMap<u32, BTreeSet<Obligation>> {
        let mut redactions = BTreeMap::new();
        for class in self.released_classes(recipient) {
            let obligations = self.answer(class, recipient).map(RecordedDecision::content_changing_obligations);
            redactions.insert(class, obligations.unwrap_or_default());
        }
        redactions
    }

    /// Checks that the table is complete, in order and within its limits.
    ///
    /// # Errors
    /// [`ReleaseError::Inconsistent`] for the first check that fails.
    pub fn check(&self) -> Result<(), ReleaseError> {
        let encoded: Vec<Vec<u8>> = self.classes.iter().map(MarkingClass::to_bytes).collect();
        require_consistent(encoded.is_sorted_by(|a, b| a < b), "marking classes must be unique and sorted")?;
        let are_within_limits = self.classes.iter().all(MarkingClass::is_within_limits);
        require_consistent(are_within_limits, "a marking class exceeds the size limits")?;

        require_consistent(self.recipients.is_sorted_by(|a, b| a.hub < b.hub), "recipients must be unique and sorted")?;
        require_consistent(self.recipients.len() <= HUBS_MAX, "too many recipients")?;
        let are_flags_consistent =
            self.recipients.iter().all(|recipient| recipient.named == self.named.contains(&recipient.hub));
        require_consistent(are_flags_consistent, "a recipient's `named` flag does not match the list of named hubs")?;

        self.check_units()?;
        self.check_situation()?;

        let classes = self.classes.len();
        let is_complete = self.decisions.len() == classes * self.recipients.len() && self.relay.len() == classes;
        require_consistent(is_complete, "expected one decision for each marking class and recipient")?;
        self.check_answers()
    }

    fn check_units(&self) -> Result<(), ReleaseError> {
        let used: BTreeSet<u32> = self.units.iter().map(|run| run.class).collect();
        let uses_all = used.iter().copied().eq(0..u32::try_from(self.classes.len()).unwrap_or(u32::MAX));
        require_consistent(uses_all, "units and marking classes do not match")?;

        let canonical = self.units.windows(2).all(|pair| matches!(pair, [a, b] if a.class != b.class));
        require_consistent(
            canonical && self.units.iter().all(|run| run.count > 0),
            "`units` has empty or unmerged runs",
        )?;
        require_consistent((1..=ATTRIBUTES_MAX as u64).contains(&self.unit_count()), "number of units out of bounds")
    }

    /// Checks that the situation is valid for a release of the hub's own object, and matches the table.
    fn check_situation(&self) -> Result<(), ReleaseError> {
        let DecisionContext { now, lane, only, addressed_groups, own_country, exercise, object, .. } = &self.situation;
        let expected = DecisionContext {
            lane: *lane,
            only: *only,
            addressed_groups: addressed_groups.clone(),
            exercise: *exercise,
            object: ObjectFacts { kind: object.kind, source: object.source.clone(), ..ObjectFacts::default() },
            ..DecisionContext::new(*now, *own_country)
        };
        require_consistent(self.situation == expected, "the decision context is invalid for a release")?;
        let names_terms = self.engine.contains(TERMS_SUFFIX);
        require_consistent(self.has_terms() == names_terms, "the engine's name does not match the source and ceiling")?;

        let is_flag_consistent = self.container_marking().is_some_and(|container| container.exercise == *exercise);
        require_consistent(is_flag_consistent, "the exercise flag does not match the container's marking")
    }

    fn check_answers(&self) -> Result<(), ReleaseError> {
        let mut next = 0;
        for answer in &self.decisions {
            require_consistent(*answer <= next, "the entries of `answers` are not in order of first use")?;
            next += u32::from(*answer == next);
        }

        require_consistent(usize::try_from(next).ok() == Some(self.answers.len()), "`answers` has an unused entry")?;
        require_consistent(
            BTreeSet::from_iter(&self.answers).len() == self.answers.len(),
            "`answers` contains a duplicate",
        )
    }
}

/// The evaluator's name in a table's engine version.
pub(crate) fn strip_engine_suffixes(engine: &str) -> &str {
    let engine = engine.strip_suffix(HISTORY_SUFFIX).unwrap_or(engine);
    engine.strip_suffix(TERMS_SUFFIX).unwrap_or(engine)
}

/// Reads only the engine version, which is the first field in every version of the format.
fn read_engine_version(bytes: &[u8]) -> Option<&str> {
    let mut decoder = Decoder::new(bytes);
    decoder.map().ok()?;
    let first_key = decoder.u8().ok()?;
    if first_key != 0 {
        return None;
    }
    decoder.str().ok()
}

fn require_consistent(holds: bool, fault: &'static str) -> Result<(), ReleaseError> {
    if holds { Ok(()) } else { Err(ReleaseError::Inconsistent(fault)) }
}

/// An error from encoding or decoding a decision table.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReleaseError {
    /// Not canonical.
    #[error("release record cannot be decoded")]
    Codec(#[from] CodecError),
    /// The record uses the format of an unknown engine.
    #[error("decided by engine `{0}`")]
    OtherEngine(String),
    /// Too large to log.
    #[error("release record is {len} bytes long, but the limit is {RELEASE_AUDIT_BYTES_MAX}")]
    TooLarge {
        /// Its size.
        len: usize,
    },
    /// The record decodes, but the table is incomplete or inconsistent.
    #[error("release record is inconsistent: {0}")]
    Inconsistent(&'static str),
}

/// A person who approved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct Approver {
    /// Unix user at the control socket.
    #[n(0)]
    pub user: u32,
    /// The time of approval.
    #[n(1)]
    pub at: UnixSeconds,
}

/// Who approved a release before it went out.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Approval {
    /// What was approved.
    #[n(0)]
    pub plan: PlanDigest,
    /// The roster under which it was planned.
    #[n(1)]
    pub roster: RosterDigest,
    /// The plan's commitment to the document, blinded so that it cannot confirm a guess about the content.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub content: [u8; 32],
    /// The publisher's Unix user id. The publisher does not count as the second person.
    #[n(3)]
    pub publisher: u32,
    /// Who approved, ascending by user.
    #[n(4)]
    pub approvers: Vec<Approver>,
}

impl Approval {
    /// Whether somebody other than the publisher approved.
    pub fn has_second_person(&self) -> bool {
        self.approvers.iter().any(|approver| approver.user != self.publisher)
    }
}

/// The differences between the submitted document and the object that policy evaluated, as claimed by the hub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Overrides {
    /// The label given to an object that had none.
    #[n(0)]
    pub label: Option<Tlp>,
    /// The MISP distribution that the document stated, and the one that replaced it.
    #[n(1)]
    pub distribution: Option<(u8, u8)>,
    /// The document's own version, if it was already published and the object was given a later one.
    #[n(2)]
    pub stated_version: Option<ObjectVersion>,
    /// The publisher's Unix user id, if known.
    #[n(3)]
    pub user: Option<u32>,
}

impl Overrides {
    /// Reads the operator's overrides from an encoded release record.
    pub fn of_record(record: &[u8]) -> Option<Self> {
        let Interventions { label, distribution, stated_version, user, .. } = Interventions::of_record(record)?;
        Some(Self { label, distribution, stated_version, user }).filter(|overrides| *overrides != Self::default())
    }
}

impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Interventions::from(*self).fmt(f)
    }
}

/// The manual interventions in a release record: the [`Overrides`], and a reviewer's answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Interventions {
    #[n(0)]
    label: Option<Tlp>,
    #[n(1)]
    distribution: Option<(u8, u8)>,
    #[n(2)]
    stated_version: Option<ObjectVersion>,
    #[n(3)]
    user: Option<u32>,
    #[n(4)]
    answered_signs: Option<u64>,
}

impl Interventions {
    /// The CBOR map key in a release record.
    const KEY: u64 = 1000;

    /// `answered_signs` counts the hints of restricted content that a reviewer resolved. `None` if there is nothing to record.
    pub fn new(overrides: Option<Overrides>, answered_signs: Option<u64>) -> Option<Self> {
        if overrides.is_none() && answered_signs.is_none() {
            return None;
        }
        Some(Self { answered_signs, ..overrides.unwrap_or_default().into() })
    }

    /// Reads the interventions from an encoded release record.
    pub fn of_record(record: &[u8]) -> Option<Self> {
        #[derive(Decode)]
        #[cbor(map)]
        struct Extensions {
            #[n(1000)]
            interventions: Option<Interventions>,
        }
        minicbor::decode::<Extensions>(record).ok()?.interventions
    }
}

impl From<Overrides> for Interventions {
    fn from(Overrides { label, distribution, stated_version, user }: Overrides) -> Self {
        Self { label, distribution, stated_version, user, answered_signs: None }
    }
}

impl fmt::Display for Interventions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut changes = Vec::new();
        if let Some(label) = self.label {
            changes.push(format!("labelled it {label}"));
        }
        if let Some((from, to)) = self.distribution {
            changes.push(format!("raised its MISP distribution from {from} to {to}"));
        }
        if let Some(signs) = self.answered_signs {
            changes.push(format!("answered {signs} sign(s) of restriction"));
        }

        if changes.is_empty() && self.stated_version.is_some() {
            changes.push("published it again with changes".to_owned());
        }

        match self.user {
            Some(user) => write!(f, "user {user} {}", changes.join(" and "))?,
            None => write!(f, "the operator {}", changes.join(" and "))?,
        }
        if let Some(version) = self.stated_version {
            write!(f, " (the document had version {version})")?;
        }
        Ok(())
    }
}
