//! Erasure in an object whose versions share chunks and extracts.

use cresset_interop::Formats;
use cresset_interop::indicator::located_indicators;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;
use cresset_tasks::block_in_place;
use serde_json::Value;

use super::{NAME, erase, event, find, publish, served, until};
use crate::access::{AccessService, Extract, ExtractKind, Extractor, RowWriter, load_decryptable_layer_rows};
use crate::startup::HubServices;
use crate::withdrawal::tests::{replicate, two_hubs};

struct Comments;

impl Extract for Comments {
    const KIND: ExtractKind = ExtractKind::BlockList;
    const REVISION: u8 = 0;
    type Row = (String, Option<String>);

    fn extract(formats: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, Self::Row>) {
        for (unit, _, indicator) in located_indicators(formats.schema(&view.share().media_type), view) {
            rows.push(unit, &(indicator.value, indicator.comment));
        }
    }
}

fn large_event(version: u64) -> String {
    let mut event: Value = serde_json::from_str(&event(1_780_000_000 + version, "tlp:green", NAME)).unwrap();
    let attributes = event["Event"]["Attribute"].as_array_mut().unwrap();
    for number in 100..400 + version {
        let mut attribute = attributes[0].clone();
        attribute["uuid"] = format!("7d0c1b52-3f0e-4b8b-9d5e-{number:012}").into();
        attribute["value"] = format!("more-{number}.misp.example").into();
        attributes.push(attribute);
    }
    event.to_string()
}

fn update_extracts(hub: &HubServices) {
    let HubServices { log, policy, catalog, .. } = hub;
    let access =
        AccessService::new(log.clone(), policy.clone(), catalog.clone(), Default::default(), Default::default());
    block_in_place(|| access.store_missing_extracts(&[Extractor::new::<Comments>()])).unwrap();
}

/// The number of stored extracts, whole or patch, whose own rows have `text`.
fn extracts_with(hub: &HubServices, text: &str) -> usize {
    let layers = load_decryptable_layer_rows(&hub.log.store, Extractor::new::<Comments>());
    layers.iter().filter(|rows| String::from_utf8_lossy(rows).contains(text)).count()
}

fn versions_with(hub: &HubServices, uuid: &ObjectUuid, text: &str) -> usize {
    let records = hub.log.store.catalog.object_records(uuid).unwrap();
    let views = records.iter().filter_map(|record| hub.log.store.objects.chunked(&record.object).unwrap());
    let documents = views.map(|view| hub.catalog.formats.rebuild(&view.open().unwrap()).unwrap());
    documents.filter(|document| String::from_utf8_lossy(document).contains(text)).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_leaves_every_version_and_extract_and_the_rest_stays() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    let mut uuid = ObjectUuid([0; 16]);
    for version in 0..3 {
        uuid = publish(owner, "misp", &large_event(version)).await;
        replicate(owner, &peer);
        // The peer expands a patch in the background.
        until(|| versions_with(&peer, &uuid, "Canary") as u64 == version + 1).await;
        [owner, &peer].into_iter().for_each(update_extracts);
    }
    for hub in [&peer, owner] {
        assert_eq!(versions_with(hub, &uuid, "Canary"), 3);
        // The first extract is whole, and the two others are patches.
        assert_eq!([extracts_with(hub, "more-"), extracts_with(hub, "Canary")], [3, 1]);

        erase(hub, NAME);
        until(|| versions_with(hub, &uuid, "Canary") == 0).await;
        assert_eq!(extracts_with(hub, "Canary"), 0);
        update_extracts(hub);
        assert_eq!([extracts_with(hub, "more-100."), extracts_with(hub, "Canary")], [1, 0]);
        assert!(find(hub, NAME).objects.is_empty());
        assert_eq!(served(hub, &uuid).matches("more-").count(), 302);
    }
}
