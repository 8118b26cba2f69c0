//! Dry runs, confirmations and reassessments.

use super::*;
use crate::publish::release::forecast::WITHDRAWALS_MAX;
use crate::publish::response::RepublishEffect;
use crate::withdrawal::{Class, LocalWithdrawalRequest};

const SET: Set = Set(1);

fn indicator() -> Value {
    SET.indicator(1, GREEN, "zq1.example.org")
}

impl Hubs {
    /// Publishes the indicator in several bundles, and then its TLP:RED version. Returns the former, and the response to the latter.
    async fn restrict_many(&mut self, count: usize, confirm_withdrawals: bool) -> (Vec<ObjectUuid>, PublishResponse) {
        let mut uuids = Vec::new();
        for number in (10..).take(count) {
            uuids.push(uuid_of(
                &self.publish(&[indicator(), SET.indicator(number, GREEN, "open.example.org")], None).await,
            ));
        }
        let red = self.bundle(&[later(&indicator(), RED)]).to_string();
        let answer = self.send(red, PublishQuery { confirm_withdrawals, ..PublishQuery::default() }).await;
        assert!(!self.has_text("zq1", false));
        (uuids, answer)
    }

    /// Counts the objects with withdrawn versions, and the withdrawals that await confirmation.
    fn withdrawals(&self, uuids: &[ObjectUuid]) -> (usize, usize) {
        let service = &self.origin.services.withdrawals;
        block_in_place(|| service.withdraw_overshared_in_next_page()).unwrap();
        (
            uuids.iter().filter_map(|uuid| service.find_record(uuid).unwrap()).count(),
            service.list_unconfirmed().unwrap().len(),
        )
    }

    fn withdraw(&self, uuid: ObjectUuid) {
        let order = LocalWithdrawalRequest {
            uuid,
            class: Class::Error,
            reason: "a wrong marking".to_owned(),
            by: "a test".to_owned(),
        };
        block_in_place(|| self.origin.services.withdrawals.withdraw(&order)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_all_that_the_publish_changes() {
    let mut hubs = Hubs::start().await;
    let note = SET.note(2, GREEN, &indicator(), "Still active");
    let reply = SET.note(3, GREEN, &note, "Seen here too");
    let waiting = SET.indicator(4, &SET.id("marking-definition", 9), "waiting.example.org");
    let mut uuids = Vec::new();
    for object in [indicator(), note, reply, waiting, SET.indicator(5, GREEN, "other.example.org")] {
        uuids.push(uuid_of(&hubs.publish(&[object], None).await));
    }
    let query = PublishQuery { derived_from: uuids[0].hyphenated().parse().ok(), ..PublishQuery::default() };
    let file = hubs.bundle(&[SET.indicator(6, GREEN, "derived.example.org")]).to_string();
    let derived = uuid_of(&hubs.send(file, query).await);
    let versions = |hubs: &Hubs| {
        let current =
            |uuid| hubs.origin.services.catalog.current_version(uuid).unwrap().live().unwrap().object.version.0;
        Vec::from_iter(uuids.iter().map(current))
    };
    let before = versions(&hubs);

    let file = hubs.bundle(&[later(&indicator(), RED), SET.definition(9, "tlp", "green")]).to_string();
    let dry_run = PublishQuery { dry_run: true, ..PublishQuery::default() };
    let planned = hubs.send(file.clone(), dry_run.clone()).await.objects.remove(0).affected;
    let effects = Vec::from_iter(planned.iter().map(|it| (it.effect, it.withdrawn_from.contains(&"EE".to_owned()))));
    assert_eq!(
        effects,
        [vec![(RepublishEffect::Restricted, true); 3], vec![(RepublishEffect::Released, false)]].concat()
    );
    assert_eq!(planned[0].objects, [id_of(&indicator())]);
    assert_eq!(planned[0].derived, [derived.hyphenated()]);
    assert_eq!(versions(&hubs), before);

    hubs.send(file, PublishQuery::default()).await;
    assert_eq!(versions(&hubs), Vec::from_iter(planned.iter().map(|it| it.version).chain([before[4]])));
    assert_eq!(hubs.withdrawals(&uuids), (3, 0));

    let objects = [SET.indicator(5, RED, "other.example.org")];
    let stricter = json!({ "type": "bundle", "id": format!("bundle--{}", uuids[4].hyphenated()), "objects": objects });
    let planned = hubs.send(stricter.to_string(), dry_run).await.objects.remove(0).affected;
    assert_eq!(Vec::from_iter(planned.iter().map(|it| it.effect)), [RepublishEffect::Replaced]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_withdrawals_wait_for_a_confirmation_and_the_restriction_does_not() {
    let mut hubs = Hubs::start().await;
    let (uuids, answer) = hubs.restrict_many(WITHDRAWALS_MAX + 1, false).await;
    assert_eq!(answer.objects[0].affected.iter().filter(|it| it.needs_confirmation).count(), uuids.len());
    let hubs = hubs.restart().await;
    assert_eq!(hubs.withdrawals(&uuids), (0, uuids.len()));
    assert_eq!(block_in_place(|| hubs.origin.services.withdrawals.confirm_overshare_withdrawals()).unwrap(), uuids);
    assert_eq!(hubs.withdrawals(&uuids), (uuids.len(), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn few_or_confirmed_withdrawals_do_not_wait() {
    for (count, is_confirmed) in [(WITHDRAWALS_MAX, false), (WITHDRAWALS_MAX + 1, true)] {
        let mut hubs = Hubs::start().await;
        let (uuids, _) = hubs.restrict_many(count, is_confirmed).await;
        assert_eq!(hubs.withdrawals(&uuids), (count, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassessment_lifts_only_what_no_stored_object_explains() {
    let mut hubs = Hubs::start().await;
    let (uuids, cause) = hubs.restrict_many(WITHDRAWALS_MAX + 1, false).await;
    let reassess = |hubs: &mut Hubs, dry_run| {
        let result =
            block_in_place(|| hubs.origin.services.publisher.reassess_markings_and_republish(1_001, None, dry_run))
                .unwrap();
        assert!(result.failed.is_empty(), "{result:?}");
        hubs.replicate();
        (result.affected.len(), hubs.has_text("zq1", false))
    };
    assert_eq!(reassess(&mut hubs, false), (0, false));
    hubs.withdraw(uuid_of(&cause));
    assert_eq!(reassess(&mut hubs, true), (uuids.len(), false));
    assert_eq!(reassess(&mut hubs, false), (uuids.len(), true));
    assert_eq!(hubs.withdrawals(&uuids), (0, 0));
    assert!(uuids.iter().all(|uuid| hubs.labels(uuid) == [Tlp::Green]));
}
