//! What an alert's page says of the constituents.

use std::sync::Arc;

use cresset_alerts::{AlertAuthor, AlertForm, AlertService};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission::Publishes;
use cresset_policy::input::Sector;

use super::browser::Bench;

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_an_alert_says_that_a_constituent_was_not_mailed() {
    let bench = Bench::start().await;
    let id = bench.account(AccountKind::Constituent, &[]).id;
    bench.context.accounts.update_account(&id, |account| account.organisation.sector = Some(Sector::Energy)).unwrap();
    bench.context.accounts.update_account(&id, |account| account.need_to_know = true).unwrap();
    let form = AlertForm {
        title: "Wiper".to_owned(),
        severity: "critical".to_owned(),
        label: "amber".to_owned(),
        to: vec!["LU".to_owned()],
        sectors: vec!["energy".to_owned()],
        ..AlertForm::default()
    };
    let sent = Arc::new(AlertService::new(&bench.context)).send(&AlertAuthor::operator(), form).await.unwrap();

    let person = bench.person(&[Publishes]).await;
    for path in [format!("/alerts/{}", sent.id), format!("/alerts/{}/pass-on", sent.id)] {
        let page = person.get(&path).await.text();
        assert!(page.contains("Its sector") && page.contains("Only on its page"), "{page}");
    }

    // Staff have looked, and the constituent has not.
    let activity = person.get(&format!("/accounts/{id}/activity")).await;
    assert!(activity.status == 200 && !activity.text().contains(&sent.id), "{}", activity.text());
    assert!(person.get(&format!("/accounts/{}/activity", person.account)).await.text().contains(&sent.id));
}
