use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_gateway::accounts::{AccountAdmin, Accounts, ImportOptions};
use cresset_protocol::object::marking::IdentifierRole;

use super::fixture::TestNode;

#[tokio::test(flavor = "multi_thread")]
async fn a_constituent_is_a_victim_before_the_accounts_are_open() {
    let hub = TestNode::start(|_| ()).await;
    let accounts = Arc::new(Accounts::open(hub.node.services.accounts_folder.clone()).unwrap());
    let admin = AccountAdmin::new(accounts, HubInfo::new(&hub.node.services.log));
    let table = b"organisation,domains\nGrid,grid.example".to_vec();
    admin.import_accounts_file(1_001, table, &ImportOptions::default()).unwrap();
    drop(admin);

    let hub = hub.restart().await;
    let detectors = hub.node.services.publisher.detectors();
    assert_eq!(detectors.examine_file("seen on vpn.grid.example"), Ok(IdentifierRole::Victim));
    assert_eq!(detectors.examine_file("seen on vpn.other.example"), Ok(IdentifierRole::Attacker));
}
