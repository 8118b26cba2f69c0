//! Paging, filters, versions and other formats.

use cresset_hub::startup::fixture::settled_counters;
use cresset_interop::misp::MISP_MEDIA_TYPE;

use super::*;
use crate::time::UnixMicros;

#[tokio::test(flavor = "multi_thread")]
async fn pages_hold_every_object_once_by_next_or_by_time() {
    let bench = Bench::start().await;
    for numbers in [0..25, 25..26, 26..40] {
        bench.add(&green(numbers)).await;
    }
    for by_time in [false, true] {
        let mut found = Vec::new();
        let mut from = String::new();
        loop {
            let reply =
                bench.hub.get(&bench.reader, &format!("{ALL}/objects/?match[type]=indicator&limit=10&{from}")).await;
            let page = reply.json();
            assert_eq!(page["objects"].as_array().unwrap().len(), 10);
            found.extend(page["objects"].as_array().unwrap().clone());
            let Some(next) = page["next"].as_str() else { break assert_eq!(page["more"], false) };
            from = if by_time { format!("added_after={}", reply.header(ADDED_LAST)) } else { format!("next={next}") };
        }
        assert_eq!(found, green(0..40));
    }
    let manifest = bench.get(&bench.reader, "manifest/").await;
    assert!(column(&manifest["objects"], "date_added").is_sorted_by(|earlier, later| earlier < later), "{manifest}");

    // Dates survive a restart, and a client that polls by its own clock misses nothing.
    let bench = bench.restart().await;
    assert_eq!(bench.get(&bench.reader, "manifest/").await, manifest);
    let now = UnixMicros::now();
    bench.add(&green([40])).await;
    assert_eq!(bench.indicators(&bench.reader, &format!("added_after={now}")).await, ids([40]));
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_select_ids_types_and_versions() {
    let bench = Bench::start().await;
    let key = &bench.reader;
    let domain = json!({
        "type": "domain-name", "spec_version": "2.1", "id": "domain-name--3c10e93f-798e-5a26-a0c1-08156efab7f5",
        "value": "example.com", "object_marking_refs": [GREEN],
    });
    bench.add(&[version(1, 2, GREEN), indicator(2, GREEN), domain.clone()]).await;
    bench.add(&[version(1, 3, GREEN)]).await;
    bench.add(&[version(1, 1, GREEN)]).await;

    for target in [format!("objects/{}/?", id(1)), "objects/?match[type]=indicator&".to_owned()] {
        for (asked, days) in [
            ("", &[3][..]),
            ("first", &[1]),
            ("all", &[2, 3, 1]),
            ("last,first", &[3, 1]),
            ("2026-03-02T12:00:00Z", &[2]),
        ] {
            let mut page = bench.get(key, &format!("{target}match[version]={asked}")).await;
            page["objects"].as_array_mut().unwrap().retain(|object| object["id"] == id(1));
            assert_eq!(column(&page["objects"], "modified"), days.iter().map(|one| day(*one)).collect::<Vec<_>>());
        }
    }
    assert_eq!(bench.get(key, &format!("objects/{}/versions/", id(1))).await["versions"], json!([2, 3, 1].map(day)));
    assert_eq!(bench.indicators(key, &format!("match[id]={},{},nonsense", id(2), id(9))).await, ids([2]));
    assert_eq!(bench.indicators(key, "match[spec_version]=2.0").await, ids([]));
    assert_eq!(
        bench.get(key, &format!("objects/{}/?added_after=2099-01-01T00:00:00Z", id(2))).await,
        json!({ "more": false })
    );
    assert_eq!(bench.get(key, "objects/?match[type]=domain-name,tool").await["objects"], json!([domain]));
    let record = &bench.get(key, "manifest/?match[type]=domain-name").await["objects"][0];
    assert_eq!(
        (&record["version"], &record["media_type"]),
        (&record["date_added"], &json!("application/stix+json;version=2.1"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_object_is_found_by_type_and_by_id() {
    let bench = Bench::start().await;
    let object = |number: usize, type_name: &str, fields: Value| {
        let mut object = json!({
            "type": type_name, "spec_version": "2.1", "id": id(number).replace("indicator", type_name),
            "created": day(1), "modified": day(1), "object_marking_refs": [GREEN],
        });
        object.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        object
    };
    let creator = object(1, "identity", json!({ "name": "CERT Example" }));
    let statement = json!({
        "type": "marking-definition", "spec_version": "2.1", "id": id(2).replace("indicator", "marking-definition"),
        "created": day(1), "definition_type": "statement", "definition": { "statement": "Copyright" },
    });
    let mut made = indicator(3, GREEN);
    (made["created_by_ref"], made["object_marking_refs"]) = (creator["id"].clone(), json!([GREEN, statement["id"]]));
    let objects = [
        creator,
        statement,
        made,
        object(4, "report", json!({ "name": "Loader", "published": day(1), "object_refs": [id(3)] })),
        object(5, "sighting", json!({ "sighting_of_ref": id(3) })),
        object(6, "x-example-case", json!({ "name": "Case 6" })),
    ];
    bench.add(&objects).await;
    for object in &objects {
        let [type_name, id] = ["type", "id"].map(|key| object[key].as_str().unwrap());
        for target in [format!("objects/?match[type]={type_name}"), format!("objects/{id}/")] {
            let mut found = bench.get(&bench.reader, &target).await["objects"].take();
            found.as_array_mut().unwrap().retain(|object| object["id"] != GREEN);
            assert_eq!(found, json!([object]));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misp_event_is_served_and_each_of_its_objects_is_found_by_id() {
    let bench = Bench::start().await;
    let attribute = |number: u8, value: &str, to_ids: bool, tag: &str| {
        json!({
            "uuid": format!("5f1c2d8e-0d3c-4a3d-9f5e-00000000010{number}"), "type": "domain", "category": "Network activity",
            "value": value, "to_ids": to_ids, "timestamp": "1790000000", "Tag": [{ "name": tag }],
        })
    };
    let event = json!({ "Event": {
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "info": "Loader", "timestamp": "1790000000", "published": true,
        "Orgc": { "name": "CERT Example", "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-00000000bbbb" }, "Tag": [{ "name": "tlp:green" }],
        "Attribute": [
            attribute(1, "beacon.example.org", true, "tlp:green"),
            attribute(2, "seen.example.org", false, "tlp:green"),
            attribute(3, "red-canary.example.org", true, "tlp:red"),
        ],
    }});
    bench.hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    let report = bench.get(&bench.reader, "objects/report--5f1c2d8e-0d3c-4a3d-9f5e-000000000001/").await;
    for reference in report["objects"][0]["object_refs"].as_array().unwrap() {
        bench.get(&bench.reader, &format!("objects/{}/", reference.as_str().unwrap())).await;
    }
    let page = bench.get(&bench.reader, "objects/").await;
    let text = page.to_string();
    assert!(
        text.contains("beacon.example.org") && text.contains("seen.example.org") && !text.contains("canary"),
        "{text}"
    );
    for object in page["objects"].as_array().unwrap() {
        let target = format!("objects/{}/", object["id"].as_str().unwrap());
        assert_eq!(bench.get(&bench.reader, &target).await["objects"], json!([object]));
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_page_does_not_read_what_was_added_earlier() {
        let bench = Bench::start().await;
        let catalog = &bench.hub.hub.services.catalog;
        let mut costs = Vec::new();
        for round in [0..2, 2..20] {
            for number in round.clone() {
                bench.add(&green([number])).await;
            }
            // A periodic task may read in the same moment, which can only add to the counters.
            let mut attempts = Vec::new();
            for number in (100 + round.end..).take(3) {
                let target = format!("objects/?added_after={}", bench.latest(&bench.reader).await);
                bench.add(&green([number])).await;
                let before = settled_counters(catalog).await;
                assert!(column(&bench.get(&bench.reader, &target).await["objects"], "id").contains(&id(number)));
                let after = catalog.counters();
                attempts.push((after.objects_opened - before.objects_opened, after.rows_read - before.rows_read));
            }
            costs.push(attempts.into_iter().min().unwrap());
        }
        assert_eq!((costs[0], costs[0].0), (costs[1], 1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_next_large_document_is_opened_after_a_page_and_only_once() {
        let bench = Bench::start().await;
        for numbers in [0..120, 120..240] {
            bench.add(&green(numbers)).await;
        }
        let catalog = &bench.hub.hub.services.catalog;
        let before = settled_counters(catalog).await.objects_opened;
        assert_eq!(bench.indicators(&bench.reader, "limit=100").await, ids(0..100));
        assert_eq!(settled_counters(catalog).await.objects_opened - before, 2);
        assert_eq!(bench.indicators(&bench.reader, "").await, ids(0..240));
        assert_eq!(catalog.counters().objects_opened - before, 2);
    }
}
