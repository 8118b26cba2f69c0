//! One review decision resolves a held document, in every format.

use cresset_interop::Formats;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_provenance::queues::Queue;

use super::canaries::{has, stored};
use super::documents::{Document, format_names};
use crate::publish::api::submit::{PublishMode, ReleaseRequest};
use crate::publish::parse_single_object_with_warnings;
use crate::publish::response::PublishedObject;
use crate::review::{self, ReviewQueueCase, ReviewerAnswer};
use crate::startup::fixture::{TestHub, replicate};

/// Publishes a sample with another remark, and answers the one case that this opens.
async fn publish_and_answer(
    hub: &TestHub,
    mut document: Document,
    remark: &str,
    answer: &ReviewerAnswer,
) -> (ObjectUuid, PublishedObject) {
    document.text = document.text.replace("Seen since May", remark);
    let uuid = document.publish(hub).await.unwrap()[0];
    let format = document.format;
    let publisher = &hub.services.publisher;
    let queue = hub.services.publisher.review();
    let Ok([(number, ReviewQueueCase::Own(case))]) = <[_; 1]>::try_from(review::load_cases(queue).unwrap()) else {
        panic!("{format}: no case")
    };
    let native = queue.store.queues.document(Queue::Review, number).unwrap().unwrap();
    let of_case = publisher.find_format(case.order.media_type.as_deref());
    let parsed = parse_single_object_with_warnings(publisher, of_case, &native).unwrap();
    let answered = review::apply_answer(queue, of_case, &case, (&native, &parsed), answer).unwrap();
    answered.remembered.iter().for_each(|(_, answers)| answers.save(&queue.store, &uuid).unwrap());
    let native = answered.corrected.native.into();
    let terms = PublishMode::Order(case.order);
    let request = ReleaseRequest { native, mode: terms, publisher: Some(1_001), hold_s: Some(0) };
    let published =
        publisher.release_or_hold(request).await.unwrap_or_else(|error| panic!("{format}: {error}")).objects.remove(0);
    assert_eq!((published.version, review::load_cases(queue).unwrap()), (answered.version.0, vec![]), "{format}");
    (uuid, published)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_answer_settles_a_question_in_every_format() {
    let hub = TestHub::start_with(Formats::default()).await;
    let role = ReviewerAnswer::Role { units: [].into(), role: IdentifierRole::Attacker };
    let questions = [
        ("Canary, do not share", ReviewerAnswer::FalseAlarm, true),
        ("Canary, do not share", ReviewerAnswer::Label(Tlp::Green), true),
        ("Canary, do not share", ReviewerAnswer::Label(Tlp::Red), false),
        ("Canary. This document is TLP:RED.", ReviewerAnswer::Label(Tlp::Green), false),
        ("Canary wrote from j.doe@mail.example", role, true),
    ];
    // A message is refused instead of held, and the text of a list is not in its event.
    let formats = format_names().into_iter().filter(|name| !["message", "list"].contains(name));
    let mut expected = Vec::new();
    let mut numbers = 1..;
    for format in formats {
        for (number, (remark, answer, arrives)) in numbers.by_ref().zip(&questions) {
            // Rules and files state their labels in text, so a clear statement restricts them without a review.
            if remark.contains("TLP") && ["yara", "sigma", "file"].contains(&format) {
                continue;
            }
            let (uuid, published) = publish_and_answer(&hub, Document::sample(format, number), remark, answer).await;
            let is_recorded = published.overridden.is_some_and(|record| record.contains("sign(s) of restriction"));
            assert_eq!(is_recorded, !matches!(answer, ReviewerAnswer::Role { .. }), "{format} {answer:?}");
            expected.push((uuid, *arrives, format!("{format}: {remark}: {answer:?}")));
        }
    }
    let peer = hub.start_peer("EE", Formats::default()).await;
    replicate(&hub.services, &peer);
    for (uuid, arrives, case) in expected {
        assert_eq!(stored(&peer, &uuid).is_some_and(|view| has(&view, "Canary")), arrives, "{case}");
    }
}
