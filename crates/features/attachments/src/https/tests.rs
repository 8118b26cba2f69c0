use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use cresset_gateway::accounts::{AccountAdmin, AccountKind, AccountRequest};
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_protocol::ids::ObjectUuid;
use data_encoding::BASE64;
use serde_json::json;

use super::AttachmentRoutes;
use crate::{AttachmentService, AttachmentsConfig};

const UPLOADS: &str = "/attachments/uploads";
const TUS: (&str, &str) = ("tus-resumable", "1.0.0");
const PART: (&str, &str) = ("content-type", "application/offset+octet-stream");
const ALERT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";

/// A hub with an account that publishes.
struct Bench {
    hub: TestGateway,
    key: String,
}

impl Bench {
    async fn start() -> Self {
        let mut hub = TestGateway::start().await;
        let config = AttachmentsConfig { free_bytes_min: 0, ..AttachmentsConfig::default() };
        let attachments = Arc::new(AttachmentService::new(&hub.hub.services, &config, &hub.data_dir()));
        let routes = AttachmentRoutes::new(&hub.context, attachments);
        hub.mount(Arc::new(routes));
        Self {
            key: hub.account(AccountKind::Organisation, &[TestPermission::Publishes, TestPermission::NeedToKnow]),
            hub,
        }
    }

    async fn call(&self, key: &str, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> TestResponse {
        let request = Request::builder().method(method).uri(target).header("authorization", key);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.hub.send(request.body(Body::from(body.to_vec())).unwrap()).await
    }

    async fn create(&self, key: &str, size: u64, pairs: &[(&str, &str)]) -> TestResponse {
        let pairs = [&[("filename", "cable 2.html"), ("kind", "imagery"), ("to", "EE")][..], pairs].concat();
        let pairs = pairs.iter().map(|(key, value)| format!("{key} {}", BASE64.encode(value.as_bytes())));
        let metadata = Vec::from_iter(pairs).join(",");
        let size = size.to_string();
        self.call(key, "POST", UPLOADS, &[TUS, ("upload-length", &size), ("upload-metadata", &metadata)], b"").await
    }

    async fn patch(&self, location: &str, offset: usize, body: &[u8]) -> TestResponse {
        self.call(&self.key, "PATCH", location, &[TUS, PART, ("upload-offset", &offset.to_string())], body).await
    }

    /// Returns the path of the attachment.
    async fn upload(&self, content: &[u8], label: &str) -> String {
        let created = self.create(&self.key, content.len() as u64, &[("label", label), ("about", ALERT)]).await;
        let done = self.patch(created.header("location"), 0, content).await;
        assert_eq!(done.status, 204, "{done:?}");
        created.header("location").replace("/uploads", "")
    }

    fn logged(&self, action: &str) -> usize {
        let records = self.hub.context.access.read_access_log(0, 100).unwrap();
        records.into_iter().filter_map(|(_, record)| record).filter(|record| record.action == action).count()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_resumed_by_its_account_alone_and_published_by_its_last_byte() {
    let bench = Bench::start().await;
    let created = bench.create(&bench.key, 10, &[("label", "amber"), ("recorded", "2026-03-01T12:00:00Z")]).await;
    assert_eq!(created.status, 201, "{created:?}");
    assert!(created.header("upload-expires").ends_with(" GMT"));
    let location = created.header("location");
    let key = bench.key.as_str();
    assert_eq!(bench.patch(location, 0, b"0123").await.header("upload-offset"), "4");

    let stale = bench.patch(location, 0, b"0123").await;
    assert_eq!((stale.status.as_u16(), stale.header("upload-offset"), stale.header(TUS.0)), (409, "4", TUS.1));
    assert_eq!(bench.patch(location, 4, b"4567890").await.status, 413);
    assert_eq!(bench.call(key, "PATCH", location, &[TUS, ("upload-offset", "4")], b"4").await.status, 415);
    assert_eq!(bench.call(key, "PATCH", location, &[PART, ("upload-offset", "4")], b"4").await.status, 412);
    let colleague = bench.hub.account(AccountKind::Organisation, &[TestPermission::Publishes]);
    for method in ["HEAD", "DELETE"] {
        assert_eq!(bench.call(&colleague, method, location, &[TUS], b"").await.status, 404);
    }
    assert_eq!(bench.call(key, "HEAD", location, &[TUS], b"").await.header("upload-offset"), "4");
    assert_eq!(bench.hub.get(key, "/attachments").await.json(), json!([]));

    let tunnelled = [TUS, PART, ("upload-offset", "4"), ("x-http-method-override", "PATCH")];
    assert_eq!(bench.call(key, "POST", location, &tunnelled, b"456789").await.header("upload-offset"), "10");
    let outcome = bench.hub.get(key, location).await.json();
    assert_eq!((&outcome["state"], &outcome["recipients"]), (&json!("published"), &json!(["EE"])));
    assert_eq!(bench.logged("published"), 1);
    let listed = bench.hub.get(key, "/attachments").await.json();
    assert_eq!((&listed[0]["state"], &listed[0]["recorded_at"]), (&json!("here"), &json!(1_772_366_400)));
    assert!(listed[0].get("key").is_none(), "{listed}");
    assert_eq!(bench.hub.get(key, &format!("{}/content", location.replace("/uploads", ""))).await.text(), "0123456789");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_key_cannot_ask_for_the_offset_of_its_accounts_upload() {
    let bench = Bench::start().await;
    let context = &bench.hub.context;
    let account = context.accounts.snapshot().all().find(|account| account.publishes).unwrap().id.to_string();
    let request = AccountRequest::Key { account, days: 1, at_once: false, read_only: true };
    let admin = AccountAdmin::new(context.accounts.clone(), context.hub.clone());
    let read_only = admin.apply_and_log_account_change(1_001, request).unwrap().key.unwrap();
    let created = bench.create(&bench.key, 2, &[("label", "amber")]).await;
    let location = created.header("location");
    for method in ["HEAD", "GET"] {
        assert_eq!(bench.call(&read_only, method, location, &[TUS], b"").await.status, 403);
        assert_eq!(bench.call(&bench.key, method, location, &[TUS], b"").await.status, 200);
    }
    assert_eq!(bench.hub.get(&read_only, "/attachments").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_is_repeated_as_it_was_sent_until_the_manifest_has_it() {
    let bench = Bench::start().await;
    let sent = "label Z3JlZW4, kind b3RoZXI=,filename w7w=,relativePath";
    let key = bench.key.as_str();
    let created =
        bench.call(key, "POST", UPLOADS, &[TUS, ("upload-length", "2"), ("upload-metadata", sent)], b"").await;
    assert_eq!(created.status, 201, "{created:?}");
    let location = created.header("location");
    bench.patch(location, 0, b"a").await;
    assert_eq!(bench.call(key, "HEAD", location, &[TUS], b"").await.header("upload-metadata"), sent);
    bench.patch(location, 1, b"b").await;
    let finished = bench.call(key, "HEAD", location, &[TUS], b"").await;
    assert_eq!((finished.header("upload-offset"), finished.headers.get("upload-metadata")), ("2", None));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_refused_before_its_first_byte_or_terminated() {
    let bench = Bench::start().await;
    let amber = ("label", "amber");
    let key = bench.key.as_str();
    for rights in [&[TestPermission::Contributes][..], &[TestPermission::Publishes, TestPermission::ReadOnly]] {
        let other = bench.hub.account(AccountKind::Organisation, rights);
        assert_eq!(bench.create(&other, 1, &[amber]).await.status, 403);
    }
    assert_eq!(bench.create(key, (64 << 30) + 1, &[amber]).await.status, 413);
    assert!(bench.create(key, 0, &[amber]).await.text().contains("empty"));
    assert!(bench.create(key, 1, &[]).await.text().contains("needs `label`"));
    assert!(bench.create(key, 1, &[amber, ("onlyy", "")]).await.text().contains("unknown key `onlyy`"));
    assert!(bench.call(key, "OPTIONS", UPLOADS, &[], b"").await.header("tus-extension").contains("termination"));

    let created = bench.create(key, 1, &[amber]).await;
    assert_eq!(bench.call(key, "DELETE", created.header("location"), &[TUS], b"").await.status, 204);
    assert_eq!(bench.patch(created.header("location"), 0, b"a").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn content_is_a_download_with_ranges_and_is_never_compressed() {
    let bench = Bench::start().await;
    let content = b"<p>a page</p>".repeat(100_000);
    let target = format!("{}/content", bench.upload(&content, "amber").await);
    let size = content.len();
    let key = bench.key.as_str();
    let whole = bench.call(key, "GET", &target, &[("accept-encoding", "gzip")], b"").await;
    assert!(whole.body == content && !whole.headers.contains_key("content-encoding"));
    assert_eq!(whole.header("content-type"), "application/octet-stream");
    assert_eq!(whole.header("content-disposition"), "attachment; filename=\"TLP-AMBER_file.bin\"");

    // Across the end of the first chunk.
    let range = ("range", "bytes=1048570-1048580");
    let part = bench.call(key, "GET", &target, &[range, ("if-range", whole.header("etag"))], b"").await;
    assert_eq!((part.status.as_u16(), &part.body[..]), (206, &content[1_048_570..1_048_581]));
    assert_eq!(part.header("content-range"), format!("bytes 1048570-1048580/{size}"));
    let changed = bench.call(key, "GET", &target, &[range, ("if-range", "\"another\"")], b"").await;
    assert_eq!((changed.status.as_u16(), changed.body.len()), (200, size));
    let beyond = bench.call(key, "GET", &target, &[("range", &format!("bytes={size}-"))], b"").await;
    assert_eq!((beyond.status.as_u16(), beyond.header("content-range")), (416, format!("bytes */{size}").as_str()));
    let head = bench.call(key, "HEAD", &target, &[], b"").await;
    assert_eq!((head.header("content-length"), head.body.len()), (size.to_string().as_str(), 0));
    assert_eq!(bench.logged("downloaded"), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_and_withdrawn_attachments_are_like_absent_ones() {
    let bench = Bench::start().await;
    let green = bench.upload(b"green", "green").await;
    let red = bench.upload(b"red", "red").await;
    let cleared = bench.hub.account(AccountKind::Person, &[TestPermission::Cleared]);
    let key = bench.key.as_str();
    assert_eq!(bench.hub.get(&cleared, &format!("{red}/content")).await.text(), "red");
    let about = format!("/attachments?about={ALERT}");
    assert_eq!(bench.hub.get(key, &about).await.json(), json!([bench.hub.get(key, &green).await.json()]));

    let uuid = ObjectUuid::parse_hyphenated(green.rsplit('/').next().unwrap()).unwrap();
    let order =
        LocalWithdrawalRequest { uuid, class: Class::PersonalData, reason: "shows a crew".into(), by: "a test".into() };
    bench.hub.context.withdrawals.withdraw(&order).unwrap();
    assert_eq!(bench.hub.get(key, &about).await.json(), json!([]));
    let absent = bench.hub.get(key, &format!("/attachments/{ALERT}")).await.json();
    for target in [format!("{red}/content"), format!("{green}/content"), red, green] {
        let reply = bench.hub.get(key, &target).await;
        assert_eq!((reply.status.as_u16(), &reply.json()["message"]), (404, &absent["message"]), "{target}");
    }
}
