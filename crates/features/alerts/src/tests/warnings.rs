//! Early warnings.

use cresset_protocol::object::marking::Tlp;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_from_estonia_goes_on_from_austria_to_the_csirts_network() {
    let net = Net::start().await;
    let alert = net.ee.alert(AlertForm { aware_at: "20m".into(), ..form("green", &["AT"]) }).await;
    let amber = net.ee.alert(form("amber", &["AT"])).await;
    net.sync();
    let by = operator();
    let prepare = |alert| net.at.prepare_early_warning(&by, alert, EarlyWarningForm::default());
    assert!(prepare(alert).await.unwrap().obstacle.unwrap().starts_with("the early warning has no recipient"));

    net.give_role("LU", "csirts-network");
    let channel = |name: &str, ceiling| EarlyWarningChannel { name: name.into(), ceiling };
    net.at.set_early_warning_channels(vec![channel("cyclone", Tlp::Amber), channel("press", Tlp::Clear)]);
    let draft = prepare(alert).await.unwrap();
    assert_eq!((draft.elapsed_s, countries(&draft.hubs), draft.obstacle), (1_200, vec!["LU"], None));
    assert_eq!((draft.channels, draft.withheld.len()), (vec!["cyclone".to_owned()], 1));
    assert!(net.at.steps().is_empty(), "preparing sends nothing");
    let refused = net.at.send_early_warning(&by, amber, EarlyWarningForm::default()).await.unwrap_err();
    assert!(refused.to_string().contains("must not be passed on"), "{refused}");

    let personal = EarlyWarningForm { description: "Ask mari.tamm@energia.ee".into(), ..EarlyWarningForm::default() };
    let sent = net.at.send_early_warning(&by, alert, personal).await.unwrap();
    assert!(sent.warnings[0].starts_with("`description` is left out"), "{sent:?}");
    for _ in 0..2 {
        block_in_place(|| net.at.record_delivery(&id(&sent), "cyclone")).unwrap();
    }
    let own = net.at.shown(&id(&sent));
    assert_eq!((own.deliveries.len(), own.entry.alert.unwrap().description.as_str()), (1, ""));
    assert_eq!(net.at.shown(&alert).early_warnings[0].id, sent.id);
    assert!(prepare(alert).await.unwrap().obstacle.unwrap().contains("was sent at"));
    net.sync();
    assert!(net.lu.acknowledge(&by, id(&sent)).await.unwrap().early_warning);
    net.sync();
    net.at.settle();
    assert_eq!(
        net.at.steps(),
        [AlertStep::Sent, AlertStep::Delivered, AlertStep::Acknowledged].map(|step| (step, true))
    );
    assert_eq!(net.ee.listed().len(), 2, "EE has no such role");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_for_addresses_alone_is_stored_and_logged() {
    let net = Net::start().await;
    net.at.set_early_warning_channels(vec![EarlyWarningChannel { name: "cyclone".into(), ceiling: Tlp::Amber }]);
    let alert = net.at.alert(form("amber", &["EE"])).await;
    let sent = net.at.send_early_warning(&operator(), alert, EarlyWarningForm::default()).await.unwrap();
    net.at.send_all_clear(&operator(), id(&sent), String::new()).await.unwrap();
    net.sync();
    assert_eq!(
        (sent.recipients.len(), net.at.listed().len(), net.ee.listed().len(), net.lu.listed().len()),
        (0, 2, 1, 0)
    );
    assert_eq!(net.at.steps(), [(AlertStep::Sent, false), (AlertStep::Sent, true), (AlertStep::Cleared, true)]);
}

const FOUR_EYES: &str = r#"@id("four-eyes") @words("two people") @obligation("second-person")
    permit (principal is Hub, action == Action::"oblige", resource) when { ["AMBER", "AMBER+STRICT", "RED"].contains(resource.tlp) };"#;

#[tokio::test(flavor = "multi_thread")]
async fn addresses_are_no_way_around_a_second_person() {
    let net = Net::start().await;
    net.at.set_early_warning_channels(vec![EarlyWarningChannel { name: "cyclone".into(), ceiling: Tlp::Amber }]);
    let first = net.at.alert(form("amber", &["EE"])).await;
    let second = net.at.alert(form("amber", &["EE"])).await;
    let sent = net.at.send_early_warning(&operator(), first, EarlyWarningForm::default()).await.unwrap();
    net.adopt(FOUR_EYES);
    let refused = net.at.send_early_warning(&operator(), second, EarlyWarningForm::default()).await.unwrap_err();
    assert!(refused.to_string().contains("second person"), "{refused}");
    let refused = net.at.send_all_clear(&operator(), id(&sent), "over".into()).await.unwrap_err();
    assert!(refused.to_string().contains("second person"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_needs_a_second_person_waits_and_is_sent_on_approval() {
    let net = Net::start().await;
    net.adopt(FOUR_EYES);
    let author = operator().with_user(Some(1_001));
    let sent = net.at.send(&author, form("amber", &["EE"])).await.unwrap();
    net.sync();
    net.at.settle();
    assert!(sent.recipients.is_empty() && net.ee.listed().is_empty() && net.at.steps().is_empty());

    let (number, _) = net.at.publisher.review().find_unsent(&id(&sent)).unwrap().unwrap();
    assert_eq!(sent.waiting, Some(number.0));
    for (approver, received) in [(1_001, 0), (1_002, 1)] {
        block_in_place(|| net.at.publisher.approve_waiting(approver, &[number])).unwrap();
        net.sync();
        assert_eq!(net.ee.listed().len(), received);
    }
    net.at.settle();
    assert_eq!(net.at.steps(), [(AlertStep::Sent, false)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_waits_for_the_start_up_check_can_be_withdrawn() {
    use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
    let net = Net::start().await;
    let [at, ..] = net.services();
    block_in_place(|| at.log.writer.pause());

    let sent = net.at.send(&operator(), form("green", &[])).await.unwrap();
    assert_eq!((sent.recipients.len(), sent.queued.len(), sent.waiting), (2, 2, None));
    let uuid = id(&sent);
    let (_, waiting) = at.publisher.review().find_unsent(&uuid).unwrap().unwrap();
    assert_eq!(waiting.cause_names(), ["signing"]);

    let request = LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a mistake".into(), by: "a test".into() };
    block_in_place(|| at.withdrawals.withdraw(&request)).unwrap();
    assert!(at.publisher.review().find_unsent(&uuid).unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_strict_alert_is_acknowledged_where_its_label_needs_a_second_person() {
    let net = Net::start().await;
    net.adopt(&FOUR_EYES.replace(r#""AMBER", "#, ""));
    let alert = net.ee.alert(form("amber+strict", &["AT"])).await;
    net.sync();
    assert!(net.at.acknowledge(&operator(), alert).await.unwrap().acknowledged.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_is_withdrawn_with_its_alert() {
    use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
    let net = Net::start().await;
    net.at.set_early_warning_channels(vec![EarlyWarningChannel { name: "cyclone".into(), ceiling: Tlp::Amber }]);
    let uuid = net.at.alert(form("green", &[])).await;
    let sent = net.at.send_early_warning(&operator(), uuid, EarlyWarningForm::default()).await.unwrap();
    let order =
        LocalWithdrawalRequest { uuid, class: Class::PersonalData, reason: "names a victim".into(), by: "test".into() };
    block_in_place(|| net.at.withdrawals.withdraw(&order)).unwrap();
    net.at.settle();
    assert!(net.at.listed().is_empty());
    assert_eq!(net.at.withdrawals.latest_withdrawal_class(&id(&sent)).unwrap(), Some(Class::PersonalData));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_higher_severity_asks_for_a_new_acknowledgement() {
    let net = Net::start().await;
    let alert = net.ee.alert(AlertForm { severity: "low".into(), ..form("green", &["AT"]) }).await;
    net.sync();
    net.at.acknowledge(&operator(), alert).await.unwrap();
    net.ee
        .send_update(&operator(), alert, UpdateForm { severity: "critical".into(), ..UpdateForm::default() })
        .await
        .unwrap();
    net.sync();
    let entry = net.at.shown(&alert).entry;
    assert!(entry.acknowledge_by.is_some() && entry.acknowledged.is_none(), "{entry:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_ends_with_its_alert_also_where_only_the_warning_went() {
    let net = Net::start().await;
    net.give_role("LU", "csirts-network");
    let alert = net.ee.alert(form("green", &["AT"])).await;
    net.sync();
    let warning = id(&net.at.send_early_warning(&operator(), alert, EarlyWarningForm::default()).await.unwrap());

    net.ee.send_all_clear(&operator(), alert, "over".into()).await.unwrap();
    net.sync();
    assert!(net.at.shown(&warning).entry.cleared && !net.lu.shown(&warning).entry.cleared);

    net.at.settle();
    net.at.settle();
    net.sync();
    let ended = net.lu.shown(&warning).entry;
    assert_eq!((ended.cleared, ended.version), (true, 2));
    assert_eq!(net.at.steps(), [(AlertStep::Sent, true), (AlertStep::Cleared, true)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_can_remove_the_only_sector_and_country() {
    let net = Net::start().await;
    let named = AlertForm { sectors: vec!["energy".into()], countries: vec!["EE".into()], ..form("green", &[]) };
    let alert = net.at.alert(named).await;
    let none = UpdateForm { sectors: vec!["none".into()], countries: vec!["none".into()], ..UpdateForm::default() };
    net.at.send_update(&operator(), alert, none).await.unwrap();

    let updated = net.at.shown(&alert).entry.alert.unwrap();
    assert!(updated.sectors.is_empty() && updated.countries.is_empty(), "{updated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_all_clear_of_a_warning_waits_in_the_inbox_if_it_needs_a_second_person() {
    let net = Net::start().await;
    net.give_role("LU", "csirts-network");
    let alert = net.ee.alert(form("green", &["AT"])).await;
    net.sync();
    let warning = id(&net.at.send_early_warning(&operator(), alert, EarlyWarningForm::default()).await.unwrap());
    net.adopt(&FOUR_EYES.replace(r#""AMBER", "#, r#""GREEN", "AMBER", "#));

    net.ee.send_all_clear(&operator(), alert, "over".into()).await.unwrap();
    net.sync();
    for _ in 0..2 {
        block_in_place(|| net.at.clear_ended_warnings()).unwrap();
    }
    net.sync();
    assert!(!net.lu.shown(&warning).entry.cleared);

    let (number, _) = net.at.publisher.review().find_unsent(&warning).unwrap().unwrap();
    for approver in [1_001, 1_002] {
        block_in_place(|| net.at.publisher.approve_waiting(approver, &[number])).unwrap();
    }
    net.sync();
    let ended = net.lu.shown(&warning).entry;
    assert_eq!((ended.cleared, ended.version), (true, 2));
}
