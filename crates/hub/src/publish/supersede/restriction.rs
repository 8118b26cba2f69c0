//! Makes a restriction independent of the version that carries it (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! A recipient may hold or refuse that version, and a restore may lose it at either end. So the log and the journal also say that the
//! earlier views are superseded. That needs no release decision, and every hub mirrors it.
//!
//! A stricter marking always needs such a record. Dropped content needs one only where the successor cannot be fetched again, so the
//! ordinary edition of a feed costs nothing, and replaces the last one without a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_interop::FormatCategory;
use cresset_interop::fingerprint::{self, Fingerprint};
use cresset_policy::{DeliveryMode, MarkingClass, ReleaseAudit};
use cresset_protocol::ids::{HubId, NodeHash, ObjectVersion, UnixSeconds};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::{AppendResponse, NewLeaf, Store, StoreError};

use crate::catalog::Catalog;
use crate::catalog::ownership::{load_own_versions, load_release_tables};
use crate::catalog::superseded::{self, SupersededScope, SupersededViews};
use crate::catalog::views::{ReleasedView, reorder_container_first};
use crate::log::is_durable;
use crate::log::supersession::{self, Succession};
use crate::membership::MembershipSnapshot;
use crate::publish::class_index::ClassIndex;
use crate::publish::derived::find_missing_restriction;
use crate::publish::versions::narrowing::{group_released_classes_by_hub, hash_unit_identity};
use crate::publish::{PlannedPublish, Publisher};
use crate::review::Cause;
use crate::serving::{self, Update};

/// The most views that are superseded in the append of their successor. A feed may have more; the older ones follow at once.
const VIEWS_WITH_VERSION_MAX: usize = 512;

/// Ends the earlier versions at once if a version that waits is stricter, or leaves out one of their recipients.
///
/// The plan must already say who holds them.
pub(in crate::publish) fn supersede_ahead_of_version(
    service: &Publisher,
    planned: &mut PlannedPublish,
) -> Result<(), StoreError> {
    set_superseded_views(service, planned)?;
    let Some(superseded) = &planned.superseded else { return Ok(()) };
    journal_superseded_scope(service, superseded.scope.clone(), Leaves::Outstanding)
}

/// Sets [`PlannedPublish::superseded`]. The plan must already say who gets a notice.
pub(crate) fn set_superseded_views(service: &Publisher, planned: &mut PlannedPublish) -> Result<(), StoreError> {
    planned.superseded = find_superseded_views(service, planned)?.map(Box::new);
    Ok(())
}

/// Finds what other hubs must stop serving because a new version is more restricted than the last, as when an
/// address goes from TLP:GREEN to TLP:RED. The result lists views: earlier versions as they were sent to each group
/// of hubs. `None` if the new version takes nothing away.
fn find_superseded_views(service: &Publisher, planned: &PlannedPublish) -> Result<Option<SupersededViews>, StoreError> {
    let catalog = &service.catalog;
    let object = &planned.parsed.object;

    // Internal objects, imports and old versions sent to new members never end anything.
    if !can_supersede(service, planned) {
        return Ok(None);
    }

    // Only an earlier version that has not expired can be superseded.
    let copies = load_own_versions(catalog, &object.uuid)?;
    let Some(previous) = copies.last() else { return Ok(None) };
    let version = previous.object.version;
    let has_expired = previous.retain_until.is_some_and(|time| time <= service.log.now());
    if version >= object.version || has_expired {
        return Ok(None);
    }

    let successor = Successor::from_plan(service, planned);

    // Add up who loses what over all `copies` of an earlier version, which may have been released several times.
    let mut effect = Effect::default();
    for copy in copies.iter().filter(|copy| copy.object.version == version) {
        successor.accumulate_effect_on_copy(copy, &mut effect)?;
    }

    // Until a person confirms that it replaces a list, only a restriction that it states is applied to that list.
    let is_unconfirmed = planned.causes.iter().any(|cause| matches!(cause, Cause::SameList(_)));
    let is_label_stated = !object.marking.tlp_is_default && object.marking.held.is_none();
    if !effect.is_restriction() || (is_unconfirmed && !(effect.is_stricter && is_label_stated)) {
        return Ok(None);
    }

    // End the views that went to the hubs which lose something.
    let scope = successor.build_superseded_scope(effect, version);
    let views = find_views_to_supersede(service, &scope)?;

    // If no view is left to end and our own copy is hidden already, there is nothing to do.
    if views.is_empty() && previous.standing == ObjectStatus::Withdrawn {
        return Ok(None);
    }
    Ok(Some(SupersededViews { scope, views }))
}

/// Whether a plan is of a kind that can end earlier views.
fn can_supersede(service: &Publisher, planned: &PlannedPublish) -> bool {
    let category = service.catalog.formats.category(&planned.parsed.object.media_type);

    // History repeats a version, and a transfer brings the withdrawals of imported ones.
    category != FormatCategory::Internal && planned.history.is_none() && planned.foreign.is_none()
}

/// The hubs whose view is delivered in this way.
fn collect_recipients_by_mode(planned: &PlannedPublish, mode: DeliveryMode) -> BTreeSet<HubId> {
    let views = planned.plan.views.iter().filter(|view| view.carriage == mode);
    views.flat_map(|view| view.hubs.iter().copied()).collect()
}

/// What a version takes away from the previous one.
#[derive(Default)]
struct Effect {
    /// Some content is marked more strictly.
    is_stricter: bool,
    /// Some content is dropped, and a restore of this hub would bring it back.
    is_dropped_here: bool,
    /// The recipients of the previous version.
    holders: BTreeSet<HubId>,
    /// Those that must be told. The others must not learn that content which they never had has changed.
    hubs: BTreeSet<HubId>,
    /// Those that may be told only by a private leaf.
    direct: BTreeSet<HubId>,
}

impl Effect {
    fn is_restriction(&self) -> bool {
        self.is_stricter || self.is_dropped_here || !self.hubs.is_empty() || !self.direct.is_empty()
    }
}

/// One release of the previous version.
struct EarlierRelease {
    classes: Vec<MarkingClass>,
    /// The class of each unit, in plan order.
    unit_classes: Vec<u32>,
    given: BTreeMap<HubId, BTreeSet<u32>>,
}

impl EarlierRelease {
    fn from_table(table: ReleaseAudit) -> Self {
        Self {
            unit_classes: table.unit_classes().collect(),
            given: group_released_classes_by_hub(&table),
            classes: table.classes,
        }
    }

    /// Stands in for a lost decision table: each of `hubs` may have all of the copy. `None` if the copy is unreadable too.
    fn estimate_from_stored_copy(
        catalog: &Catalog,
        copy: &ObjectRecord,
        hubs: &[HubId],
    ) -> Result<Option<Self>, StoreError> {
        let Some(view) = catalog.open_if_readable(&copy.object)? else { return Ok(None) };
        let classes = BTreeSet::from_iter(view.units().markings().map(MarkingClass::from));
        let numbers = BTreeMap::from_iter(classes.iter().zip(0u32..));

        let units = reorder_container_first(view.units());
        let unit_classes = units.iter().filter_map(|unit| numbers.get(&MarkingClass::from(&unit.marking)).copied());
        Ok(Some(Self {
            unit_classes: unit_classes.collect(),
            given: hubs.iter().map(|hub| (*hub, numbers.values().copied().collect())).collect(),
            classes: classes.iter().cloned().collect(),
        }))
    }
}

/// The planned version.
struct Successor<'a> {
    catalog: &'a Catalog,
    planned: &'a PlannedPublish,
    now: UnixSeconds,
    /// Whether peers keep an envelope of it, which a restored origin gets back.
    is_announced: bool,
    /// The hubs that could not fetch it, or its notice, after a restore, with the classes that they get.
    unrecoverable: BTreeMap<HubId, BTreeSet<u32>>,
    /// Those of them that are so because of a TLP:RED part, which readers of the rest must not infer from a public leaf.
    concealed: BTreeSet<HubId>,
    /// Whether it leaves out a holder in good standing, who gets no notice either.
    abandons_holder: bool,
}

impl<'a> Successor<'a> {
    /// Works out which hubs could not get the planned version back after a restore, and which of them must be told
    /// privately.
    fn from_plan(service: &'a Publisher, planned: &'a PlannedPublish) -> Self {
        let plan = &planned.plan;
        let snapshot = service.membership.snapshot();

        // Peers keep the envelope of an announced view, so its recipients can fetch it again.
        let mut unrecoverable = group_released_classes_by_hub(&plan.audit);
        let announced = collect_recipients_by_mode(planned, DeliveryMode::Audience);
        unrecoverable.retain(|hub, _| !announced.contains(hub));

        // Readers of an announced view must not learn that others got a TLP:RED part directly.
        let is_announced = plan.views.iter().any(|view| view.carriage == DeliveryMode::Audience);
        let concealed =
            if is_announced { collect_recipients_by_mode(planned, DeliveryMode::Direct) } else { BTreeSet::new() };

        let (catalog, now) = (&service.catalog, service.log.now());
        let mut successor =
            Self { catalog, planned, now, is_announced, unrecoverable, concealed, abandons_holder: false };
        successor.add_unrecoverable_earlier_holders(&snapshot);
        successor
    }

    /// Adds the hubs that are left with an earlier version, and get at most a notice.
    fn add_unrecoverable_earlier_holders(&mut self, snapshot: &MembershipSnapshot) {
        let classes = &self.planned.plan.audit.classes;
        let has_red = classes.iter().any(|class| class.tlp == Tlp::Red);
        for holders in &self.planned.earlier_holders {
            // A notice is a version too, and would take the number that a waiting one may need.
            let is_notified = holders.notified && !self.planned.waits();

            for hub in &holders.hubs {
                let is_blocked = !snapshot.may_receive(hub);
                if is_blocked && has_red {
                    // It may get all of it later, so the block alone takes nothing away.
                    self.unrecoverable.insert(*hub, (0..).take(classes.len()).collect());
                    self.concealed.insert(*hub);
                } else if !is_blocked && (!is_notified || holders.tlp == Tlp::Red) {
                    self.unrecoverable.insert(*hub, BTreeSet::new());
                    self.abandons_holder |= !is_notified;
                }
            }
        }
    }

    /// Says at which hubs the versions up to `version` are superseded, given what the planned one takes away.
    fn build_superseded_scope(&self, effect: Effect, version: ObjectVersion) -> SupersededScope {
        // A hub that missed the previous version may hold the same content in an older one.
        let Effect { is_stricter, holders, mut hubs, mut direct, .. } = effect;
        let others = self.planned.plan.hubs.iter().map(|hub| hub.hub).filter(|hub| !holders.contains(hub));
        if is_stricter || !hubs.is_empty() {
            hubs.extend(others);
        } else if !direct.is_empty() {
            direct.extend(others);
        }

        SupersededScope {
            uuid: self.planned.parsed.object.uuid,
            here: version,
            hubs: hubs.into_iter().map(|hub| (hub, version)).collect(),
            unshared: (!self.is_announced).then_some(version),
            direct: direct.into_iter().map(|hub| (hub, version)).collect(),
            unreplaced: (self.abandons_holder || (is_stricter && self.planned.waits())).then_some(version),
        }
    }

    /// Adds to `effect` what the planned version takes away from each release of an earlier copy.
    fn accumulate_effect_on_copy(&self, copy: &ObjectRecord, effect: &mut Effect) -> Result<(), StoreError> {
        let mut releases =
            Vec::from_iter(load_release_tables(self.catalog, copy)?.into_iter().map(EarlierRelease::from_table));
        if releases.is_empty() {
            // A restore has lost the decision tables, so assume that any hub may have all of the copy.
            let hubs = Vec::from_iter(self.planned.plan.hubs.iter().map(|hub| hub.hub));
            match EarlierRelease::estimate_from_stored_copy(self.catalog, copy, &hubs)? {
                Some(release) => releases.push(release),
                None => effect.hubs.extend(hubs),
            }
        }

        for release in &releases {
            effect.holders.extend(release.given.keys());
            self.accumulate_effect_on_release(copy, release, effect)?;
        }
        Ok(())
    }

    /// Adds to `effect` what the planned version takes away from one release of `copy`.
    fn accumulate_effect_on_release(
        &self,
        copy: &ObjectRecord,
        release: &EarlierRelease,
        effect: &mut Effect,
    ) -> Result<(), StoreError> {
        // The markings alone usually rule a restriction out, which saves opening the copy.
        if !self.may_restrict_release(release) {
            return Ok(());
        }

        // If the copy cannot be compared, assume the worst.
        match self.find_transitions(copy, release)? {
            Some(actual) => {
                actual.iter().for_each(|transition| self.accumulate_effect_of_transition(release, transition, effect))
            }
            None => {
                for transition in
                    enumerate_possible_transitions(release.classes.len(), self.planned.plan.audit.classes.len())
                {
                    self.accumulate_effect_of_transition(release, &transition, effect);
                }
            }
        }
        Ok(())
    }

    /// Whether any move of content between the marking classes of the two versions would be a restriction.
    fn may_restrict_release(&self, release: &EarlierRelease) -> bool {
        let mut worst_case = Effect::default();
        for transition in enumerate_possible_transitions(release.classes.len(), self.planned.plan.audit.classes.len()) {
            self.accumulate_effect_of_transition(release, &transition, &mut worst_case);
            if worst_case.is_restriction() {
                return true;
            }
        }
        false
    }

    /// What became of the content of a release. `None` if a restore or an erasure has left only a part of it, or nothing.
    fn find_transitions(
        &self,
        copy: &ObjectRecord,
        release: &EarlierRelease,
    ) -> Result<Option<BTreeSet<Transition>>, StoreError> {
        let Some(view) = self.catalog.open_if_readable(&copy.object)? else { return Ok(None) };
        if view.units().len() != release.unit_classes.len() {
            return Ok(None);
        }

        let formats = &self.catalog.formats;
        let depth = if self.is_announced && self.unrecoverable.is_empty() { Depth::Values } else { Depth::Texts };
        let classes = release.unit_classes.iter().copied();
        let before =
            Content::from_units(formats.schema(&copy.format), &reorder_container_first(view.units()), classes, depth);
        drop(view);

        let object = &self.planned.parsed.object;
        let classes = self.planned.plan.audit.unit_classes();
        let now = Content::from_units(formats.schema(&object.media_type), &object.units, classes, depth);
        Ok(Some(before.find_transitions_to(&now)))
    }

    fn accumulate_effect_of_transition(&self, release: &EarlierRelease, transition: &Transition, effect: &mut Effect) {
        let Some(before) = release.classes.get(transition.from as usize) else { return };
        let is_dropped = transition.to.is_empty();
        let mut classes = transition.to.iter().filter_map(|class| self.planned.plan.audit.classes.get(*class as usize));
        let is_stricter = !is_dropped && classes.all(|class| self.is_stricter(before, class));

        effect.is_stricter |= is_stricter;
        effect.is_dropped_here |= is_dropped && !self.is_announced;

        for (hub, _) in release.given.iter().filter(|(_, given)| given.contains(&transition.from)) {
            let is_lost = self.unrecoverable.get(hub).is_some_and(|classes| classes.is_disjoint(&transition.to));
            if is_stricter || (is_lost && !self.concealed.contains(hub)) {
                effect.hubs.insert(*hub);
            } else if is_lost {
                effect.direct.insert(*hub);
            }
        }
    }

    fn is_stricter(&self, before: &MarkingClass, now: &MarkingClass) -> bool {
        now.identifier_role > before.identifier_role || find_missing_restriction(before, now, self.now).is_some()
    }
}

/// What became of some content. Marking classes are given by their position in each version's list of classes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Transition {
    from: u32,
    /// The classes that have the content now; empty if it was dropped.
    to: BTreeSet<u32>,
}

/// How closely versions are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// Units and their values.
    Values,
    /// Also names and longer texts, which costs a digest for each.
    Texts,
}

/// A piece of content that can be recognised in another version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ContentKey {
    /// An element, a value, a text, or the use of a value for detection.
    Stable(u64),
    /// A unit without a UUID, such as a tag. Any edit changes its key, so its absence means nothing.
    Volatile(u64),
}

/// The content of one version, with the marking classes under which it occurs.
struct Content(ClassIndex<ContentKey>);

impl Content {
    /// `classes` gives the class of each unit.
    fn from_units(schema: &dyn Schema, units: &Units, classes: impl Iterator<Item = u32>, depth: Depth) -> Self {
        let mut content = Vec::new();
        for (unit, class) in units.iter().zip(classes) {
            content.extend(collect_content_keys(schema, &unit, depth).into_iter().map(|key| (key, class)));
        }
        Self(ClassIndex::new(content))
    }

    fn find_transitions_to(&self, next: &Self) -> BTreeSet<Transition> {
        let mut transitions = BTreeSet::new();
        for (key, from) in self.0.occurrences() {
            let to = BTreeSet::from_iter(next.0.find_classes(*key));
            if !to.is_empty() || matches!(key, ContentKey::Stable(_)) {
                transitions.insert(Transition { from: *from, to });
            }
        }
        transitions
    }
}

/// Everything that can happen between versions with these numbers of classes.
fn enumerate_possible_transitions(before: usize, now: usize) -> impl Iterator<Item = Transition> {
    (0..).take(before).flat_map(move |from| {
        let targets = (0..).take(now).map(|class| BTreeSet::from([class]));
        targets.chain([BTreeSet::new()]).map(move |to| Transition { from, to })
    })
}

/// The keys by which a unit and its content are recognised in another version. A deleted unit has none, so it
/// counts as dropped.
fn collect_content_keys(schema: &dyn Schema, unit: &Unit, depth: Depth) -> Vec<ContentKey> {
    if schema.is_deleted(unit) {
        return Vec::new();
    }

    let mut keys = vec![match unit.uuid {
        Some(_) => ContentKey::Stable(hash_unit_identity(unit)),
        None => ContentKey::Volatile(hash_unit_identity(unit)),
    }];

    // A value may move to an element with another UUID.
    if let Some(field) = schema.value(unit) {
        keys.push(hash_stable_key(&field.value));
        if schema.is_for_detection(unit) {
            keys.push(hash_stable_key(&("detection", &field.value)));
        }
    }

    if depth == Depth::Texts {
        for fingerprint in fingerprint::in_unit(schema, unit) {
            if let Fingerprint::Text(digest) = fingerprint {
                keys.push(hash_stable_key(&digest));
            }
        }
    }
    keys
}

fn hash_stable_key(content: &impl Hash) -> ContentKey {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    ContentKey::Stable(hasher.finish())
}

/// The views in a scope that are not yet superseded or withdrawn, newest first.
pub(crate) fn find_views_to_supersede(
    service: &Publisher,
    scope: &SupersededScope,
) -> Result<Vec<ReleasedView>, StoreError> {
    let mut copies = load_own_versions(&service.catalog, &scope.uuid)?;
    copies.retain(|copy| copy.object.version <= scope.here);
    if let Some(logged) = SupersededScope::load_logged(&service.store, &service.log.id, &scope.uuid)?
        && logged.here <= scope.here
    {
        copies.retain(|copy| scope.supersedes_version_more_widely(&logged, copy.object.version));
    }

    let mut views = Vec::new();
    for view in service.catalog.load_views_of_copies(&copies)?.into_iter().rev() {
        if scope.requires_leaf_for_view(&view) && !has_supersession_or_withdrawal(&service.store, &view.leaf.leaf)? {
            views.push(view);
        }
    }
    Ok(views)
}

fn has_supersession_or_withdrawal(store: &Store, view: &NodeHash) -> Result<bool, StoreError> {
    // A restore loses the idempotency keys, but the log is read again.
    if superseded::is_superseded_or_withdrawn(store, view)?
        || store.published_leaf(&supersession::idempotency_key(view))?.is_some()
    {
        return Ok(true);
    }

    for class in WithdrawReason::ALL {
        if store.publish_state(&supersession::withdrawal_idempotency_key(view, class))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The leaves that supersede these views, except those that already wait in the writer's queue.
pub(crate) fn build_supersession_leaves(
    service: &Publisher,
    scope: &SupersededScope,
    views: &[ReleasedView],
) -> Result<Vec<NewLeaf>, StoreError> {
    let maker = service.log.leaf_maker(true);
    let mut leaves = Vec::new();
    for view in views {
        if service.store.publish_state(&supersession::idempotency_key(&view.leaf.leaf))?.is_none() {
            let is_withheld = scope.unreplaced >= Some(view.version);
            let succession = if is_withheld { Succession::Withheld } else { Succession::Follows };
            leaves.extend(supersession::build_leaf(&service.store, &maker, &view.leaf, succession)?);
        }
    }
    Ok(leaves)
}

/// The leaves to append together with a version, so that no crash or restore can separate them from it.
pub(crate) fn build_supersession_leaves_for_plan(
    service: &Publisher,
    planned: &PlannedPublish,
) -> Result<Vec<NewLeaf>, StoreError> {
    let Some(SupersededViews { scope, views }) = planned.superseded.as_deref() else { return Ok(Vec::new()) };
    build_supersession_leaves(service, scope, views.chunks(VIEWS_WITH_VERSION_MAX).next().unwrap_or_default())
}

/// Records that a newly logged version ends earlier, more widely shared ones. The record goes to the journal, a
/// second copy that survives a restore, since the disk may be lost before any other hub has the log entries
/// (leaves). After a failure, it waits in [`Publisher::unjournaled`] for a retry.
pub(crate) fn journal_supersession(
    service: &Publisher,
    planned: &PlannedPublish,
    answer: &AppendResponse,
) -> Result<(), StoreError> {
    // There is nothing to record unless the version ends something, and the log writer has stored it.
    let Some(superseded) = &planned.superseded else { return Ok(()) };
    if !is_durable(answer) {
        return Ok(());
    }

    // Include an earlier decision about this object that could not be journaled.
    let mut unjournaled = service.unjournaled.lock();
    let mut scope = superseded.scope.clone();
    let waiting = unjournaled.remove(&scope.uuid);
    if let Some(waiting) = &waiting {
        scope.merge_earlier(waiting);
    }

    // The job is done only if the entries are signed, all fitted into the version's own append, and nothing was
    // left over. Otherwise a background task must finish it.
    let is_complete = matches!(answer, AppendResponse::Signed { .. })
        && superseded.views.len() <= VIEWS_WITH_VERSION_MAX
        && waiting.is_none();
    let leaves = if is_complete { Leaves::Signed } else { Leaves::Outstanding };

    let result = journal_superseded_scope(service, scope.clone(), leaves);
    if result.is_err() {
        // Keep it in memory, and wake that task to try again.
        unjournaled.insert(scope.uuid, scope);
        service.superseding.notify_one();
    }
    result
}

/// Journals the decisions for which [`journal_supersession`] has failed.
pub(crate) fn retry_journaling(service: &Publisher) -> Result<(), StoreError> {
    let mut unjournaled = service.unjournaled.lock();
    while let Some(waiting) = unjournaled.first_entry() {
        journal_superseded_scope(service, waiting.get().clone(), Leaves::Outstanding)?;
        waiting.remove();
    }
    Ok(())
}

/// The state of the leaves that a decision needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::publish) enum Leaves {
    Signed,
    Outstanding,
}

pub(in crate::publish) fn journal_superseded_scope(
    service: &Publisher,
    mut scope: SupersededScope,
    leaves: Leaves,
) -> Result<(), StoreError> {
    let store = &service.store;
    let earlier = SupersededScope::load_decided(store, &scope.uuid)?;
    if let Some(earlier) = &earlier {
        scope.merge_earlier(earlier);
    }

    let is_finished =
        leaves == Leaves::Signed && earlier == SupersededScope::load_logged(store, &service.log.id, &scope.uuid)?;
    let mut update = Update::default();
    service.serving.exclude_own(scope.uuid, scope.here, serving::Cause::Superseded, &mut update);
    update.rows.push(scope.build_decided_scope_row());
    if is_finished {
        update.rows.push(scope.build_logged_scope_row(&service.log.id));
        return service.serving.apply(update);
    }

    service.serving.apply(update)?;
    service.superseding.notify_one();
    Ok(())
}
