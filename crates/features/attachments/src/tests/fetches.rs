//! Tests fetching content from another hub.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_its_origin_and_goes_on_after_a_restart() {
    let pair = Pair::start().await;
    let bytes = content(9 * MIB + 7);
    let id = Side::of(&pair.at).add(new_upload(bytes.len())).await;
    let receiver = pair.receiver(&config());
    receiver.until_known(&id).await;
    assert_eq!(receiver.state(&id), Some(ContentAvailability::Absent));
    assert_eq!(kind_of(receiver.read(&id, 0..1).await), Some(ErrorKind::Busy));
    receiver.start_or_resume_fetch(&receiver.reader(), &id).unwrap();
    let waits = || matches!(receiver.state(&id), Some(ContentAvailability::Fetching { bytes: 0, problem: Some(_) }));
    until("the fetch says why it waits", waits).await;
    receiver.stop().await;

    let receiver = pair.receiver(&config());
    let origin = pair.origin();
    until("the content arrives", || receiver.state(&id) == Some(ContentAvailability::Here)).await;
    assert!(receiver.read(&id, 0..u64::MAX).await.unwrap() == bytes);
    assert!(
        origin.collect_metrics().served_bytes > bytes.len() as u64
            && receiver.collect_metrics().copy_bytes > bytes.len() as u64
    );

    // A copy that the disk has damaged gives no plaintext, and can be fetched again.
    flip(&receiver.path(FileStage::Copy, &id), 20);
    assert_eq!(kind_of(receiver.read(&id, 9 * MIB as u64..u64::MAX).await), Some(ErrorKind::Integrity));
    assert_eq!(receiver.state(&id), Some(ContentAvailability::Absent));
    assert_eq!(kind_of(origin.drop_copy(&origin.reader(), &id)), Some(ErrorKind::Invalid));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_chunk_is_fetched_three_more_times_and_the_chunks_before_it_stay() {
    let pair = Pair::start().await;
    let origin = pair.origin();
    let receiver = pair.receiver(&config());
    let id = origin.add(new_upload(3 * MIB)).await;
    flip(&origin.path(FileStage::Own, &id), 20);
    assert_eq!(origin.find_damaged_own_attachments().unwrap(), [(id, ContentDamage::Wrong)]);
    receiver.until_known(&id).await;
    receiver.start_or_resume_fetch(&receiver.reader(), &id).unwrap();
    until("the fetch gives up", || matches!(receiver.state(&id), Some(ContentAvailability::Failed { .. }))).await;
    let Some(ContentAvailability::Failed { bytes, problem }) = receiver.state(&id) else { panic!("it goes on") };
    assert!(problem.message.starts_with("chunk 2 from AT at.hub.example"), "{problem}");
    assert_eq!((bytes, receiver.collect_metrics().bad_chunks), (2 * MIB as u64, 4));

    flip(&origin.path(FileStage::Own, &id), 20);
    let before = receiver.collect_metrics().fetched_bytes;
    receiver.get(&id).await;
    assert_eq!(receiver.collect_metrics().fetched_bytes - before, MIB as u64 + 28);
    assert!(receiver.read(&id, 0..u64::MAX).await.unwrap() == content(3 * MIB));
}

#[tokio::test(flavor = "multi_thread")]
async fn digests_that_do_not_match_the_root_are_refused() {
    let pair = Pair::start().await;
    let origin = pair.origin();
    let receiver = pair.receiver(&config());
    let id = origin.add(new_upload(5)).await;
    // The digest precedes the only chunk, of 33 bytes.
    flip(&origin.path(FileStage::Own, &id), 34);
    receiver.until_known(&id).await;
    receiver.start_or_resume_fetch(&receiver.reader(), &id).unwrap();
    until("the fetch gives up", || matches!(receiver.state(&id), Some(ContentAvailability::Failed { bytes: 0, .. })))
        .await;
    assert_eq!((receiver.collect_metrics().fetched_bytes, receiver.drop_copy(&receiver.reader(), &id)), (0, Ok(true)));
    assert_eq!((receiver.state(&id), receiver.collect_metrics().failed), (Some(ContentAvailability::Absent), 0));
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn red_content_is_prefetched_and_read_only_by_the_cleared() {
        let pair = Pair::start().await;
        // Nothing is delivered directly until a third hub has confirmed who is a member.
        let _third = pair.at.start_peer("LU", Formats::default()).await;
        let origin = pair.origin();
        let receiver = pair.receiver(&AttachmentsConfig { prefetch: vec![AttachmentKind::Imagery], ..config() });
        let mut sample = new_upload(6);
        let mut red = new_upload(5);
        (sample.description.kind, red.query.label) = (AttachmentKind::Sample, Some("red".into()));
        let sample = origin.add(sample).await;
        receiver.until_known(&sample).await;
        let red = origin.add(red).await;
        // Advance the clock, which retries a delivery that arrived before its leaf.
        until("the manifest is delivered", || {
            pair.at.pass(1);
            receiver.state(&red).is_some()
        })
        .await;
        until("the content arrives", || receiver.state(&red) == Some(ContentAvailability::Here)).await;
        assert_eq!(receiver.state(&sample), Some(ContentAvailability::Absent));

        let reads = || receiver.access.read_access_log(0, usize::MAX).unwrap().len();
        let before = reads();
        let uncleared = receiver.reader().without_red_or_authorship();
        assert_eq!(kind_of(receiver.load_status(&uncleared, &red)), Some(ErrorKind::NotFound));
        assert_eq!(kind_of(receiver.open(&uncleared, &red)), Some(ErrorKind::NotFound));
        assert_eq!(kind_of(receiver.drop_copy(&uncleared, &red)), Some(ErrorKind::NotFound));
        assert_eq!(receiver.list(&uncleared, AttachmentSelection { about: None, skip: 0, limit: 9 }).unwrap().len(), 1);
        assert_eq!(receiver.read(&red, 0..5).await.unwrap(), content(5));
        assert_eq!(reads(), before + 1);
    }
}
