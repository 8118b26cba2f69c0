//! Confirming a withdrawal, destroying a copy, and an author's own TLP:RED.

use axum::http::StatusCode;
use cresset_gateway::fixture::TestPermission::{Cleared, Publishes};

use super::browser::Bench;
use super::{event, uuid};

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_names_its_object_until_an_operator_destroys_the_copy() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let analyst = bench.person(&[]).await;
    bench.publish(event(1, "green", &[""]), 0).await;
    bench.publish(event(2, "red", &[""]), 0).await;
    let title = "Campaign &#60;1&#62;";
    let confirmed = [("confirm", "yes")];
    let asked = async |number| operator.get(&format!("/withdrawals?object={}", uuid(number))).await.text();
    assert!(asked(1).await.contains(title) && bench.record(1).is_some());
    assert_eq!(asked(2).await.replace(&uuid(2), ""), asked(3).await.replace(&uuid(3), ""));
    let path = format!("/withdrawals/{}", uuid(1));
    assert_eq!(operator.post(&path, &confirmed).await.status, StatusCode::NOT_FOUND, "it is not withdrawn");

    operator.submit("/withdrawals", &[("object", &uuid(1)), ("class", "error"), ("reason", "wrong host")]).await;
    assert!(analyst.get("/withdrawals").await.text().contains(title));
    assert_eq!(analyst.post(&path, &confirmed).await.status, StatusCode::FORBIDDEN);
    let unconfirmed = operator.post(&path, &[]).await;
    assert!(unconfirmed.status == StatusCode::UNPROCESSABLE_ENTITY && unconfirmed.text().contains(title));

    let list = operator.submit(&path, &confirmed).await;
    for page in [operator.get(&list).await.text(), operator.get(&path).await.text()] {
        assert!(page.contains("Destroyed object") && !page.contains(title) && !page.contains("Destroy the copy"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_author_of_a_list_with_a_red_row_sees_its_plan_at_once() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes]).await;
    let colleague = bench.person(&[Publishes, Cleared]).await;
    let list = "indicator,tlp\nopen.bad.example,green\nsecret.bad.example,red\n";
    let plan = author.submit("/release", &[("text", list)]).await;
    let page = author.get(&plan).await.text();
    assert!(page.contains("secret[.]bad") && page.contains("Rules applied") && !page.contains("--to"), "{page}");
    assert_eq!(colleague.get(&plan).await.status, StatusCode::NOT_FOUND);
}
