//! Cuts an object's views from its attribute tree or imported view, whole or as patches
//! (`protocol-spec/24-patches.md`). A version must always get the same root.
//!
//! A recipient without the base of a patch gets the whole view rebuilt. Earlier views are not stored. Each follows from
//! the local copy, its seed and the decision table of its release.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::ops::RangeInclusive;

use cresset_crypto::envelope::Payload;
use cresset_policy::plan::{DeliveryMode, PlannedView};
use cresset_policy::{Lane, ReleaseAudit};
use cresset_protocol::ids::{HubId, LeafIndex, LogId, ObjectRoot, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, CtiObject, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::patch::{PATCH_BYTES_MAX, Patch, PatchBase};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::view::View;
use cresset_protocol::suite::Suite;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use crate::catalog::BaseVersion;
use crate::catalog::ownership::{UNKNOWN_ROOT, load_accepted_versions, load_own_versions, load_release_table};
use crate::catalog::stored_view::StoredViewError;
use crate::catalog::views::ReleasedView;
use crate::log::erasures::find_version_at_leaf;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::plan::planner::Planner;
use crate::publish::versions::history::rebuild_stored_object;
use crate::publish::{ForeignView, PlannedPublish, PublishError, Publisher};

/// Sizes of views that may be patched. A smaller one fits into an announcement. A larger one is streamed, whereas a patch needs
/// both views in memory.
const PATCHED_BYTES: RangeInclusive<u64> = (16 << 10)..=(48 << 20);
/// An object's life is divided into periods of this length, and each begins with a whole view. Relays keep it a day longer.
const CHAIN_SECONDS: u64 = 6 * SECONDS_PER_DAY;

/// Reads this hub's newest copy of an object, for the patches and the local copy of the next version.
pub(super) fn preload_previous_version(
    service: &Publisher,
    object: &CtiObject,
) -> Result<Option<BaseVersion>, StoreError> {
    if object.units.values() > parallel::MODERATE_VALUES_MAX {
        return Ok(None);
    }
    let last = load_own_versions(&service.catalog, &object.uuid)?.pop();
    Ok(last.and_then(|last| service.catalog.preload_base_version(&last.object)))
}

/// Tries to save bandwidth when an object is updated, by sending only the differences from an earlier version.
/// `payload` is the full content for one group of recipients (`view`). Returns the patch if one is allowed and at
/// most half as large. `None`, also after an error, means that the full content is sent.
pub(super) fn build_patch(
    service: &Publisher,
    planned: &PlannedPublish,
    view: &PlannedView,
    payload: &OutgoingView<'_>,
    preloaded: Option<&BaseVersion>,
) -> Option<Vec<u8>> {
    // Very small and very large payloads are always sent whole.
    if !may_send_patch(planned, view) || !PATCHED_BYTES.contains(&payload.payload_bytes()) {
        return None;
    }

    // The patch builds on an earlier version that the same hubs have.
    let (base, base_payload) = match find_patch_base_view(service, &planned.parsed.object, &view.hubs, preloaded) {
        Ok(base) => base?,
        Err(error) => {
            tracing::warn!(%error, "cannot read the earlier version; sending a whole view");
            return None;
        }
    };

    // Compare the two, and keep the result only if it saves enough.
    let whole = match payload {
        OutgoingView::View(view) => view.cached_bytes().map_or_else(|| Cow::Owned(view.to_bytes()), Cow::Borrowed),
        OutgoingView::Bytes(bytes) => Cow::Borrowed(&**bytes),
    };
    let patch = Patch::between(base, &base_payload, &whole)?.to_bytes();
    if patch.len() > PATCH_BYTES_MAX.min(whole.len() / 2) {
        return None;
    }
    Some(patch)
}

/// Whether the kind of release allows sending a view as a patch.
fn may_send_patch(planned: &PlannedPublish, view: &PlannedView) -> bool {
    let is_allowed = view.carriage == DeliveryMode::Audience
        && planned.plan.audit.situation.lane == Lane::Normal
        && planned.history.is_none()
        && planned.foreign.is_none();

    // Nobody relays a superseded base, so a hub that was away could not use the patch.
    let Some(superseded) = &planned.superseded else { return is_allowed };
    is_allowed && !view.hubs.iter().any(|hub| superseded.was_given_to(hub))
}

/// What a patch builds on, with its payload.
type BaseView<'p> = (PatchBase, Cow<'p, [u8]>);

/// The view of the preceding version that went to exactly these hubs, with its payload.
fn find_patch_base_view<'p>(
    service: &Publisher,
    object: &CtiObject,
    hubs: &[HubId],
    preloaded: Option<&'p BaseVersion>,
) -> Result<Option<BaseView<'p>>, PublishError> {
    let copies = load_own_versions(&service.catalog, &object.uuid)?;
    let (Some(first), Some(last)) = (copies.first(), copies.last()) else { return Ok(None) };

    let first_released = find_release_time(service, first)?;
    let period = |time: UnixSeconds| time.0.saturating_sub(first_released.0) / CHAIN_SECONDS;
    let continues_chain = last.object.log == service.log.id
        && last.object.version < object.version
        && period(find_release_time(service, last)?) == period(service.log.now());
    if !continues_chain {
        return Ok(None);
    }

    let Some((leaf, table)) = find_announced_view(service, last, |view| view.hubs.iter().eq(hubs))? else {
        return Ok(None);
    };
    let base = PatchBase { version: last.object.version, index: leaf.leaf.index };
    if let Some(preloaded) = preloaded
        && preloaded.object == last.object
        && was_sent_unredacted(service, last, &table, hubs)?
    {
        return Ok(Some((base, Cow::Borrowed(&preloaded.payload))));
    }

    let Some(sent) = SentView::open(service, last, &leaf, table)? else { return Ok(None) };
    Ok(sent.rebuild_payload(service)?.map(|payload| (base, Cow::Owned(payload))))
}

/// Whether the decision table and the container alone show that `hubs` got the very bytes of the local copy.
fn was_sent_unredacted(
    service: &Publisher,
    copy: &ObjectRecord,
    table: &ReleaseAudit,
    hubs: &[HubId],
) -> Result<bool, StoreError> {
    let Some((classes, _)) = table.groups_of_recipients().into_iter().find(|(_, group)| group == hubs) else {
        return Ok(false);
    };
    let has_every_unit = table.unit_count() == copy.units
        && table.units.iter().all(|run| classes.get(&run.class).is_some_and(BTreeSet::is_empty));
    let Some(stored) = service.store.objects.chunked(&copy.object)? else { return Ok(false) };
    if !has_every_unit || !stored.is_full() {
        return Ok(false);
    }

    // A stated number of indicators is withheld if it is too high, which only counting them can tell.
    let schema = service.catalog.formats.schema(&copy.format);
    let (general, _) = stored.open_chunks(&[])?;
    let Some(container) = general.units().first() else { return Ok(false) };
    Ok(!container.attributes.iter().any(|field| schema.roles(&container, field).has(FieldRoles::COUNT)))
}

/// The announced view of a copy that `is_wanted` selects, with its decision table. `None` once it is withdrawn or expired.
fn find_announced_view(
    service: &Publisher,
    copy: &ObjectRecord,
    is_wanted: impl Fn(&ReleasedView) -> bool,
) -> Result<Option<(ReleasedView, ReleaseAudit)>, StoreError> {
    if copy.standing != ObjectStatus::Own || copy.retain_until.is_some_and(|time| time <= service.log.now()) {
        return Ok(None);
    }

    let catalog = &service.catalog;
    let leaf = catalog.load_views_of_copy(copy)?.into_iter().find(|view| !view.is_direct && is_wanted(view));
    let (Some(leaf), Some(table)) = (leaf, load_release_table(catalog, copy)?) else { return Ok(None) };
    Ok(if is_retracted(service, &leaf)? { None } else { Some((leaf, table)) })
}

/// The time of a copy's leaf. The copy becomes visible just before that leaf does.
fn find_release_time(service: &Publisher, copy: &ObjectRecord) -> Result<UnixSeconds, StoreError> {
    let ObjectRef { log, index, .. } = copy.object;
    let entry = service.store.logs.entries(&log, index.0..index.0 + 1)?.pop();
    Ok(entry.map_or(copy.stored, |entry| entry.leaf.time))
}

/// The payload of the view at a leaf of this hub, if it went to `hub` and the policy in force would still release it there.
pub(crate) fn rebuild_whole_view(
    service: &Publisher,
    hub: HubId,
    log: &LogId,
    index: LeafIndex,
) -> Result<Option<Vec<u8>>, PublishError> {
    let Some((uuid, version)) = find_version_at_leaf(&service.store, log, index)? else { return Ok(None) };
    let is_wanted = |view: &ReleasedView| view.leaf.log == *log && view.leaf.index == index && view.hubs.contains(&hub);
    for copy in load_own_versions(&service.catalog, &uuid)?.iter().filter(|copy| copy.object.version == version) {
        if let Some((leaf, table)) = find_announced_view(service, copy, is_wanted)?
            && let Some(sent) = SentView::open(service, copy, &leaf, table)?
        {
            return if sent.is_still_releasable_to_hub(service, hub)? {
                sent.rebuild_payload(service)
            } else {
                Ok(None)
            };
        }
    }
    Ok(None)
}

/// A view of a local version that has been sent.
pub(in crate::publish) struct SentView {
    copy: ObjectRef,
    object: CtiObject,
    seed: AttributeSeed,
    table: ReleaseAudit,
    plan: PlannedView,
}

impl SentView {
    /// Loads all that is needed to build the view at `leaf` again.
    pub(in crate::publish) fn open(
        service: &Publisher,
        copy: &ObjectRecord,
        leaf: &ReleasedView,
        table: ReleaseAudit,
    ) -> Result<Option<Self>, PublishError> {
        let Some(view) = service.catalog.open_if_readable(&copy.object)? else { return Ok(None) };
        let Some(object) = rebuild_stored_object(service, &view, &table) else { return Ok(None) };
        let Some(seed) = view.seed().cloned() else { return Ok(None) };
        let plan = table.planned_views(&object)?.into_iter().find(|plan| leaf.hubs.iter().eq(&plan.hubs));
        Ok(plan.map(|plan| Self { copy: copy.object, object, seed, table, plan }))
    }

    pub(in crate::publish) fn rebuild_payload(&self, service: &Publisher) -> Result<Option<Vec<u8>>, PublishError> {
        let object = &self.object;
        let keep = self.plan.payload_filter_in(service.catalog.formats.schema(&object.media_type), object);
        let is_full = object.units.iter().enumerate().all(|(number, unit)| {
            keep(number, &unit, None) && unit.attributes.iter().all(|field| keep(number, &unit, Some(field)))
        });
        if is_full {
            // The local copy has these very bytes, which saves hashing the tree.
            return Ok(service.catalog.load_payload_if_readable(&self.copy)?);
        }
        let tree = AttributeTree::build(object, self.seed.clone())?;
        Ok(Some(tree.view_attributes(&keep)?.to_bytes()))
    }

    /// Whether a release with the same addressing would now give `hub` at least this view.
    fn is_still_releasable_to_hub(&self, service: &Publisher, hub: HubId) -> Result<bool, PublishError> {
        let snapshot = service.membership.snapshot();
        let engine = service.policy.engine_for_release(&snapshot)?;
        let planner = Planner::new(service, &snapshot, &engine, &PublishParameters::default())?;
        let current_plan = planner.plan_like_release(self.object.clone(), &self.table)?.plan;
        let Some(view) = current_plan.views.iter().find(|view| view.hubs.contains(&hub)) else { return Ok(false) };

        let lacks_approval = current_plan.audit.needs_second_person() && self.table.approval.is_none();
        Ok(!lacks_approval && self.plan.units.iter().all(|unit| self.is_unit_covered_by(*unit, view)))
    }

    /// Whether `view` has a unit of this view, without any further obligation.
    fn is_unit_covered_by(&self, unit: u32, view: &PlannedView) -> bool {
        if view.units.binary_search(&unit).is_err() {
            return false;
        }
        let Some(obligations) = view.obligations.get(&unit) else { return true };
        self.plan.obligations.get(&unit).is_some_and(|before| obligations.is_subset(before))
    }
}

/// A withdrawal erases the envelope, also if it concerns only some hubs and the local copy stays.
fn is_retracted(service: &Publisher, view: &ReleasedView) -> Result<bool, StoreError> {
    view.envelope.map_or(Ok(true), |digest| service.store.envelopes.is_erased(&digest))
}

/// The source from which an object's views are built.
pub(in crate::publish) enum ViewSource<'p> {
    /// The attribute tree of a local object.
    Tree(Box<AttributeTree<'p>>),
    Foreign(&'p ForeignView),
}

impl ViewSource<'_> {
    pub(in crate::publish) fn build_share(&self, object: &CtiObject, marking: Marking) -> PublishShare {
        match self {
            Self::Tree(tree) => PublishShare::new(Suite::Hybrid2026, PublishedObject::new(object, tree), marking),
            Self::Foreign(foreign) => foreign.build_share(marking),
        }
    }

    /// Builds the view of what `keep` selects.
    pub(super) fn build_view(
        &self,
        keep: &dyn Fn(usize, &Unit, Option<&Attribute>) -> bool,
    ) -> Result<OutgoingView<'_>, PublishError> {
        let view = match self {
            Self::Tree(tree) => OutgoingView::View(tree.view_attributes(keep)?),
            Self::Foreign(foreign) => OutgoingView::Bytes(foreign.redact_payload(keep)?),
        };
        view.check_size()
    }
}

pub(in crate::publish) enum OutgoingView<'v> {
    View(View<'v>),
    Bytes(Cow<'v, [u8]>),
}

impl OutgoingView<'_> {
    /// `None` if it is too large to be in memory, and is encoded again for each use.
    pub(in crate::publish) fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::View(view) => view.cached_bytes(),
            Self::Bytes(bytes) => Some(bytes),
        }
    }

    pub(super) fn check_size(self) -> Result<Self, PublishError> {
        let bytes = self.payload_bytes();
        if bytes > OBJECT_BYTES_MAX { Err(PublishError::TooLarge(bytes)) } else { Ok(self) }
    }
}

impl Payload for OutgoingView<'_> {
    fn payload_bytes(&self) -> u64 {
        match self {
            Self::View(view) => view.bytes(),
            Self::Bytes(bytes) => bytes.len() as u64,
        }
    }

    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::View(view) => view.write_to(out),
            Self::Bytes(bytes) => out.write_all(bytes),
        }
    }
}

/// Builds the attribute tree from which an object's views are cut, or takes its imported view. If the object
/// `has_versions` in the store, fails on a conflict with them.
pub(super) fn build_view_source<'p>(
    service: &Publisher,
    planned: &'p PlannedPublish,
    has_versions: bool,
) -> Result<ViewSource<'p>, PublishError> {
    let object = &planned.parsed.object;
    if has_versions {
        refuse_outdated_or_foreign(service, object)?;
    }

    let (root, source) = if let Some(foreign) = planned.foreign.as_deref() {
        (foreign.view.share().object_root, ViewSource::Foreign(foreign))
    } else {
        // The seed of an attribute tree. A version that was published before needs the same, or its root would change.
        let seed = match planned.seed.clone() {
            Some(seed) => seed,
            None if has_versions => load_or_derive_seed(service, object)?,
            None => service.secrets.derive_tree_seed(object),
        };
        let tree = AttributeTree::build(object, seed)?;
        (tree.object_root(), ViewSource::Tree(Box::new(tree)))
    };

    if has_versions {
        reject_conflicting_version_content(service, object, root)?;
    }
    Ok(source)
}

/// Reuses the seed of an already published version, so that releasing it to more hubs yields the same root.
fn load_or_derive_seed(service: &Publisher, object: &CtiObject) -> Result<AttributeSeed, PublishError> {
    let published = service.store.catalog.object_records(&object.uuid)?;
    let is_same_version =
        |record: &&ObjectRecord| record.origin == service.me && record.object.version == object.version;
    for record in published.iter().filter(is_same_version).filter(|record| !record.is_content_lost()) {
        match service.catalog.open(&record.object) {
            Ok(view) => {
                if let Some(seed) = view.and_then(|view| view.seed().cloned()) {
                    return Ok(seed);
                }
            }
            // Fail instead of generating a new seed, which would give the same version a different root hash.
            Err(StoredViewError::Store(error)) => return Err(error.into()),
            Err(error) => tracing::warn!(%error, object = ?record.object, "cannot read a local copy"),
        }
    }
    Ok(service.secrets.derive_tree_seed(object))
}

/// Rejects an outdated version, or another hub's UUID, which every recipient would hold for review.
fn refuse_outdated_or_foreign(service: &Publisher, object: &CtiObject) -> Result<(), PublishError> {
    let versions = load_accepted_versions(&service.store, &object.uuid)?;
    if let Some(record) = versions.iter().find(|record| record.origin != service.me) {
        let origin = service.membership.snapshot().roster.hub(&record.origin).map(|hub| hub.domain.clone());
        return Err(PublishError::ForeignObject { uuid: object.uuid.hyphenated(), owner: origin.unwrap_or_default() });
    }

    if let Some(newest) = versions.iter().map(|record| record.object.version).max()
        && newest > object.version
    {
        return Err(PublishError::OldVersion { uuid: object.uuid.hyphenated(), newest, offered: object.version });
    }
    Ok(())
}

/// Rejects different content or markings under an existing version, which recipients would hold for review.
fn reject_conflicting_version_content(
    service: &Publisher,
    object: &CtiObject,
    root: ObjectRoot,
) -> Result<(), PublishError> {
    let versions = service.store.catalog.object_records(&object.uuid)?;
    let is_same_version =
        |record: &&ObjectRecord| record.origin == service.me && record.object.version == object.version;
    if versions.iter().filter(is_same_version).any(|record| ![root, UNKNOWN_ROOT].contains(&record.object_root)) {
        return Err(PublishError::OtherContent { uuid: object.uuid.hyphenated(), version: object.version });
    }
    Ok(())
}
