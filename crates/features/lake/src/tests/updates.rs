//! Tests that the files track changes at the hub.

use cresset_hub::startup::breach_fixture::{BreachedHub, FORGED_VALUES, GENUINE_VALUES};
use cresset_hub::tables::Table;
use cresset_hub::text::format_utc_time;

use super::*;
use crate::{ExportRequest, LakeService};

#[tokio::test(flavor = "multi_thread")]
async fn only_the_affected_files_are_replaced_and_small_ones_are_joined() {
    let fixture = Fixture::start(AccountKind::Organisation, &[]).await;
    let job = fixture.job();
    for number in 1..=6 {
        fixture.publish(number, 0, &many(number)).await;
        update(&job);
    }
    let count = || files(&fixture.lake().join("observables")).len() - 1;
    assert_eq!((count(), fixture.values().len()), (3, 240));
    assert_eq!((update(&job), update(&fixture.job())), (0, 0));

    // Objects, observables and provenance of one part.
    fixture.withdraw(3);
    assert_eq!(update(&job), 3);
    assert!(!fixture.values().concat().contains("event-3"));
    for number in [1, 2, 4, 5, 6] {
        fixture.publish(number, 1, &[format!("new-{number}.example")]).await;
        update(&job);
    }
    assert_eq!(fixture.values(), [1, 2, 4, 5, 6].map(|number| format!("new-{number}.example")));
    assert_eq!((count(), update(&fixture.job())), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_policy_and_a_disabled_account_reach_the_files() {
    let fixture = Fixture::start(AccountKind::Organisation, &[]).await;
    let job = fixture.job();
    let context = &fixture.hub.context;
    let attribute = |value: &str| json!([{ "type": "domain", "value": value }]);
    let expiry = format!("cresset:destroy-by=\"{}\"", format_utc_time(context.hub.now().0 + 3_600));
    fixture.publish_event(1, 0, &["tlp:green", &expiry], attribute("expires.example")).await;
    fixture.publish_event(2, 0, &["tlp:amber"], attribute("amber.example")).await;
    fixture.publish_event(3, 0, &["tlp:green"], attribute("green.example")).await;
    let values = || try_update(&job).map(|()| fixture.values()).unwrap();
    assert_eq!(values().len(), 3);
    fixture.hub.hub.pass(3_600);
    assert_eq!(values(), ["amber.example", "green.example"]);
    fixture.adopt(
        r#"@id("no-amber") @except("stricter") @words("no amber in files")
        forbid (principal, action == Action::"export", resource) when { resource.tlp == "AMBER" };"#,
    );
    assert_eq!(values(), ["green.example"]);

    let id = context.accounts.snapshot().all().next().unwrap().id;
    context.accounts.update_account(&id, |account| account.disabled = Some(context.hub.now())).unwrap();
    assert!(matches!(try_update(&job), Err(LakeError::Account(AccountPinError::Unknown(_)))));
    assert!(fixture.values().is_empty() && fixture.rows("objects").is_empty());
    // Another account of that name does not take the lake over.
    fixture.hub.account(AccountKind::Organisation, &[]);
    assert!(try_update(&job).is_err());
    context.accounts.update_account(&id, |account| account.disabled = None).unwrap();
    assert_eq!(values(), ["green.example"]);

    // The same applies after the first account is removed: the new account must be configured by id.
    let pin = format!("removed {ACCOUNT}");
    context.storage.open(Table::LakeAccounts).set("test", pin.as_bytes()).unwrap();
    assert!(
        matches!(try_update(&job), Err(LakeError::Account(AccountPinError::Removed(_)))) && fixture.values().is_empty()
    );
    update(&fixture.job_with(json!({ "name": "test", "account": id.to_string(), "directory": fixture.lake() })));
    assert_eq!(fixture.values(), ["green.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_was_away_catches_up() {
    let fixture = Fixture::start(AccountKind::Organisation, &[]).await;
    fixture.publish(1, 0, &["a.example"]).await;
    update(&fixture.job());
    let away = fixture.folder.path().join("away");
    std::fs::rename(fixture.lake(), &away).unwrap();
    std::fs::write(fixture.lake(), "").unwrap();
    fixture.withdraw(1);
    fixture.publish(2, 0, &["b.example"]).await;
    let job = fixture.job();
    assert!(try_update(&job).is_err() && update_now(&job).await.is_err());
    let status = job.status().target;
    assert!(status.backlog == 2 && status.error.is_some() && status.last_success.is_none(), "{status:?}");

    std::fs::remove_file(fixture.lake()).unwrap();
    std::fs::rename(&away, fixture.lake()).unwrap();
    update_now(&job).await.unwrap();
    let status = job.status().target;
    assert_eq!((fixture.values(), status.backlog, status.error), (vec!["b.example".to_owned()], 0, None));

    // The lake is deleted while the hub is running.
    std::fs::remove_dir_all(fixture.lake()).unwrap();
    update(&job);
    assert_eq!(fixture.values(), ["b.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_and_stray_files_and_a_damaged_manifest_are_repaired() {
    let fixture = Fixture::start(AccountKind::Organisation, &[]).await;
    fixture.publish(1, 0, &["a.example"]).await;
    update(&fixture.job());
    let path = |name: &str| fixture.lake().join(name);
    std::fs::rename(path("observables/part-00000001.parquet"), path("observables/part-00000007.parquet")).unwrap();
    std::fs::write(path("alerts/notes.txt"), "mine").unwrap();
    update(&fixture.job());
    assert!(fixture.values() == ["a.example"] && path("observables/part-00000001.parquet").exists());
    std::fs::write(path("_manifest.json"), "{").unwrap();
    fixture.withdraw(1);
    update(&fixture.job());
    assert!(fixture.values().is_empty() && path("alerts/notes.txt").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_changes_no_other_lake() {
    let fixture = Fixture::start(AccountKind::Constituent, &[]).await;
    fixture.publish(1, 0, &["a.example"]).await;
    let context = &fixture.hub.context;
    let kept = fixture.folder.path().join("kept");
    let config = serde_json::from_value(json!({ "name": "kept", "account": ACCOUNT, "directory": kept })).unwrap();
    let lakes =
        LakeService::new_with_part_size_limit(context, &fixture.hub.hub.services.log, &[config], super::PART_WEIGHT);
    let export = |directory: PathBuf, account: &str| {
        let request = ExportRequest { directory, account: account.to_owned(), training: false };
        block_in_place(|| lakes.export(&request)).err().map(|error| error.message).unwrap_or_default()
    };
    assert_eq!(export(fixture.lake(), ACCOUNT), "");
    fixture.hub.account(AccountKind::Organisation, &[TestPermission::NeedToKnow]);
    let other = context.accounts.snapshot().all().find(|account| account.need_to_know).unwrap().id.to_string();
    assert!(export(fixture.lake(), &other).contains("another account"));
    assert!(export(fixture.lake(), "nobody").contains("no enabled account"));
    assert!(export(fixture.folder.path().join("new"), ACCOUNT).contains("several accounts"));
    assert!(export(kept.join("inside"), &other).contains("overlaps"));
    assert!(export("relative".into(), &other).contains("absolute"));
    assert_eq!((fixture.values().len(), files(fixture.folder.path()).len()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tables_follow_a_quarantine_and_its_end() {
    let fixture = Fixture::start(AccountKind::Organisation, &[]).await;
    let holder = &fixture.hub.hub.services;
    let breach = BreachedHub::start(&fixture.hub.hub, holder).await;
    let job = fixture.job();
    update(&job);
    assert_eq!(fixture.values(), FORGED_VALUES);

    breach.quarantine_at(holder);
    update(&job);
    assert_eq!(fixture.values(), GENUINE_VALUES);

    breach.lift_at(holder);
    update(&job);
    assert_eq!(fixture.values(), FORGED_VALUES);
}
