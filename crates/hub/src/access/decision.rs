//! Asks the policy engine what a principal may see.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_interop::assets::{Assets, VictimUnits};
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

use super::boundary::TransferBoundary;
use super::cache::{ClassVerdicts, Memo, ObjectProfile};
use super::handle::ObjectHandle;
use super::narrowing::{VictimFilter, VictimIndex};
use super::output::OutputTarget;
use crate::catalog::UnitClassification;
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

/// Decides for one principal and output, under one state of the policy.
#[derive(Clone)]
pub(crate) struct AccessDecider<'a> {
    pub(super) log: &'a LocalLog,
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
        let shown = self.profile.summary.classes.iter().zip(&self.verdict).filter(|(_, shown)| shown.is_some());
        shown.map(|(class, _)| class.tlp).max().unwrap_or(Tlp::Red)
    }

    /// Whether anything that is shown belongs to an exercise.
    pub fn shows_exercise(&self) -> bool {
        self.profile.summary.classes.iter().zip(&self.verdict).any(|(class, shown)| class.exercise && shown.is_some())
    }

    /// An opaque number that changes when policy or assets show more or less of the version.
    pub fn digest(&self) -> u64 {
        let mut shown = codec::encode(&self.verdict);
        shown.extend(self.profile.redaction.into_iter().flat_map(u64::to_be_bytes));
        shown.extend(self.narrowing_digest().into_iter().flatten());
        let digest = domain::NATIVE.digest(&[&shown]);
        digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
    }

    /// The attributes for which the principal may see both the attribute and its observation times.
    pub(super) fn attributes_with_visible_times(&self, view: &VerifiedView, schema: &dyn Schema) -> Vec<ObjectUuid> {
        let classes = self.profile.summary.classes.iter().zip(&self.verdict);
        let is_timed: Vec<bool> =
            classes.map(|(class, shown)| shown.as_ref().is_some_and(|all| keeps_times(class, all))).collect();
        let Some(by_unit) = self.classes_by_unit(view, schema) else { return Vec::new() };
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
    pub fn is_edition(&self) -> bool {
        self.profile.summary.is_feed_edition()
    }

    /// Whether every visible unit is shown with its observation times.
    pub(crate) fn keeps_all_times(&self) -> bool {
        let mut classes = self.profile.summary.classes.iter().zip(&self.verdict);
        self.narrowing.is_none()
            && classes.all(|(class, shown)| shown.as_ref().is_none_or(|all| keeps_times(class, all)))
    }

    fn shows_red(&self, class: usize) -> bool {
        self.profile.summary.classes.get(class).is_some_and(|class| class.tlp == Tlp::Red)
            && self.verdict.get(class).is_some_and(Option::is_some)
    }

    /// Whether what lists show of the object includes TLP:RED. Its title, creator and tags can be stricter than its top-level unit.
    pub(super) fn shows_red_heading(&self) -> bool {
        let summary = &self.profile.summary;
        let creators = summary.authorship.iter().flat_map(|authorship| authorship.creator_classes.iter().copied());
        let tags = summary.tags.iter().filter(|tag| tag.on_container).map(|tag| tag.class);
        let mut classes = [summary.container, summary.title_class].into_iter().chain(creators).chain(tags);
        // The summary of an earlier release does not say which units name the creator.
        classes.any(|class| self.shows_red(class)) || summary.authorship.is_none() && self.strictest_tlp() == Tlp::Red
    }

    /// Whether a visible TLP:RED unit may have a tag besides its label.
    pub(super) fn shows_red_tag(&self) -> bool {
        let summary = &self.profile.summary;
        let mut tags = summary.tags.iter().filter(|tag| !tag.name.eq_ignore_ascii_case("tlp:red"));
        tags.any(|tag| self.shows_red(tag.class)) || summary.more_tags && self.strictest_tlp() == Tlp::Red
    }

    pub(super) fn shows_unchanged(&self, class: usize) -> bool {
        let is_narrowed = self.narrowing.is_some() && self.profile.summary.classes.get(class).is_some_and(is_personal);
        !is_narrowed && self.verdict.get(class).and_then(Option::as_ref).is_some_and(BTreeSet::is_empty)
    }

    /// Whether units of a class are shown with the fields that name their creator.
    pub(super) fn shows_attribution(&self, class: usize) -> bool {
        let is_shown = self.verdict.get(class).is_some_and(Option::is_some) && !self.is_anonymous();
        self.shows_unchanged(class)
            || (is_shown && self.profile.summary.classes.get(class).is_some_and(|it| !is_personal(it)))
    }

    /// Returns a value memoised under any grant with the same visible content.
    pub(super) fn find_memo<T: Memo>(&self) -> Option<Arc<T>> {
        self.profile.find_memo(&self.verdict, self.narrowing_digest())
    }

    pub(super) fn add_memo(&self, memo: Arc<dyn Memo>) {
        self.profile.add_memo((self.verdict.clone(), self.narrowing_digest()), memo);
    }

    /// Whether the visible parts may identify victims, and so need asset filtering. Always true for a victim notification.
    pub(super) fn may_show_victims(&self) -> bool {
        let mut classes = self.profile.summary.classes.iter().zip(&self.verdict);
        self.profile.kind == ObjectKind::VictimNotification
            || classes.any(|(class, shown)| shown.is_some() && is_personal(class))
    }

    /// Indexes the victims in an unredacted view that this grant shows.
    pub(super) fn index_victims(&self, view: &VerifiedView, schema: &dyn Schema) -> Option<VictimIndex> {
        let by_unit = self.classes_by_unit(view, schema)?;
        let victims = VictimUnits::of(schema, view, self.build_field_filter(view, schema, &by_unit)?);
        VictimIndex::new(victims, view, &by_unit)
    }

    /// Hides the victims outside `assets`. `None` if that hides the whole object.
    pub(super) fn restrict_to_assets(mut self, victims: Arc<VictimIndex>, assets: &Assets) -> Option<Self> {
        let Some(narrowing) = VictimFilter::new(victims, assets) else { return Some(self) };
        let remaining_classes: BTreeSet<usize> = narrowing.shown_classes().collect();
        // Do not reveal even the TLP level of victims outside the assets.
        for (number, (class, shown)) in self.profile.summary.classes.iter().zip(&mut self.verdict).enumerate() {
            if is_personal(class) && !remaining_classes.contains(&number) {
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
        let by_unit = self.classes_by_unit(&view, schema)?;
        let is_field_visible = self.build_field_filter(&view, schema, &by_unit)?;
        Some(view.only(is_field_visible))
    }

    /// Calls `work` with the field filter for an unredacted view. `None` if the grant was made for a different view.
    pub(super) fn with_filter<T>(
        &self,
        view: &VerifiedView,
        schema: &dyn Schema,
        work: impl FnOnce(FieldVisibilityFilter<'_>) -> T,
    ) -> Option<T> {
        let by_unit = self.classes_by_unit(view, schema)?;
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

    pub(super) fn narrowing_digest(&self) -> Option<[u8; 32]> {
        self.narrowing.as_ref().map(|narrowing| narrowing.digest)
    }

    /// The index of each unit's marking class. `None` if a unit has a class that policy was not asked about.
    pub(super) fn classes_by_unit(&self, view: &VerifiedView, schema: &dyn Schema) -> Option<Vec<usize>> {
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

impl AccessDecider<'_> {
    /// Asks policy about each marking in an object. `None` if the object's top-level unit, and so all of it, is hidden.
    pub(super) fn decide_grant(&self, handle: &ObjectHandle, profile: Arc<ObjectProfile>) -> Option<ReadGrant> {
        let context = self.object_context(handle, &profile)?;
        let verdict = self.decide_classes(handle, &profile, &context);
        if !shows_class(&verdict, profile.summary.container) {
            return None;
        }

        // The top-level unit names the origin, so if any unit must be anonymous, the whole object is served anonymously.
        let mut grant = ReadGrant { profile, verdict, narrowing: None };
        if grant.is_anonymous() {
            for obligations in grant.verdict.iter_mut().flatten() {
                obligations.insert(Obligation::StripAttribution);
            }
        }
        Some(grant)
    }

    /// Decides for each marking class of an object whether it is shown, and with which redactions.
    fn decide_classes(
        &self,
        handle: &ObjectHandle,
        profile: &ObjectProfile,
        context: &DecisionContext,
    ) -> ClassVerdicts {
        let mut boundary = self.boundary;
        if handle.origin == self.log.me {
            boundary = boundary.map(TransferBoundary::restrict_for_own_objects);
        }

        let mut verdict = ClassVerdicts::with_capacity(profile.summary.classes.len());
        for class in &profile.summary.classes {
            let mut permit = self.decide_with_default_pap(class, profile.default_pap, context);
            // A transfer has fixed limits, which no policy can widen.
            if let Some(boundary) = boundary {
                permit =
                    permit.filter(|obligations| boundary.allows_transfer(class, obligations, &self.client, context));
            }
            verdict.push(permit);
        }
        verdict
    }

    /// What policy needs to know about an object besides its markings. `None` if the roster lacks its origin or this hub.
    fn object_context(&self, handle: &ObjectHandle, profile: &ObjectProfile) -> Option<DecisionContext> {
        let mut context = self.build_context(&handle.origin, handle.stored)?;
        if let Some(country) = profile.imported_from {
            // Policy does not know a partner consortium's hubs, so use the importing hub as the origin.
            context.object.origin = Some(OriginHub { hub: handle.origin, country });
        }
        context.object.kind = profile.kind;
        context.object.anchoring = self.anchoring_level(handle);
        Some(context)
    }

    /// The redaction obligations under which another hub's sighting is shown; `None` if it is hidden.
    pub(crate) fn decide_sighting(
        &self,
        hub: &HubId,
        marking: &Marking,
        stored: UnixSeconds,
    ) -> Option<BTreeSet<Obligation>> {
        let class = MarkingClass::from(marking);
        let obligations = self.decide_class_access(&class, self.output.surface(), &self.build_context(hub, stored)?)?;
        keeps_times(&class, &obligations).then_some(obligations)
    }

    /// Like [`Self::decide_sighting`], but ignores PAP:AMBER. PAP limits the use of the value, so it is checked on the attribute, where
    /// the operator's default for the source applies.
    pub(crate) fn may_count_sighting(&self, hub: &HubId, marking: &Marking, stored: UnixSeconds) -> bool {
        let mut class = MarkingClass::from(marking);
        if class.pap == Pap::Amber {
            class.pap = Pap::Green;
        }
        let obligations = self
            .build_context(hub, stored)
            .and_then(|context| self.decide_class_access(&class, self.output.surface(), &context));
        obligations.is_some_and(|obligations| keeps_times(&class, &obligations))
    }

    /// How widely other hubs have witnessed the object's log entry. Computed only if a policy rule needs it.
    fn anchoring_level(&self, handle: &ObjectHandle) -> Option<Anchoring> {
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
        self.shorten_cache_expiry(class, context.now);

        // Two limits hold whatever policy says: TLP:RED must be asked for explicitly, and the output must accept
        // such parts.
        let is_unrequested_red = class.tlp == Tlp::Red && !self.includes_red;
        if is_unrequested_red || !self.output.admits_class(class, context.now) {
            return None;
        }

        // Ask for the permit that every reader needs.
        let client = &self.client;
        let input = self.build_input(class, surface, context);
        let mut obligations = self.evaluate_policy(&input)?;

        // Training and AI assistants each need a further permit, whose redactions apply too.
        if self.is_training {
            let training = DecisionInput::train(class.clone(), client.clone(), context.clone());
            obligations.extend(self.evaluate_policy(&training)?);
        }
        if self.output.is_assistant() {
            let assistant = DecisionInput::export_to_assistant(class.clone(), client.clone(), context.clone());
            obligations.extend(self.evaluate_policy(&assistant)?);
        }

        Some(obligations)
    }

    /// Brings the expiry of cached results forward to the next deadline of a class.
    fn shorten_cache_expiry(&self, class: &MarkingClass, now: UnixSeconds) {
        for deadline in [class.not_before, class.destroy_by] {
            if let Some(deadline) = deadline
                && deadline > now
            {
                self.expires.fetch_min(deadline.0, Ordering::Relaxed);
            }
        }
    }

    /// Builds the question for policy. A person only reads; a system acts on what it fetches and passes it on.
    fn build_input(&self, class: &MarkingClass, surface: ExportSurface, context: &DecisionContext) -> DecisionInput {
        let client = self.client.clone();
        match (client.kind, surface) {
            (ClientKind::Person, ExportSurface::Misp) => DecisionInput::serve(class.clone(), client, context.clone()),
            _ => DecisionInput::export(class.clone(), client, surface, context.clone()),
        }
    }

    fn evaluate_policy(&self, input: &DecisionInput) -> Option<BTreeSet<Obligation>> {
        let decision = self.engine.decide(input);
        // Reads have no approval workflow, so hide anything that needs a second person's approval.
        let is_served = decision.is_permit() && !decision.obligations.contains(&Obligation::SecondPerson);
        is_served.then(|| decision.obligations.clone())
    }
}

/// Whether units of a marking class are shown, with or without redactions.
fn shows_class(verdict: &ClassVerdicts, class: usize) -> bool {
    verdict.get(class).is_some_and(Option::is_some)
}

/// Whether the redaction obligations preserve observation times, without which a sighting is useless.
fn keeps_times(class: &MarkingClass, obligations: &BTreeSet<Obligation>) -> bool {
    !obligations.iter().any(|one| *one == Obligation::DropTimes || (is_personal(class) && one.forms().is_some()))
}

/// Whether units of this marking class may identify somebody other than an attacker, such as a victim.
fn is_personal(class: &MarkingClass) -> bool {
    class.identifier_role > IdentifierRole::Attacker
}
