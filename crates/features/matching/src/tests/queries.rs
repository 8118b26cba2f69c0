//! Tests of query results and confidentiality.

use std::collections::BTreeSet;

use cresset_hub::access::Query;
use cresset_hub::subject::{GatewayData, SubjectValueMatcher};
use cresset_interop::matching::LIFETIME_S;

use super::*;
use crate::records::KEPT_S;

#[tokio::test(flavor = "multi_thread")]
async fn values_match_in_any_spelling_and_by_their_parts() {
    let net = Net::start(MatchingConfig::default()).await;
    let held = [("url", "https://Evil.example/a"), ("filename", "C:\\Temp\\Loader.exe"), ("ip-dst", "203.0.113.7")];
    net.publish(held.iter().map(|(kind, value)| attribute(kind, value, &[])).collect(), true).await;
    net.at.replace_key_and_offer().await.unwrap();
    let asked = ["hxxps://evil[.]example:443/a", "EVIL.example", "loader.EXE", "203.0.113[.]7", "203.0.113.8"];
    let view = net.ask(&asked).await;
    assert_eq!(matched(&view), ["https://evil.example/a", "evil.example", "loader.exe", "203.0.113.7"]);
    assert_eq!(
        (view.values[4].verdict, view.size, view.hubs.len(), view.hubs[0].matches),
        (Verdict::NoMatch, 16, 1, 4)
    );
    for logged in ["203.0.113.7:443", "DST=203.0.113.7 DPT=443", "- 203.0.113.7#53"] {
        let view = net.ask(&[logged]).await;
        assert!(matched(&view) == ["203.0.113.7"] && view.values.len() == 1, "{logged}");
    }
    assert_eq!(summary(&net.ask(&["other.example"]).await), (Verdict::NoMatch, HolderState::NoMatch, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn results_equal_a_plain_intersection_of_real_indicators() {
    let Some(folder) = cresset_test_support::find_test_data("corpus/stix/unit42-playbooks") else { return };
    let mut all = BTreeSet::new();
    for file in cresset_test_support::files_under(&folder) {
        let bundle: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        for pattern in bundle["objects"].as_array().unwrap().iter().filter_map(|object| object["pattern"].as_str()) {
            let is_simple = |value: &&str| {
                value.bytes().all(|c| c.is_ascii_alphanumeric() || b".-".contains(&c))
                    && value.starts_with(|c: char| c.is_ascii_alphanumeric())
                    && (value.len() == 64 || (value.contains('.') && !value.ends_with('.')))
            };
            let is_wanted = ["[domain-name:value", "[file:hashes"].iter().any(|start| pattern.starts_with(start));
            all.extend(pattern.rsplit('\'').nth(1).filter(|_| is_wanted).filter(is_simple).map(str::to_lowercase));
        }
    }
    let all = Vec::from_iter(all.iter().map(String::as_str).step_by(all.len() / 600 + 1));
    assert!(all.len() > 300 && all.iter().any(|value| value.contains('.')), "{}", all.len());
    let every = |step: usize| Vec::from_iter(all.iter().copied().step_by(step));
    let held = every(2);
    let asked = every(3);
    let respell = |(number, value): (usize, &&str)| match number % 3 {
        0 => value.to_uppercase(),
        1 => value.replace('.', "[.]"),
        _ => format!(" {value}\u{200b}"),
    };
    let respelled = Vec::from_iter(asked.iter().enumerate().map(respell));
    let view = Net::holding(&held).await.ask(&Vec::from_iter(respelled.iter().map(String::as_str))).await;
    assert_eq!(matched(&view), Vec::from_iter(asked.iter().copied().filter(|value| held.contains(value))));
    assert!(view.values.iter().all(|value| value.verdict != Verdict::Unknown));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_gets_neither_value_nor_reason_and_no_reader_sees_a_message() {
    let net = Net::holding(&["held.example"]).await;
    assert_eq!(net.ask(&["canary-of-the-asker.example"]).await.verdict, Verdict::NoMatch);
    let messages = net.at.message_reader();
    let handles = Vec::from_iter(messages.scan_candidates(&Query::default()).map(Result::unwrap));
    assert_eq!(handles.len(), 3);
    let everything = net.at.reader(AlertAuthor::operator().principal());
    for handle in &handles {
        let text = String::from_utf8(net.at.open_message(handle).unwrap().unwrap().to_json()).unwrap();
        assert!(["canary", "case", "anna", "held"].iter().all(|word| !text.contains(word)));
        assert!(everything.unredacted_if_author(true).open(handle).unwrap().is_none());
    }
    assert_eq!(everything.list(&Query::default()).count(), 1);
    assert!(
        net.gateway.files_containing("canary-of").is_empty() && net.gateway.files_containing("case 4711").is_empty()
    );
    assert_eq!(
        net.lu.message_reader().scan_candidates(&Query::default()).count(),
        0,
        "a hub without the role gets nothing"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_key_before_or_after_the_answer_changes_no_result() {
    let net = Net::holding(&["held.example"]).await;
    let id = net.send(&["held.example"]).await;
    net.at.replace_key_and_offer().await.unwrap();
    net.sync();
    net.at.work();
    net.at.replace_key_and_offer().await.unwrap();
    assert_eq!(net.result(id).await.verdict, Verdict::Match);
    assert_eq!(net.at.secrets.count(), 1, "only the newest key is kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn silence_is_unknown_and_secrets_are_destroyed_on_time() {
    let net = Net::holding(&["held.example"]).await;
    net.sync();
    let id = net.send(&["other.example"]).await;
    let waiting = net.ee.wait_for_results(id, 0).await.unwrap();
    assert_eq!(summary(&waiting), (Verdict::Unknown, HolderState::Waiting, None));
    assert_eq!((waiting.hubs[0].offer_at, net.ee.secrets.count()), (Some(net.at.now()), 2));
    net.gateway.hub.pass(LIFETIME_S);
    [&net.at, &net.ee].into_iter().for_each(Hub::work);
    assert_eq!(summary(&net.ee.wait_for_results(id, 0).await.unwrap()), (Verdict::Unknown, HolderState::Unknown, None));
    assert_eq!((net.at.secrets.count(), net.ee.secrets.count()), (0, 1));
    net.gateway.hub.pass(KEPT_S - LIFETIME_S);
    net.ee.work();
    assert!(net.ee.wait_for_results(id, 0).await.is_err() && net.ee.secrets.count() == 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn erasing_a_data_subject_destroys_the_query() {
    let net = Net::holding(&["held.example"]).await;
    let erased = net.send(&["jane.doe@mail.example"]).await;
    let kept = net.send(&["other.example"]).await;
    net.ee
        .search_and_erase_selected(&SubjectValueMatcher::new("Jane.Doe@mail.example").unwrap(), &mut |_| Ok(true))
        .unwrap();
    assert!(net.ee.wait_for_results(erased, 0).await.is_err() && net.ee.wait_for_results(kept, 0).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revealed_value_reaches_one_hub_with_that_hubs_objects() {
    let net = Net::start(MatchingConfig::default()).await;
    let own = net.hold(&["https://held.example/a"]).await;
    let id = net.send(&["held.example", "other.example"]).await;
    net.settle();
    let operator = AlertAuthor::operator();
    let form = |value: &str| RevealForm { value: value.into(), to: "AT".into(), text: "Since when?".into() };
    assert!(net.ee.reveal_value(&operator, id, form("other.example")).await.is_err());
    let first = net.ee.reveal_value(&operator, id, form("HELD[.]example")).await.unwrap();
    net.sync();
    let revealed = net.at.listed().revealed;
    let IncomingReveal { request, text, holding, .. } = &revealed[0];
    assert_eq!(
        (Some(request), text.as_str(), holding.value.as_str()),
        (first.request.as_ref(), "Since when?", "held.example")
    );
    assert_eq!(Vec::from_iter(holding.objects.iter().map(|object| object.uuid.clone())), [own.hyphenated()]);
    assert_eq!(net.lu.reader(operator.principal()).list(&Query::default()).count(), 0);
    assert_eq!(net.ee.reveal_value(&operator, id, form("held.example")).await.unwrap().object, first.object);
}
