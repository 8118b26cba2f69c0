//! Lost files, failed writes, restarts and restores.

use cresset_federation::{FileNumberRange, file_name};
use cresset_hub::subject::GatewayData;
use cresset_hub::tables::Table;
use cresset_protocol::ids::LeafIndex;

use super::*;
use crate::export::{TransferExporter, check_config};

/// Publishes events, each in a file of its own.
async fn send_each(fixture: &mut Fixture, job: &ExportJob, numbers: &[u8]) -> Vec<Transfer> {
    let mut files = Vec::new();
    for number in numbers {
        fixture.publish(*number, &[GREEN], &[domain(&format!("event-{number}.example"), &[])]).await;
        files.extend(fixture.run(job));
    }
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resend_has_the_state_of_today_and_outlasts_a_restart() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    let job = fixture.job();
    let files = send_each(&mut fixture, &job, &[1, 2, 3]).await;
    assert_eq!(Vec::from_iter(files.iter().map(|file| file.number)), [1, 2, 3]);
    fixture.withdraw(3, Class::Error);
    fixture.run(&job);
    let exports = TransferExporter::new(&fixture.hub.context, fixture.log(), &[fixture.far.config()]);
    for (name, from, cause) in [("north", 0, "1 to 4"), ("north", 5, "1 to 4"), ("south", 1, "no [[transfer_out]]")] {
        assert!(exports.schedule_resend(name, from).unwrap_err().message.contains(cause), "{name} {from}");
    }
    assert_eq!(exports.schedule_resend("north", 2).unwrap().resending_from, Some(2));
    assert_eq!([1, 9].map(|number| exports.recipients(&uuid(number)).unwrap().len()), [1, 0]);

    drop((job, exports));
    let Fixture { hub, far } = fixture;
    // The first file of a resend is enough for a receiver that has had none.
    let mut fixture = Fixture { hub: hub.restart().await, far: SimulatedReceiver { chain: None, ..far } };
    let job = fixture.job();
    let files = fixture.run(&job);
    assert_eq!((objects(&files), withdrawals(&files)), (vec![2], vec![withdrawal(3, Class::Error)]));
    assert_eq!((files[0].number, files[0].fills), (5, Some(FileNumberRange { first: 2, last: 4 })));
    assert_eq!((job.status().resending_from, job.status().last_file), (None, Some(5)));
    assert!(fixture.run(&job).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_directory_is_reported_and_costs_no_number() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    let job = fixture.job();
    let directory = fixture.far.config().directory;
    fixture.run(&job);
    fs::remove_dir(&directory).unwrap();
    fixture.publish(1, &[GREEN], &[domain("one.example", &[])]).await;
    assert!(settle(&job).unwrap_err().to_string().contains(directory.to_str().unwrap()));
    assert_eq!(job.status().target.backlog, 1);
    fs::create_dir(&directory).unwrap();
    let files = fixture.run(&job);
    assert_eq!((objects(&files), files[0].number, files[0].fills), (vec![1], 2, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_fails_after_it_is_logged_is_replaced_under_the_next_number() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    let job = fixture.job();
    fixture.run(&job);
    let obstacle = fixture.far.config().directory.join(file_name(&fixture.log().me, &RECEIVER, 2));
    fs::create_dir(&obstacle).unwrap();
    fixture.publish(1, &[GREEN], &[domain("one.example", &[])]).await;
    fixture.publish(2, &[GREEN], &[domain("two.example", &[])]).await;
    assert!(settle(&job).is_err());
    fs::remove_dir(obstacle).unwrap();
    assert!(fixture.far.paths().is_empty());

    // The hub must assume that the file was delivered.
    fixture.withdraw(2, Class::Error);
    let job = fixture.job();
    let files = fixture.run(&job);
    assert_eq!((objects(&files), withdrawals(&files)), (vec![1], vec![withdrawal(2, Class::Error)]));
    assert_eq!((files[0].number, files[0].fills), (3, Some(FileNumberRange { first: 2, last: 2 })));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_number_is_used_again_after_a_restore() {
    for has_openings in [true, false] {
        let mut fixture = Fixture::start(AccountKind::Organisation).await;
        let job = fixture.job();
        let log = fixture.log().clone();
        send_each(&mut fixture, &job, &[1]).await;
        let rows = fixture.hub.context.storage.open(Table::TransferExports);
        let backup = rows.read_range("", "", usize::MAX).unwrap();
        let files = send_each(&mut fixture, &job, &[2, 3]).await;
        fixture.withdraw(3, Class::Error);
        rows.commit_changes(rows.list_names("").unwrap().into_iter().map(|name| (name, None))).unwrap();
        rows.commit_changes(backup.into_iter().map(|(name, value)| (name, Some(value)))).unwrap();
        let withdrawn = files[1].objects[0].publication_digest();
        let records: Vec<LeafIndex> = files.iter().map(|file| file.objects[0].origin.index).collect();
        if !has_openings {
            for index in records {
                log.store().logs.erase_opening(&log.id, index).unwrap();
            }
        }

        let job = fixture.job();
        let files = fixture.run(&job);
        assert_eq!((files[0].number, files[0].fills), (4, Some(FileNumberRange { first: 2, last: 3 })));
        assert_eq!(objects(&files), [2]);
        // Only the opening shows that the withdrawn object had been sent.
        assert_eq!(withdrawals(&files), Vec::from_iter(has_openings.then(|| withdrawal(3, Class::Error))));
        let blind = Vec::from_iter(files[0].blind_withdrawals.iter().map(|blind| (blind.publication, blind.class.0)));
        assert_eq!(blind, Vec::from_iter((!has_openings).then_some((withdrawn, Class::Error))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_bad_setting_is_named() {
    let fixture = Fixture::start(AccountKind::Organisation).await;
    let good = fixture.far.config();
    let no_key = fixture.far.folder.path().join("no.key");
    fs::write(&no_key, "a key").unwrap();
    assert!(check_config(std::slice::from_ref(&good)).is_ok());
    let other = ExportConfig { name: "other".into(), ..good.clone() };
    for (section, cause) in [
        (ExportConfig { name: "a b".into(), ..good.clone() }, "`name` must"),
        (good.clone(), "has this name"),
        (ExportConfig { account: String::new(), ..other.clone() }, "`other`: `account` is empty"),
        (ExportConfig { key_file: no_key, ..other.clone() }, "not a key file"),
        (ExportConfig { key_file: fixture.far.folder.path().join("absent"), ..other.clone() }, "absent`"),
        (other, "same receiving hub as transfer `north`"),
    ] {
        let error = check_config(&[good.clone(), section]).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
