//! Tests against a mock S3 bucket with fault injection.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::Query;
use axum::http::{Method, StatusCode, Uri};
use cresset_gateway::outbound::fixture::TestServer;
use cresset_hub::startup::fixture::until_signed;
use parking_lot::Mutex;

use super::*;

#[derive(Default)]
struct Bucket {
    files: BTreeMap<String, Vec<u8>>,
    /// The keys of all writes, in order.
    written: Vec<String>,
    /// Writes beyond this count fail.
    writes_max: Option<usize>,
    /// Whether all other requests also fail once `writes_max` is reached.
    is_lost_when_full: bool,
    versioning: &'static str,
}

impl Bucket {
    fn answer(
        &mut self,
        method: &Method,
        key: &str,
        query: &Row,
        body: &[u8],
    ) -> Result<Vec<u8>, (StatusCode, &'static str)> {
        let is_full = self.writes_max.is_some_and(|max| self.written.len() >= max);
        match (method.as_str(), query.get("prefix")) {
            _ if is_full && (self.is_lost_when_full || method == Method::PUT) => {
                Err((StatusCode::FORBIDDEN, "QuotaExceeded"))
            }
            ("PUT", _) => {
                self.written.push(key.to_owned());
                self.files.insert(key.to_owned(), body.to_vec());
                Ok(Vec::new())
            }
            ("DELETE", _) => Ok(self.files.remove(key).map(|_| Vec::new()).unwrap_or_default()),
            (_, Some(prefix)) => Ok(self.page(prefix, query.get("continuation-token")).into()),
            _ if key.is_empty() => {
                Ok(format!("<VersioningConfiguration>{}</VersioningConfiguration>", self.versioning).into())
            }
            _ => self.files.get(key).cloned().ok_or((StatusCode::NOT_FOUND, "NoSuchKey")),
        }
    }

    /// Two keys a page.
    fn page(&self, prefix: &str, after: Option<&String>) -> String {
        let keys: Vec<_> =
            self.files.keys().filter(|key| key.starts_with(prefix) && Some(*key) > after).take(2).collect();
        let next =
            keys.get(1).map(|key| format!("<NextContinuationToken>{key}</NextContinuationToken>")).unwrap_or_default();
        let contents =
            keys.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect::<Vec<_>>().concat();
        format!(
            "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{contents}{next}</ListBucketResult>"
        )
    }
}

struct Setup {
    fixture: Fixture,
    bucket: Arc<Mutex<Bucket>>,
    server: TestServer,
}

impl Setup {
    async fn start() -> Self {
        let bucket = Arc::new(Mutex::new(Bucket::default()));
        let state = bucket.clone();
        let answer = move |method: Method, uri: Uri, Query(query): Query<Row>, body: Bytes| async move {
            let answer = state.lock().answer(&method, uri.path().strip_prefix("/bucket/").unwrap(), &query, &body);
            answer.map_err(|(status, code)| (status, format!("<Error><Code>{code}</Code></Error>")))
        };
        let server = TestServer::start(Router::new().fallback(answer));
        Self { fixture: Fixture::start(AccountKind::Organisation, &[]).await, bucket, server }
    }

    fn job(&self, content: &str) -> LakeJob {
        let key_file = self.fixture.folder.path().join("key");
        std::fs::write(&key_file, "secret").unwrap();
        self.fixture.job_with(json!({
            "name": "test", "content": content, "account": (content != "log").then_some(ACCOUNT), "prefix": "lake",
            "url": format!("{}/bucket", self.server.url()), "access_key": "id", "key_file": key_file,
            "ca": self.server.egress().ca, "networks": ["127.0.0.0/8"],
        }))
    }

    /// Allows `writes` more writes to succeed.
    fn allow(&self, writes: Option<usize>) {
        let mut bucket = self.bucket.lock();
        bucket.writes_max = writes.map(|writes| bucket.written.len() + writes);
    }

    /// Copies the bucket to [`Fixture::lake`].
    fn download(&self) -> &Fixture {
        let _ = std::fs::remove_dir_all(self.fixture.lake());
        for (key, content) in &self.bucket.lock().files {
            let path = self.fixture.folder.path().join(key);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        &self.fixture
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_versioned_bucket_gets_nothing() {
    let setup = Setup::start().await;
    for status in ["<Status>Enabled</Status>", "<Status>Suspended</Status>"] {
        setup.bucket.lock().versioning = status;
        assert!(matches!(try_update(&setup.job("tables")), Err(LakeError::Versioned)));
    }
    assert!(setup.bucket.lock().written.is_empty());

    setup.bucket.lock().versioning = "";
    setup.fixture.publish(1, 0, &["a.example"]).await;
    update(&setup.job("tables"));
    setup.bucket.lock().versioning = "<Status>Enabled</Status>";
    assert!(matches!(try_update(&setup.job("tables")), Err(LakeError::Versioned)));
    assert!(setup.download().values().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_reaches_a_full_bucket() {
    let setup = Setup::start().await;
    let job = setup.job("tables");
    for number in 1..=4 {
        setup.fixture.publish(number, 0, &many(number)).await;
    }
    update(&job);
    setup.allow(Some(0));
    setup.fixture.withdraw(1);
    assert!(try_update(&job).unwrap_err().to_string().contains("403 QuotaExceeded"));
    let values = setup.download().values().concat();
    assert!(!values.contains("event-1") && values.contains("event-4"));
    setup.allow(None);
    update(&job);
    let mut expected = [many(2), many(3), many(4)].concat();
    expected.sort();
    assert_eq!(setup.download().values(), expected);
}

/// Aborts the update after each write in turn. The added data is then withdrawn, so that the hub matches the old manifest again.
#[tokio::test(flavor = "multi_thread")]
async fn a_crash_after_any_write_leaves_nothing_behind() {
    let setup = Setup::start().await;
    setup.bucket.lock().is_lost_when_full = true;
    setup.fixture.publish(1, 0, &["kept.example"]).await;
    update(&setup.job("tables"));
    for writes in 1..=4 {
        setup.fixture.publish(1 + writes, 0, &["withdrawn.example"]).await;
        setup.allow(Some(writes.into()));
        assert!(try_update(&setup.job("tables")).is_err());
        setup.fixture.withdraw(1 + writes);
        setup.allow(None);
        update(&setup.job("tables"));
        let lake = setup.download();
        assert_eq!((lake.values(), lake.rows("objects").len()), (vec!["kept.example".to_owned()], 1), "{writes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_equals_its_export_and_the_checkpoint_comes_last() {
    let setup = Setup::start().await;
    let job = setup.job("log");
    let log = &setup.fixture.hub.hub.services.log;
    let checkpoint = format!("lake/{}/checkpoint", log.origin);
    setup.fixture.publish(1, 0, &["a.example"]).await;
    setup.allow(Some(1));
    assert!(try_update(&job).is_err() && job.status().target.backlog > 0);
    assert!(!setup.bucket.lock().files.contains_key(&checkpoint));
    setup.allow(None);
    update(&job);

    // Two leaves each, so that a tile becomes full.
    let event = |n| json!({ "Event": { "uuid": uuid(n).hyphenated(), "timestamp": "1780000000", "info": "x", "distribution": "3", "Tag": [{ "name": "tlp:green" }] } });
    setup.fixture.hub.publish(MISP_MEDIA_TYPE, (2..140).map(event).collect::<Value>().to_string()).await;
    until_signed(log).await;
    update(&job);
    assert_eq!(setup.bucket.lock().written.last(), Some(&checkpoint));
    let exported = setup.fixture.folder.path().join("exported");
    let export = log.store().write_tiles(&log.id, &exported).unwrap();
    let files = setup.bucket.lock().files.clone();
    assert!(export.size.0 > 256);
    assert_eq!(files.len() as u64, export.written + 1, "{:?}", files.keys());
    for (key, content) in files {
        assert_eq!(
            std::fs::read(exported.join(key.strip_prefix(checkpoint.trim_end_matches("checkpoint")).unwrap())).unwrap(),
            content
        );
    }

    setup.bucket.lock().files.insert(checkpoint, b"another log".to_vec());
    assert!(matches!(try_update(&job), Err(LakeError::Foreign(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_asks_for_a_pause_gets_one_request() {
    let requests = Arc::new(Mutex::new(0));
    let counter = requests.clone();
    let busy = move || async move {
        *counter.lock() += 1;
        (StatusCode::SERVICE_UNAVAILABLE, [("retry-after", "120")], "<Error><Code>SlowDown</Code></Error>")
    };
    let setup = Setup { server: TestServer::start(Router::new().fallback(busy)), ..Setup::start().await };
    let failure = update_now(&setup.job("tables")).await.unwrap_err();
    assert!(failure.problem.message.contains("503 SlowDown"), "{failure}");
    assert_eq!((failure.retry_after.map(|pause| pause.as_secs()), *requests.lock()), (Some(120), 1));
}
