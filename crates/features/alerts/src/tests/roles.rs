//! Who may change, acknowledge, clear and relay an alert.

use cresset_gateway::accounts::{AccountAdmin, AccountKind, AccountRequest, AccountRole};
use cresset_gateway::fixture::{TestPermission, TestResponse};
use serde_json::json;

use super::*;

impl Net {
    async fn post(&self, key: &str, id: &str, action: &str) -> TestResponse {
        self.gateway.post(key, &format!("/alerts/{id}/{action}"), "application/json", r#"{"note":"More"}"#).await
    }

    async fn alert_by(&self, key: &str) -> String {
        let form = json!({ "title": "Wiper in energy grids", "severity": "critical", "label": "green" });
        let sent = self.gateway.post(key, "/alerts", "application/json", form.to_string()).await;
        sent.json()["id"].as_str().unwrap().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_role_reaches_its_own_organisation_and_an_operator_every_one() {
    let net = Net::start().await;
    let gateway = &net.gateway;
    let context = &net.gateway.context;
    let sensor = gateway.account_of("Sensors", AccountKind::Organisation, &[TestPermission::Publishes]);
    let sensor_id = context.accounts.snapshot().all().next().unwrap().id;
    let officer = gateway.account(AccountKind::Person, &[TestPermission::Publishes]);
    let critical = net.alert_by(&officer).await;
    let report = net.alert_by(&sensor).await;
    let by_command = net.at.alert(form("green", &[])).await.hyphenated();

    let admin = AccountAdmin::new(context.accounts.clone(), context.hub.clone());
    let account = sensor_id.to_string();
    let role = AccountRole::Alerts;
    assert!(
        admin
            .apply_and_log_account_change(1_001, AccountRequest::Grant { account: account.clone(), role })
            .unwrap()
            .accounts[0]
            .alerts
    );
    assert_eq!(net.post(&sensor, &by_command, "update").await.status, 200);
    for (key, id) in [(&sensor, &critical), (&officer, &report)] {
        assert_eq!(net.post(key, id, "clear").await.status, 403);
    }
    admin.apply_and_log_account_change(1_001, AccountRequest::Revoke { account, role }).unwrap();
    assert_eq!(net.post(&sensor, &by_command, "update").await.status, 403);

    let accounts = context.accounts.snapshot();
    let in_console = AlertAuthor::from_console_account(accounts.all().find(|account| account.id != sensor_id).unwrap());
    net.at.send_all_clear(&in_console, ObjectUuid::parse_hyphenated(&report).unwrap(), "Over".into()).await.unwrap();

    gateway.account_of("Grid", AccountKind::Constituent, &[]);
    let account = admin.list().accounts.into_iter().find(|it| it.kind == AccountKind::Constituent).unwrap().id;
    assert!(admin.apply_and_log_account_change(1_001, AccountRequest::Grant { account, role }).is_err());
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_key_that_publishes_changes_only_what_it_has_sent() {
        let net = Net::start().await;
        net.give_role("LU", "csirts-network");
        let gateway = &net.gateway;
        let received = net.ee.alert(form("green", &[])).await.hyphenated();
        net.sync();
        let officer = gateway.account(AccountKind::Person, &[TestPermission::Publishes]);
        let critical = net.alert_by(&officer).await;
        let by_command = net.at.alert(form("green", &[])).await.hyphenated();
        for organisation in ["Sensors", "CERT Example"] {
            let sensor = gateway.account_of(organisation, AccountKind::Organisation, &[TestPermission::Publishes]);
            let own = net.alert_by(&sensor).await;
            assert_eq!(net.post(&sensor, &own, "update").await.status, 200);
            for id in [&critical, &by_command] {
                assert_eq!(net.post(&sensor, id, "update").await.status, 403, "{organisation}");
            }
            for id in [&critical, &by_command, &received, &own] {
                for action in ["acknowledge", "clear", "early-warning"] {
                    let reply = net.post(&sensor, id, action).await;
                    assert!(reply.status == 403 && reply.text().contains("alert role"), "{action}: {reply:?}");
                }
            }
            let order = json!({ "uuid": critical, "class": "error", "reason": "over" }).to_string();
            assert_eq!(gateway.post(&sensor, "/withdrawals", "application/json", order).await.status, 404);
        }
        net.sync();
        let abroad = net.ee.listed();
        assert!(abroad.iter().any(|entry| entry.id == critical && entry.version == 1));
        assert!(abroad.iter().all(|entry| !entry.cleared));
        for (id, action) in [(&received, "acknowledge"), (&received, "early-warning"), (&critical, "clear")] {
            assert_eq!(net.post(&officer, id, action).await.status, 200, "{action}");
        }
    }
}
