//! Transfers between real hubs of two consortia, with lost, duplicated, reordered and corrupted files.

mod membership;
mod restore;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cresset_alerts::{AlertAuthor, AlertForm, AlertService, EarlyWarningForm};
use cresset_federation::{
    Partner, PartnerLinkKind, PartnerLogHead, PartnerLogHeads, Partners, is_importable_file_name,
};
use cresset_gateway::HubFeature;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::connector::StepProgress;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::error::ServiceError;
use cresset_hub::state::orders;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::codec;
use cresset_protocol::ids::{NodeHash, ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_tasks::block_in_place;
use serde_json::json;
use tempfile::TempDir;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::state::{ImportChanges, PartnerStore};
use super::{ImportProblemKind, ImportStatus};
use crate::export::{ExportConfig, ExportStatus};
use crate::{ImportConfig, TransferService};

/// How long the agreement lasts.
const AGREEMENT_S: u64 = 7 * SECONDS_PER_DAY;

/// A file in transit.
#[derive(Clone)]
struct CarriedTestFile {
    name: String,
    bytes: Vec<u8>,
}

/// The sending hub, whose transfer runs in the background.
struct Sender {
    running: DropGuard,
    task: tokio::task::JoinHandle<()>,
    transfers: Arc<TransferService>,
    hub: TestGateway,
    folder: TempDir,
}

/// The hub behind the air gap, which tests poll manually.
struct Receiver {
    transfers: TransferService,
    hub: TestGateway,
    folder: TempDir,
}

/// Both hubs, and the first file, which has the sender's roster.
async fn start() -> (Sender, Receiver, CarriedTestFile) {
    let hub = TestGateway::start().await;
    let receiver = TestGateway::start().await;
    let log = &receiver.hub.services.log;
    let partner = Partner {
        name: "north".into(),
        consortium: hub.hub.services.log.consortium,
        hub: log.me,
        link: PartnerLinkKind::AirGap,
        agreement: [1; 32],
        ceiling: Tlp::Amber,
        until: UnixSeconds(log.now().0 + AGREEMENT_S),
        sender: None,
    };
    list(&receiver, partner);
    let receiver = Receiver::on(receiver, tempfile::tempdir().unwrap());
    assert!(receiver.try_poll().unwrap_err().message.contains("no key"));
    let sender = Sender::on(hub, &receiver);
    let first = sender.take(|status| status.files == 1).await;
    (sender, receiver, first)
}

/// Adopts the next roster version, with this partner.
fn list(hub: &TestGateway, partner: Partner) {
    let roster = hub.hub.services.log.membership.snapshot().roster.clone();
    let mut body = roster.body().clone();
    (body.version.0, body.predecessors) = (body.version.0 + 1, vec![roster.digest()]);
    let file = hub.hub.signed_roster_with_partners(&body, &Partners::new(vec![partner]).unwrap());
    assert!(hub.hub.adopt_roster(&file).unwrap());
}

impl Sender {
    fn on(hub: TestGateway, receiver: &Receiver) -> Self {
        hub.account(AccountKind::Organisation, &[]);
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("inside.key"), receiver.transfers.get_or_generate_public_key().unwrap().to_text())
            .unwrap();
        Self::run(hub, folder)
    }

    async fn stop(self) -> (TestGateway, TempDir) {
        drop(self.running);
        self.task.await.unwrap();
        (self.hub, self.folder)
    }

    fn run(hub: TestGateway, folder: TempDir) -> Self {
        let stop = CancellationToken::new();
        let key_file = folder.path().join("inside.key");
        let directory = folder.path().to_owned();
        let config = ExportConfig {
            name: "inside".into(),
            account: "a client".into(),
            key_file,
            directory,
            partner: None,
            wire_version: None,
        };
        let transfers = Arc::new(TransferService::new(&hub.context, &hub.hub.services, &[config], &[]));
        let task = cresset_tasks::spawn(transfers.clone().run_background_work(stop.clone()));
        Self { running: stop.drop_guard(), task, transfers, hub, folder }
    }

    fn status(&self) -> ExportStatus {
        self.transfers.collect_status().outgoing.remove(0)
    }

    /// Waits until `is_done` holds, and collects the single file that was written.
    async fn take(&self, is_done: impl Fn(&ExportStatus) -> bool) -> CarriedTestFile {
        for _ in 0..6_000 {
            if is_done(&self.status()) {
                let mut names = names(&self.folder);
                names.retain(|name| is_importable_file_name(name));
                let [name] = <[String; 1]>::try_from(names).unwrap();
                let bytes = fs::read(self.folder.path().join(&name)).unwrap();
                fs::remove_file(self.folder.path().join(&name)).unwrap();
                return CarriedTestFile { name, bytes };
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("no file is written: {:?}", self.status());
    }

    async fn publish(&self, number: u8) -> CarriedTestFile {
        let before = self.status().sent;
        publish(&self.hub, number).await;
        self.take(|status| status.sent > before).await
    }

    async fn withdraw(&self, number: u8) -> CarriedTestFile {
        let before = self.status().withdrawn;
        let order = LocalWithdrawalRequest {
            uuid: uuid(number),
            class: Class::Error,
            reason: "wrong".into(),
            by: "an operator".into(),
        };
        block_in_place(|| self.hub.context.withdrawals.withdraw(&order)).unwrap();
        self.take(|status| status.withdrawn > before).await
    }

    /// Runs the command that the receiver asks for.
    async fn resend(&self, command: &str) -> CarriedTestFile {
        let words = Vec::from_iter(command.split_once("cresset transfer resend ").unwrap().1.split([' ', '`']));
        let before = self.status().files;
        block_in_place(|| self.transfers.schedule_resend(words[0], words[2].parse().unwrap())).unwrap();
        self.take(|status| status.files > before).await
    }
}

impl Receiver {
    fn on(hub: TestGateway, folder: TempDir) -> Self {
        let directory = folder.path().to_owned();
        let config = ImportConfig { partner: "north".into(), directory, amber_to: None, warn_after: 1_800 };
        Self { transfers: TransferService::new(&hub.context, &hub.hub.services, &[], &[config]), hub, folder }
    }

    async fn restart(self) -> Self {
        drop(self.transfers);
        Self::on(self.hub.restart().await, self.folder)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn try_poll(&self) -> Result<(), ServiceError> {
        while block_in_place(|| self.transfers.imports[0].poll_and_import_files(&CancellationToken::new()))?
            == StepProgress::More
        {}
        Ok(())
    }

    /// Advances the clock, polls, and returns the status.
    fn after(&self, seconds: u64) -> ImportStatus {
        self.hub.hub.pass(seconds);
        self.try_poll().unwrap();
        self.transfers.collect_status().incoming.remove(0)
    }

    fn put(&self, parcel: &CarriedTestFile) {
        fs::write(self.path(&parcel.name), &parcel.bytes).unwrap();
    }

    /// Each file is imported before the next one arrives.
    fn deliver(&self, parcels: &[&CarriedTestFile]) -> ImportStatus {
        for parcel in parcels {
            self.put(parcel);
            self.try_poll().unwrap();
        }
        self.after(0)
    }

    /// The numbers of the events that it serves.
    fn serves(&self) -> Vec<u8> {
        let catalog = &self.hub.hub.services.catalog;
        (1..5).filter(|number| catalog.current_version(&uuid(*number)).unwrap().live().is_some()).collect()
    }

    /// Makes the roster assign the partner to this hub, or to another.
    fn set_named(&self, is_named: bool) {
        let log = &self.hub.hub.services.log;
        let roster = log.membership.snapshot().roster.clone();
        let hub = roster.hubs().iter().map(|hub| hub.id).find(|id| (*id == log.me) == is_named).unwrap();
        list(&self.hub, Partner { hub, ..Partners::from_roster(&roster).unwrap().all()[0].clone() });
    }

    fn stop_releases(&self, is_stopped: bool) {
        let log = &self.hub.hub.services.log;
        let order =
            is_stopped.then(|| orders::OperatorDecision { uid: 1_001, at: log.now(), reason: "a wrong label".into() });
        log.membership.update_restrictions(log.now(), |orders| orders.releases = order).unwrap();
    }
}

async fn publish(hub: &TestGateway, number: u8) {
    publish_version(hub, number, "1780000000").await;
}

async fn publish_version(hub: &TestGateway, number: u8, timestamp: &str) {
    let attribute = json!({ "type": "domain", "value": format!("evil-{number}.example") });
    let event = json!({ "Event": {
        "uuid": uuid(number).hyphenated(), "timestamp": timestamp, "info": "A campaign", "distribution": "3",
        "Orgc": { "name": "CERT Example" }, "Attribute": [attribute], "Tag": [{ "name": "tlp:green" }],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

fn uuid(number: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("0b1c2d3e-0000-4000-8000-0000000000{number:02x}")).unwrap()
}

fn names(folder: &TempDir) -> Vec<String> {
    fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

fn warning(status: &ImportStatus) -> String {
    status.target.error.as_ref().map(ToString::to_string).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_and_its_withdrawal_cross_and_a_repeated_file_brings_nothing_back() {
    let (sender, receiver, first) = start().await;
    let key = receiver.transfers.get_or_generate_public_key().unwrap();
    let object = sender.publish(1).await;
    receiver.deliver(&[&first, &object]);
    assert_eq!(receiver.serves(), [1]);
    receiver.deliver(&[&sender.withdraw(1).await]);

    let receiver = receiver.restart().await;
    let status = receiver.deliver(&[&object, &first]);
    assert!(receiver.serves().is_empty() && names(&receiver.folder).is_empty());
    let totals = status.totals;
    assert_eq!((totals.files, totals.objects, totals.withdrawals, status.last_file), (3, 1, 1, Some(3)));
    assert_eq!(warning(&status), "");
    assert_eq!(receiver.transfers.get_or_generate_public_key().unwrap(), key);

    assert!(!receiver.after(1_799).silent);
    assert!(warning(&receiver.after(1)).contains("no file has arrived since"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_key_opens_no_file_and_a_resend_under_the_new_one_fills_the_gap() {
    let (sender, receiver, first) = start().await;
    receiver.deliver(&[&first]);
    let under_way = sender.publish(1).await;

    receiver.hub.hub.pass(60);
    let replaced_at = receiver.hub.hub.services.log.now();
    let key = receiver.transfers.replace_key().unwrap();
    receiver.deliver(&[&under_way]);
    assert!(receiver.after(10).set_aside[0].cause.contains("encrypted to the key with the fingerprint"));

    let receiver = receiver.restart().await;
    receiver.transfers.load_key_start().unwrap();
    assert_eq!(receiver.transfers.key_start(), Some(replaced_at));

    fs::write(sender.folder.path().join("inside.key"), key.to_text()).unwrap();
    receiver.deliver(&[&sender.resend("cresset transfer resend inside --from 2").await]);
    assert_eq!(receiver.serves(), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_and_foreign_files_are_set_aside_and_change_nothing() {
    let (sender, receiver, first) = start().await;
    receiver.deliver(&[&first]);
    let sound = sender.publish(1).await;
    let mut damaged = sound.clone();
    *damaged.bytes.last_mut().unwrap() ^= 1;
    let mut oversized = CarriedTestFile { name: "large.transfer".into(), ..sound.clone() };
    oversized.bytes[36..44].fill(0xff);
    let stranger = Sender::on(TestGateway::start().await, &receiver);
    let foreign =
        CarriedTestFile { name: "stranger.transfer".into(), ..stranger.take(|status| status.files == 1).await };
    let text = CarriedTestFile { name: "text.transfer".into(), bytes: b"not a transfer file".to_vec() };
    assert!(receiver.deliver(&[&damaged, &oversized, &foreign, &text]).set_aside.is_empty(), "they may be arriving");

    let status = receiver.after(10);
    let causes = Vec::from_iter(status.set_aside.iter().map(|file| &file.cause));
    assert_eq!(causes.len(), 4, "{causes:?}");
    for (cause, expected) in
        causes.iter().zip(["does not decrypt", "too large", "from consortium", "not a transfer file"])
    {
        assert!(cause.contains(expected), "{cause}");
    }
    assert!(status.has_problem(ImportProblemKind::SetAside) && receiver.serves().is_empty());
    assert_eq!((status.totals.files, status.last_file), (1, Some(1)));

    fs::remove_file(receiver.path("text.transfer.set-aside")).unwrap();
    assert_eq!((receiver.deliver(&[&sound]).set_aside.len(), receiver.serves()), (3, vec![1]));
    assert!(receiver.after(72 * 3_600).set_aside.is_empty() && names(&receiver.folder).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_file_waits_while_it_grows() {
    let (sender, receiver, first) = start().await;
    for length in [0, 100, first.bytes.len() - 1] {
        receiver.deliver(&[&CarriedTestFile { name: first.name.clone(), bytes: first.bytes[..length].to_vec() }]);
        assert_eq!(warning(&receiver.after(500)), "");
    }
    receiver.deliver(&[&first]);
    assert_eq!(receiver.after(1).totals.files, 1);

    let mut cut = sender.publish(1).await;
    cut.bytes.pop();
    receiver.deliver(&[&cut]);
    assert!(receiver.after(600).set_aside[0].cause.contains("ends too soon"));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_histories_stop_the_import_until_an_operator_resumes_it() {
    let (sender, receiver, first) = start().await;
    receiver.deliver(&[&first]);
    // Simulate that the first file came from a fork of the sender's log.
    let rows = PartnerStore::new(&receiver.hub.context.storage, sender.hub.hub.services.log.consortium);
    let twin = Vec::from_iter(
        rows.load_heads().unwrap().all().iter().map(|head| PartnerLogHead { root: NodeHash([9; 32]), ..*head }),
    );
    let heads = PartnerLogHeads::from_bytes(&codec::encode(&twin)).unwrap();
    let state = rows.load_state().unwrap();
    rows.save_state_and_changes(&state, ImportChanges { heads: Some(&heads), ..ImportChanges::default() }).unwrap();
    drop(rows);

    receiver.put(&sender.publish(1).await);
    receiver.put(&sender.publish(2).await);
    assert!(receiver.try_poll().unwrap_err().message.contains("two histories"));
    let receiver = receiver.restart().await;
    assert!(receiver.try_poll().is_err() && receiver.serves().is_empty());

    assert!(receiver.transfers.resume_import_after_fork("north", 1_001, " ").is_err());
    receiver.transfers.resume_import_after_fork("north", 1_001, "they were restored").unwrap();
    let status = receiver.after(0);
    assert_eq!(
        (receiver.serves(), status.missing_file_count(), status.has_problem(ImportProblemKind::Fork)),
        (vec![2], 1, false)
    );
    assert_eq!(names(&receiver.folder), [status.forks[0].file.as_str()]);
    assert!(receiver.transfers.resume_import_after_fork("north", 1_001, "again").is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_uuid_that_has_an_owner_is_skipped_and_reported() {
    let (sender, receiver, first) = start().await;
    publish(&receiver.hub, 1).await;
    let status = receiver.deliver(&[&first, &sender.publish(1).await, &sender.withdraw(1).await]);
    assert_eq!((status.skipped[0].uuid.clone(), status.skipped[0].file), (uuid(1).hyphenated(), 2));
    assert_eq!((receiver.serves(), status.totals.withdrawals), (vec![1], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_alert_is_another_hubs() {
    let (sender, receiver, first) = start().await;
    let by = AlertAuthor::operator();
    let id = uuid(1);
    let form = AlertForm {
        id: id.hyphenated(),
        title: "Wiper in energy grids".into(),
        severity: "high".into(),
        label: "amber".into(),
        to: vec!["EE".into()],
        ..AlertForm::default()
    };
    Arc::new(AlertService::new(&sender.hub.context)).send(&by, form).await.unwrap();
    receiver.deliver(&[&first, &sender.take(|status| status.sent == 1).await]);

    let alerts = Arc::new(AlertService::new(&receiver.hub.context));
    let entry = alerts.find_entry(&alerts.reader(&by), &id).unwrap().unwrap();
    assert_eq!((entry.own, entry.acknowledged), (false, None));
    let draft = alerts.prepare_early_warning(&by, id, EarlyWarningForm::default()).await.unwrap();
    assert!(draft.obstacle.unwrap().contains("must not be passed on"));
    assert!(alerts.acknowledge(&by, id).await.unwrap().acknowledged.is_some());
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replaced_hub_takes_only_withdrawals_and_asks_for_the_rest_if_it_is_named_again() {
        let (sender, receiver, first) = start().await;
        receiver.set_named(false);
        receiver.put(&first);
        assert!(receiver.try_poll().unwrap_err().message.contains("names another hub"), "it has imported nothing");
        receiver.set_named(true);
        receiver.deliver(&[&first, &sender.publish(1).await, &sender.publish(2).await]);

        receiver.set_named(false);
        let status = receiver.deliver(&[&sender.publish(3).await, &sender.withdraw(1).await]);
        assert_eq!((receiver.serves(), warning(&status).as_str()), (vec![2], ""));

        receiver.set_named(true);
        let status = receiver.deliver(&[&sender.publish(4).await]);
        assert_eq!(status.missing[0].gaps, [(4, 5)]);
        let status = receiver.deliver(&[&sender.resend(&status.missing[0].resend).await]);
        assert_eq!((receiver.serves(), warning(&status).as_str()), (vec![2, 3, 4], ""));

        receiver.set_named(false);
        let before = sender.status().sent;
        publish_version(&sender.hub, 3, "1780000001").await;
        receiver.deliver(&[&sender.take(|status| status.sent > before).await]);
        assert_eq!(receiver.serves(), [2, 4], "an outdated version is withdrawn");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn withdrawals_do_not_wait_behind_objects_during_a_stop_or_after_the_agreement() {
        let (sender, receiver, first) = start().await;
        receiver.deliver(&[&first, &sender.publish(1).await]);
        receiver.stop_releases(true);
        let status = receiver.deliver(&[&sender.publish(2).await, &sender.withdraw(1).await]);
        assert!(receiver.serves().is_empty() && status.waiting.len() == 1, "{status:?}");

        // A file that was begun is completed after a restart.
        let receiver = receiver.restart().await;
        receiver.stop_releases(false);
        assert_eq!((warning(&receiver.after(0)).as_str(), receiver.serves()), ("", vec![2]));

        receiver.after(AGREEMENT_S);
        let status = receiver.deliver(&[&sender.publish(3).await, &sender.withdraw(2).await]);
        assert!(receiver.serves().is_empty() && status.skipped[0].cause.contains("has ended"), "{status:?}");
        assert_eq!(status.missing_file_count(), 1, "a renewed agreement needs a resend");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_command_in_the_status_makes_lost_files_good() {
        let (sender, receiver, _lost) = start().await;
        let status = receiver.deliver(&[&sender.publish(1).await]);
        assert!(receiver.serves().is_empty() && status.waiting[0].cause.contains("roster"), "{status:?}");
        let status = receiver.deliver(&[&sender.resend(&warning(&status)).await]);
        assert_eq!((receiver.serves(), warning(&status).as_str(), names(&receiver.folder).len()), (vec![1], "", 0));

        let lost = sender.publish(2).await;
        let _also_lost = sender.withdraw(1).await;
        let status = receiver.deliver(&[&sender.publish(3).await]);
        assert_eq!(
            (receiver.serves(), status.missing_file_count()),
            (vec![3], 2),
            "the next file repeats the withdrawal"
        );
        let status = receiver.deliver(&[&sender.resend(&status.missing[0].resend).await, &lost]);
        assert_eq!((receiver.serves(), warning(&status).as_str()), (vec![2, 3], ""));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_withdrawal_that_overtakes_its_object_keeps_it_out() {
        let (sender, receiver, first) = start().await;
        let one = sender.publish(1).await;
        let two = sender.publish(2).await;
        let withdrawal = sender.withdraw(1).await;
        assert_eq!(receiver.deliver(&[&first, &withdrawal]).missing[0].gaps, [(2, 3)]);
        let status = receiver.deliver(&[&two, &one]);
        assert_eq!((receiver.serves(), status.totals.objects, status.missing_file_count()), (vec![2], 1, 0));
    }
}
