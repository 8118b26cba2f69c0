//! Moves into the waiting room what releases up to 0.5.0 kept elsewhere: publishes on hold, objects under embargo, and
//! contributions. Submitted MISP events were stored as drafts, so their gateway moves them.

use std::collections::BTreeSet;

use cresset_policy::Ceiling;
use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::PlanFile;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::queues::{Queue, QueueNumber};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use crate::access::AccountId;
use crate::catalog::ownership::load_release_table;
use crate::catalog::{Query, extract_short_title};
use crate::inputs::DerivationInputs;
use crate::order::{PublishParameters, allows_private_matching, find_destruction_deadline};
use crate::publish::{NewContribution, Publisher};
use crate::review::{Cause, RESTORED, Waiting};

const HOLDS_MAX: usize = 1_000;
const ENTRY_BYTES_MAX: usize = 32 << 20;

/// Begins their entries, among those of drafts and spools.
const PREFIX: &[u8] = b"\0submissions\0";

/// An entry of the queue of holds. Its document is the length of its plan, the plan, and what was published.
#[derive(Encode, Decode)]
#[cbor(map)]
struct HeldPublish {
    #[n(0)]
    objects: Vec<(ObjectUuid, ObjectVersion)>,
    #[n(1)]
    hubs: BTreeSet<HubId>,
    #[n(2)]
    since: UnixSeconds,
    #[n(3)]
    due: UnixSeconds,
    #[n(4)]
    publisher: Option<u32>,
    #[n(5)]
    approvers: BTreeSet<Approver>,
    #[n(6)]
    refused: Option<String>,
}

fn list_holds(store: &Store) -> Result<Vec<(QueueNumber, HeldPublish)>, StoreError> {
    let rows = store.queues.list(Queue::Hold, HOLDS_MAX)?.into_iter();
    Ok(rows.filter_map(|(number, entry)| Some((number, codec::decode(&entry, ENTRY_BYTES_MAX).ok()?))).collect())
}

/// Stops the holds of a restored backup before they are moved.
pub(crate) fn stop_restored_holds(store: &Store) -> Result<(), StoreError> {
    for (number, mut held) in list_holds(store)? {
        held.refused.get_or_insert_with(|| RESTORED.to_owned());
        store.queues.replace_entry(Queue::Hold, number, &codec::encode(&held))?;
    }
    Ok(())
}

pub(super) fn move_holds(publisher: &Publisher) -> Result<Vec<u8>, StoreError> {
    let store = &publisher.store;
    let holds = list_holds(store)?;

    // A hold keeps its number, so no new publish may get it.
    if let Some((last, _)) = holds.last() {
        store.queues.skip_numbers_up_to(Queue::Review, *last)?;
    }

    // A crash may have come between adding a hold's entries and removing it.
    let moved = BTreeSet::from_iter(publisher.review().list_unsent()?.iter().filter_map(|(_, entry)| entry.former_id));

    for (number, held) in holds {
        // Its key was destroyed if it was released or cancelled.
        let packed = store.queues.document(Queue::Hold, number).or_else(StoreError::none_if_unreadable)?;

        match packed.as_ref().and_then(|packed| convert_hold(publisher, number, &held, packed)) {
            Some(_) if moved.contains(&number.0) => {}
            Some(entries) => drop(publisher.review().add_waiting(&entries)?),
            None => tracing::error!(number = number.0, "a publish on hold cannot be read; publish it again"),
        }
        store.queues.remove(Queue::Hold, &[number])?;
    }

    publisher.review().add_waiting(&find_embargoed_versions(publisher)?)?;
    Ok(vec![1])
}

/// One entry for each object of a hold, with its text.
fn convert_hold<'d>(
    publisher: &Publisher,
    number: QueueNumber,
    held: &HeldPublish,
    packed: &'d [u8],
) -> Option<Vec<(Waiting, &'d [u8])>> {
    let (length, rest) = packed.split_first_chunk::<8>()?;
    let (plan, native) = rest.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)?;
    let plan = PlanFile::from_bytes(plan).ok()?;

    let format = publisher.find_format(plan.media_type.as_deref());
    let texts = format.split(native).ok()?;
    let objects = publisher.parse_marked_objects(plan.media_type.as_deref(), native).ok()?;

    let mut entries = Vec::new();
    for (position, (saved, object)) in (0..).zip(plan.objects.iter().zip(objects)) {
        let mut order = PublishParameters {
            media_type: plan.media_type.clone(),
            derived_from: DerivationInputs::from_plan(&plan).map(Box::new),
            matchable: allows_private_matching(&saved.table),
            ..PublishParameters::from_release_audit(&saved.table, None).without_amendments()
        };

        // The publisher has stated these recipients, so what they got of an earlier version is no ceiling.
        order.addressing.ceiling = Some(Ceiling { tlp: Tlp::Red, covers_unlabelled: true, covers_telemetry: true });
        let first_person = if held.approvers.is_empty() { None } else { held.publisher };

        let waiting = Waiting {
            title: extract_short_title(format.schema(), &object.units),
            causes: [Cause::Hold(held.due)].into_iter().chain(held.refused.clone().map(Cause::Stopped)).collect(),
            overrides: saved.overrides.map(|overrides| cresset_policy::Overrides { user: held.publisher, ..overrides }),
            publisher: held.publisher,
            tlp: saved.table.classes.iter().map(|class| class.tlp).max(),
            hubs: held.hubs.clone(),
            approval: first_person.map(|user| saved.approval(plan.roster, user, &held.approvers)),
            position,
            former_id: Some(number.0),
            destroy_by: find_destruction_deadline(&saved.table),
            ..Waiting::new((saved.table.object, saved.table.version), order, held.since)
        };
        entries.push((waiting, *texts.get(&object.native_digest)?));
    }
    Some(entries)
}

/// The current versions that went to no hub, and were under embargo when they were published.
fn find_embargoed_versions(publisher: &Publisher) -> Result<Vec<(Waiting, &'static [u8])>, StoreError> {
    let catalog = &publisher.catalog;
    let mut entries = Vec::new();
    for media_type in catalog.formats.media_types().filter(|name| publisher.find_format(Some(name)).waits_for_embargo())
    {
        let query = Query { format: Some(media_type.to_owned()), origins: vec![publisher.me()], ..Query::default() };
        for record in catalog.scan(&query) {
            let record = record?;
            let Some(table) = load_release_table(catalog, &record)? else { continue };
            let end = table.container_class().and_then(|class| table.classes.get(class as usize)?.not_before);
            let Some(end) = end.filter(|end| table.situation.now < *end) else { continue };
            if !table.groups_of_recipients().is_empty() || has_stored_entry(publisher, &table.object)? {
                continue;
            }

            let order = PublishParameters {
                media_type: Some(media_type.to_owned()),
                ..PublishParameters::from_release_audit(&table, None).without_amendments()
            };
            let waiting =
                Waiting::for_stored_version((table.object, table.version), order, Cause::Embargo(end), record.stored);
            let tlp = table.classes.iter().map(|class| class.tlp).max();
            entries.push((Waiting { title: record.title, tlp, ..waiting }, [].as_slice()));
        }
    }
    Ok(entries)
}

fn has_stored_entry(publisher: &Publisher, object: &ObjectUuid) -> Result<bool, StoreError> {
    Ok(publisher.review().find_waiting(object)?.iter().any(|(_, waiting)| waiting.is_stored))
}

#[derive(Decode)]
#[cbor(map)]
struct Submission {
    #[n(0)]
    media_type: String,
    #[n(1)]
    object: ObjectUuid,
    #[n(2)]
    version: ObjectVersion,
    #[n(3)]
    title: String,
    #[n(4)]
    organisation: ObjectUuid,
    #[n(5)]
    account: AccountId,
    #[n(7)]
    since: UnixSeconds,
}

pub(super) fn move_submissions(publisher: &Publisher) -> Result<Vec<u8>, StoreError> {
    let queues = &publisher.store.queues;
    let entries = queues.list(Queue::Contribution, usize::MAX)?;

    // A contribution keeps its id, so no new one may get it.
    if let Some((last, _)) = entries.last() {
        queues.skip_numbers_up_to(Queue::Review, *last)?;
    }

    for (number, entry) in entries {
        let Some(entry) = entry.strip_prefix(PREFIX) else { continue };
        let document = queues.document(Queue::Contribution, number).or_else(StoreError::none_if_unreadable)?;

        if let Some((submission, document)) = minicbor::decode(entry).ok().zip(document) {
            let Submission { media_type, object, version, title, organisation, account, since } = submission;
            let new = NewContribution { media_type, object, version, title, organisation, account, source: None };
            publisher.add_contribution(new, &document, since, Some(number.0))?;
        } else {
            tracing::error!(number = number.0, "a contribution cannot be read; its author has to send it again");
        }
        queues.remove(Queue::Contribution, &[number])?;
    }
    Ok(vec![1])
}

#[cfg(test)]
mod tests {
    use cresset_provenance::queues::NewQueueEntry;

    use super::*;
    use crate::publish::request::PublishQuery;
    use crate::startup::fixture::TestHub;
    use crate::tables::Table;

    const UUID: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";

    /// An entry as release 0.5.0 wrote it, with the size that is no longer read.
    fn encode_old_entry(
        media_type: &str,
        size: usize,
    ) -> Result<Vec<u8>, minicbor::encode::Error<std::convert::Infallible>> {
        let mut entry = minicbor::Encoder::new(PREFIX.to_vec());
        entry.map(8)?.u8(0)?.str(media_type)?.u8(1)?.encode(ObjectUuid::parse_hyphenated(UUID).unwrap())?;
        entry.u8(2)?.encode(ObjectVersion(1))?.u8(3)?.str("Handed in")?.u8(4)?.encode(ObjectUuid([7; 16]))?;
        entry.u8(5)?.encode(AccountId::from_connector_name("a client"))?.u8(6)?.encode(size)?;
        entry.u8(7)?.encode(UnixSeconds(1_790_000_000))?;
        Ok(entry.into_writer())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_submission_keeps_its_id_age_and_document() {
        let hub = TestHub::start(|_| {}).await;
        let event = format!(r#"{{"uuid":"{UUID}","timestamp":"1","info":"Beacons","Tag":[{{"name":"tlp:green"}}]}}"#);
        let media_type = hub.services.publisher.find_format(None).media_type();
        let old = NewQueueEntry {
            entry: encode_old_entry(media_type, event.len()).unwrap(),
            document: zeroize::Zeroizing::new(event.clone().into_bytes()).into(),
        };
        let id = hub.services.store.queues.enqueue(Queue::Contribution, vec![old]).unwrap()[0].0;
        Table::SubmissionsMoved.open(&hub.services.store).remove("").unwrap();

        let hub = hub.restart().await;
        let publisher = &hub.services.publisher;
        let ((number, waiting), contributor) = publisher.find_contribution(id).unwrap();
        assert!(number.0 > id, "no new contribution may get its id");
        assert_eq!(
            (&*waiting.title, waiting.since.0, contributor.organisation.0),
            ("Handed in", 1_790_000_000, [7; 16])
        );
        assert_eq!(*publisher.review().load_document(number).unwrap().unwrap(), event.as_bytes());
        assert_eq!(hub.services.store.queues.count(Queue::Contribution, 9).unwrap(), 0);
        assert!(publisher.review().find_waiting(&waiting.uuid).unwrap().is_empty(), "it reserves no UUID");

        assert!(publisher.publish_contribution(Some(1_001), id, PublishQuery::default()).await.unwrap().1);
        assert!(publisher.find_contribution(id).is_err());
    }
}
