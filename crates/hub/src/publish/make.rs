//! Builds an object's log leaves: the decision record, then each view's envelope and commitment, with a key grant per new audience.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;
use std::{panic, thread};

use cresset_crypto::envelope::{AudienceKey, DirectRecipients, Payload, encrypt_direct, encrypt_for_audience};
use cresset_crypto::random_bytes;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_policy::plan::{DeliveryMode, PlannedView};
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{Binding, HubId, LeafIndex, ObjectRoot};
use cresset_protocol::limits::{OBJECT_BYTES_MAX, RELEASE_AUDIT_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, CtiObject, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::redact::with_explicit_salts;
use cresset_protocol::object::view::{View, compressed};
use cresset_protocol::suite::Suite;
use cresset_protocol::{codec, domain};
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{NewLeaf, SpooledBytes, StoreError};

use super::derived::{parents_of_views, share_with};
use super::imported::ForeignView;
use super::limits::DELIVERY_BYTES_MAX;
use super::patches::patch_for;
use super::supersede::{SupersessionNotice, notice_key};
use super::{PlannedPublish, PublishError, PublishedViewLeaf, Publisher, input_leaves, logged_owner};
use crate::catalog::ownership::{UNKNOWN_ROOT, accepted_versions};
use crate::catalog::stored_view::{self, StoredViewError};
use crate::catalog::{ObjectIdentity, ObjectIndexData};
use crate::log::audiences::{named_keys, roster_terms};
use crate::log::records::{LeafMaker, record};
use crate::membership::MembershipSnapshot;

/// With at least this many values, a second thread indexes the object while the first hashes and encrypts it.
const TWO_THREADS_VALUES_MIN: usize = 1 << 13;

/// The leaves of one object, ready for one append.
#[derive(Default)]
pub(super) struct ObjectLeaves {
    /// The RELEASE decision record, followed by the key grants and per-recipient views.
    pub(super) leaves: Vec<NewLeaf>,
    pub(super) views: Vec<PublishedViewLeaf>,
    /// Audience keys that these leaves grant.
    pub(super) granted: Vec<Arc<AudienceKey>>,
}

impl ObjectLeaves {
    /// Total size of the envelopes and local copies awaiting the append.
    pub(super) fn bytes(&self) -> u64 {
        let of = |leaf: &NewLeaf| {
            leaf.envelope.as_ref().map_or(0, SpooledBytes::len)
                + leaf.object.as_ref().map_or(0, |object| object.payload.len())
        };
        self.leaves.iter().map(of).sum()
    }
}

/// The source from which an object's views are built.
enum ViewSource<'p> {
    /// The attribute tree of a local object.
    Tree(Box<AttributeTree<'p>>),
    Foreign(&'p ForeignView),
}

impl ViewSource<'_> {
    fn share(&self, object: &CtiObject, marking: Marking) -> PublishShare {
        match self {
            Self::Tree(tree) => PublishShare::new(Suite::Hybrid2026, PublishedObject::new(object, tree), marking),
            Self::Foreign(foreign) => foreign.share(marking),
        }
    }

    /// A version keeps its seed tree, also if it was imported or the wire version was lowered. It then gets explicit salts.
    fn cut(
        &self,
        snapshot: &MembershipSnapshot,
        keep: &dyn Fn(usize, &Unit, Option<&Attribute>) -> bool,
    ) -> Result<OutgoingView<'_>, PublishError> {
        let sent = match (self, snapshot.roster.body().allows_compact_views()) {
            (Self::Tree(tree), true) => OutgoingView::View(tree.view_attributes(keep)?),
            (Self::Tree(tree), false) => OutgoingView::View(tree.view_without_seed_tree(keep)?),
            (Self::Foreign(foreign), true) => OutgoingView::Bytes(foreign.cut(keep)?),
            (Self::Foreign(foreign), false) => {
                OutgoingView::Bytes(with_explicit_salts(foreign.cut(keep)?, foreign.view.share())?)
            }
        };
        sent.within_limit()
    }
}

/// Builds and encrypts the leaves of one object without logging them. `has_versions` is true if the store already knows its UUID.
pub(super) fn make(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    maker: &LeafMaker<'_>,
    planned: &PlannedPublish,
    has_versions: bool,
) -> Result<ObjectLeaves, PublishError> {
    if planned.history.is_some() {
        // The local copy of the earlier release stays the only one.
        return leaves_of(service, snapshot, maker, planned, &content_of(service, planned, has_versions)?);
    }
    let object = &planned.parsed.object;
    let identity =
        ObjectIdentity { uuid: object.uuid, version: object.version, origin: service.me, format: &object.media_type };
    let index = || service.catalog.index_units(identity, &object.units);
    thread::scope(|scope| {
        let is_large = object.units.values() >= TWO_THREADS_VALUES_MIN;
        let helper = is_large.then(|| thread::Builder::new().spawn_scoped(scope, index).ok()).flatten();
        let indexed = || helper.map_or_else(index, |it| it.join().unwrap_or_else(|cause| panic::resume_unwind(cause)));
        let content = content_of(service, planned, has_versions)?;
        let mut made = leaves_of(service, snapshot, maker, planned, &content)?;
        // On failure, the new key grants never reach the log, so discard their keys.
        let forget_keys = |_: &PublishError| made.granted.iter().for_each(|key| service.log.audiences.forget(key));
        let own_copy = own_object(service, object, &content, indexed).inspect_err(forget_keys)?;
        if let Some(release) = made.leaves.first_mut() {
            release.object = Some(own_copy);
        }
        Ok(made)
    })
}

fn content_of<'p>(
    service: &Publisher,
    planned: &'p PlannedPublish,
    has_versions: bool,
) -> Result<ViewSource<'p>, PublishError> {
    let object = &planned.parsed.object;
    if has_versions {
        refuse_foreign_version(service, object)?;
    }
    let (root, source) = if let Some(foreign) = planned.foreign.as_deref() {
        (foreign.view.share().object_root, ViewSource::Foreign(foreign))
    } else {
        let seed = match planned.seed.clone() {
            Some(seed) => seed,
            None if has_versions => seed_of(service, object)?,
            None => new_seed(service, object),
        };
        let tree = AttributeTree::build(object, seed)?;
        (tree.object_root(), ViewSource::Tree(Box::new(tree)))
    };
    if has_versions {
        refuse_other_content(service, object, root)?;
    }
    Ok(source)
}

/// Adds the leaves of a supersession notice. No local copy is stored, because this hub serves the real version.
pub(super) fn add_notice(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    maker: &LeafMaker<'_>,
    notice: &SupersessionNotice,
    to: &mut ObjectLeaves,
) -> Result<(), PublishError> {
    let SupersessionNotice { held, planned } = notice;
    let content = content_of(service, planned, false)?;
    let mut made = leaves_of(service, snapshot, maker, planned, &content)?;
    let keyed = made.leaves.iter_mut().filter_map(|leaf| leaf.publish_key.as_mut());
    keyed.zip(&planned.plan.views).for_each(|(key, view)| *key = notice_key(&planned.plan.object, *held, &view.hubs));
    to.leaves.append(&mut made.leaves);
    to.granted.append(&mut made.granted);
    Ok(())
}

fn leaves_of(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    maker: &LeafMaker<'_>,
    planned: &PlannedPublish,
    whole: &ViewSource<'_>,
) -> Result<ObjectLeaves, PublishError> {
    let object = &planned.parsed.object;
    let strictest = object.strictest_marking();
    // The RELEASE leaf comes first, because every PUBLISH refers to it and a replay must see the decision before its effects.
    let release = release_leaf(service, maker, snapshot, planned)?;
    let release_commitment = release.entry.leaf.commitment;
    let mut leaves = vec![release];
    let mut granted = Vec::new();
    let mut views = Vec::new();
    let schema = service.catalog.formats.schema(&object.media_type);
    let parents = parents_of_views(service, planned)?;
    let added = planned.plan.views.iter().enumerate().try_for_each(|(number, view)| {
        let payload = whole.cut(snapshot, &view.payload_filter_in(schema, object))?;
        let patch = patch_for(service, snapshot, planned, view, &payload);
        let smaller = patch.or_else(|| compress(snapshot, object, view, &payload));
        let payload = smaller.map_or(payload, |bytes| OutgoingView::Bytes(Cow::Owned(bytes)));
        let share = whole.share(object, view.marking.clone());
        let share = match planned.history.as_deref() {
            Some((history, _)) => history.encode_share(share),
            None => share_with(share, parents.get(number)),
        };
        let audit = PublishAudit { release: release_commitment, strictest: strictest.clone() };
        let content = ViewContent { share, audit: audit.to_bytes(), payload };
        let leaf = match view.carriage {
            DeliveryMode::Audience => {
                let grant = service.log.audiences.key_for(&service.store, maker, snapshot, service.me, &view.hubs)?;
                if let Some(leaf) = grant.grant {
                    granted.push(grant.key.clone());
                    leaves.push(leaf);
                }
                announced_view(service, maker, view, content, &grant.key)?
            }
            DeliveryMode::Direct => direct_view(maker, snapshot, view, content)?,
        };
        let bytes = leaf.envelope.as_ref().map_or(0, SpooledBytes::len);
        views.push(PublishedViewLeaf { view: number, position: leaves.len(), bytes });
        let key = publish_key(object, view);
        leaves.push(NewLeaf { publish_key: Some(key), ..leaf });
        Ok::<(), PublishError>(())
    });
    // On failure, the new key grants never reach the log and must not count against the hourly limit.
    added.inspect_err(|_| granted.iter().for_each(|key| service.log.audiences.forget(key)))?;
    Ok(ObjectLeaves { leaves, views, granted })
}

/// Compresses an announced view of an IntelMQ batch. Other objects are sent again with each edit, which would let a contributor probe
/// their content by the sizes of the envelopes.
fn compress(
    snapshot: &MembershipSnapshot,
    object: &CtiObject,
    view: &PlannedView,
    payload: &OutgoingView<'_>,
) -> Option<Vec<u8>> {
    let applies = object.media_type == INTELMQ_MEDIA_TYPE
        && matches!(view.carriage, DeliveryMode::Audience)
        && snapshot.roster.body().allows_compact_views()
        && compressed::VIEW_BYTES.contains(&payload.payload_bytes());
    if !applies {
        return None;
    }
    match payload {
        OutgoingView::View(view) => compressed::compress(&view.to_bytes()),
        OutgoingView::Bytes(bytes) => compressed::compress(bytes),
    }
}

struct ViewContent<'v> {
    share: Vec<u8>,
    audit: Vec<u8>,
    payload: OutgoingView<'v>,
}

enum OutgoingView<'v> {
    View(View<'v>),
    Bytes(Cow<'v, [u8]>),
}

impl OutgoingView<'_> {
    fn within_limit(self) -> Result<Self, PublishError> {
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

fn announced_view(
    service: &Publisher,
    maker: &LeafMaker<'_>,
    view: &PlannedView,
    content: ViewContent<'_>,
    key: &AudienceKey,
) -> Result<NewLeaf, PublishError> {
    let record = record(content.share, content.audit)?;
    let draft = maker.draft(view.relay.into(), &record.opening, &content.payload);
    let mut body = service.store.envelopes.spool()?;
    let header = encrypt_for_audience(&draft, key, &mut body)?;
    Ok(maker.with_envelope(LeafKind::Publish, record, &header, body.finish()?))
}

/// A per-recipient view with TLP:RED in it: a PRIVATE leaf, and one delivery per named hub.
fn direct_view(
    maker: &LeafMaker<'_>,
    snapshot: &MembershipSnapshot,
    view: &PlannedView,
    content: ViewContent<'_>,
) -> Result<NewLeaf, PublishError> {
    let record = record(content.share, content.audit)?;
    let (period, keys) = named_keys(snapshot, &view.hubs, maker.time)?;
    let draft = maker.draft(RelayScope::Nobody, &record.opening, &content.payload);
    let mut body = Vec::new();
    let header = encrypt_direct(&draft, &roster_terms(snapshot, period), DirectRecipients::Named(&keys), &mut body)?;
    if body.len() as u64 > DELIVERY_BYTES_MAX {
        return Err(PublishError::DirectTooLarge(body.len()));
    }
    Ok(maker.direct(record, &header, body, &view.hubs))
}

fn release_leaf(
    service: &Publisher,
    maker: &LeafMaker<'_>,
    snapshot: &MembershipSnapshot,
    planned: &PlannedPublish,
) -> Result<NewLeaf, PublishError> {
    let plan = &planned.plan;
    let mut audit = plan.audit.to_record(planned.interventions())?;
    // If the import goes to no other hub, it gets no PUBLISH entry, so record its origin here.
    let kept = planned.foreign.as_deref().filter(|_| plan.views.is_empty());
    if let Some(foreign) = kept.filter(|_| audit.len() + 2 * SHARE_BYTES_MAX <= RELEASE_AUDIT_BYTES_MAX) {
        cresset_federation::add_kept_share(&mut audit, foreign.view.share());
    }
    if let Some((history, _)) = planned.history.as_deref() {
        history.add_to_table(&mut audit)?;
    } else {
        logged_owner::add_to_table(service, planned, &mut audit)?;
        input_leaves::add_to_table(service, planned, &mut audit)?;
    }
    let share = ReleaseShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        uuid: plan.object,
        version: plan.version,
        roster_version: snapshot.roster.version(),
        roster_digest: snapshot.roster.digest(),
        bundles: plan.audit.bundles.clone(),
        views: u32::try_from(plan.views.len()).unwrap_or(u32::MAX),
        audit_digest: sha256(&[&audit]),
    };
    let leaf = maker.private(record(share.to_bytes(), audit)?, Binding(random_bytes()?));
    Ok(NewLeaf { publish_key: planned.history.as_deref().map(|(_, key)| *key), ..leaf })
}

/// Builds the complete, verifiable and indexed local copy.
fn own_object(
    service: &Publisher,
    object: &CtiObject,
    content: &ViewSource<'_>,
    indexed: impl FnOnce() -> Result<ObjectIndexData, StoreError>,
) -> Result<NewObject, PublishError> {
    let strictest = object.strictest_marking();
    let (share, full, units, verified) = match content {
        ViewSource::Tree(tree) => {
            let share = content.share(object, strictest.clone());
            let full = tree.full_view();
            let verified = service.catalog.proven.note_digested(&full, &share);
            (share, OutgoingView::View(full), &object.units, verified)
        }
        ViewSource::Foreign(foreign) => (
            foreign.view.share().clone(),
            OutgoingView::Bytes(Cow::Borrowed(foreign.payload.as_slice())),
            foreign.view.units(),
            Some(foreign.digest),
        ),
    };
    let name = ObjectRef { uuid: object.uuid, version: object.version, log: service.log.id, index: LeafIndex(0) };
    let full = full.within_limit()?;
    let mut payload = service.store.objects.view_writer(&name)?;
    let written = stored_view::write_front(&share.to_bytes(), full.payload_bytes(), &mut payload);
    written.and_then(|()| full.write_to(&mut payload)).map_err(StoreError::of_stream)?;
    let record = ObjectRecord {
        object: name,
        origin: service.me,
        standing: ObjectStatus::Own,
        stored: service.log.now(),
        object_root: share.object_root,
        header: None,
        format: object.media_type.clone(),
        title: String::new(),
        marking: codec::encode(&strictest),
        units: object.units.len() as u64,
        data_key: None,
        observables: Vec::new(),
        retain_until: strictest.destroy_by,
    };
    let payload = payload.finish(units, None)?;
    Ok(service.catalog.new_indexed_object(record, indexed()?, payload, verified))
}

/// Reuses the seed of an already published version, so that releasing it to more hubs yields the same root.
fn seed_of(service: &Publisher, object: &CtiObject) -> Result<AttributeSeed, PublishError> {
    let published = service.store.catalog.object_records(&object.uuid)?;
    let is_it = |record: &&ObjectRecord| record.origin == service.me && record.object.version == object.version;
    for record in published.iter().filter(is_it).filter(|record| !record.is_content_lost()) {
        match stored_view::open(&service.catalog, &record.object) {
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
    Ok(new_seed(service, object))
}

/// The seed of a version that is not stored, for the best scheme that every hub reads. If a restore has lost the version, the same
/// document gets the root that its recipients know.
fn new_seed(service: &Publisher, object: &CtiObject) -> AttributeSeed {
    let allows_tree = service.membership.snapshot().roster.body().allows_compact_views();
    if allows_tree { service.secrets.tree_seed(object) } else { service.secrets.flat_seed(object) }
}

/// Rejects an outdated version, or another hub's UUID, which every recipient would hold for review.
fn refuse_foreign_version(service: &Publisher, object: &CtiObject) -> Result<(), PublishError> {
    let versions = accepted_versions(&service.store, &object.uuid)?;
    match versions.iter().find(|record| record.origin != service.me) {
        Some(record) => {
            let origin = service.membership.snapshot().roster.hub(&record.origin).map(|hub| hub.domain.clone());
            Err(PublishError::ForeignObject { uuid: object.uuid.hyphenated(), owner: origin.unwrap_or_default() })
        }
        None => match versions.iter().map(|record| record.object.version).max() {
            Some(newest) if newest > object.version => {
                Err(PublishError::OldVersion { uuid: object.uuid.hyphenated(), newest, offered: object.version })
            }
            _ => Ok(()),
        },
    }
}

/// Rejects different content or markings under an existing version, which recipients would hold for review.
fn refuse_other_content(service: &Publisher, object: &CtiObject, root: ObjectRoot) -> Result<(), PublishError> {
    let versions = service.store.catalog.object_records(&object.uuid)?;
    let is_it = |record: &&ObjectRecord| record.origin == service.me && record.object.version == object.version;
    match versions.iter().filter(is_it).any(|record| ![root, UNKNOWN_ROOT].contains(&record.object_root)) {
        true => Err(PublishError::OtherContent { uuid: object.uuid.hyphenated(), version: object.version }),
        false => Ok(()),
    }
}

/// The idempotency key, over object, version, units and recipients.
pub(super) fn publish_key(object: &CtiObject, view: &PlannedView) -> PublishKey {
    let hubs: BTreeSet<&HubId> = view.hubs.iter().collect();
    let mut bytes = object.uuid.0.to_vec();
    bytes.extend_from_slice(&object.version.0.to_be_bytes());
    view.units.iter().for_each(|unit| bytes.extend_from_slice(&unit.to_be_bytes()));
    hubs.iter().for_each(|hub| bytes.extend_from_slice(&hub.0));
    bytes.extend_from_slice(&object.native_digest);
    PublishKey(domain::NATIVE.digest(&[b"publish", &bytes]))
}
