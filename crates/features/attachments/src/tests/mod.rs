//! The service on real hubs, which are connected over loopback where content travels.

mod erasure;
mod fetches;
mod room;
mod serving;
mod uploads;
mod vectors;

use std::convert::Infallible;
use std::fs::File;
use std::net::SocketAddr;
use std::ops::{Deref, Range};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use cresset_gateway::HubFeature;
use cresset_hub::access::{AccessService, AccountId, DefaultPap, OutputTarget, Principal, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::HubServices;
use cresset_hub::startup::fixture::TestHub;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::Formats;
use cresset_policy::detectors::NationalSources;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::log::public::EraseCause;
use futures::{Stream, TryStreamExt};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::directory::FileStage;
use crate::*;

const MIB: usize = 1 << 20;
const OPERATOR: Uploader = Uploader::Operator(Some(1_001));
/// Its length does not divide that of a chunk, so no two chunks are equal.
const CANARY: &str = "the crew of the cable ship, ";

fn content(bytes: usize) -> Vec<u8> {
    let mut content = CANARY.repeat(bytes / CANARY.len() + 1).into_bytes();
    content.truncate(bytes);
    content
}

fn config() -> AttachmentsConfig {
    AttachmentsConfig { free_bytes_min: 0, ..AttachmentsConfig::default() }
}

/// TLP:AMBER imagery for EE.
fn new_upload(bytes: usize) -> NewUpload {
    let description = AttachmentDescription {
        title: "Cable 2 from above".into(),
        name: "cable2.tif".into(),
        media_type: "image/tiff".into(),
        kind: AttachmentKind::Imagery,
        ..AttachmentDescription::default()
    };
    let query = PublishQuery { label: Some("amber".into()), to: Some("EE".into()), ..PublishQuery::default() };
    NewUpload { description, size: bytes as u64, query, ..NewUpload::default() }
}

fn body(bytes: &[u8]) -> impl Stream<Item = Result<Bytes, Infallible>> + use<> {
    futures::stream::iter(Vec::from_iter(bytes.chunks(300_000).map(|piece| Ok(Bytes::copy_from_slice(piece)))))
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn kind_of<T>(result: Result<T, ServiceError>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind)
}

/// Inverts a byte, counted from the end of a file.
fn flip(path: &Path, from_end: usize) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let at = file.metadata().unwrap().len() - from_end as u64;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[!byte[0]], at).unwrap();
}

fn hub_id(hub: &HubServices, country: &str) -> HubId {
    hub.log.membership.snapshot().roster.find(country).unwrap().id
}

fn withdraw(hub: &HubServices, uuid: ObjectUuid) {
    let order =
        LocalWithdrawalRequest { uuid, class: Class::PersonalData, reason: "shows a crew".into(), by: "a test".into() };
    hub.withdrawals.withdraw(&order).unwrap();
}

fn destroy(hub: &HubServices, id: &ObjectUuid) {
    let records = hub.log.store().catalog.object_records(id).unwrap();
    hub.withdrawals.destroy_unless_held(&records, EraseCause::Withdrawn).unwrap();
}

/// The service of one hub, with a reader.
struct Side {
    attachments: Arc<AttachmentService>,
    access: AccessService,
    request: Arc<()>,
    running: Option<(CancellationToken, JoinHandle<()>)>,
}

impl Deref for Side {
    type Target = AttachmentService;

    fn deref(&self) -> &AttachmentService {
        &self.attachments
    }
}

impl Side {
    /// Creates the service without starting its background tasks.
    fn new(hub: &HubServices, config: &AttachmentsConfig, data_dir: &Path) -> Self {
        let log = hub.log.clone();
        let policy = hub.policy.clone();
        let catalog = hub.catalog.clone();
        let access = AccessService::new(log, policy, catalog, NationalSources::default(), DefaultPap::default());
        let attachments = Arc::new(AttachmentService::new(hub, config, data_dir));
        Self { attachments, access, request: Arc::default(), running: None }
    }

    fn of(hub: &TestHub) -> Self {
        Self::new(&hub.services, &config(), &hub.config.data_dir)
    }

    fn started(mut self) -> Self {
        let stop = CancellationToken::new();
        self.running = Some((stop.clone(), cresset_tasks::spawn(self.attachments.clone().run_background_work(stop))));
        self
    }

    async fn stop(self) {
        if let Some((stop, task)) = self.running {
            stop.cancel();
            task.await.unwrap();
        }
    }

    /// Returns the reader of a person who is cleared for TLP:RED.
    fn reader(&self) -> Reader<'_> {
        let account = AccountId::from_connector_name("a test");
        let client = Client { cleared: true, ..Client::new(ClientKind::Person) };
        let principal = Principal { account, organisation: ObjectUuid([1; 16]), client, assets: None };
        self.access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&self.request)).with_red()
    }

    fn path(&self, kind: FileStage, id: &ObjectUuid) -> PathBuf {
        kind.path(self.directory(), id)
    }

    /// `None` if the attachment is not found.
    fn state(&self, id: &ObjectUuid) -> Option<ContentAvailability> {
        self.load_status(&self.reader(), id).ok().map(|attachment| attachment.availability)
    }

    async fn add(&self, new: NewUpload) -> ObjectUuid {
        let uploads = self.uploads();
        let bytes = content(new.size as usize);
        let id = uploads.begin_or_resume(OPERATOR, new).await.unwrap().id;
        uploads.append(OPERATOR, &id, 0, body(&bytes)).await.unwrap();
        uploads.publish_or_queue_manifest(OPERATOR, &id, FinishUploadOptions::default()).await.unwrap();
        id
    }

    async fn read(&self, id: &ObjectUuid, range: Range<u64>) -> Result<Vec<u8>, ServiceError> {
        let content = self.open(&self.reader(), id)?;
        Ok(content.stream_plaintext(range).try_collect::<Vec<Bytes>>().await?.concat())
    }

    async fn until_known(&self, id: &ObjectUuid) {
        until("the manifest arrives", || self.state(id).is_some()).await;
    }

    async fn get(&self, id: &ObjectUuid) {
        self.until_known(id).await;
        self.start_or_resume_fetch(&self.reader(), id).unwrap();
        until("the content arrives", || self.state(id) == Some(ContentAvailability::Here)).await;
    }
}

/// AT and EE, connected.
struct Pair {
    at: TestHub,
    ee: HubServices,
    ee_dir: tempfile::TempDir,
}

impl Pair {
    async fn start() -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], cresset_test_support::ports::reserve_free_port().unwrap()));
        let at = TestHub::start(|config| config.network.listen = vec![address]).await;
        let ee = at.start_peer("EE", Formats::default()).await;
        until("the hubs connect", || !ee.sync.network.peers().is_empty()).await;
        Self { at, ee, ee_dir: tempfile::tempdir().unwrap() }
    }

    fn origin(&self) -> Side {
        Side::of(&self.at).started()
    }

    fn receiver(&self, config: &AttachmentsConfig) -> Side {
        Side::new(&self.ee, config, self.ee_dir.path()).started()
    }
}
