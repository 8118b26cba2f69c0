//! Builds an object's log leaves: the decision record, then each view's envelope and commitment, with a key grant per new audience.
//!
//! The audit part of the RELEASE names the version's owner and inputs, so that a restored hub gets them back. The owner
//! is masked, because auditors read that part. The views do not suffice for the inputs: they name only those that all
//! their recipients have.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;

use cresset_crypto::envelope::{AudienceKey, DirectRecipients, Payload, encrypt_direct, encrypt_for_audience};
use cresset_crypto::random_bytes;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_policy::plan::{DeliveryMode, PlannedView};
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{Binding, HubId, LeafIndex, ObjectUuid, ObjectVersion};
use cresset_protocol::limits::{RELEASE_AUDIT_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::publish_share::ParentRef;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::compressed;
use cresset_protocol::suite::Suite;
use cresset_protocol::{codec, domain};
use cresset_provenance::chunks::BaseUnits;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{NewLeaf, NewPayload, SpooledBytes, StoreError};
use minicbor::Decode;

use super::patches::{OutgoingView, ViewSource, build_patch, build_view_source, preload_previous_version};
use crate::catalog::lineage::LineageSource;
use crate::catalog::ownership::{Claimant, Owner};
use crate::catalog::{BaseVersion, ObjectIdentity, ObjectIndexData, stored_view};
use crate::log::audiences::{encryption_keys_of_hubs, roster_key_context};
use crate::log::records::{LeafMaker, build_blinded_record, find_entry};
use crate::membership::MembershipSnapshot;
use crate::parallel;
use crate::publish::derived::{encode_share_with_parents, select_parents_per_view};
use crate::publish::error::DELIVERY_BYTES_MAX;
use crate::publish::supersede::notices::{SupersessionNotice, notice_idempotency_key};
use crate::publish::{PlannedPublish, PublishError, PublishedViewLeaf, Publisher};

const OWNER_KEY: u32 = 1009;
const INPUTS_KEY: u32 = 1010;
/// Above the size of an encoded [`ParentRef`], and that of the key with the head of the list.
const ITEM_BYTES_MAX: usize = 72;

/// The leaves of one object, ready for one append.
#[derive(Default)]
pub(in crate::publish) struct ObjectLeaves {
    /// The RELEASE decision record, followed by the key grants and per-recipient views.
    pub(in crate::publish) leaves: Vec<NewLeaf>,
    pub(in crate::publish) views: Vec<PublishedViewLeaf>,
    /// Audience keys that these leaves grant.
    pub(super) granted: Vec<Arc<AudienceKey>>,
}

impl ObjectLeaves {
    /// Total size of the envelopes and local copies awaiting the append.
    pub(super) fn total_bytes(&self) -> u64 {
        let leaf_bytes = |leaf: &NewLeaf| {
            leaf.envelope.as_ref().map_or(0, SpooledBytes::len)
                + leaf.object.as_ref().map_or(0, |object| object.payload.len())
        };
        self.leaves.iter().map(leaf_bytes).sum()
    }

    /// Discards the new audience keys after a failure. Their grants never reach the log, and must not count against the hourly limit.
    pub(super) fn forget_granted_keys(&self, service: &Publisher) {
        for key in &self.granted {
            service.log.audiences.discard_unlogged_key(key);
        }
    }
}

/// Builds the log entries (leaves) that publish one object, without logging them yet: a RELEASE entry with the
/// decision on who gets what, and an encrypted view of the object for each group of recipients. This hub's own copy
/// is attached. `has_versions` is true if the store already knows the UUID.
pub(super) fn build_object_leaves(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    maker: &LeafMaker<'_>,
    planned: &PlannedPublish,
    has_versions: bool,
) -> Result<ObjectLeaves, PublishError> {
    if planned.history.is_some() {
        // An old version is being sent to hubs that joined later, so our own copy exists already.
        let source = build_view_source(service, planned, has_versions)?;
        return build_release_and_views(service, snapshot, maker, planned, &source, None);
    }

    // A large object is indexed for search on a second thread, while this one encrypts.
    thread::scope(|scope| {
        let object = &planned.parsed.object;

        let identity = ObjectIdentity {
            uuid: object.uuid,
            version: object.version,
            origin: service.me,
            format: &object.media_type,
            sectors: planned.plan.audit.victim_sectors(),
        };
        let is_large = object.units.values() >= parallel::THREAD_VALUES_MIN;
        let finish_index =
            parallel::start(scope, is_large, move || service.catalog.build_index_data(identity, &object.units));
        let source = build_view_source(service, planned, has_versions)?;
        let base = if has_versions { preload_previous_version(service, object)? } else { None };
        let mut append = build_release_and_views(service, snapshot, maker, planned, &source, base.as_ref())?;
        let base_units = base.map(|base| base.units);

        // Attach our own copy to the RELEASE entry, which is the first. On failure, discard the keys made above,
        // which their recipients will now never get.
        let own_copy = build_local_copy(service, planned, &source, base_units.as_ref(), finish_index)
            .inspect_err(|_| append.forget_granted_keys(service))?;
        if let Some(release) = append.leaves.first_mut() {
            release.object = Some(own_copy);
        }
        Ok(append)
    })
}

/// Adds the leaves of a supersession notice. No local copy is stored, because this hub serves the real version.
pub(super) fn add_notice_leaves(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    maker: &LeafMaker<'_>,
    notice: &SupersessionNotice,
    append: &mut ObjectLeaves,
) -> Result<(), PublishError> {
    let SupersessionNotice { held, planned } = notice;
    let source = build_view_source(service, planned, false)?;
    let mut notice_leaves = build_release_and_views(service, snapshot, maker, planned, &source, None)?;

    let keys = notice_leaves.leaves.iter_mut().filter_map(|leaf| leaf.publish_key.as_mut());
    for (key, view) in keys.zip(&planned.plan.views) {
        *key = notice_idempotency_key(&planned.plan.object, *held, &view.hubs);
    }

    append.leaves.append(&mut notice_leaves.leaves);
    append.granted.append(&mut notice_leaves.granted);
    Ok(())
}

/// Builds the RELEASE leaf, which records the policy decision, and then the encrypted leaves of each view.
fn build_release_and_views(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    maker: &LeafMaker<'_>,
    planned: &PlannedPublish,
    source: &ViewSource<'_>,
    base: Option<&BaseVersion>,
) -> Result<ObjectLeaves, PublishError> {
    // The RELEASE leaf comes first, because every PUBLISH refers to it and a replay must see the decision before its effects.
    let release = build_release_leaf(service, maker, snapshot, planned)?;
    let strictest = planned.parsed.object.strictest_marking();
    let audit = PublishAudit { release: release.entry.leaf.commitment, strictest };
    let mut append = ObjectLeaves { leaves: vec![release], ..ObjectLeaves::default() };

    let parents = select_parents_per_view(service, planned)?;
    let builder = ViewBuilder { service, snapshot, maker, planned, source, base, audit, parents };
    for (number, view) in planned.plan.views.iter().enumerate() {
        if let Err(error) = builder.add_view(number, view, &mut append) {
            append.forget_granted_keys(service);
            return Err(error);
        }
    }
    Ok(append)
}

/// What the views of one release have in common.
struct ViewBuilder<'a> {
    service: &'a Publisher,
    snapshot: &'a MembershipSnapshot,
    maker: &'a LeafMaker<'a>,
    planned: &'a PlannedPublish,
    source: &'a ViewSource<'a>,
    base: Option<&'a BaseVersion>,
    audit: PublishAudit,
    /// The inputs that each view may name, in plan order.
    parents: Vec<BTreeSet<ParentRef>>,
}

impl ViewBuilder<'_> {
    /// Encrypts a view and adds its leaf, after a key grant if its audience is new.
    fn add_view(&self, number: usize, view: &PlannedView, append: &mut ObjectLeaves) -> Result<(), PublishError> {
        let Self { service, snapshot, maker, planned, .. } = *self;
        let content = self.build_content(number, view)?;

        let leaf = match view.carriage {
            DeliveryMode::Audience => {
                let audience =
                    service.log.audiences.get_or_grant_key(&service.store, maker, snapshot, service.me, &view.hubs)?;
                if let Some(grant_leaf) = audience.grant {
                    append.granted.push(audience.key.clone());
                    append.leaves.push(grant_leaf);
                }
                let record = build_blinded_record(content.share, content.audit)?;
                let draft = maker.draft_envelope(view.relay.into(), &record.opening, &content.payload);
                let mut body = service.store.envelopes.spool()?;
                let header = encrypt_for_audience(&draft, &audience.key, &mut body)?;
                maker.build_announced_leaf(LeafKind::Publish, record, &header, body.finish()?)
            }
            DeliveryMode::Direct => encrypt_direct_view(maker, snapshot, view, content)?,
        };

        let bytes = leaf.envelope.as_ref().map_or(0, SpooledBytes::len);
        append.views.push(PublishedViewLeaf { view: number, position: append.leaves.len(), bytes });
        append.leaves.push(NewLeaf { publish_key: Some(derive_publish_key(&planned.parsed.object, view)), ..leaf });
        Ok(())
    }

    /// Builds the plaintext of a view: the units that its hubs may have, and its metadata.
    fn build_content(&self, number: usize, view: &PlannedView) -> Result<ViewContent<'_>, PublishError> {
        let Self { service, planned, source, .. } = *self;
        let object = &planned.parsed.object;
        let schema = service.catalog.formats.schema(&object.media_type);

        let mut payload = source.build_view(&view.payload_filter_in(schema, object))?;
        let patch = build_patch(service, planned, view, &payload, self.base);
        if let Some(smaller) = patch.or_else(|| compress_view(object, view, &payload)) {
            payload = OutgoingView::Bytes(Cow::Owned(smaller));
        }

        let share = source.build_share(object, view.marking.clone());
        let share = match planned.history.as_deref() {
            Some((history, _)) => history.encode_share(share),
            None => encode_share_with_parents(share, self.parents.get(number)),
        };
        Ok(ViewContent { share, audit: self.audit.to_bytes(), payload })
    }
}

/// Compresses an announced view of an IntelMQ batch. Other objects are sent again with each edit, which would let a contributor probe
/// their content by the sizes of the envelopes.
fn compress_view(object: &CtiObject, view: &PlannedView, payload: &OutgoingView<'_>) -> Option<Vec<u8>> {
    let applies = object.media_type == INTELMQ_MEDIA_TYPE
        && matches!(view.carriage, DeliveryMode::Audience)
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

/// A per-recipient view with TLP:RED in it: a PRIVATE leaf, and one delivery per named hub.
fn encrypt_direct_view(
    maker: &LeafMaker<'_>,
    snapshot: &MembershipSnapshot,
    view: &PlannedView,
    content: ViewContent<'_>,
) -> Result<NewLeaf, PublishError> {
    let record = build_blinded_record(content.share, content.audit)?;
    let (period, keys) = encryption_keys_of_hubs(snapshot, &view.hubs, maker.time)?;
    let draft = maker.draft_envelope(RelayScope::Nobody, &record.opening, &content.payload);
    let mut body = Vec::new();
    let header =
        encrypt_direct(&draft, &roster_key_context(snapshot, period), DirectRecipients::Named(&keys), &mut body)?;
    if body.len() as u64 > DELIVERY_BYTES_MAX {
        return Err(PublishError::DirectTooLarge(body.len()));
    }
    Ok(maker.build_direct_leaf(record, &header, body, &view.hubs))
}

/// Builds the private RELEASE leaf, from which an auditor can replay the policy decision of a plan.
fn build_release_leaf(
    service: &Publisher,
    maker: &LeafMaker<'_>,
    snapshot: &MembershipSnapshot,
    planned: &PlannedPublish,
) -> Result<NewLeaf, PublishError> {
    let plan = &planned.plan;
    let audit = encode_release_audit(service, planned)?;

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
    let leaf = maker.build_private_leaf(build_blinded_record(share.to_bytes(), audit)?, Binding(random_bytes()?));
    Ok(NewLeaf { publish_key: planned.history.as_deref().map(|(_, key)| *key), ..leaf })
}

/// Encodes the part of a RELEASE leaf that an auditor reads: the decision table and its extensions.
fn encode_release_audit(service: &Publisher, planned: &PlannedPublish) -> Result<Vec<u8>, PublishError> {
    let mut audit = planned.plan.audit.to_record(planned.collect_interventions())?;

    // If an import goes to no other hub, it gets no PUBLISH entry, so record its origin here.
    let has_room = audit.len() + 2 * SHARE_BYTES_MAX <= RELEASE_AUDIT_BYTES_MAX;
    if let Some(foreign) = &planned.foreign
        && planned.plan.views.is_empty()
        && has_room
    {
        cresset_federation::append_imported_share(&mut audit, foreign.view.share());
    }

    // Add what a restored hub needs to rebuild its rows from the log.
    if let Some((history, _)) = planned.history.as_deref() {
        history.add_to_table(&mut audit)?;
    } else {
        append_owner_to_table(service, planned, &mut audit)?;
        append_inputs_to_table(service, planned, &mut audit)?;
    }
    Ok(audit)
}

/// Builds the copy that this hub keeps of an object that it publishes. Unlike what recipients get, it is complete,
/// and it can be verified against the log. `finish_index` returns its search index entries, which may be computed
/// on another thread.
fn build_local_copy(
    service: &Publisher,
    planned: &PlannedPublish,
    source: &ViewSource<'_>,
    base_units: Option<&BaseUnits>,
    finish_index: impl FnOnce() -> Result<ObjectIndexData, StoreError>,
) -> Result<NewObject, PublishError> {
    let object = &planned.parsed.object;
    let strictest = object.strictest_marking();

    // Choose the content and its publication metadata (`share`). An object made here is kept whole, and noted as
    // verified. One imported from a partner is kept as far as we accepted it.
    let (share, full_view, units, verified) = match source {
        ViewSource::Tree(tree) => {
            let share = source.build_share(object, strictest.clone());
            let full_view = tree.full_view();
            let verified = service.catalog.proven.note_digested(&full_view, &share);
            (share, OutgoingView::View(full_view), &object.units, verified)
        }
        ViewSource::Foreign(foreign) => (
            foreign.view.share().clone(),
            OutgoingView::Bytes(Cow::Borrowed(foreign.payload.as_slice())),
            foreign.view.units(),
            Some(foreign.digest),
        ),
    };

    // Write the metadata, and then the content. The log position is not known yet, so 0 stands in for it.
    let reference = ObjectRef { uuid: object.uuid, version: object.version, log: service.log.id, index: LeafIndex(0) };
    let full_view = full_view.check_size()?;
    let payload = store_view(service, &reference, &share.to_bytes(), &full_view, units, base_units)?;

    // Describe it for the catalog, and attach its index entries.
    let record = ObjectRecord {
        object: reference,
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
        terms: planned.terms_after_release(service).as_ref().map(codec::encode),
    };
    Ok(service.catalog.new_indexed_object(record, finish_index()?, payload, verified))
}

/// Writes a view to the store: from memory if it is there, and otherwise as a stream.
fn store_view(
    service: &Publisher,
    reference: &ObjectRef,
    share: &[u8],
    view: &OutgoingView<'_>,
    units: &Units,
    base_units: Option<&BaseUnits>,
) -> Result<NewPayload, StoreError> {
    if let Some(payload) = view.as_bytes() {
        return service.store.objects.store_view(reference, share, payload, units, base_units);
    }

    let mut writer = service.store.objects.view_writer(reference)?;
    stored_view::write_front(share, view.payload_bytes(), &mut writer).map_err(StoreError::of_stream)?;
    view.write_to(&mut writer).map_err(StoreError::of_stream)?;
    writer.finish(units, None)
}

/// The idempotency key, over object, version, units and recipients.
pub(in crate::publish) fn derive_publish_key(object: &CtiObject, view: &PlannedView) -> PublishKey {
    let hubs: BTreeSet<&HubId> = view.hubs.iter().collect();
    let mut bytes = object.uuid.0.to_vec();
    bytes.extend_from_slice(&object.version.0.to_be_bytes());
    view.units.iter().for_each(|unit| bytes.extend_from_slice(&unit.to_be_bytes()));
    hubs.iter().for_each(|hub| bytes.extend_from_slice(&hub.0));
    bytes.extend_from_slice(&object.native_digest);
    PublishKey(domain::NATIVE.digest(&[b"publish", &bytes]))
}

#[derive(Decode)]
#[cbor(map)]
struct Extensions {
    #[n(1009)]
    owner: Option<ObjectUuid>,
    #[n(1010)]
    inputs: Option<Vec<ParentRef>>,
}

/// Adds the leaves of a plan's inputs to its encoded decision table, as far as they fit. This extension must be the last.
fn append_inputs_to_table(
    service: &Publisher,
    planned: &PlannedPublish,
    table: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let Some(sources) = planned.derivation.sources() else { return Ok(()) };
    let leaves_max = RELEASE_AUDIT_BYTES_MAX.saturating_sub(table.len() + ITEM_BYTES_MAX) / ITEM_BYTES_MAX;
    if leaves_max == 0 {
        return Ok(());
    }

    let mut leaves = Vec::new();
    for source in sources.iter().take(leaves_max) {
        leaves.extend(find_input_leaf(service, source)?);
    }

    append_entry(table, [codec::encode(&INPUTS_KEY), codec::encode(&leaves)].concat());
    Ok(())
}

/// Appends to a CBOR map. It has fewer than 23 entries, so its first byte holds their number.
fn append_entry(table: &mut Vec<u8>, entry: Vec<u8>) {
    if let Some(head) = table.first_mut() {
        *head += 1;
        table.extend(entry);
    }
}

/// The log leaf through which this hub has an input.
fn find_input_leaf(service: &Publisher, source: &LineageSource) -> Result<Option<ParentRef>, StoreError> {
    let copies = service.store.version_records(&source.uuid, source.version)?;
    let Some(copy) = copies.iter().find(|copy| copy.origin == source.origin) else { return Ok(None) };

    // A damaged mirror must not stop a publish.
    let entry = find_entry(&service.store, &copy.object.log, copy.object.index)?;
    Ok(entry.map(|entry| ParentRef { log: copy.object.log, leaf: entry.leaf.hash() }))
}

/// Reads what [`append_inputs_to_table`] added. `None` if the version is not derived, or was published by a release up to 0.4.0.
pub(in crate::publish) fn read_inputs_from_table(table: &[u8]) -> Option<Vec<ParentRef>> {
    minicbor::decode::<Extensions>(table).ok()?.inputs
}

/// Adds the owner to an encoded decision table, if it is an organisation. Extensions must be added in the order of their keys.
fn append_owner_to_table(service: &Publisher, planned: &PlannedPublish, table: &mut Vec<u8>) -> Result<(), StoreError> {
    let Some(organisation) = find_owning_organisation(service, planned)? else { return Ok(()) };
    let masked = mask_organisation(service, &planned.plan.object, planned.plan.version, organisation);
    let entry = [codec::encode(&OWNER_KEY), codec::encode(&masked)].concat();
    if table.len() + entry.len() <= RELEASE_AUDIT_BYTES_MAX {
        append_entry(table, entry);
    }
    Ok(())
}

/// Registers the owner that the table of a release names, if any.
pub(in crate::publish) fn restore_owner_from_table(
    service: &Publisher,
    release: &ObjectRef,
    table: &[u8],
) -> Result<(), StoreError> {
    let Ok(Extensions { owner: Some(masked), .. }) = minicbor::decode::<Extensions>(table) else { return Ok(()) };
    let organisation = mask_organisation(service, &release.uuid, release.version, masked);
    service.catalog.set_or_clear_claimant(&release.uuid, Some(Claimant { organisation, version: None }))
}

/// The organisation that owns the object once this version is stored. The claim of a cancelled publish does not count.
fn find_owning_organisation(service: &Publisher, planned: &PlannedPublish) -> Result<Option<ObjectUuid>, StoreError> {
    if planned.foreign.is_some() {
        return Ok(None);
    }

    let object = &planned.plan.object;
    let Some(Claimant { organisation, version }) = service.catalog.load_claimant(object)? else { return Ok(None) };
    let is_owner = version.is_none_or(|claimed| claimed == planned.plan.version)
        || service.catalog.find_owner(object)? == Some(Owner::Organisation(organisation));
    Ok(is_owner.then_some(organisation))
}

/// Masks or unmasks an organisation with a secret pad that differs for each version.
fn mask_organisation(
    service: &Publisher,
    object: &ObjectUuid,
    version: ObjectVersion,
    organisation: ObjectUuid,
) -> ObjectUuid {
    let input = [object.0.as_slice(), version.0.to_be_bytes().as_slice()].concat();
    let high = service.suppressions.key.digest("owner-mask/0", &input);
    let low = service.suppressions.key.digest("owner-mask/1", &input);

    let pad = (u128::from(high) << 64) | u128::from(low);
    ObjectUuid((u128::from_be_bytes(organisation.0) ^ pad).to_be_bytes())
}
