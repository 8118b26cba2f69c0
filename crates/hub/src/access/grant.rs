//! Asks the policy engine what a principal may see of one version, and redacts a view to that.
//!
//! Policy decides per marking class, but a principal's assets are matched against values. An object with victims is therefore opened
//! once per policy verdict, and the victims' identifiers are cached with its summary.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_interop::assets::{Assets, UnitVisibility, VictimUnits};
use cresset_policy::input::{Anchoring, OriginHub};
use cresset_policy::{
    Client, ClientKind, DecisionContext, DecisionInput, Engine, ExportSurface, MarkingClass, ObjectFacts, Obligation,
};
use cresset_protocol::ids::{HubId, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::{Attribute, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::{codec, domain};
use cresset_provenance::objects::ObjectRef;

use super::handle::{ClassVerdicts, Memo, ObjectHandle, ObjectProfile};
use super::output::{OutputTarget, TransferBoundary};
use crate::catalog::{Catalog, UnitClassification};
use crate::log::LocalLog;
use crate::log::anchoring::LogConfirmations;

/// Decides whether a field is visible, given its unit and the unit's index in the unredacted view.
pub(super) type FieldVisibilityFilter<'a> = &'a dyn Fn(usize, &Unit, &Attribute) -> bool;

/// Whether a principal sees an object.
pub enum Visibility {
    /// At least the object's container unit is visible.
    Visible(ReadGrant),
    /// Policy hides it.
    Hidden,
    /// It is erased or damaged.
    Unreadable,
}

/// Policy's permission to see an object version: which of its parts (units), and with which redactions.
#[derive(Clone)]
pub struct ReadGrant {
    pub(super) profile: Arc<ObjectProfile>,
    pub(super) verdict: ClassVerdicts,
    /// Hides victims outside the principal's own networks and domains; `None` if there are no such victims.
    narrowing: Option<Arc<VictimFilter>>,
}

impl Visibility {
    /// The permission to read, if the object is visible.
    pub fn grant(self) -> Option<ReadGrant> {
        match self {
            Self::Visible(grant) => Some(grant),
            Self::Hidden | Self::Unreadable => None,
        }
    }
}

impl ReadGrant {
    /// The grant for policy's verdict on each marking class. `None` if the top-level unit is hidden.
    fn from_verdict(profile: Arc<ObjectProfile>, verdict: ClassVerdicts) -> Option<Self> {
        if !shows_class(&verdict, profile.summary.container) {
            return None;
        }

        // The top-level unit names the origin, so if any unit must be anonymous, the whole object is served anonymously.
        let mut grant = Self { profile, verdict, narrowing: None };
        if grant.is_anonymous() {
            for obligations in grant.verdict.iter_mut().flatten() {
                obligations.insert(Obligation::StripAttribution);
            }
        }
        Some(grant)
    }

    pub(super) fn allow_all(profile: Arc<ObjectProfile>) -> Self {
        Self { verdict: vec![Some(BTreeSet::new()); profile.summary.classes.len()], profile, narrowing: None }
    }

    /// Whether the object's origin must not be named.
    pub fn is_anonymous(&self) -> bool {
        self.verdict.iter().flatten().any(|obligations| obligations.contains(&Obligation::StripAttribution))
    }

    /// Whether every unit is shown unchanged, and none needs a clearance for TLP:RED.
    pub fn is_unrestricted(&self) -> bool {
        self.shows_all_unchanged() && self.profile.summary.classes.iter().all(|class| class.tlp != Tlp::Red)
    }

    /// Whether every unit is shown unchanged.
    pub fn shows_all_unchanged(&self) -> bool {
        self.narrowing.is_none()
            && self.verdict.iter().all(|obligations| obligations.as_ref().is_some_and(BTreeSet::is_empty))
    }

    /// The kind of object that the policy decision was based on.
    pub fn kind(&self) -> ObjectKind {
        self.profile.kind
    }

    /// The strictest TLP of what is shown.
    pub fn strictest_tlp(&self) -> Tlp {
        self.shown_classes().map(|class| class.tlp).max().unwrap_or(Tlp::Red)
    }

    /// Whether anything that is shown belongs to an exercise.
    pub fn shows_exercise(&self) -> bool {
        self.shown_classes().any(|class| class.exercise)
    }

    /// When the last embargo on anything that is shown has ended.
    pub fn last_embargo_end(&self, now: UnixSeconds) -> Option<UnixSeconds> {
        self.shown_classes().filter_map(|class| class.not_before).filter(|end| *end <= now).max()
    }

    /// An opaque number that changes when policy or assets show more or less of the version.
    pub fn digest(&self) -> u64 {
        let mut shown = codec::encode(&self.verdict);
        shown.extend(self.profile.redaction.into_iter().flat_map(u64::to_be_bytes));
        shown.extend(self.victim_filter_digest().into_iter().flatten());
        let digest = domain::NATIVE.digest(&[&shown]);
        digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
    }

    /// The attributes for which the principal may see both the attribute and its observation times.
    pub(super) fn list_attributes_with_visible_times(
        &self,
        view: &VerifiedView,
        schema: &dyn Schema,
    ) -> Vec<ObjectUuid> {
        let classes = self.profile.summary.classes.iter().zip(&self.verdict);
        let is_timed: Vec<bool> = classes
            .map(|(class, shown)| shown.as_ref().is_some_and(|all| preserves_observation_times(class, all)))
            .collect();
        let Some(by_unit) = self.compute_unit_class_indexes(view, schema) else { return Vec::new() };
        let Some(is_field_visible) = self.build_field_filter(view, schema, &by_unit) else { return Vec::new() };

        let mut timed = Vec::new();
        for (number, (unit, class)) in view.units().iter().zip(&by_unit).enumerate() {
            let is_shown = || {
                self.narrowing.is_none() || unit.attributes.iter().any(|field| is_field_visible(number, &unit, field))
            };
            if unit.kind == UnitKind::Attribute && is_timed.get(*class) == Some(&true) && is_shown() {
                timed.extend(unit.uuid);
            }
        }
        timed
    }

    /// Whether the version is an edition of a named feed.
    pub fn is_feed_edition(&self) -> bool {
        self.profile.summary.is_feed_edition()
    }

    /// Whether the object states PAP:AMBER anywhere, as opposed to having it for lack of a PAP.
    pub(crate) fn states_pap_amber(&self) -> bool {
        self.profile.summary.states_pap_amber
    }

    /// Whether every visible unit is shown with its observation times.
    pub(crate) fn keeps_all_times(&self) -> bool {
        let mut classes = self.profile.summary.classes.iter().zip(&self.verdict);
        self.narrowing.is_none()
            && classes.all(|(class, shown)| shown.as_ref().is_none_or(|all| preserves_observation_times(class, all)))
    }

    fn shown_classes(&self) -> impl Iterator<Item = &MarkingClass> {
        self.profile
            .summary
            .classes
            .iter()
            .zip(&self.verdict)
            .filter_map(|(class, shown)| shown.is_some().then_some(class))
    }

    fn shows_tlp_red_class(&self, class: usize) -> bool {
        self.profile.summary.classes.get(class).is_some_and(|class| class.tlp == Tlp::Red)
            && shows_class(&self.verdict, class)
    }

    /// Whether what lists show of the object includes TLP:RED. Its title, creator and tags can be stricter than its top-level unit.
    pub(super) fn shows_tlp_red_metadata(&self) -> bool {
        let summary = &self.profile.summary;
        let creators = summary.authorship.iter().flat_map(|authorship| authorship.creator_classes.iter().copied());
        let tags = summary.tags.iter().filter(|tag| tag.on_container).map(|tag| tag.class);
        let mut classes = [summary.container, summary.title_class].into_iter().chain(creators).chain(tags);
        // An outline does not say which units name the creator.
        classes.any(|class| self.shows_tlp_red_class(class))
            || summary.authorship.is_none() && self.strictest_tlp() == Tlp::Red
    }

    /// Whether a visible TLP:RED unit may have a tag besides its label.
    pub(super) fn may_show_red_tag(&self) -> bool {
        let summary = &self.profile.summary;
        let mut tags = summary.tags.iter().filter(|tag| !tag.name.eq_ignore_ascii_case("tlp:red"));
        tags.any(|tag| self.shows_tlp_red_class(tag.class)) || summary.more_tags && self.strictest_tlp() == Tlp::Red
    }

    pub(super) fn shows_class_unredacted(&self, class: usize) -> bool {
        let is_narrowed =
            self.narrowing.is_some() && self.profile.summary.classes.get(class).is_some_and(may_identify_non_attacker);
        !is_narrowed && self.verdict.get(class).and_then(Option::as_ref).is_some_and(BTreeSet::is_empty)
    }

    /// Whether units of a class are shown with the fields that name their creator.
    pub(super) fn shows_attribution(&self, class: usize) -> bool {
        let is_shown = shows_class(&self.verdict, class) && !self.is_anonymous();
        self.shows_class_unredacted(class)
            || (is_shown && self.profile.summary.classes.get(class).is_some_and(|it| !may_identify_non_attacker(it)))
    }

    /// Returns a value memoised under any grant with the same visible content.
    pub(super) fn find_memo<T: Memo>(&self) -> Option<Arc<T>> {
        self.profile.find_memo(&self.verdict, self.victim_filter_digest())
    }

    pub(super) fn add_memo(&self, memo: Arc<dyn Memo>) {
        self.profile.add_memo((self.verdict.clone(), self.victim_filter_digest()), memo);
    }

    /// Whether the visible parts may identify victims, and so need asset filtering. Always true for a victim notification.
    pub(super) fn may_show_victims(&self) -> bool {
        self.profile.kind == ObjectKind::VictimNotification || self.shown_classes().any(may_identify_non_attacker)
    }

    /// Indexes the victims in an unredacted view that this grant shows.
    pub(super) fn index_victims(&self, view: &VerifiedView, schema: &dyn Schema) -> Option<VictimIndex> {
        let by_unit = self.compute_unit_class_indexes(view, schema)?;
        let victims = VictimUnits::of(schema, view, self.build_field_filter(view, schema, &by_unit)?);
        let classes = victims.units().map(|(number, _)| by_unit.get(number).copied()).collect::<Option<_>>()?;
        Some(VictimIndex { victims, classes, size: count_units_and_values(view) })
    }

    /// Hides the victims outside `assets`. `None` if that hides the whole object.
    pub(super) fn restrict_to_assets(mut self, victims: Arc<VictimIndex>, assets: &Assets) -> Option<Self> {
        let Some(narrowing) = VictimFilter::new(victims, assets) else { return Some(self) };
        let remaining_classes: BTreeSet<usize> = narrowing.shown_classes().collect();
        // Do not reveal even the TLP level of victims outside the assets.
        for (number, (class, shown)) in self.profile.summary.classes.iter().zip(&mut self.verdict).enumerate() {
            if may_identify_non_attacker(class) && !remaining_classes.contains(&number) {
                *shown = None;
            }
        }

        if !shows_class(&self.verdict, self.profile.summary.container) {
            return None;
        }
        Some(Self { narrowing: Some(Arc::new(narrowing)), ..self })
    }

    /// Drops the hidden units and applies policy's redaction obligations to the rest.
    pub(super) fn redact(&self, view: VerifiedView, schema: &dyn Schema) -> Option<VerifiedView> {
        if self.shows_all_unchanged() {
            return Some(view);
        }
        let by_unit = self.compute_unit_class_indexes(&view, schema)?;
        let is_field_visible = self.build_field_filter(&view, schema, &by_unit)?;
        Some(view.only(is_field_visible))
    }

    /// Calls `work` with the field filter for an unredacted view. `None` if the grant was made for a different view.
    pub(super) fn with_field_filter<T>(
        &self,
        view: &VerifiedView,
        schema: &dyn Schema,
        work: impl FnOnce(FieldVisibilityFilter<'_>) -> T,
    ) -> Option<T> {
        let by_unit = self.compute_unit_class_indexes(view, schema)?;
        let is_field_visible = self.build_field_filter(view, schema, &by_unit)?;
        Some(work(&is_field_visible))
    }

    fn build_field_filter<'a>(
        &'a self,
        view: &VerifiedView,
        schema: &'a dyn Schema,
        by_unit: &'a [usize],
    ) -> Option<impl Fn(usize, &Unit, &Attribute) -> bool + use<'a>> {
        let is_inside = match &self.narrowing {
            Some(narrowing) => Some(narrowing.build_field_filter(view, schema)?),
            None => None,
        };
        Some(move |number: usize, unit: &Unit, field: &Attribute| {
            let obligations = by_unit.get(number).and_then(|class| self.verdict.get(*class)?.as_ref());
            obligations.is_some_and(|all| !all.iter().any(|obligation| obligation.drops_in(schema, unit, field)))
                && is_inside.as_ref().is_none_or(|is_inside| is_inside(number, unit, field))
        })
    }

    pub(super) fn victim_filter_digest(&self) -> Option<[u8; 32]> {
        self.narrowing.as_ref().map(|narrowing| narrowing.digest)
    }

    /// The index of each unit's marking class. `None` if a unit has a class that policy was not asked about.
    pub(super) fn compute_unit_class_indexes(&self, view: &VerifiedView, schema: &dyn Schema) -> Option<Vec<usize>> {
        let classification = UnitClassification::classify_part(view.units(), schema, &self.profile.summary)?;
        let decided_classes: HashMap<&MarkingClass, usize> = self.profile.summary.classes.iter().zip(0..).collect();
        let Some(numbers) =
            classification.classes.iter().map(|class| decided_classes.get(class).copied()).collect::<Option<Vec<_>>>()
        else {
            tracing::error!(object = %view.share().uuid.hyphenated(), "an object does not match its summary and is not served");
            return None;
        };
        classification.by_unit.iter().map(|class| numbers.get(*class).copied()).collect()
    }
}

/// Whether units of a marking class are shown, with or without redactions.
fn shows_class(verdict: &ClassVerdicts, class: usize) -> bool {
    verdict.get(class).is_some_and(Option::is_some)
}

/// Whether the redaction obligations preserve observation times, without which a sighting is useless.
fn preserves_observation_times(class: &MarkingClass, obligations: &BTreeSet<Obligation>) -> bool {
    !obligations
        .iter()
        .any(|one| *one == Obligation::DropTimes || (may_identify_non_attacker(class) && one.forms().is_some()))
}

/// Whether units of this marking class may identify somebody other than an attacker, such as a victim.
fn may_identify_non_attacker(class: &MarkingClass) -> bool {
    class.identifier_role > IdentifierRole::Attacker
}

/// The victims in an object version that are visible under one policy verdict.
pub(super) struct VictimIndex {
    victims: VictimUnits,
    /// The marking class of each victim unit.
    classes: Vec<usize>,
    /// Number of units and fields in the indexed view.
    size: (usize, usize),
}

/// The result of filtering an object's victims by one principal's assets.
struct VictimFilter {
    index: Arc<VictimIndex>,
    exposures: Vec<UnitVisibility>,
    /// Equal for principals who see the same victims (usually none), so that they can share memoised values.
    digest: [u8; 32],
}

impl Memo for VictimIndex {
    fn heap_bytes(&self) -> usize {
        self.victims.bytes() + size_of_val(&*self.classes)
    }
}

impl VictimIndex {
    pub(super) fn has_victim_in(&self, assets: &Assets) -> bool {
        self.victims.units().any(|(_, identifiers)| identifiers.iter().any(|value| assets.covers(value)))
    }
}

impl VictimFilter {
    /// Selects the victims that `assets` cover. `None` if they cover all, so that nothing needs hiding.
    pub(super) fn new(index: Arc<VictimIndex>, assets: &Assets) -> Option<Self> {
        let exposures = index.victims.select(assets);
        if exposures.iter().all(|exposure| *exposure == UnitVisibility::Whole) {
            return None;
        }

        let mut selected = Vec::new();
        for ((number, _), exposure) in index.victims.units().zip(&exposures) {
            selected.extend(number.to_be_bytes());
            selected.push(*exposure as u8);
        }
        Some(Self { digest: domain::NATIVE.digest(&[selected.as_slice()]), index, exposures })
    }

    /// The marking class of each victim unit that is at least partly visible.
    fn shown_classes(&self) -> impl Iterator<Item = usize> {
        let classes = self.index.classes.iter().zip(&self.exposures);
        classes.filter(|(_, exposure)| **exposure != UnitVisibility::Hidden).map(|(class, _)| *class)
    }

    /// Returns a predicate for the visible fields. `None` if an erasure has changed the view since it was indexed.
    fn build_field_filter<'a>(
        &'a self,
        view: &VerifiedView,
        schema: &'a dyn Schema,
    ) -> Option<impl Fn(usize, &Unit, &Attribute) -> bool + use<'a>> {
        (count_units_and_values(view) == self.index.size).then(|| self.index.victims.filter(schema, &self.exposures))
    }
}

fn count_units_and_values(view: &VerifiedView) -> (usize, usize) {
    (view.units().len(), view.units().values())
}

/// Decides for one principal and output, under one state of the policy.
#[derive(Clone)]
pub(crate) struct AccessDecider<'a> {
    pub(super) log: &'a LocalLog,
    pub(super) catalog: &'a Catalog,
    pub(super) engine: Arc<Engine>,
    pub(super) client: Client,
    pub(super) output: OutputTarget,
    /// Whether the caller has asked for TLP:RED. Policy still decides who may see it.
    pub(super) includes_red: bool,
    pub(super) ignores_pap: bool,
    /// Whether policy must also permit the `train` action.
    pub(super) is_training: bool,
    /// Additional limits that apply in a transfer.
    pub(super) boundary: Option<TransferBoundary>,
    /// Caches the confirmations of each log for one request.
    pub(super) confirmations: Arc<parking_lot::Mutex<BTreeMap<LogId, Option<LogConfirmations>>>>,
    /// The earliest time at which one of its decisions may change.
    pub(super) expires: Arc<AtomicU64>,
}

impl AccessDecider<'_> {
    /// Asks policy about each marking in an object. `None` if the object's top-level unit, and so all of it, is hidden.
    pub(super) fn decide_grant(&self, handle: &ObjectHandle, profile: Arc<ObjectProfile>) -> Option<ReadGrant> {
        let context = self.build_object_context(handle, &profile)?;

        let mut boundary = self.boundary;
        if handle.origin == self.log.me {
            boundary = boundary.map(TransferBoundary::cap_bridge_at_tlp_green);
        }

        let mut verdict = ClassVerdicts::with_capacity(profile.summary.classes.len());
        for class in &profile.summary.classes {
            let mut permit = self.decide_with_default_pap(class, profile.default_pap, &context);
            // A transfer has fixed limits, which no policy can widen.
            if let Some(boundary) = boundary {
                permit =
                    permit.filter(|obligations| boundary.allows_transfer(class, obligations, &self.client, &context));
            }
            verdict.push(permit);
        }

        ReadGrant::from_verdict(profile, verdict)
    }

    /// What policy needs to know about an object besides its markings. `None` if the roster lacks its origin or this hub.
    fn build_object_context(&self, handle: &ObjectHandle, profile: &ObjectProfile) -> Option<DecisionContext> {
        let mut context = self.build_context(&handle.origin, handle.stored)?;
        if let Some(country) = profile.imported_from {
            // Policy does not know a partner consortium's hubs, so use the importing hub as the origin.
            context.object.origin = Some(OriginHub { hub: handle.origin, country });
        }
        if self.engine.reads_source()
            && let Some(record) = &handle.record
        {
            context.object.source = self.catalog.find_source(record).ok()?;
        }
        context.object.kind = profile.kind;
        context.object.anchoring = self.load_anchoring_level_if_needed(handle);
        Some(context)
    }

    /// The storage time as part of the key of a cached decision. `None` if no rule reads a time, so that all times share one.
    pub(crate) fn storage_time_if_clock_dependent(&self, stored: UnixSeconds) -> Option<u64> {
        self.engine.reads_clock().then_some(stored.0)
    }

    /// The redaction obligations under which another hub's sighting is shown; `None` if it is hidden.
    pub(crate) fn decide_sighting_access(
        &self,
        hub: &HubId,
        marking: &Marking,
        stored: UnixSeconds,
    ) -> Option<BTreeSet<Obligation>> {
        let class = MarkingClass::from(marking);
        let obligations = self.decide_class_access(&class, self.output.surface(), &self.build_context(hub, stored)?)?;
        preserves_observation_times(&class, &obligations).then_some(obligations)
    }

    /// Like [`Self::decide_sighting_access`], but ignores PAP:AMBER. PAP limits the use of the value, so it is checked on the attribute, where
    /// the operator's default for the source applies.
    pub(crate) fn may_count_sighting(&self, hub: &HubId, marking: &Marking, stored: UnixSeconds) -> bool {
        let mut class = MarkingClass::from(marking);
        if class.pap == Pap::Amber {
            class.pap = Pap::Green;
        }
        let obligations = self
            .build_context(hub, stored)
            .and_then(|context| self.decide_class_access(&class, self.output.surface(), &context));
        obligations.is_some_and(|obligations| preserves_observation_times(&class, &obligations))
    }

    /// How widely other hubs have witnessed the object's log entry. Computed only if a policy rule needs it.
    fn load_anchoring_level_if_needed(&self, handle: &ObjectHandle) -> Option<Anchoring> {
        if !self.engine.reads_anchoring() || handle.is_draft() {
            return None;
        }
        let ObjectRef { log, index, .. } = handle.object;
        let look_up = || LogConfirmations::load(&self.log.store, &self.log.membership.snapshot(), &log).ok();
        self.confirmations.lock().entry(log).or_insert_with(look_up).as_ref()?.anchoring_level(index)
    }

    /// The facts that policy needs besides the marking: the object's origin and the time it was stored.
    fn build_context(&self, origin: &HubId, stored: UnixSeconds) -> Option<DecisionContext> {
        let snapshot = self.log.membership.snapshot();
        let own_country = snapshot.roster.hub(&self.log.me)?.country;
        let origin = match *origin == self.log.me {
            true => None,
            false => Some(OriginHub { hub: *origin, country: snapshot.roster.hub(origin)?.country }),
        };
        Some(DecisionContext {
            object: ObjectFacts { origin, logged: Some(stored), ..ObjectFacts::default() },
            ..DecisionContext::new(self.log.now(), own_country)
        })
    }

    /// Decides on a marking class, with the operator's default in place of an assumed PAP:AMBER.
    fn decide_with_default_pap(
        &self,
        class: &MarkingClass,
        default_pap: Option<Pap>,
        context: &DecisionContext,
    ) -> Option<BTreeSet<Obligation>> {
        let with_pap = |pap: Pap| MarkingClass { pap, ..class.clone() };
        let defaulted = if class.pap == Pap::Amber { default_pap.map(with_pap) } else { None };
        let class = defaulted.as_ref().unwrap_or(class);
        if !self.ignores_pap {
            return self.decide_class_access(class, self.output.surface(), context);
        }

        // The principal must be allowed to read the class as it is, and to get it on this surface but for its PAP.
        let mut obligations = self.decide_class_access(class, ExportSurface::Misp, context)?;
        obligations.extend(self.decide_class_access(
            &with_pap(class.pap.min(Pap::Green)),
            self.output.surface(),
            context,
        )?);
        Some(obligations)
    }

    /// Decides whether the client may see those parts of an object that share one set of handling rules (`class`),
    /// such as all of its TLP:AMBER parts. `surface` is the kind of output in which they would appear. Returns the
    /// redactions to apply first, such as removing comments, or `None` if the parts are hidden.
    fn decide_class_access(
        &self,
        class: &MarkingClass,
        surface: ExportSurface,
        context: &DecisionContext,
    ) -> Option<BTreeSet<Obligation>> {
        // The answer can change when an embargo ends or the retention runs out, so cached results must expire by then.
        for deadline in [class.not_before, class.destroy_by] {
            if let Some(deadline) = deadline
                && deadline > context.now
            {
                self.expires.fetch_min(deadline.0, Ordering::Relaxed);
            }
        }

        // Two limits hold whatever policy says: TLP:RED must be asked for explicitly, and the output must accept
        // such parts.
        let is_unrequested_red = class.tlp == Tlp::Red && !self.includes_red;
        if is_unrequested_red || !self.output.admits_class(class, context.now) {
            return None;
        }

        // Ask for the permit that every reader needs. A person only reads; a system acts on what it fetches and passes it on.
        let client = &self.client;
        let input = match (client.kind, surface) {
            (ClientKind::Person, ExportSurface::Misp) => {
                DecisionInput::serve(class.clone(), client.clone(), context.clone())
            }
            _ => DecisionInput::export(class.clone(), client.clone(), surface, context.clone()),
        };
        let mut obligations = self.evaluate_policy(&input)?;

        // Training and a named exit each need a further permit, whose redactions apply too.
        if self.is_training {
            let training = DecisionInput::train(class.clone(), client.clone(), context.clone());
            obligations.extend(self.evaluate_policy(&training)?);
        }
        if let Some(exit) = self.output.exit_surface(class) {
            let leaving = DecisionInput::export(class.clone(), client.clone(), exit, context.clone());
            obligations.extend(self.evaluate_policy(&leaving)?);
        }

        Some(obligations)
    }

    fn evaluate_policy(&self, input: &DecisionInput) -> Option<BTreeSet<Obligation>> {
        let decision = self.engine.decide(input);
        // Reads have no approval workflow, so hide anything that needs a second person's approval.
        let is_served = decision.is_permit() && !decision.obligations.contains(&Obligation::SecondPerson);
        is_served.then(|| decision.obligations.clone())
    }
}
