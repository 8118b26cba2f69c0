//! A restored hub without any peer. The scenario `restrictions` covers each command, and what comes back from other hubs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cresset_protocol::ids::HubId;
use cresset_tasks::block_in_place;

use super::{event, green, id, is_served, publish, withdraw};
use crate::benign::BenignEntryOptions;
use crate::lifecycle::pull;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::state::journal;
use crate::state::journal::horizon::{load_horizon, record_horizon};
use crate::state::orders::OperatorDecision;
use crate::tables::{Location, Restore, Table};
use crate::withdrawal::Class;

fn guard(hub: &HubServices, value: &str) {
    let terms = BenignEntryOptions { by: "a test".to_owned(), reason: "a resolver".to_owned(), lifetime_s: None };
    hub.publisher.benign().mark_benign_or_allowed(&[value.to_owned()], false, &terms).unwrap();
}

fn guarded(hub: &TestHub) -> Vec<String> {
    hub.services.publisher.benign().entries_in_force().into_iter().map(|entry| entry.value).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_that_no_peer_has_seen_is_applied_and_logged_again() {
    let hub = TestHub::start(|_| ()).await;
    for number in 1..=3 {
        green(&hub, number, 1).await;
    }
    hub.back_up();
    withdraw(&hub.services, 1, Class::LegalOrder);
    publish(&hub, event(2, 5, "tlp:amber+strict", "tlp:amber+strict"), None).await;
    block_in_place(|| hub.services.withdrawals.withdraw_overshared_in_next_page()).unwrap();

    let hub = hub.restore(|_| ()).await;
    assert_eq!([1, 2, 3].map(|number| is_served(&hub.services, number)), [false, false, true]);
    let HubServices { log, withdrawals, .. } = &hub.services;
    log.writer.override_gate();
    let registered = async {
        while withdrawals.list_records().unwrap().len() < 2 {
            withdrawals.arrived.notify_one();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), registered).await.unwrap();
    assert_eq!(withdrawals.find_record(&id(1)).unwrap().unwrap().reason, "a mistake");
    let entries = log.store.logs.entries(&log.id, 0..u64::MAX).unwrap();
    for class in [Class::LegalOrder, Class::SourceProtection] {
        assert_eq!(entries.iter().filter(|entry| entry.leaf.flags.withdraw == Some(class)).count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_backup_replaces_a_damaged_journal_and_keeps_deletions() {
    let hub = TestHub::start(|_| ()).await;
    green(&hub, 1, 1).await;
    hub.services.withdrawals.place_hold(id(1), "a court order").unwrap();
    hub.back_up();
    guard(&hub.services, "resolver.example");
    hub.services.withdrawals.release_hold(&id(1)).unwrap();
    let backups = tempfile::tempdir().unwrap();
    journal::back_up(&hub.config.fence_dir(), backups.path(), hub.services.log.now()).unwrap();

    let data_dir = hub.config.data_dir.clone();
    let hub = hub
        .restore(|fence_dir| {
            assert!(journal::is_journal_current_and_intact(fence_dir));
            for path in fs::read_dir(fence_dir.join("journal")).unwrap().map(|entry| entry.unwrap().path()) {
                assert!(!String::from_utf8_lossy(&fs::read(&path).unwrap()).contains("resolver"));
                fs::write(path, [0xff; 64]).unwrap();
            }
            assert!(!journal::is_journal_current_and_intact(fence_dir));
            journal::merge_from_backup(backups.path(), fence_dir, &data_dir).unwrap();
        })
        .await;
    assert_eq!(guarded(&hub), ["resolver.example"]);
    assert_eq!(hub.services.withdrawals.list_legal_holds().unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outdated_journal_of_a_former_writer_takes_nothing_back_and_catches_up() {
    let hub = TestHub::start(|_| ()).await;
    let fence_dir = hub.config.fence_dir();
    let former = tempfile::tempdir().unwrap();
    hub.back_up();
    guard(&hub.services, "a.example");
    journal::back_up(&fence_dir, former.path(), hub.services.log.now()).unwrap();
    guard(&hub.services, "b.example");
    let hub = hub
        .restart_after(|| {
            fs::remove_dir_all(fence_dir.join("journal")).unwrap();
            fs::rename(former.path().join("journal"), fence_dir.join("journal")).unwrap();
        })
        .await;
    assert_eq!(guarded(&hub), ["a.example", "b.example"]);
    assert_eq!(guarded(&hub.restore(|_| ()).await), ["a.example", "b.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_without_its_release_names_the_holders_of_its_key() {
    let hub = TestHub::start(|_| ()).await;
    publish(&hub, event(1, 1, "tlp:green", "tlp:amber"), Some("EE")).await;
    let catalog = &hub.services.catalog;
    let mut record = catalog.current_version(&id(1)).unwrap().live().unwrap();
    let views = catalog.load_views_of_copy(&record).unwrap();
    let release = record.object;
    record.object.index = views[1].leaf.index;
    record.header = views[1].envelope;

    catalog.store.logs.erase_opening(&release.log, release.index).unwrap();
    let known = catalog.load_views_of_copies(&[record]).unwrap();
    assert_eq!((known.len(), &known[0].hubs, known[0].is_release_lost), (1, &views[1].hubs, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_journal_covers_every_table_that_is_declared_as_journaled() {
    // The hub reads its other tables at the start, and would refuse the probes.
    let is_probed = |table: &&Table| {
        matches!(table, Table::BenignEntries | Table::BenignLists)
            || matches!(table.declaration().location, Location::Feature(_))
    };
    let journaled = Table::ALL.iter().filter(|table| table.declaration().restore == Restore::Journaled);
    let tables = Vec::from_iter(journaled.filter(is_probed));
    let hub = TestHub::start(|_| ()).await;
    hub.back_up();
    tables.iter().for_each(|table| table.open(&hub.services.store).set("probe", b"later").unwrap());
    let hub = hub.restore(|_| ()).await;
    for table in tables {
        assert!(table.open(&hub.services.store).contains("probe").unwrap(), "{table:?}");
    }
}

/// Backs up the database, and the journal into a new directory that the hub then knows.
fn back_up_with_journal(hub: &TestHub) -> tempfile::TempDir {
    let backups = tempfile::tempdir().unwrap();
    Table::AttachmentBackups.open(&hub.services.store).set(backups.path().display(), &[1]).unwrap();
    hub.back_up();
    journal::back_up(&hub.config.fence_dir(), backups.path(), hub.services.log.now()).unwrap();
    backups
}

/// Loses the fence directory and the operators' orders too, and restores the journal as `cresset hub restore` does.
async fn restore_from(hub: TestHub, backups: &Path) -> TestHub {
    let data_dir = hub.config.data_dir.clone();
    hub.restore(|fence_dir| {
        fs::remove_dir_all(fence_dir).unwrap();
        drop(fs::remove_file(data_dir.join("roster/brake.cbor")));
        journal::merge_from_backup(backups, fence_dir, &data_dir).unwrap();
        record_horizon(fence_dir, Some(backups)).unwrap();
    })
    .await
}

fn waits_for_operator(hub: &TestHub) -> bool {
    let log = &hub.services.log;
    assert_eq!(log.check_release_allowed().is_err(), log.membership.snapshot().is_restore_unconfirmed);
    log.check_release_allowed().is_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_after_the_last_backup_survive_the_loss_of_the_fence_directory() {
    let hub = TestHub::start(|_| ()).await;
    let backups = back_up_with_journal(&hub);
    let log = &hub.services.log;
    let order = OperatorDecision { uid: 1, at: log.now(), reason: "a test".to_owned() };
    log.membership.update_restrictions(log.now(), |orders| orders.block(HubId([7; 16]), order)).unwrap();
    guard(&hub.services, "resolver.example");
    hub.services.publisher.suppressions().suppress_value("Kim Sample", true).unwrap();

    let hub = restore_from(hub, backups.path()).await;
    assert_eq!(hub.services.log.data_dir.load_operator_restrictions().unwrap().blocked.len(), 1);
    assert_eq!(guarded(&hub), ["resolver.example"]);
    assert!(hub.services.publisher.suppressions().allow_value("Kim Sample").unwrap());
    assert!(!waits_for_operator(&hub));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restore_from_a_copy_the_hub_waits_for_an_operator_even_across_a_restart() {
    let hub = TestHub::start(|_| ()).await;
    let backups = back_up_with_journal(&hub);

    // The copy takes the place of the original, as it does on a new machine.
    let journal = backups.path().join("journal");
    let copy = backups.path().join("copy");
    fs::create_dir(&copy).unwrap();
    for entry in fs::read_dir(&journal).unwrap().map(Result::unwrap) {
        fs::copy(entry.path(), copy.join(entry.file_name())).unwrap();
    }
    fs::remove_dir_all(&journal).unwrap();
    guard(&hub.services, "resolver.example");
    fs::rename(&copy, &journal).unwrap();

    let hub = restore_from(hub, backups.path()).await;
    assert!(waits_for_operator(&hub));
    assert!(waits_for_operator(&hub.restart_after(|| ()).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_missed_a_change_is_not_current_until_it_has_caught_up() {
    let hub = TestHub::start(|_| ()).await;
    let backups = back_up_with_journal(&hub);
    let is_current = || record_horizon(tempfile::tempdir().unwrap().path(), Some(backups.path())).unwrap();
    assert!(is_current());

    // A directory in the place of the temporary file makes the write fail.
    let obstacle = backups.path().join("journal/roster-brake.cbor.new");
    fs::create_dir(&obstacle).unwrap();
    let log = &hub.services.log;
    log.membership.update_restrictions(log.now(), |_| ()).unwrap();
    assert!(!is_current());

    fs::remove_dir(&obstacle).unwrap();
    guard(&hub.services, "resolver.example");
    assert!(!is_current());

    let _hub = hub.restart().await;
    assert!(is_current() && backups.path().join("journal/roster-brake.cbor.entry").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_was_moved_away_during_a_change_makes_the_restored_hub_wait() {
    let hub = TestHub::start(|_| ()).await;
    let backups = back_up_with_journal(&hub);
    let away = backups.path().with_extension("away");
    fs::rename(backups.path(), &away).unwrap();
    guard(&hub.services, "resolver.example");

    let data_dir = hub.config.data_dir.clone();
    let hub = hub
        .restore(|fence_dir| {
            fs::rename(&away, backups.path()).unwrap();
            fs::remove_dir_all(fence_dir).unwrap();
            journal::merge_from_backup(backups.path(), fence_dir, &data_dir).unwrap();
            assert!(!record_horizon(fence_dir, Some(backups.path())).unwrap());
        })
        .await;
    assert!(waits_for_operator(&hub));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_went_on_after_the_backup_disk_was_unplugged_makes_the_hub_wait() {
    let hub = TestHub::start(|_| ()).await;
    let log = &hub.services.log;
    let fence_dir = hub.config.fence_dir();
    let backups = tempfile::tempdir().unwrap();
    journal::back_up(&fence_dir, backups.path(), log.now()).unwrap();

    let compare_with_log = || {
        journal::mark_outdated(&fence_dir).unwrap();
        assert!(record_horizon(&fence_dir, Some(backups.path())).unwrap());
        pull::stop_if_log_is_newer(log);
    };
    green(&hub, 1, 1).await;
    compare_with_log();
    assert!(!waits_for_operator(&hub));

    hub.pass(300);
    green(&hub, 2, 1).await;
    compare_with_log();
    assert!(waits_for_operator(&hub));
    assert_eq!(load_horizon(&fence_dir), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_console_session_outlasts_a_restart_but_not_a_restore() {
    let hub = TestHub::start(|_| ()).await;
    let session = Table::ConsoleSessions.key("session/1");
    hub.services.log.store.cursors.set_cursor(&session, b"{}").unwrap();
    let hub = hub.restart().await;
    assert!(hub.services.log.store.cursors.cursor(&session).unwrap().is_some());

    hub.back_up();
    guard(&hub.services, "resolver.example");
    let hub = hub.restore(|_| ()).await;
    assert_eq!(hub.services.log.store.cursors.cursor(&session).unwrap(), None);
}
