//! Withdrawal, destruction and backups.

use cresset_hub::startup::breach_fixture::{impose_quarantine, lift_quarantine};
use futures::StreamExt;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_downloads_and_destruction_deletes_every_file() {
    let pair = Pair::start().await;
    let backups = tempfile::tempdir().unwrap();
    let origin = pair.origin();
    let receiver = pair.receiver(&config());
    let id = origin.add(new_upload(5 * MIB)).await;
    receiver.get(&id).await;
    assert_eq!(
        backup::back_up_and_prune(&pair.at.services.store, origin.directory(), backups.path()).unwrap().files,
        1
    );
    assert_eq!(
        backup::back_up_and_prune(pair.ee.log.store(), receiver.directory(), backups.path()).unwrap().new_bytes,
        0
    );
    let backed_up = FileStage::Own.path(&backups.path().join("attachments"), &id);
    let files = [origin.path(FileStage::Own, &id), receiver.path(FileStage::Copy, &id), backed_up];
    let mut download = receiver.open(&receiver.reader(), &id).unwrap().stream_plaintext(0..u64::MAX);
    download.next().await.unwrap().unwrap();

    withdraw(&pair.at.services, id);
    until("the withdrawal arrives", || receiver.state(&id).is_none()).await;
    assert_eq!(kind_of(download.try_collect::<Vec<Bytes>>().await), Some(ErrorKind::NotFound));
    assert_eq!(origin.state(&id), None);
    assert!(files.iter().all(|file| file.exists()), "a legal hold may still be placed");

    destroy(&pair.ee, &id);
    destroy(&pair.at.services, &id);
    until("the files are deleted", || !files.iter().any(|file| file.exists())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_file_returns_only_as_a_correction() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let uuid = side.add(new_upload(5)).await;
    let order = LocalWithdrawalRequest {
        uuid,
        class: Class::SourceProtection,
        reason: "shows a site".into(),
        by: "a test".into(),
    };
    hub.services.withdrawals.withdraw(&order).unwrap();

    let uploads = side.uploads();
    let id = uploads.begin_or_resume(OPERATOR, new_upload(5)).await.unwrap().id;
    uploads.append(OPERATOR, &id, 0, body(&content(5))).await.unwrap();
    let refusal = uploads.publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions::default()).await.err().unwrap();
    assert!(refusal.message.contains("withdrawn"), "{}", refusal.message);

    let mut corrected = new_upload(5);
    corrected.description.title = "A cable from above".into();
    let id = side.add(corrected).await;
    assert_eq!(side.state(&id), Some(ContentAvailability::Here));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_a_fetch() {
    let pair = Pair::start().await;
    let id = Side::of(&pair.at).add(new_upload(5)).await;
    let receiver = pair.receiver(&config());
    receiver.until_known(&id).await;
    receiver.start_or_resume_fetch(&receiver.reader(), &id).unwrap();
    assert!(receiver.path(FileStage::Partial, &id).exists());
    withdraw(&pair.at.services, id);
    until("the fetch ends", || {
        !receiver.path(FileStage::Partial, &id).exists() && receiver.collect_metrics().fetching == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_brings_missing_content_back_and_destroyed_content_does_not_stay() {
    let hub = TestHub::start(|_| ()).await;
    let backups = tempfile::tempdir().unwrap();
    let side = Side::of(&hub);
    let store = &hub.services.store;
    let kept = side.add(new_upload(5)).await;
    let doomed = side.add(new_upload(6)).await;
    let back_up = || backup::back_up_and_prune(store, side.directory(), backups.path()).unwrap();
    let first = back_up();
    assert_eq!((first.files, first.new_bytes, back_up().new_bytes), (2, first.bytes, 0));

    std::fs::remove_file(side.path(FileStage::Own, &kept)).unwrap();
    assert_eq!(
        (side.state(&kept), side.find_damaged_own_attachments().unwrap()),
        (Some(ContentAvailability::Missing), vec![(kept, ContentDamage::Missing)])
    );
    assert_eq!((side.missing_file_count(), back_up().files), (1, 2));
    backup::restore(backups.path(), side.directory()).unwrap();
    assert_eq!(side.read(&kept, 0..5).await.unwrap(), content(5));

    // No follower runs, as when the hub stops right after the destruction.
    withdraw(&hub.services, doomed);
    destroy(&hub.services, &doomed);
    assert_eq!(back_up().files, 1);
    side.upkeep.run_maintenance_round(true).unwrap();
    assert_eq!(cresset_test_support::files_under(side.directory()), [side.path(FileStage::Own, &kept)]);
    assert_eq!(side.missing_file_count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_and_missing_content_in_a_backup_is_found_and_destroyed_content_is_not_missed() {
    let hub = TestHub::start(|_| ()).await;
    let backups = tempfile::tempdir().unwrap();
    let side = Side::of(&hub);
    let id = side.add(new_upload(5)).await;
    let back_up = || backup::back_up_and_prune(&hub.services.store, side.directory(), backups.path()).unwrap();
    let faults = || backup::find_damaged_copies(backups.path()).unwrap().concat();
    back_up();
    assert_eq!(faults(), "");

    let copy = FileStage::Own.path(&backups.path().join("attachments"), &id);
    let mut bytes = std::fs::read(&copy).unwrap();
    std::fs::remove_file(&copy).unwrap();
    assert!(faults().contains("is missing"), "{}", faults());
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&copy, bytes).unwrap();
    assert!(faults().contains("is damaged"), "{}", faults());

    withdraw(&hub.services, id);
    destroy(&hub.services, &id);
    back_up();
    assert_eq!(faults(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_was_remembered_before_its_content_is_erased_too() {
    let hub = TestHub::start(|_| ()).await;
    let backups = tempfile::tempdir().unwrap();
    let side = Side::of(&hub);
    backup::register_directory(&hub.services.store, backups.path()).unwrap();
    // As after a restore: a later backup has added the file, which this store does not know.
    let id = side.add(new_upload(5)).await;
    let folder = backups.path().join("attachments");
    std::fs::create_dir(&folder).unwrap();
    std::fs::copy(side.path(FileStage::Own, &id), FileStage::Own.path(&folder, &id)).unwrap();
    withdraw(&hub.services, id);
    destroy(&hub.services, &id);
    side.upkeep.run_maintenance_round(true).unwrap();
    assert!(cresset_test_support::files_under(backups.path()).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_content_of_a_cancelled_hold_leaves_the_backups() {
    let hub = TestHub::start(|_| ()).await;
    let backups = tempfile::tempdir().unwrap();
    let side = Side::of(&hub);
    let mut new = new_upload(5);
    let publisher = &hub.services.publisher;
    new.query.hold_s = Some(3_600);
    let id = side.add(new).await;
    assert_eq!(backup::back_up_and_prune(&hub.services.store, side.directory(), backups.path()).unwrap().files, 1);
    publisher.reject_waiting(&[publisher.review().list_unsent().unwrap()[0].0]).unwrap();
    let files = [side.path(FileStage::Own, &id), FileStage::Own.path(&backups.path().join("attachments"), &id)];
    side.upkeep.run_maintenance_round(true).unwrap();
    assert!(files.iter().all(|file| file.exists()));
    hub.pass(7 * 86_400);
    side.upkeep.run_maintenance_round(true).unwrap();
    assert!(!files.iter().any(|file| file.exists()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantine_ends_downloads_and_deletes_nothing() {
    let pair = Pair::start().await;
    let origin = pair.origin();
    let receiver = pair.receiver(&config());
    let since = pair.ee.log.now();
    let id = origin.add(new_upload(5)).await;
    receiver.get(&id).await;

    let breached = pair.at.services.log.me;
    impose_quarantine(&pair.ee, &breached, since);
    assert_eq!(receiver.state(&id), None);
    assert_eq!(kind_of(receiver.read(&id, 0..5).await), Some(ErrorKind::NotFound));

    lift_quarantine(&pair.ee, &breached);
    assert_eq!(receiver.read(&id, 0..5).await.unwrap(), content(5));
}
