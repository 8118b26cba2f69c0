//! Files of a real hub, decrypted and verified as a receiver does it.

mod crossing;
mod failures;
mod withdrawals;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_federation::{
    BRIDGE_ROLE, DecryptingReader, ImportContext, Partner, PartnerLinkKind, PartnerLogHeads, Partners, ReceiverKeyPair,
    ReceivingHub, Transfer, Withdrawal, is_importable_file_name, verify,
};
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::connector::{ConnectorFailure, StepProgress};
use cresset_gateway::fixture::TestGateway;
use cresset_hub::log::LocalLog;
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::{ConsortiumId, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view;
use cresset_tasks::block_in_place;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::ExportConfig;
use super::job::ExportJob;

const RECEIVER: ReceivingHub = ReceivingHub { consortium: ConsortiumId([7; 32]), hub: HubId([8; 16]) };
const GREEN: &str = "tlp:green";
const AMBER: &str = "tlp:amber";
const VICTIM: &str = r#"cresset:identifier="victim""#;

/// Hub AT with one account, and a simulated receiver.
struct Fixture {
    hub: TestGateway,
    far: SimulatedReceiver,
}

/// The simulated receiver's state.
struct SimulatedReceiver {
    folder: TempDir,
    key: ReceiverKeyPair,
    link: PartnerLinkKind,
    sender: ConsortiumId,
    chain: Option<RosterChain>,
    heads: PartnerLogHeads,
    /// The plaintext of all received files.
    plaintext: Vec<u8>,
}

impl Fixture {
    async fn start(kind: AccountKind) -> Self {
        let hub = TestGateway::start().await;
        hub.account(kind, &[]);
        let far = SimulatedReceiver {
            folder: tempfile::tempdir().unwrap(),
            key: ReceiverKeyPair { receiver: RECEIVER, pair: EncryptionKeyPair::generate().unwrap() },
            link: PartnerLinkKind::AirGap,
            sender: hub.hub.services.log.consortium,
            chain: None,
            heads: PartnerLogHeads::default(),
            plaintext: Vec::new(),
        };
        fs::write(far.config().key_file, far.key.public_key().to_text()).unwrap();
        fs::create_dir(far.config().directory).unwrap();
        Self { hub, far }
    }

    /// AT as a bridge, under an agreement of one day.
    async fn bridge(ceiling: Tlp) -> Self {
        let mut fixture = Self::start(AccountKind::Organisation).await;
        fixture.far.link = PartnerLinkKind::Bridge;
        fixture.set_roster(true, Some(ceiling));
        fixture
    }

    /// Sets whether AT has the bridge role, and its partner's ceiling (`None` for no partner).
    fn set_roster(&self, is_bridge: bool, ceiling: Option<Tlp>) {
        let log = self.log();
        let roster = log.membership.snapshot().roster.clone();
        let mut body = roster.body().clone();
        (body.version.0, body.predecessors) = (body.version.0 + 1, vec![roster.digest()]);
        let own = body.hubs.iter_mut().find(|hub| hub.id == log.me).unwrap();
        own.roles = is_bridge.then(|| BRIDGE_ROLE.to_owned()).into_iter().collect();
        let until = UnixSeconds(log.now().0 + 86_400);
        let entry =
            |ceiling| Partner { until, ceiling, ..partner(RECEIVER.consortium, log.me, PartnerLinkKind::Bridge) };
        let partners = Partners::new(Vec::from_iter(ceiling.map(entry))).unwrap();
        assert!(self.hub.hub.adopt_roster(&self.hub.hub.signed_roster_with_partners(&body, &partners)).unwrap());
    }

    fn log(&self) -> &Arc<LocalLog> {
        &self.hub.hub.services.log
    }

    /// Creates a fresh job, as after a restart.
    fn job(&self) -> ExportJob {
        self.far.job(&self.hub.context, self.log())
    }

    /// Runs a job until it is idle, and takes its files.
    fn run(&mut self, job: &ExportJob) -> Vec<Transfer> {
        settle(job).unwrap();
        self.far.take(self.hub.context.hub.now())
    }

    async fn publish(&self, number: u8, tags: &[&str], attributes: &[Value]) {
        self.publish_version(number, 0, tags, attributes).await;
    }

    async fn publish_version(&self, number: u8, later: u64, tags: &[&str], attributes: &[Value]) {
        let event = json!({ "Event": {
            "uuid": uuid(number).hyphenated(), "timestamp": version(later).to_string(), "info": "A campaign",
            "distribution": "3", "Orgc": { "name": "CERT Example" }, "Attribute": attributes, "Tag": tag_list(tags),
        }});
        let answer = self.hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
        assert!(answer.objects[0].release.is_some(), "{answer:?}");
    }

    fn withdraw(&self, number: u8, class: Class) {
        let order =
            LocalWithdrawalRequest { uuid: uuid(number), class, reason: "a mistake".into(), by: "an operator".into() };
        block_in_place(|| self.hub.context.withdrawals.withdraw(&order)).unwrap();
    }

    /// Adopts a national rule that exports nothing with this label.
    fn forbid_export(&self, tlp: &str) {
        let policies = format!(
            r#"@id("not-this-label") @except("stricter") @words("not this label")
            forbid (principal, action == Action::"export", resource) when {{ resource.tlp == "{tlp}" }};"#
        );
        let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies };
        let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: self.log().now() };
        block_in_place(|| national::adopt_bundle(&self.hub.hub.services.policy, &proposal, &by)).unwrap();
    }
}

impl SimulatedReceiver {
    fn config(&self) -> ExportConfig {
        let key_file = self.folder.path().join("far.key");
        let directory = self.folder.path().join("spool");
        ExportConfig {
            name: "north".into(),
            account: "a client".into(),
            key_file,
            directory,
            partner: None,
            wire_version: None,
        }
    }

    fn job(&self, context: &GatewayContext, log: &Arc<LocalLog>) -> ExportJob {
        ExportJob::new(context, log, &self.config(), &[])
    }

    /// Everything in the directory, in order.
    fn paths(&self) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.config().directory).unwrap().map(|entry| entry.unwrap().path());
        Vec::from_iter(BTreeSet::from_iter(paths))
    }

    /// Verifies and removes the files.
    fn take(&mut self, now: UnixSeconds) -> Vec<Transfer> {
        let partner = partner(self.sender, RECEIVER.hub, self.link);
        let mut files = Vec::new();
        for path in self.paths() {
            assert!(is_importable_file_name(path.file_name().unwrap().to_str().unwrap()), "{path:?}");
            DecryptingReader::open(File::open(&path).unwrap(), &self.key)
                .unwrap()
                .read_to_end(&mut self.plaintext)
                .unwrap();
            let known = ImportContext {
                partner: &partner,
                chain: self.chain.as_ref(),
                heads: &self.heads,
                now,
                verifier: &Verifier,
            };
            let file = verify(File::open(&path).unwrap(), &self.key, &known).unwrap();
            for object in &file.objects {
                view::verify(&object.view, &object.share).unwrap();
                assert_eq!(object.barred, None);
            }
            (self.chain, self.heads) = (Some(file.chain.clone()), file.heads.clone());
            fs::remove_file(path).unwrap();
            files.push(file);
        }
        files
    }

    /// Whether any file had these bytes.
    fn has_seen(&self, bytes: impl AsRef<[u8]>) -> bool {
        self.plaintext.windows(bytes.as_ref().len()).any(|window| window == bytes.as_ref())
    }
}

fn partner(consortium: ConsortiumId, hub: HubId, link: PartnerLinkKind) -> Partner {
    let ceiling = link.max_allowed_tlp();
    let until = UnixSeconds(u64::MAX);
    Partner { name: "north".into(), consortium, hub, link, agreement: [1; 32], ceiling, until, sender: None }
}

fn settle(job: &ExportJob) -> Result<(), ConnectorFailure> {
    for _ in 0..100 {
        if block_in_place(|| job.export_and_update_status(()))? == StepProgress::Idle {
            return Ok(());
        }
    }
    panic!("the transfer does not come to rest");
}

fn uuid(number: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("0b1c2d3e-0000-4000-8000-0000000000{number:02x}")).unwrap()
}

fn version(later: u64) -> ObjectVersion {
    ObjectVersion(1_780_000_000 + later)
}

fn tag_list(tags: &[&str]) -> Value {
    tags.iter().map(|name| json!({ "name": name })).collect()
}

/// An attribute whose UUID is derived from its value.
fn domain(value: &str, tags: &[&str]) -> Value {
    let number = value.bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    let uuid = format!("1b1c2d3e-0000-4000-8000-0000{number:08x}");
    json!({ "uuid": uuid, "type": "domain", "value": value, "Tag": tag_list(tags) })
}

/// The numbers of the events in these files, ascending.
fn objects(files: &[Transfer]) -> Vec<u8> {
    let mut numbers = Vec::from_iter(files.iter().flat_map(|file| &file.objects).map(|it| it.share.uuid.0[15]));
    numbers.sort_unstable();
    numbers
}

/// The withdrawals in the last of these files, new and repeated.
fn withdrawals(files: &[Transfer]) -> Vec<Withdrawal> {
    let mut all = files.last().unwrap().withdrawals.clone();
    all.sort_by_key(|withdrawal| (withdrawal.uuid, withdrawal.class.0));
    all.dedup();
    all
}

fn withdrawal(number: u8, class: Class) -> Withdrawal {
    Withdrawal::new(uuid(number), version(0), class)
}

/// Whether an object in these files has a value.
fn shows(files: &[Transfer], value: &str) -> bool {
    let mut views = files.iter().flat_map(|file| &file.objects).map(|object| &object.view);
    views.any(|view| view.windows(value.len()).any(|window| window == value.as_bytes()))
}
