//! What was deleted or erased does not come back with a later request.

use cresset_hub::subject::{RemainderAction, SubjectEraseRequest};
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_object_is_refused_alone_until_an_operator_allows_it() {
    let bench = Bench::start().await;
    let document = bench.add(&green(1..3)).await["x_cresset_object"].as_str().unwrap().to_owned();
    assert_eq!(bench.delete(&bench.writer, &format!("{}/", id(1))).await.status, 200);
    let platform = bench.hub.account_of("Platform", AccountKind::Organisation, &[TestPermission::Publishes]);
    let status = bench.add_as(&platform, &green(1..4)).await;
    assert_eq!(column(&status["failures"], "id"), ids([1]));
    let message = column(&status["failures"], "message").remove(0);
    assert!(message.contains("cresset object withdrawals allow") && !message.contains(&document), "{message}");
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2, 3]));

    let document = ObjectUuid::parse_hyphenated(&document).unwrap();
    assert!(block_in_place(|| bench.hub.context.withdrawals.allow_republishing(&document)).unwrap());
    bench.add(&green([1])).await;
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2, 3, 1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_value_is_refused_under_any_id() {
    let bench = Bench::start().await;
    let objects = vec![bench.add(&green(1..3)).await["x_cresset_object"].as_str().unwrap().to_owned()];
    let value = "beacon1.example.org".to_owned();
    let reason = "request 7".to_owned();
    let request =
        SubjectEraseRequest { value, rest: RemainderAction::Republish, reason, objects, items: Default::default() };
    block_in_place(|| bench.hub.context.subjects.erase_or_correct_value(&request, 1_001)).unwrap();
    let mut renamed = indicator(1, GREEN);
    renamed["id"] = id(9).into();
    let status = bench.add_as(&bench.writer, &[green(1..4), vec![renamed]].concat()).await;
    assert_eq!(column(&status["failures"], "id"), ids([1, 9]));
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2, 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_refused_object_restricts_is_refused_with_it() {
    let bench = Bench::start().await;
    let objects = vec![bench.add(&green([1])).await["x_cresset_object"].as_str().unwrap().to_owned()];
    let value = "beacon1.example.org".to_owned();
    let reason = "request 7".to_owned();
    let request =
        SubjectEraseRequest { value, rest: RemainderAction::Republish, reason, objects, items: Default::default() };
    block_in_place(|| bench.hub.context.subjects.erase_or_correct_value(&request, 1_001)).unwrap();
    let mut report = red_report(2);
    report["description"] = "Seen at beacon1.example.org".into();
    let status = bench.add_as(&bench.writer, &[report, unmarked(2), indicator(3, GREEN)]).await;
    assert_eq!(column(&status["failures"], "id")[1..], ids([2]), "{status}");
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_its_organisation_deletes_from_a_document_whose_owner_a_restore_has_lost() {
    let bench = Bench::start().await;
    let document = bench.add(&green(1..3)).await["x_cresset_object"].as_str().unwrap().to_owned();
    for rows in ["taxii/owner/", "submission-owner/"] {
        bench.hub.hub.services.store.cursors.remove_cursor(&format!("{rows}{document}")).unwrap();
    }
    let stranger = bench.hub.account_of("Platform", AccountKind::Organisation, &[TestPermission::Publishes]);
    for (key, status) in [(&stranger, 403), (&bench.writer, 200)] {
        assert_eq!(bench.delete(key, &format!("{}/", id(1))).await.status, status);
    }
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2]));
}
