//! Content under a textual restriction must not appear in any output of a receiving hub, for any format or route.

use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::file;
use cresset_hub::publish::request::Lane;
use cresset_hub::startup::HubServices;
use cresset_hub::startup::fixture::replicate;
use cresset_interop::{FileImportOptions, Formats};
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use futures::future::join_all;

use super::canary::{assert_exports_are_clean, has_canary};
use super::*;

/// The samples of the hub's seeded test, by the name of their format.
const SAMPLES: &str = "crates/hub/src/startup/format_tests/samples";
/// In the samples: an indicator, and texts that a remark can replace.
const HOST: &str = "first.example";
const REMARKS: [&str; 2] = ["Seen since May", "Who has seen this loader?"];

/// A format's sample with another indicator and remark. A list has the remark in its first line.
fn sample(format: &str, number: usize, host: &str, remark: &str) -> String {
    let files = std::fs::read_dir(cresset_test_support::repository_root().join(SAMPLES)).unwrap();
    let path = files.map(|file| file.unwrap().path()).find(|path| path.file_stem().is_some_and(|stem| stem == format));
    let text =
        std::fs::read_to_string(path.unwrap_or_else(|| panic!("add a sample of `{format}` to {SAMPLES}"))).unwrap();
    let text = text.replace("NNNNNNNNNNNN", &format!("{number:012}")).replace(HOST, host);
    let text = REMARKS.iter().fold(text, |text, old| text.replace(old, remark));
    if format == "list" { format!("{}{remark}\n{text}", if has_canary(remark) { "" } else { "# " }) } else { text }
}

/// Publishes a document with `--label green`, and returns the UUID of its first object.
async fn publish(origin: &HubServices, format: &str, text: String) -> Result<String, ServiceError> {
    let publisher = &origin.publisher;
    let formats = Formats::default();
    let imported = file::import(
        &formats,
        text.into_bytes(),
        FileImportOptions { format: Some(format), ..FileImportOptions::default() },
    );
    let imported = imported.map_err(|error| ServiceError::usage_error(error.to_string()))?;
    let media_type = imported.stated_media_type().map(str::to_owned);
    if format == "message" {
        let order = PublishParameters { media_type, urgent: true, ..PublishParameters::default() };
        let planned = publisher.plan_with_minimum_marking(&imported.document, None, &order)?;
        let uuid = planned.plan.object.hyphenated();
        return block_in_place(|| publisher.release_now(planned)).map(|_| uuid);
    }
    let label = Some("green".to_owned());
    let query = PublishQuery { media_type, label, lane: Lane::Urgent, ..PublishQuery::default() };
    Ok(publisher.publish(OPERATOR.uid, imported.document, query).await?.objects.remove(0).uuid)
}

/// The concatenated responses to these requests, for a new account that may read all but TLP:RED.
async fn read(bench: &Bench, targets: Vec<String>) -> String {
    let key = bench.account(AccountKind::Organisation, &["need to know"]);
    let mut told = String::new();
    for target in targets {
        let (parts, text) = bench.ask(&key, "GET", &target, &Value::Null).await;
        let is_answered = !parts.status.is_server_error() && parts.status != StatusCode::TOO_MANY_REQUESTS;
        assert!(is_answered && !has_canary(&text), "{target}: {} {text}", parts.status);
        told.push_str(&text);
    }
    told
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn what_a_sign_governs_is_in_no_output_of_a_receiving_hub() {
        let bench = Bench::open().await;
        let origin = bench.alone.start_peer("EE", Formats::default()).await;
        let receiver = &bench.alone.node.services;
        // Sightings and manifests are made by the hub itself.
        let formats = Vec::from_iter(
            Formats::default().names().filter(|name| !["sightings", "attachment"].contains(name)).chain(["list"]),
        );
        let mut objects = Vec::new();
        let mut controls = Vec::new();
        // Paths whose parameters cannot be generated from the OpenAPI description.
        let mut lists = vec!["/feeds/rules/yara".to_owned(), "/feeds/rules/sigma".to_owned()];
        for (number, format) in (1..).step_by(3).zip(formats) {
            let host = format!("control{number}.example.org");
            let control = sample(format, number, &host, "Seen in June");
            let shown =
                [host.as_str(), "Anchor dragged", "Flaw in a pump"].into_iter().find(|text| control.contains(text));
            let shown = shown.map(str::to_owned);
            let uuid = publish(&origin, format, control).await.unwrap_or_else(|error| panic!("{format}: {error}"));
            controls.push((format, uuid.clone(), shown));
            objects.push(uuid);
            let beside = sample(format, number + 1, "open.example.org", "canary.example.org, TLP:RED");
            let anywhere = sample(format, number + 2, "canary.example.org", "This document is TLP:RED.");
            for restricted in [beside, anywhere] {
                // A rejected publish is fine too, because it releases nothing.
                objects.extend(publish(&origin, format, restricted).await.ok());
            }
            let advisories = (number..number + 3).map(|number| format!("/csaf/green/2026/ex-{number:012}.json"));
            lists.extend(advisories.filter(|_| format == "csaf"));
        }
        block_in_place(|| replicate(&origin, receiver));
        let is_stored = |uuid: &str| {
            receiver.catalog.current_version(&ObjectUuid::parse_hyphenated(uuid).unwrap()).unwrap().live().is_some()
        };

        let targets = |uuid: &str, of_object: bool| {
            let calls = described::calls(uuid).into_iter().filter(|call| call.method == "GET");
            Vec::from_iter(calls.map(|call| call.target).filter(|target| target.contains(uuid) == of_object))
        };
        lists.extend(targets(LAYERED, false));
        let of_objects = objects.iter().filter(|uuid| is_stored(uuid)).map(|uuid| targets(uuid, true));
        let told = join_all(of_objects.chain([lists]).map(|targets| read(&bench, targets))).await.concat();
        for (format, uuid, shown) in controls {
            assert!(
                is_stored(&uuid) && shown.is_none_or(|text| told.contains(&text)),
                "no output has the open `{format}`"
            );
        }
        assert_exports_are_clean(&bench, &bench.account(AccountKind::Organisation, &["need to know"]), &[]).await;
    }
}
