//! Reservation and eviction.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_least_recently_used_copy_makes_room_unless_it_is_held() {
    let pair = Pair::start().await;
    let origin = pair.origin();
    let receiver = pair.receiver(&AttachmentsConfig { bytes_max: 2_500, ..config() });
    let mut ids = Vec::new();
    for bytes in [1_000, 1_001, 1_002, 2_000] {
        ids.push(origin.add(new_upload(bytes)).await);
    }
    let here = || Vec::from_iter(ids.iter().map(|id| receiver.path(FileStage::Copy, id).exists()));
    receiver.get(&ids[0]).await;
    receiver.get(&ids[1]).await;
    receiver.read(&ids[0], 0..1).await.unwrap();
    receiver.get(&ids[2]).await;
    assert_eq!(here(), [true, false, true, false]);

    pair.ee.withdrawals.place_hold(ids[0], "an order").unwrap();
    receiver.until_known(&ids[3]).await;
    assert_eq!(kind_of(receiver.start_or_resume_fetch(&receiver.reader(), &ids[3])), Some(ErrorKind::DiskFull));
    assert_eq!(kind_of(receiver.drop_copy(&receiver.reader(), &ids[0])), Some(ErrorKind::Invalid));
    assert_eq!(here(), [true, false, true, false], "a refusal evicts nothing");
    receiver.get(&ids[1]).await;
    assert_eq!(here(), [true, true, false, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn own_content_is_never_evicted_and_a_full_disk_only_pauses() {
    let hub = TestHub::start(|_| ()).await;
    let side = |config: AttachmentsConfig| Side::new(&hub.services, &config, &hub.config.data_dir);
    let small = side(AttachmentsConfig { bytes_max: 2_500, ..config() });
    let own = small.add(new_upload(1_000)).await;
    let upload = small.uploads().begin_or_resume(OPERATOR, new_upload(1_000)).await;
    assert_eq!(kind_of(small.uploads().begin_or_resume(OPERATOR, new_upload(1_000)).await), Some(ErrorKind::DiskFull));

    let full = side(AttachmentsConfig { free_bytes_min: u64::MAX, ..config() });
    let id = upload.unwrap().id;
    assert_eq!(kind_of(full.uploads().begin_or_resume(OPERATOR, new_upload(1)).await), Some(ErrorKind::DiskFull));
    let appended = full.uploads().append(OPERATOR, &id, 0, body(b"ab")).await;
    assert_eq!(kind_of(appended.map_err(ServiceError::from)), Some(ErrorKind::DiskFull));
    full.upkeep.run_maintenance_round(true).unwrap();
    assert_eq!(full.state(&own), Some(ContentAvailability::Here));
    assert_eq!(side(config()).uploads().append(OPERATOR, &id, 0, body(b"ab")).await.unwrap().offset, 2);
}
