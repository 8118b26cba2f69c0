//! Another hub's document as the input of a note.

use super::*;
use crate::withdrawal::tests::replicate;
use crate::withdrawal::{Class, LocalWithdrawalRequest};

const SET: Set = Set(0x9007e);

#[tokio::test(flavor = "multi_thread")]
async fn a_note_goes_with_another_hubs_indicator_only_if_it_names_it_and_repeats_its_value() {
    let mut hubs = Hubs::start().await;
    let indicator = SET.indicator(1, GREEN, "quoted.example.org");
    let input = uuid_of(&hubs.publish(std::slice::from_ref(&indicator), None).await);

    let notes = [
        SET.note(2, GREEN, &indicator, "We see quoted[.]example.org too."),
        SET.note(3, GREEN, &indicator, "We see it too, and other.example.org."),
        SET.note(4, GREEN, &SET.indicator(5, GREEN, "unknown.example.org"), "We see quoted.example.org too."),
    ];
    let mut published = Vec::new();
    for note in notes {
        let query = PublishQuery { media_type: Some(STIX_MEDIA_TYPE.to_owned()), ..PublishQuery::default() };
        let bundle = hubs.bundle(&[note]).to_string().into_bytes();
        published.push(uuid_of(&hubs.peer.publisher.publish(Some(1_001), bundle, query).await.unwrap()));
    }

    let request = LocalWithdrawalRequest::new(input, Class::Error, "a mistake", "a test");
    block_in_place(|| hubs.origin.services.withdrawals.withdraw(&request)).unwrap();
    replicate(&hubs.origin.services, &hubs.peer);

    let going = hubs.peer.withdrawals.list_derived_objects(&input).unwrap();
    let stays = |uuid| hubs.peer.catalog.current_version(uuid).unwrap().live().is_some() && !going.contains(uuid);
    assert_eq!(Vec::from_iter(published.iter().map(stays)), [false, true, true]);
}
