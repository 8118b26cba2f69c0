//! Lists with text that the hub does not understand, in the console and through the control API.

use cresset_gateway::fixture::TestPermission::Publishes;
use cresset_hub::config::UnreadTextAction;
use cresset_hub::publish::request::PublishQuery;

use super::browser::{Bench, OPERATOR};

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
async fn unread_text_is_held_as_configured_unless_the_request_says_otherwise() {
    let bench = Bench::configured(|config| config.publish.unread_text = Some(UnreadTextAction::Hold)).await;
    for (unread_text, leaves) in
        [(None, false), (Some(UnreadTextAction::Ask), false), (Some(UnreadTextAction::Warn), true)]
    {
        let query = PublishQuery { unread_text, dry_run: true, ..PublishQuery::default() };
        let answer = bench.hub.node.control.publishing.publish(OPERATOR, LIST.into(), query).await.unwrap();
        assert_eq!(answer.objects[0].hubs.iter().any(|hub| !hub.released.is_empty()), leaves, "{unread_text:?}");
    }
}
