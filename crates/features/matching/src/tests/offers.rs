//! Tests of offer contents and replacement.

use cresset_alerts::{MessageForm, MessageKind};
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_protocol::ids::SECONDS_PER_DAY;

use super::*;
use crate::oprf::OprfKey;

/// Advances the clock, runs offer maintenance and returns the offer's UUID.
fn tended(net: &Net, seconds_later: u64) -> String {
    net.gateway.hub.pass(seconds_later);
    block_in_place(|| net.at.refresh_or_destroy_offer(false)).unwrap().unwrap().id
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offer_holds_only_what_may_be_offered() {
    let net = Net::start(MatchingConfig::default()).await;
    let tags = [
        "tlp:red",
        "PAP:RED",
        "exercise:cresset",
        "cresset:not-before=\"2099-01-01\"",
        "cresset:identifier=\"victim\"",
        "cresset:identifier=\"bystander\"",
        "cresset:not-releasable-to=\"EE\"",
        "cresset:releasable-to=\"LU\"",
        "cresset:not-releasable-to=\"CH\"",
    ];
    let names = Vec::from_iter((0..tags.len()).map(|number| format!("host{number}.example")));
    net.publish(names.iter().zip(tags).map(|(name, tag)| attribute("domain", name, &[tag])).collect(), true).await;
    let plain = json!({ "Event": {
        "uuid": new_id().hyphenated(), "timestamp": "1790000000", "info": "Shared", "Tag": [{ "name": "tlp:amber" }],
        "Attribute": [attribute("domain", "shared.example", &[])],
    }});
    net.gateway.publish(cresset_interop::misp::MISP_MEDIA_TYPE, plain.to_string()).await;
    let foreign = plain.to_string().replace("shared.example", "foreign.example");
    let foreign = foreign.replace(plain["Event"]["uuid"].as_str().unwrap(), &new_id().hyphenated());
    let query = PublishQuery { to: Some("AT".into()), matchable: true, ..PublishQuery::default() };
    net.lu.publisher.publish(None, foreign.into_bytes(), query).await.unwrap();
    net.sync();
    assert_eq!(net.at.replace_key_and_offer().await.unwrap().values, 1);
    let asked = Vec::from_iter(names.iter().map(String::as_str).chain(["shared.example", "foreign.example"]));
    assert_eq!(matched(&net.ask(&asked).await), ["host8.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offer_is_replaced_after_a_change_and_every_day() {
    let net = Net::start(MatchingConfig::default()).await;
    let object = net.hold(&["gone.example"]).await;
    let first = tended(&net, 0);
    assert_eq!(tended(&net, 3_600), first);
    net.publish(vec![attribute("domain", "new.example", &[])], true).await;
    let grown = tended(&net, 300);
    assert_ne!(grown, first);
    let order = LocalWithdrawalRequest { uuid: object, class: Class::Error, reason: "wrong".into(), by: "anna".into() };
    block_in_place(|| net.gateway.context.withdrawals.withdraw(&order)).unwrap();
    let shrunk = tended(&net, 300);
    assert_ne!(shrunk, grown);
    assert_eq!(matched(&net.ask(&["gone.example", "new.example"]).await), ["new.example"]);
    let net = net.restart_holder().await;
    assert_eq!(tended(&net, 300), shrunk);
    let daily = tended(&net, SECONDS_PER_DAY - 300);
    assert_ne!(daily, shrunk);
    net.give_role(&["LU"]);
    assert_ne!(tended(&net, 0), daily);
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_the_limit_the_newest_values_are_taken() {
    let net = Net::holding(&["old.example"]).await;
    net.gateway.hub.pass(1);
    net.hold(&["new.example"]).await;
    let reader = net.at.pin_account_and_create_reader(None).unwrap();
    let key = OprfKey::from_seed(&[1; 32]);
    let sources = net.at.survey_offer_sources(&reader).unwrap();
    let tagged = net.at.compute_offer_keyed_hashes((&reader, &sources), &key, &[net.ee.hub.id()].into(), 1).unwrap();
    assert_eq!(
        (tagged.tags, tagged.is_cut),
        (vec![crate::values::compute_keyed_hash(&key, "domain:example.new")], true)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_is_destroyed_when_no_offer_can_be_made() {
    let mut net = Net::holding(&["held.example"]).await;
    let config = MatchingConfig { account: Some("nobody".into()), ..MatchingConfig::default() };
    net.at = Hub::new(&net.gateway.context, Some(config));
    assert!(net.at.replace_key_and_offer().await.unwrap_err().message.contains("`nobody`"));
    assert_eq!(net.at.secrets.count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_value_stops_matching_at_once() {
    let net = Net::start(MatchingConfig::default()).await;
    let object = net.hold(&["gone.example"]).await;
    assert_eq!(matched(&net.ask(&["gone.example"]).await), ["gone.example"]);

    let order = LocalWithdrawalRequest { uuid: object, class: Class::Error, reason: "wrong".into(), by: "anna".into() };
    block_in_place(|| net.gateway.context.withdrawals.withdraw(&order)).unwrap();
    let id = net.send(&["gone.example"]).await;
    assert_eq!(net.result(id).await.hubs[0].state, HolderState::Waiting);

    tended(&net, 90);
    assert_eq!(net.result(id).await.verdict, Verdict::NoMatch);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_downtime_a_query_waits_until_the_offer_is_checked() {
    let net = Net::start(MatchingConfig::default()).await;
    let object = net.hold(&["gone.example"]).await;
    let order = LocalWithdrawalRequest { uuid: object, class: Class::Error, reason: "wrong".into(), by: "anna".into() };
    block_in_place(|| net.gateway.context.withdrawals.withdraw(&order)).unwrap();
    let net = net.restart_holder().await;
    net.gateway.hub.pass(3_600);
    let id = net.send(&["gone.example"]).await;
    assert_eq!(net.result(id).await.hubs[0].state, HolderState::Waiting);
    tended(&net, 0);
    assert_eq!(net.result(id).await.verdict, Verdict::NoMatch);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_marking_of_an_event_holds_for_its_values() {
    let net = Net::holding(&["held.example"]).await;
    for tag in ["PAP:RED", "exercise:cresset", "cresset:not-releasable-to=\"EE\""] {
        let event = json!({ "Event": {
            "uuid": new_id().hyphenated(), "timestamp": "1790000000", "info": "Seen here", "distribution": "0",
            "Tag": [{ "name": "tlp:amber+strict" }, { "name": tag }],
            "Attribute": [attribute("domain", "kept.example", &[])],
        }});
        let query = PublishQuery { matchable: true, ..PublishQuery::default() };
        net.gateway.publish_with(event.to_string(), query).await.unwrap();
        assert_eq!(net.at.replace_key_and_offer().await.unwrap().values, 1, "{tag}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_about_a_matchable_object_is_no_source() {
    let net = Net::start(MatchingConfig::default()).await;
    let id = new_id();
    let event = json!({ "Event": {
        "uuid": id.hyphenated(), "timestamp": "1790000000", "info": "Shared", "distribution": "2",
        "Tag": [{ "name": "tlp:amber+strict" }], "Attribute": [attribute("domain", "shared.example", &[])],
    }});
    let query = PublishQuery { to: Some("EE".into()), matchable: true, ..PublishQuery::default() };
    net.gateway.publish_with(event.to_string(), query).await.unwrap();
    let kind = MessageKind::Request.name().to_owned();
    let about = id.hyphenated();
    let text = "Seen it?".to_owned();
    let form = MessageForm { kind, about, text, ..MessageForm::default() };
    net.at.alerts.send_message(&AlertAuthor::operator(), form).await.unwrap();
    let sources = net.at.survey_offer_sources(&net.at.pin_account_and_create_reader(None).unwrap()).unwrap();
    assert_eq!(Vec::from_iter(sources.iter().map(|source| source.handle.object.uuid)), [id]);
}
