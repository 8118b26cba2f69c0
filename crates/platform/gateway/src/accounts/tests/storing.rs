//! The files of the accounts.

use std::path::Path;

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

use super::{account, import};
use crate::accounts::{Account, Accounts, Organisation};
use crate::fixture::TestGateway;

fn all(accounts: &Accounts) -> Vec<Account> {
    accounts.snapshot().all().map(|account| Account::clone(account)).collect()
}

fn read(directory: &Path, name: &str) -> Vec<u8> {
    std::fs::read(directory.join(name)).unwrap()
}

#[test]
fn a_hub_without_assets_keeps_the_plain_array_of_earlier_releases() {
    let directory = tempfile::tempdir().unwrap();
    let organisation = Organisation { uuid: ObjectUuid([1; 16]), name: "CERT".into(), sector: None, public_body: true };
    let mut stored = vec![Account::for_connector("misp", organisation)];
    std::fs::write(directory.path().join("accounts.cbor"), codec::encode(&stored)).unwrap();
    let accounts = Accounts::open(directory.path()).unwrap();
    assert_eq!(all(&accounts), stored);
    stored[0] = accounts.update_account(&stored[0].id, |account| account.disabled = Some(UnixSeconds(5))).unwrap();
    assert_eq!(read(directory.path(), "accounts.cbor"), codec::encode(&stored));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_hub_writes_only_its_changes_until_something_must_be_erased() {
    let hub = TestGateway::start().await;
    let rows = Vec::from_iter((0..10_001).map(|number| format!("Town {number},soc@town{number}.example")));
    import(&hub, format!("organisation,email\n{}", rows.join("\n"))).unwrap();
    let accounts = &hub.context.accounts;
    let directory = hub.directory();
    let imported = read(directory, "accounts.cbor");
    let follower = Accounts::open(directory).unwrap();

    let town = account(&hub, "Town 7");
    accounts.update_account(&town.id, |account| account.need_to_know = true).unwrap();
    hub.set_assets("Town 7", &["seventh.example"]);
    assert!(read(directory, "accounts.cbor") == imported);
    follower.reload().unwrap();
    assert!(all(&follower) == all(accounts) && all(&Accounts::open(directory).unwrap()) == all(accounts));
    let changes = read(directory, "account-changes.cbor");

    accounts.remove(&town.id).unwrap();
    for name in ["accounts.cbor", "account-changes.cbor"] {
        let text = String::from_utf8_lossy(&read(directory, name)).into_owned();
        assert!(!text.contains("soc@town7.example") && !text.contains("seventh.example"), "{name}");
    }
    // Simulate a crash between the two writes, or the restore of a missing file.
    std::fs::write(directory.join("account-changes.cbor"), changes).unwrap();
    follower.reload().unwrap();
    assert_eq!((follower.snapshot().count(), follower.snapshot().get(&town.id)), (10_000, None));
}
