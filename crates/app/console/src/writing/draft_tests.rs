//! The store behind the addresses of forms.

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::subject::{GatewayData, SubjectValueMatcher};
use cresset_ui::fixture::account;
use cresset_ui::{DraftStore, FormFields};

fn form(text: &str) -> FormFields {
    FormFields::default().with_value("token", "csrf").with_value("text", text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_is_encrypted_belongs_to_one_account_and_can_be_replaced() {
    let hub = TestGateway::start().await;
    let [author, other] = [(); 2].map(|()| account(&hub, AccountKind::Person, &[]));
    let store = DraftStore::new(&hub.context);
    let id = store.save(&author, &form("first.bad.example")).unwrap();
    assert!(hub.files_containing("first.bad.example").is_empty());
    assert!(store.load(&other, &id).unwrap().is_none());

    let mut second = form("second");
    second.add_error("text", "It is too short.");
    assert_eq!(store.save_as(&author, &id, &second).unwrap(), id);
    assert_ne!(store.save_as(&author, &format!("{id}/../x"), &form("third")).unwrap(), id);
    let loaded = store.load(&author, &id).unwrap().unwrap();
    assert_eq!((Vec::from_iter(loaded.pairs()), loaded.errors()), (vec![("text", "second")], second.errors()));

    store.delete(&author, &id).unwrap();
    assert!(store.load(&author, &id).unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn drafts_are_limited_and_erased_for_a_data_subject() {
    let hub = TestGateway::start().await;
    let author = account(&hub, AccountKind::Person, &[]);
    let store = DraftStore::new(&hub.context);
    let exists = |id: &String| store.load(&author, id).unwrap().is_some();
    let ids = ["From:\nanna@victim.example\nHello", "nobody"].map(|text| store.save(&author, &form(text)).unwrap());

    let needle = SubjectValueMatcher::new("anna@victim.example").unwrap();
    store.search_and_erase_selected(&needle, &mut |_| Ok(false)).unwrap();
    assert_eq!(ids.each_ref().map(exists), [true, true]);
    store.search_and_erase_selected(&needle, &mut |_| Ok(true)).unwrap();
    assert_eq!(ids.each_ref().map(exists), [false, true]);

    let more = Vec::from_iter((0..55).map(|_| store.save(&author, &form("more")).unwrap()));
    assert_eq!(ids.iter().chain(&more).filter(|id| exists(id)).count(), 50);
    assert!(exists(more.last().unwrap()));
}
