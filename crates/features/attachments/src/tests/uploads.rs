//! Tests uploads and the publication of their manifests.

use aws_lc_rs::digest::{SHA256, digest};
use cresset_hub::access::{OutputTarget, Query, SearchTerm};
use cresset_hub::subject::{RemainderAction, SubjectFindRequest};
use cresset_interop::attachment::{ATTACHMENT_MEDIA_TYPE, ContentKey};
use cresset_interop::observable::SearchValue;
use data_encoding::HEXLOWER;
use futures::StreamExt;

use super::*;

fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, bytes).as_ref())
}

#[tokio::test(flavor = "multi_thread")]
async fn pieces_of_any_size_survive_restarts_and_leave_no_plaintext() {
    let hub = TestHub::start(|_| ()).await;
    let bytes = content(2 * MIB + 10);
    let mut side = Side::of(&hub);
    let id = side.uploads().begin_or_resume(OPERATOR, new_upload(bytes.len())).await.unwrap().id;
    let mut offset = 0;
    for (step, end) in [1, 70_000, MIB - 1, MIB, MIB + 5, 2 * MIB + 3, 2 * MIB + 3, bytes.len()].into_iter().enumerate()
    {
        let upload = side.uploads().append(OPERATOR, &id, offset as u64, body(&bytes[offset..end])).await.unwrap();
        if step % 2 == 1 {
            side = Side::of(&hub);
        }
        assert_eq!(
            (upload.offset, side.uploads().interrupt_append_and_read_status(OPERATOR, &id).await.unwrap()),
            (end as u64, upload)
        );
        for file in cresset_test_support::files_under(side.directory()) {
            assert!(!String::from_utf8_lossy(&std::fs::read(&file).unwrap()).contains(CANARY), "{file:?}");
        }
        offset = end;
    }
    let finish = FinishUploadOptions { sha256: Some(sha256(&bytes)), plan: None };
    let answer = side.uploads().publish_or_queue_manifest(OPERATOR, &id, finish).await.unwrap();
    assert!(answer.objects[0].warnings.iter().any(|warning| warning.contains("not inspected")));
    let side = Side::of(&hub);
    let again = side.uploads().publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions::default()).await.unwrap();
    assert_eq!(again.objects[0].release, answer.objects[0].release);
    assert_eq!(cresset_test_support::files_under(side.directory()), [side.path(FileStage::Own, &id)]);
    for range in [0..bytes.len(), 5..6, MIB - 1..MIB + 1, 2 * MIB..bytes.len(), 7..7] {
        assert!(side.read(&id, range.start as u64..range.end as u64).await.unwrap() == bytes[range]);
    }
    assert_eq!(side.read(&id, bytes.len() as u64 - 2..u64::MAX).await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_crash_has_torn_is_sent_again() {
    let hub = TestHub::start(|_| ()).await;
    let bytes = content(3 * MIB);
    let side = Side::of(&hub);
    let id = side.uploads().begin_or_resume(OPERATOR, new_upload(bytes.len())).await.unwrap().id;
    for range in [0..2 * MIB + 100, 2 * MIB + 100..2 * MIB + 200] {
        side.uploads().append(OPERATOR, &id, range.start as u64, body(&bytes[range])).await.unwrap();
    }
    let offset = async || {
        Side::of(&hub).uploads().interrupt_append_and_read_status(OPERATOR, &id).await.unwrap().offset as usize
    };
    flip(&side.context.directory.tail_path(&id), 1);
    assert_eq!(offset().await, 2 * MIB + 100);

    // As if no chunk had been synced, and the second were only half written.
    let path = side.path(FileStage::Upload, &id);
    File::options().write(true).open(&path).unwrap().write_all_at(&[0; 8], 16).unwrap();
    flip(&path, 1);
    assert_eq!(offset().await, MIB);
    let side = Side::of(&hub);
    side.uploads().append(OPERATOR, &id, MIB as u64, body(&bytes[MIB..])).await.unwrap();
    side.uploads()
        .publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions { sha256: Some(sha256(&bytes)), plan: None })
        .await
        .unwrap();
    assert!(side.find_damaged_own_attachments().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_append_changes_nothing_and_an_interrupted_one_keeps_what_came() {
    let hub = TestHub::start(|_| ()).await;
    let bytes = content(2 * MIB + 1);
    let side = Side::of(&hub);
    let uploads = side.uploads();
    let id = uploads.begin_or_resume(OPERATOR, new_upload(2 * MIB)).await.unwrap().id;
    let broken = futures::stream::iter([Ok(Bytes::copy_from_slice(&bytes[..9])), Err("reset")]);
    assert!(matches!(uploads.append(OPERATOR, &id, 0, broken).await, Err(AppendError::Interrupted(9))));
    assert!(matches!(uploads.append(OPERATOR, &id, 0, body(&bytes[..9])).await, Err(AppendError::Offset(9))));
    assert!(matches!(uploads.append(OPERATOR, &id, 9, body(&bytes[9..])).await, Err(AppendError::TooLong(_))));
    assert_eq!(Side::of(&hub).uploads().interrupt_append_and_read_status(OPERATOR, &id).await.unwrap().offset, 9);
    assert_eq!(
        kind_of(uploads.publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions::default()).await),
        Some(ErrorKind::Invalid)
    );
    assert_eq!(
        kind_of(uploads.interrupt_append_and_read_status(Uploader::Operator(Some(7)), &id).await),
        Some(ErrorKind::NotFound)
    );

    // A reconnecting client takes over the upload from its stalled connection.
    let (sent, is_sent) = tokio::sync::oneshot::channel();
    let stalls = futures::stream::once(async move {
        sent.send(()).unwrap();
        std::future::pending().await
    });
    let stalled = uploads.append(OPERATOR, &id, 9, body(&bytes[9..20]).chain(stalls));
    let (stalled, resumed) = tokio::join!(stalled, async {
        is_sent.await.unwrap();
        uploads.interrupt_append_and_read_status(OPERATOR, &id).await.unwrap()
    });
    assert!(matches!(stalled, Err(AppendError::Interrupted(20))) && resumed.offset == 20);

    uploads.append(OPERATOR, &id, 20, body(&bytes[20..2 * MIB])).await.unwrap();
    let other = FinishUploadOptions { sha256: Some(sha256(b"another file")), plan: None };
    assert_eq!(kind_of(uploads.publish_or_queue_manifest(OPERATOR, &id, other).await), Some(ErrorKind::Integrity));
    assert!(side.state(&id).is_none() && cresset_test_support::files_under(side.directory()).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_uploads_of_accounts_do_not_keep_an_operator_waiting() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let by =
        Uploader::Account { account: AccountId::from_connector_name("a sensor"), organisation: ObjectUuid([1; 16]) };
    for _ in 0..crate::upload::RECEIVING_MAX {
        let uploads = side.uploads().clone();
        let (asked, is_asked) = tokio::sync::oneshot::channel();
        let id = uploads.begin_or_resume(by, new_upload(5)).await.unwrap().id;
        let stalls = futures::stream::once(async move {
            asked.send(()).unwrap();
            std::future::pending::<Result<Bytes, Infallible>>().await
        });
        cresset_tasks::spawn(async move { uploads.append(by, &id, 0, stalls).await });
        is_asked.await.unwrap();
    }
    // The timeout is shorter than the idle limit that would end the stalled uploads.
    let id = tokio::time::timeout(Duration::from_secs(45), side.add(new_upload(5))).await.unwrap();
    assert_eq!(side.state(&id), Some(ContentAvailability::Here));
    side.uploads().stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_released_is_refused_before_any_byte() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let refused = async |words: &str, change: fn(&mut NewUpload)| {
        let mut new = new_upload(5);
        change(&mut new);
        let error = side.uploads().begin_or_resume(OPERATOR, new).await.unwrap_err();
        assert!(error.message.contains(words), "{error} lacks `{words}`");
    };
    refused("needs a label", |new| new.query.label = None).await;
    refused("empty", |new| new.size = 0).await;
    refused("64 GiB", |new| new.size = ATTACHMENT_BYTES_MAX + 1).await;
    refused("without a directory", |new| new.description.name = "../x".into()).await;
    refused("no hub would get the attachment", |new| new.query.to = None).await;
    refused("held for review", |new| new.description.title = "Written by j.doe@mail.example".into()).await;
    refused("no hub would get the key", |new| new.description.title = "source tlp:ex:chr".into()).await;
    refused("no hub would get the attachment", |new| {
        new.description.kind = AttachmentKind::Capture;
        (new.query.label, new.query.to) = (Some("green".into()), None);
    })
    .await;
    assert!(!side.directory().exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_found_by_its_fingerprint_until_it_expires() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let begin = async |fingerprint: &str| {
        let new = NewUpload { fingerprint: Some(fingerprint.into()), ..new_upload(5) };
        side.uploads().begin_or_resume(OPERATOR, new).await.unwrap()
    };
    let id = begin("one").await.id;
    let upload = side.uploads().append(OPERATOR, &id, 0, body(b"ab")).await.unwrap();
    assert_eq!(begin("one").await, upload);
    let other = begin("two").await.id;
    assert_ne!(other, id);
    side.uploads().cancel(OPERATOR, &other).await.unwrap();
    assert!(!side.path(FileStage::Upload, &other).exists());
    hub.pass(86_400);
    assert_eq!(
        kind_of(side.uploads().interrupt_append_and_read_status(OPERATOR, &id).await),
        Some(ErrorKind::NotFound)
    );
    side.upkeep.run_maintenance_round(true).unwrap();
    assert!(cresset_test_support::files_under(side.directory()).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_plan_releases_the_upload() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let mut new = new_upload(2);
    new.query.plan_out = true;
    let id = side.uploads().begin_or_resume(OPERATOR, new).await.unwrap().id;
    side.uploads().append(OPERATOR, &id, 0, body(b"ab")).await.unwrap();
    let file = side.uploads().plan_release(OPERATOR, &id).await.unwrap().plan.unwrap().file;
    assert_eq!(side.state(&id), None);
    let plan = Some(data_encoding::BASE64.decode(file.as_bytes()).unwrap());
    side.uploads().publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions { sha256: None, plan }).await.unwrap();
    assert_eq!(side.read(&id, 0..2).await.unwrap(), b"ab");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_is_found_and_read_without_its_key_and_cannot_be_forged() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let mut new = new_upload(40);
    let about = ObjectUuid([9; 16]);
    new.description.about = Some(about.hyphenated());
    let id = side.add(new).await;
    let _other = side.add(new_upload(41)).await;
    let reader = side.reader();
    assert_eq!(ContentKey::from_view(reader.get(&id).unwrap().unwrap().view()), None);
    assert_eq!(ContentKey::from_view(reader.unredacted_if_author(true).get(&id).unwrap().unwrap().view()), None);
    let assistant =
        side.access.reader(reader.principal().clone(), OutputTarget::ASSISTANT, Arc::downgrade(&side.request));
    assert!(side.open(&assistant, &id).is_err());

    let found = |value: &str| {
        let query = Query { terms: vec![vec![SearchTerm::Value(SearchValue::read(value))]], ..Query::default() };
        reader.list(&query).count()
    };
    assert_eq!((found(&sha256(&content(40))), found("cable2.tif")), (1, 2));
    let listed = |about| side.list(&reader, AttachmentSelection { about, skip: 0, limit: 10 }).unwrap();
    assert_eq!((listed(None).len(), listed(Some(about)).len(), listed(Some(id)).len()), (2, 1, 0));

    let request =
        SubjectFindRequest { value: "j.doe@mail.example".into(), rest: RemainderAction::Withdraw, from: None };
    let unseen = hub.services.subjects.search_for_value(&request).unwrap().unseen;
    assert!(unseen.iter().any(|line| line.contains("not searched") && line.contains(&id.hyphenated())));

    let forged = Manifest { id: ObjectUuid([8; 16]), ..side.load_status(&reader, &id).unwrap().manifest };
    let query = PublishQuery { media_type: Some(ATTACHMENT_MEDIA_TYPE.into()), label: None, ..new_upload(1).query };
    let document = forged.document(&ContentKey([1; 32])).to_string().into_bytes();
    let error = hub.services.publisher.publish(Some(1_001), document, query).await.unwrap_err();
    assert!(error.message.contains("not published from files"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn content_that_restricts_itself_beyond_its_label_is_refused() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let finish = async |bytes: &[u8], label: &str| {
        let mut new = new_upload(bytes.len());
        new.query.label = Some(label.into());
        let id = side.uploads().begin_or_resume(OPERATOR, new).await.unwrap().id;
        side.uploads().append(OPERATOR, &id, 0, body(bytes)).await.unwrap();
        side.uploads().publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions::default()).await
    };

    let minutes = [&content(MIB + 5)[..], b"\nTLP:RED\nMinutes of the call\n"].concat();
    assert_eq!(
        finish(&minutes, "amber").await.unwrap_err().message,
        "the file says TLP:RED, but its label is TLP:AMBER"
    );
    finish(&minutes, "red").await.unwrap();

    let request = b"Minutes of the call. Do not share this document.\n";
    assert!(finish(request, "green").await.unwrap_err().hint.unwrap().contains("--format file"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_document_with_a_person_or_an_unread_part_is_refused() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let finish = async |bytes: &[u8], kind: AttachmentKind| {
        let mut new = new_upload(bytes.len());
        new.description.kind = kind;
        let id = side.uploads().begin_or_resume(OPERATOR, new).await.unwrap().id;
        side.uploads().append(OPERATOR, &id, 0, body(bytes)).await.unwrap();
        side.uploads().publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions::default()).await
    };

    for (bytes, cause) in [
        (&b"The mail went to anna.berger@clinic.example.\n"[..], "has a mailbox"),
        (b"{\\rtf1 The mail went to anna.berger@clinic.example.}", "has a mailbox"),
        (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1\0\0\0\0", "its format cannot be read"),
        (b"7z\xbc\xaf\x27\x1c\0\x04\0\0\0\0", "an archive of a kind that is not opened"),
        (b"PK\x03\x04\x14\0\0\0\x08\0\0\0\0\0", "it is damaged"),
    ] {
        let error = finish(bytes, AttachmentKind::Other).await.unwrap_err();
        assert!(error.message.contains(cause), "{error}");
        finish(bytes, AttachmentKind::Sample).await.unwrap();
    }

    let request = b"Gr\xfc\xdfe. Do not share this document.\n";
    let mut green = new_upload(request.len());
    (green.description.kind, green.query.label) = (AttachmentKind::Sensor, Some("green".into()));
    let id = side.uploads().begin_or_resume(OPERATOR, green).await.unwrap().id;
    side.uploads().append(OPERATOR, &id, 0, body(request)).await.unwrap();
    let refusal = side.uploads().publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions::default()).await;
    assert!(refusal.unwrap_err().message.contains("may restrict sharing"));

    let classified = finish(b"NATO RESTRICTED\nReadings of the buoy\n", AttachmentKind::Sensor).await;
    assert!(classified.unwrap_err().message.contains("classification mark"));

    finish(b"The loader calls 203.0.113.9 every minute.\n", AttachmentKind::Other).await.unwrap();
    finish(b"\0\x01\x02\x03\xff\0\0\x80", AttachmentKind::Other).await.unwrap();
}
