//! Moves into the waiting room the contributions that releases up to 0.5.0 kept in a queue of their own.
//!
//! Submitted MISP events were stored as drafts, so their gateway moves them.

use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::queues::Queue;
use minicbor::Decode;

use crate::access::AccountId;
use crate::publish::{NewContribution, Publisher};

/// Begins their entries, among those of drafts and spools.
const PREFIX: &[u8] = b"\0submissions\0";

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

pub(super) fn move_to_waiting_room(publisher: &Publisher) -> Result<Vec<u8>, StoreError> {
    let queues = &publisher.store().queues;
    let entries = queues.list(Queue::Contribution, usize::MAX)?;

    // A contribution keeps its id, so no new one may get it.
    if let Some((last, _)) = entries.last() {
        queues.skip_numbers_up_to(Queue::Review, *last)?;
    }

    for (number, entry) in entries {
        let Some(entry) = entry.strip_prefix(PREFIX) else { continue };
        let document = match queues.document(Queue::Contribution, number) {
            Err(error) if error.is_of_one_payload() => None,
            document => document?,
        };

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
