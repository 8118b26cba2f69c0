//! Lists with text that the hub does not understand, in the console and through the control API.

use cresset_gateway::fixture::TestPermission::Publishes;
use cresset_hub::publish::request::PublishQuery;

use super::browser::{Bench, OPERATOR, between};

const LIST: &str = "TLP:GREEN\nTylko do wiadomości adresata.\nlogin[.]bad[.]example\n";

#[tokio::test(flavor = "multi_thread")]
async fn unread_text_is_shown_and_confirmed_before_a_release() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let plan = operator.submit("/release", &[("text", LIST)]).await;
    let page = operator.get(&plan).await.text();
    assert!(page.contains("<bdi>Tylko do wiadomości adresata.</bdi>") && page.contains("count as seen today"));
    let digest = operator.digest(&plan).await;
    let refused = operator.post(&plan, &[("action", "release"), ("digest", &digest)]).await;
    assert!(refused.text().contains("has text that the hub does not understand"));
    let released = operator.post(&plan, &[("action", "release"), ("digest", &digest), ("text_read", "yes")]).await;
    assert_eq!([released.status, operator.get(&plan).await.status], [303, 404]);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_text_waits_for_review_if_nobody_is_asked() {
    let bench = Bench::start().await;
    let publishing = &bench.hub.node.control.publishing;
    let answer = publishing.publish(OPERATOR, LIST.into(), PublishQuery::default()).await.unwrap();
    assert!(answer.objects[0].hubs.iter().all(|hub| hub.released.is_empty()));
    assert!(answer.objects[0].warnings.iter().any(|warning| warning.contains("waits for review")));
    assert!(serde_json::from_str::<PublishQuery>(r#"{"asks_about_text":true}"#).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_resembles_a_stored_one_is_released_only_as_its_next_version_or_as_new() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let plan = async |last: &str| {
        bench.hub.pass(5);
        let list = format!("TLP:GREEN\na.bad.example\nb.bad.example\nc.bad.example\n{last}.bad.example\n");
        operator.submit("/release", &[("text", &list), ("title", "Wave")]).await
    };
    let release = async |plan: &str| {
        let address = operator.submit(plan, &[("action", "release")]).await;
        address.split('?').next().unwrap().to_owned()
    };
    let first = release(&plan("d").await).await;
    assert!(first.starts_with("/objects/"), "{first}");

    for (last, answer, is_same_object) in [("e", "replaces", true), ("f", "new", false)] {
        let asked = plan(last).await;
        assert!(operator.post(&asked, &[("action", "release")]).await.text().contains("whether it replaces the list"));
        let answered = operator.submit(&asked, &[("action", answer)]).await;
        assert_eq!(release(&answered).await == first, is_same_object, "{answer}");
    }
    assert!(operator.get(&first).await.text().contains("e[.]bad[.]example"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_of_a_withdrawn_list_waits_as_its_plan_says() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let plan = async |last: &str| {
        let list = format!("TLP:GREEN\na.bad.example\nb.bad.example\nc.bad.example\n{last}.bad.example\n");
        operator.submit("/release", &[("text", &list), ("title", "Wave")]).await
    };
    let address = operator.submit(&plan("d").await, &[("action", "release")]).await;
    let object = between(&address, "/objects/", '?');
    operator.submit("/withdrawals", &[("object", &object), ("class", "legal-order"), ("reason", "a court")]).await;

    let edited = plan("e").await;
    assert!(operator.get(&edited).await.text().contains("<code>withdrawn</code>"));
    assert!(operator.follow(&edited, &[("action", "release")]).await.contains("It waits in the inbox"));
}
