//! What a new version of a large event adds to the stored block list values.

use cresset_hub::access::{Extract, Extractor};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_provenance::catalog::ExtractId;

use super::{GREEN, TEXT, attribute, event_of, start, uuid};
use crate::blocklist::object::BlockListExtract;

#[tokio::test(flavor = "multi_thread")]
async fn one_more_attribute_stores_one_more_row_whatever_times_the_others_state() {
    let (hub, key) = start().await;
    let catalog = &hub.hub.services.store.catalog;
    let first_version = hub.context.hub.now().0 - 10;

    // The times of the first and of the second version, an earlier one, and none.
    let times = [Some(first_version), Some(first_version + 1), Some(first_version - 1), None];
    let mut attributes = Vec::new();
    for (number, time) in (0..302).zip(times.iter().cycle()) {
        let mut domain = attribute("domain", &format!("host{number}.example"));
        if let Some(time) = time {
            domain["timestamp"] = time.to_string().into();
        }
        attributes.push(domain);
    }

    let mut sizes = Vec::new();
    for (version, count) in (first_version..).zip(300..=302) {
        hub.publish(MISP_MEDIA_TYPE, event_of(1, version, &attributes[..count], GREEN)).await;
        let extractors = [Extractor::new::<BlockListExtract>()];
        cresset_tasks::block_in_place(|| hub.context.access.store_missing_extracts(&extractors)).unwrap();

        let record = catalog.object_records(&uuid(1)).unwrap().pop().unwrap();
        let id = ExtractId::of(BlockListExtract::KIND as u8, &record).unwrap();
        sizes.push(catalog.extracts(&[id]).unwrap().remove(0).unwrap().len());
        assert_eq!(hub.get(&key, TEXT).await.text().lines().count(), count);
    }
    assert!(sizes[0] > 5_000 && sizes[1] < 250 && sizes[2] < 250, "{sizes:?}");
}
