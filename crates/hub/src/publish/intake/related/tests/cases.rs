//! Individual cases: withdrawals, marking definitions, owners, erasure, older stores and cost.

use std::time::Duration;

use cresset_interop::{Correction, Format, stix::StixFormat};
use cresset_provenance::catalog::CatalogEntry;

use super::*;
use crate::catalog::{Catalog, CatalogCounters, Follower};
use crate::order::PublishParameters;
use crate::publish::api::submit::{PublishMode, ReleaseRequest};
use crate::publish::release::dispatch;
use crate::publish::waiting;
use crate::publish::{MarkingAnswers, OwnershipClaim, plan_already_marked_object};
use crate::review;
use crate::startup::fixture::settled_counters;
use crate::tables::Table;
use crate::withdrawal::{Class, LocalWithdrawalRequest};

const SET: Set = Set(1);

/// Removes all of a document's index terms except its format.
fn remove_links(catalog: &Catalog, record: &ObjectRecord) {
    let summary = catalog.store.catalog.details(record).unwrap().unwrap().summary().unwrap().to_vec();
    let mut entry = CatalogEntry::new(summary, 0);
    entry.add(catalog.store.catalog.term_hasher().unwrap().term(37, STIX_MEDIA_TYPE.as_bytes()));
    catalog.store.catalog.set_catalog_entry(&record.object, String::new(), entry).unwrap();
}

impl Hubs {
    /// Publishes a bundle for an organisation.
    async fn publish_for(&mut self, organisation: u8, objects: &[Value]) {
        let bundle = self.bundle(objects);
        let object = ObjectUuid::parse_hyphenated(id_of(&bundle).trim_start_matches("bundle--")).unwrap();
        let claim = OwnershipClaim {
            organisation: ObjectUuid([organisation; 16]),
            object,
            media_type: STIX_MEDIA_TYPE,
            version: None,
        };
        self.origin.services.publisher.claim_object(&claim).unwrap();
        self.send(bundle.to_string(), PublishQuery::default()).await;
    }

    fn open_cases(&self) -> usize {
        review::load_cases(&self.origin.services.review).unwrap().len()
    }

    /// Waits for a background task.
    async fn until(&mut self, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..600 {
            self.replicate();
            if is_done(self) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("it did not happen");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_version_recalls_the_green_one_and_its_notes_and_keeps_the_rest() {
    let mut hubs = Hubs::start().await;
    let open = SET.indicator(1, GREEN, "open.example.org");
    let closed = SET.indicator(2, GREEN, "zq1.example.org");
    let first = uuid_of(&hubs.publish(&[open.clone(), closed.clone()], None).await);
    hubs.publish(&[SET.note(3, GREEN, &closed, "Still active")], None).await;
    assert_eq!(hubs.served(SET).len(), 3);

    let answer = hubs.publish(&[later(&closed, RED)], None).await;
    assert!(answer.objects[0].warnings.iter().any(|warning| warning.contains(&first.hyphenated())), "{answer:?}");
    hubs.assert_serves(SET, &[&open]);
    hubs.until(|hubs| hubs.origin.services.withdrawals.find_record(&first).unwrap().is_some()).await;
    assert!(hubs.origin.services.catalog.current_version(&first).unwrap().live().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_version_with_a_wider_marking_is_released() {
    let mut hubs = Hubs::start().await;
    let amber = SET.indicator(1, AMBER, "open.example.org");
    hubs.publish(std::slice::from_ref(&amber), None).await;
    hubs.publish(&[later(&amber, GREEN)], None).await;
    assert_eq!(Vec::from_iter(hubs.served(SET).into_values()), [later(&amber, GREEN)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_one_request_restrict_each_other() {
    let mut hubs = Hubs::start().await;
    let indicator = SET.indicator(1, GREEN, "open.example.org");
    let victim = SET.organisation(2, RED, "Hospital Zq1");
    let first = hubs.bundle(&[indicator.clone(), SET.sighting(3, GREEN, &indicator, &victim)]);
    let second = hubs.bundle(&[victim]);
    hubs.send(format!("{first}\n{second}"), PublishQuery::default()).await;
    hubs.assert_serves(SET, &[&indicator]);
    assert!(!hubs.has_text("Zq1", true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_on_hold_obeys_what_is_stored_meanwhile() {
    let mut hubs = Hubs::start().await;
    let indicator = SET.indicator(1, GREEN, "open.example.org");
    let victim = SET.organisation(2, RED, "Hospital Zq1");
    let bundle = hubs.bundle(&[indicator.clone(), SET.sighting(3, GREEN, &indicator, &victim)]);
    hubs.send(bundle.to_string(), PublishQuery { hold_s: Some(60), ..PublishQuery::default() }).await;
    hubs.publish(&[victim], None).await;
    hubs.origin.pass(60);
    block_in_place(|| waiting::release_due(&hubs.origin.services.publisher)).unwrap();
    hubs.replicate();
    hubs.assert_serves(SET, &[&indicator]);
    assert!(!hubs.has_text("Zq1", true));

    // No request is waiting when a hold window ends, so the background task must propagate the stricter version.
    let bundle = hubs.bundle(&[later(&indicator, RED), SET.indicator(4, GREEN, "other.example.org")]);
    hubs.send(bundle.to_string(), PublishQuery { hold_s: Some(60), ..PublishQuery::default() }).await;
    hubs.origin.pass(60);
    block_in_place(|| waiting::release_due(&hubs.origin.services.publisher)).unwrap();
    hubs.until(|hubs| !hubs.has_text("open.example.org", false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_is_remembered_across_a_restart_and_takes_a_label() {
    let mut hubs = Hubs::start().await;
    let terms = SET.definition(1, "statement", "Copyright Ferry Labs");
    hubs.publish(std::slice::from_ref(&terms), None).await;
    let mut hubs = hubs.restart().await;
    let indicator = SET.indicator(2, id_of(&terms), "open.example.org");
    hubs.publish(std::slice::from_ref(&indicator), Some("green")).await;
    hubs.assert_serves(SET, &[&indicator]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_lifts_what_its_held_users_have_restricted() {
    let mut hubs = Hubs::start().await;
    let green = SET.definition(1, "tlp", "green");
    let indicator = SET.indicator(2, "", "open.example.org");
    let note = SET.note(3, id_of(&green), &indicator, "Still active");
    let uuid = uuid_of(&hubs.publish(&[indicator, note], None).await);
    let has_red = |hubs: &Hubs| {
        let (_, view) = hubs.origin.services.publisher.open_local_version(&uuid).unwrap().unwrap();
        view.unwrap().units().markings().any(|marking| marking.tlp == Tlp::Red)
    };
    assert!(has_red(&hubs));
    hubs.publish(&[green], None).await;
    assert!(!has_red(&hubs));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_answer_settles_a_marking_for_what_waits_and_what_comes_later() {
    let mut hubs = Hubs::start().await;
    let marked = |number| SET.indicator(number, &SET.id("marking-definition", 9), &format!("host{number}.example.org"));
    for number in [1, 2] {
        hubs.publish(&[marked(number)], None).await;
    }
    assert_eq!((hubs.served(SET).len(), hubs.open_cases()), (0, 2));

    let publisher = hubs.origin.services.publisher.clone();
    let document = json!({ "x_cresset": { "version": 1 }, "stix": hubs.bundle(&[marked(1)]) }).to_string();
    let corrected = StixFormat.correct(document.as_bytes(), &Correction::Label(Tlp::Green)).unwrap();
    let answers = MarkingAnswers::from_correction(
        &corrected.native,
        &StixFormat.parse_one(document.as_bytes()).unwrap().warnings,
    );
    answers.save(&publisher).unwrap();
    block_in_place(|| answers.publish_documents_awaiting_answers(&publisher, &ObjectUuid([0; 16]))).unwrap();
    drop(publisher);
    assert_eq!(hubs.open_cases(), 0);

    let mut hubs = hubs.restart().await;
    hubs.publish(&[marked(3)], None).await;
    hubs.assert_serves(SET, &[&marked(1), &marked(2), &marked(3)]);

    // The producer's definition takes precedence over the reviewer's answer.
    hubs.publish(&[SET.definition(9, "tlp", "red")], None).await;
    hubs.assert_serves(SET, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_green_reports_do_not_hide_a_restricting_neighbour() {
    let source = SET.indicator(1, GREEN, "open.example.org");
    let [unlabelled, green] = ["", GREEN].map(|marking| SET.organisation(2, marking, "Canary Clinic"));
    let cases = [
        (SET.report(30, RED, &[&unlabelled]), unlabelled, Some("green")),
        (SET.relationship(30, GREEN, &source, "targets", &green), green, None),
    ];
    for (restricting, named, label) in cases {
        let mut stored = vec![source.clone()];
        stored.extend((10..30).map(|number| SET.report(number, GREEN, &[&source, &named])));
        stored.push(restricting);
        let together = [stored.clone(), vec![named.clone()]].concat();
        for requests in [vec![together], vec![stored, vec![named]]] {
            let mut hubs = Hubs::start().await;
            for objects in &requests {
                hubs.publish(objects, label).await;
            }
            let seen = (hubs.has_text("open.example.org", false), hubs.has_text("Canary Clinic", true));
            assert_eq!(seen, (true, false), "{label:?} in {} requests", requests.len());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_restricts_and_releases_restricts_at_once_and_releases_after_the_hold_window() {
    let mut hubs = Hubs::configured(|config| config.publish.hold = 60).await;
    let waiting = SET.indicator(1, &SET.id("marking-definition", 9), "waiting.example.org");
    let shared = SET.indicator(2, GREEN, "shared.example.org");
    let other = SET.indicator(3, GREEN, "other.example.org");
    let second = [later(&shared, RED), SET.definition(9, "tlp", "green")];
    for objects in [&[waiting.clone(), shared, other.clone()][..], &second[..]] {
        let bundle = hubs.bundle(objects).to_string();
        hubs.send(bundle, PublishQuery { hold_s: Some(0), ..PublishQuery::default() }).await;
    }
    hubs.assert_serves(SET, &[&other]);
    hubs.until(|hubs| !hubs.origin.services.publisher.review().list_unsent().unwrap().is_empty()).await;
    assert!(!hubs.has_text("waiting.example.org", true));

    hubs.origin.pass(60);
    block_in_place(|| waiting::release_due(&hubs.origin.services.publisher)).unwrap();
    hubs.replicate();
    hubs.assert_serves(SET, &[&waiting, &other]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_an_earlier_release_marked_differently_can_be_sent_again() {
    let mut hubs = Hubs::start().await;
    let [mut alone, mut member] =
        [1, 2].map(|number| SET.indicator(number, GREEN, &format!("host{number}.example.org")));
    (alone["x_ticket"], member["x_ticket"]) = (json!("Zq1"), json!("Zq1"));
    let uuid = ObjectUuid::parse_hyphenated(id_of(&alone).trim_start_matches("indicator--")).unwrap();
    for file in [alone.to_string(), hubs.bundle(&[member]).to_string()] {
        // Release 0.2.0 did not look for signs of restriction, and shared all custom properties.
        let publisher = hubs.origin.services.publisher.clone();
        let order = PublishParameters { media_type: Some(STIX_MEDIA_TYPE.to_owned()), ..PublishParameters::default() };
        let (native, order) = publisher
            .normalise_document_and_pin_inputs(file.clone().into_bytes(), Default::default(), None, order)
            .await
            .unwrap();
        let planned =
            plan_already_marked_object(&publisher, StixFormat.parse_one(&native).unwrap(), &order).unwrap().remove(0);
        let stored = planned.plan.version.0;
        // Block the background task, which would not re-mark a document stored before the upgrade.
        let locked = publisher.related.marking_locks.lock([planned.plan.object].into());
        block_in_place(|| publisher.release_now(planned)).unwrap();
        hubs.replicate();
        assert!(hubs.has_text("Zq1", false));

        let (native, order) = publisher
            .normalise_document_and_pin_inputs(file.clone().into_bytes(), Default::default(), None, order)
            .await
            .unwrap();
        let native = native.into();
        let terms = PublishMode::Order(order);
        let request = ReleaseRequest { native, mode: terms, publisher: None, hold_s: None };
        let again = block_in_place(|| dispatch::publish_as_service(&publisher, &request)).unwrap();
        drop(locked);
        assert_eq!(again.objects[0].version, stored + 2);
        assert_eq!(hubs.send(file, PublishQuery::default()).await.objects[0].refused, None);
        assert!(!hubs.has_text("Zq1", false));
    }
    assert_eq!(hubs.served(SET).len(), 2);

    // This hub's organisation still gets the property, under the object's label.
    let catalog = &hubs.origin.services.catalog;
    let (_, view) = hubs.origin.services.publisher.open_local_version(&uuid).unwrap().unwrap();
    let objects = to_stix(&catalog.formats, &view.unwrap()).unwrap().objects;
    assert!(objects.iter().any(|object| serde_json::from_str::<Value>(&object.json).unwrap() == alone));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_reviewer_has_kept_stays_when_another_object_is_recalled() {
    let kept = SET.indicator(1, &SET.id("marking-definition", 9), "kept.example.org");
    let shared = SET.indicator(2, GREEN, "shared.example.org");
    let red = later(&shared, RED);
    let green = SET.definition(9, "tlp", "green");
    for requests in [vec![vec![red.clone(), green.clone()]], vec![vec![red], vec![green]]] {
        let mut hubs = Hubs::start().await;
        let uuid = uuid_of(&hubs.publish(&[kept.clone(), shared.clone()], None).await);
        assert!(hubs.has_text("shared.example.org", false));
        let services = &hubs.origin.services;
        let version = services.catalog.current_version(&uuid).unwrap().live().unwrap().object.version;
        review::mark_reviewed(&services.review, &uuid, version).unwrap();
        for objects in &requests {
            hubs.publish(objects, None).await;
        }
        assert!(!hubs.has_text("shared.example.org", false), "{}", requests.len());
        assert!(!hubs.has_text("kept.example.org", true), "{}", requests.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reused_bundle_id_replaces_only_a_version_of_the_same_bundle() {
    let mut hubs = Hubs::start().await;
    let [one, two, three, four] =
        [1, 2, 3, 4].map(|number| SET.indicator(number, GREEN, &format!("host{number}.example.org")));
    let mut uuids = Vec::new();
    for objects in [vec![&one, &two], vec![&three], vec![&three], vec![&one, &four]] {
        let bundle = json!({ "type": "bundle", "id": SET.id("bundle", 1), "objects": objects });
        uuids.push(uuid_of(&hubs.send(bundle.to_string(), PublishQuery::default()).await));
    }
    assert!(uuids[0] == uuids[3] && uuids[1] == uuids[2] && uuids[0] != uuids[1], "{uuids:?}");
    hubs.assert_serves(SET, &[&one, &three, &four]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_of_an_object_and_the_operator_can_recall_it() {
    let mut hubs = Hubs::start().await;
    let indicator = SET.indicator(1, GREEN, "open.example.org");
    let seer = SET.organisation(2, GREEN, "Ferry CERT");
    let absent = SET.organisation(3, RED, "Hospital Zq1");
    let sighting = SET.sighting(4, GREEN, &indicator, &absent);
    hubs.publish_for(1, &[indicator.clone(), seer.clone(), sighting.clone()]).await;
    let note = SET.note(5, GREEN, &seer, "A good source");
    hubs.publish_for(2, std::slice::from_ref(&note)).await;

    let attack = SET.relationship(6, RED, &indicator, "targets", &seer);
    hubs.publish_for(2, &[later(&indicator, RED), absent, attack]).await;
    hubs.assert_serves(SET, &[&indicator, &seer, &sighting, &note]);

    // The owner's stricter version also restricts other owners' objects that refer to it.
    hubs.publish_for(1, &[later(&seer, RED)]).await;
    hubs.assert_serves(SET, &[&indicator, &sighting]);
    hubs.publish(&[later(&indicator, RED)], None).await;
    hubs.assert_serves(SET, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawing_a_restricted_object_releases_nothing_that_it_restricted() {
    let mut hubs = Hubs::start().await;
    let one = SET.indicator(1, GREEN, "open.example.org");
    let other = SET.indicator(2, GREEN, "other.example.org");
    let victim = SET.organisation(3, RED, "Hospital Zq1");
    let uuid = uuid_of(&hubs.publish(std::slice::from_ref(&victim), None).await);
    hubs.publish(&[one.clone(), other.clone(), SET.sighting(4, GREEN, &one, &victim)], None).await;
    let order = LocalWithdrawalRequest {
        uuid,
        class: Class::PersonalData,
        reason: "a name".to_owned(),
        by: "a test".to_owned(),
    };
    block_in_place(|| hubs.origin.services.withdrawals.withdraw(&order)).unwrap();

    hubs.publish(&[later(&other, RED)], None).await;
    hubs.assert_serves(SET, &[&one]);
    assert!(!hubs.has_text("Zq1", true));
}

mod slow {
    use super::*;

    /// Waits until the followers have handled every change, so that none of their work counts towards the next request.
    async fn counters_after_followers(hubs: &mut Hubs) -> CatalogCounters {
        let catalog = hubs.origin.services.catalog.clone();
        let head = catalog.feed_head().unwrap();
        let named = ["cleanup", "erased-values", "related", "retention"].map(|name| (Table::FollowerPositions, name));
        let others =
            [Table::CascadePosition, Table::DirectViewPosition, Table::StricterPosition].map(|table| (table, ""));
        for (table, name) in named.into_iter().chain(others) {
            let follower = Follower::in_table(catalog.clone(), table, name);
            hubs.until(|_| follower.load_position().unwrap() >= Some(head)).await;
        }
        settled_counters(&catalog).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_request_reads_no_more_in_a_larger_store() {
        let mut hubs = Hubs::start().await;
        let producer = SET.organisation(1, GREEN, "Ferry CERT");
        let request = |number: u32| {
            let mut indicator = SET.indicator(number, GREEN, &format!("host{number}.example.org"));
            indicator["created_by_ref"] = producer["id"].clone();
            [producer.clone(), indicator]
        };
        let mut costs = Vec::new();
        // Both stores are larger than a page of the index.
        for numbers in [10..210, 300..500] {
            let last = numbers.end;
            let file: Vec<String> = numbers.map(|number| hubs.bundle(&request(number)).to_string()).collect();
            hubs.send(file.join("\n"), PublishQuery::default()).await;
            let mut before = counters_after_followers(&mut hubs).await;
            for number in last..last + 3 {
                hubs.publish(&request(number), None).await;
                let after = counters_after_followers(&mut hubs).await;
                costs.push((after.rows_read - before.rows_read, after.objects_opened - before.objects_opened));
                before = after;
            }
        }
        let (small, large) = costs.split_at(3);
        for (small, large) in small.iter().zip(large) {
            assert!(large.0.abs_diff(small.0) <= 10 && large.1 <= small.1, "(rows, objects) per request: {costs:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_recall_keeps_no_other_request_waiting() {
        let mut hubs = Hubs::start().await;
        let indicator = SET.indicator(1, GREEN, "zq1.example.org");
        let first = uuid_of(&hubs.publish(std::slice::from_ref(&indicator), None).await);
        let publisher = hubs.origin.services.publisher.clone();
        let catalog = hubs.origin.services.catalog.clone();
        settled_counters(&catalog).await;
        // The withdrawal cannot finish while its document is locked.
        let locked = publisher.related.marking_locks.lock([first].into());
        let bundle = hubs.bundle(&[later(&indicator, RED)]);
        let recaller = publisher.clone();
        let cause = ObjectUuid::parse_hyphenated(id_of(&bundle).trim_start_matches("bundle--")).unwrap();
        let query = PublishQuery { media_type: Some(STIX_MEDIA_TYPE.to_owned()), ..PublishQuery::default() };
        let recall =
            cresset_tasks::spawn(
                async move { recaller.publish(Some(1_001), bundle.to_string().into_bytes(), query).await },
            );
        hubs.until(|_| catalog.current_version(&cause).unwrap().live().is_some()).await;
        settled_counters(&catalog).await;

        let other = SET.indicator(2, GREEN, "other.example.org");
        let unrelated = hubs.publish(std::slice::from_ref(&other), None);
        tokio::time::timeout(Duration::from_secs(120), unrelated).await.expect("it waits for the recall");
        assert!(!recall.is_finished());
        drop(locked);
        recall.await.unwrap().unwrap();
        hubs.replicate();
        hubs.assert_serves(SET, &[&other]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn many_reports_with_terms_of_use_do_not_hide_a_stricter_one() {
        let terms = SET.definition(1, "statement", "Copyright Ferry Labs");
        let source = SET.indicator(2, GREEN, "open.example.org");
        let named = SET.organisation(3, "", "Canary Clinic");
        let report = |number, colour: &str, members: &[&Value]| {
            let mut report = SET.report(number, colour, members);
            report["object_marking_refs"] = json!([colour, terms["id"]]);
            report
        };
        let mut reports = Vec::from_iter((10..30).map(|number| report(number, GREEN, &[&source, &named])));
        reports.push(report(30, RED, &[&named]));
        for way in ["one document", "many documents", "an index without variants"] {
            let mut hubs = Hubs::start().await;
            hubs.publish(&[terms.clone(), source.clone()], None).await;
            // Documents are found in the order of their ids, so the stricter report is the last.
            let bundles = reports.chunks(if way == "one document" { reports.len() } else { 1 });
            let file = Vec::from_iter(bundles.map(|objects| hubs.bundle(objects).to_string())).join("\n");
            hubs.send(file, PublishQuery::default()).await;
            if way == "an index without variants" {
                let catalog = &hubs.origin.services.catalog;
                settled_counters(catalog).await;
                for record in Vec::from_iter(catalog.scan(&Query::default()).map(Result::unwrap)) {
                    remove_links(catalog, &record);
                }
                catalog.store.cursors.remove_cursor("catalog/link-variants").unwrap();
                hubs = hubs.restart().await;
            }
            hubs.publish(std::slice::from_ref(&named), Some("green")).await;
            let seen = (hubs.has_text("open.example.org", false), hubs.has_text("Canary Clinic", true));
            assert_eq!(seen, (true, false), "{way}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn documents_that_were_stored_without_links_are_found() {
        let mut hubs = Hubs::start().await;
        let indicator = SET.indicator(1, GREEN, "open.example.org");
        let victim = SET.organisation(2, RED, "Hospital Zq1");
        let uuid =
            uuid_of(&hubs.publish(&[indicator.clone(), SET.sighting(3, GREEN, &indicator, &victim)], None).await);
        let catalog = &hubs.origin.services.catalog;
        settled_counters(catalog).await;
        // Recreate the state of release 0.2.0: indexed by format only, and without the row that marks the link backfill as done.
        let record = catalog.current_version(&uuid).unwrap().live().unwrap();
        remove_links(catalog, &record);
        catalog.store.cursors.remove_cursor("catalog/linked-since").unwrap();

        let mut hubs = hubs.restart().await;
        hubs.publish(&[victim], None).await;
        hubs.assert_serves(SET, &[&indicator]);
    }
}
