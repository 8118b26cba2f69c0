//! Months of sharing between hubs: any sender, any labels, receipts, withdrawals, and signed exports.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_audit::source::InMemoryBundle;
use cresset_policy::{DeliveryMode, Engine};
use cresset_protocol::ids::{Binding, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::alert::{AlertShare, AlertStep};
use cresset_protocol::log::bundle::{MANIFEST_PATH, file_digest};
use cresset_protocol::log::bundle_signature::{ExportStatement, Period, SIGNATURE_PATH};
use cresset_protocol::log::fetch::FetchShare;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{LeafFlags, LeafKind, WithdrawReason};
use cresset_protocol::log::private::{WithdrawCode, WithdrawShare};
use cresset_protocol::log::public::{EraseCause, EraseShare, ErasedExtent, PublicShare};
use cresset_protocol::log::slot::{LeafRef, ReceiptOutcome, SlotStatement};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::suite::Suite;

use super::hub_id;
use super::log::{Log, Record, START};
use super::story::{AuditFixture, EVENT, Event, plan_event};

pub struct TrafficFixture {
    pub story: AuditFixture,
    pub now: u64,
    /// What each hub will state in its next slot.
    pub waiting: Vec<Vec<SlotStatement>>,
    engine: Engine,
    roster: Arc<VerifiedRoster>,
    /// Headers by sender and audience.
    grants: BTreeMap<(usize, Vec<HubId>), Vec<u8>>,
    objects: u128,
}

/// An object that was published.
pub struct SharedTestObject {
    pub sender: usize,
    pub object: ObjectUuid,
    /// Its views with their recipients.
    pub views: Vec<(LeafRef, Vec<HubId>)>,
}

impl SharedTestObject {
    pub fn view_of(&self, hub: usize) -> Option<LeafRef> {
        self.views.iter().find(|(_, hubs)| hubs.contains(&hub_id(hub as u8))).map(|(leaf, _)| *leaf)
    }
}

impl TrafficFixture {
    pub fn begin() -> Self {
        Self::continuing(AuditFixture::begin())
    }

    pub fn continuing(story: AuditFixture) -> Self {
        let engine = Engine::baseline().unwrap();
        let mut traffic = Self {
            roster: story.roster(),
            waiting: vec![Vec::new(); story.logs.len()],
            story,
            now: 0,
            engine,
            grants: BTreeMap::new(),
            objects: 0,
        };
        traffic.set_clocks(START + 60);
        traffic
    }

    pub fn set_clocks(&mut self, now: u64) {
        self.now = now;
        self.story.logs.iter_mut().for_each(|log| log.clock = Some(UnixSeconds(now)));
    }

    pub fn advance_clocks(&mut self, seconds: u64) {
        self.set_clocks(self.now + seconds);
    }

    /// Publishes a new object, which every recipient admits a second later.
    pub fn share(&mut self, sender: usize, markings: &[Marking], named: &[u8]) -> SharedTestObject {
        self.objects += 1;
        let object = ObjectUuid(self.objects.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_be_bytes());
        self.share_as(sender, object, markings, named)
    }

    pub fn share_as(
        &mut self,
        sender: usize,
        object: ObjectUuid,
        markings: &[Marking],
        named: &[u8],
    ) -> SharedTestObject {
        let story = &mut self.story;
        let roster = self.roster.clone();
        (story.sender, story.object) = (sender, object);
        let plan = plan_event(&self.engine, &roster, &Event { sender, object, markings, named, time: self.now });
        story.decide(&plan, &plan.audit.to_bytes().unwrap(), plan.views.len() as u32, &roster);
        let mut shared = SharedTestObject { sender, object, views: Vec::new() };
        for view in plan.views {
            let key = (view.carriage == DeliveryMode::Audience).then(|| (sender, view.hubs.clone()));
            let header = key.map(|key| self.grants.entry(key).or_insert_with(|| story.grant(&view.hubs)).clone());
            let index = story.view(&view.marking, header);
            shared.views.push((story.leaf(index), view.hubs));
        }
        for hub in 0..self.waiting.len() {
            let outcome = ReceiptOutcome::Admitted;
            let at = UnixSeconds(self.now + 1);
            self.waiting[hub].extend(shared.view_of(hub).map(|target| SlotStatement::Receive {
                target,
                outcome,
                at,
                reason: None,
            }));
        }
        shared
    }

    /// Publishes the TLP:AMBER manifest of a new attachment.
    pub fn attach(&mut self, sender: usize, named: &[u8]) -> SharedTestObject {
        self.objects += 1;
        self.attach_as(sender, ObjectUuid(self.objects.to_be_bytes()), named)
    }

    pub fn attach_as(&mut self, sender: usize, object: ObjectUuid, named: &[u8]) -> SharedTestObject {
        self.story.format = ("application/vnd.cresset.attachment+json", 32);
        let shared = self.share_as(sender, object, &[Marking::new(Tlp::Amber)], named);
        self.story.format = EVENT;
        shared
    }

    /// Logs that a hub is served the content of an attachment.
    pub fn serve(&mut self, origin: usize, object: ObjectUuid, hub: usize) {
        let share = FetchShare { kind: KindTag, suite: Suite::Hybrid2026, object, hub: hub_id(hub as u8) };
        self.story.record(origin, LeafKind::Private, &share.to_bytes(), &[]);
    }

    /// Logs that the webhook `cnw` has accepted an early warning.
    pub fn deliver_warning(&mut self, sender: usize, warning: ObjectUuid) {
        let share = AlertShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            alert: ObjectUuid([0xa1; 16]),
            warning: Some(warning),
            version: ObjectVersion(1),
            step: AlertStep::Delivered,
            aware: None,
            exercise: false,
            hub: None,
            channel: Some("cnw".to_owned()),
        };
        self.story.record(sender, LeafKind::Private, &share.to_bytes(), &[]);
    }

    /// Every hub adopts the newest roster and records it in its log.
    pub fn follow_roster(&mut self) {
        self.roster = self.story.roster();
        self.heartbeat();
    }

    /// Withdraws every view. Each withdrawal leaf is public or private like its view.
    pub fn withdraw(&mut self, shared: &SharedTestObject, class: WithdrawReason, reason: &str) {
        let log = &mut self.story.logs[shared.sender];
        for (view, _) in &shared.views {
            let target = view.index;
            let target_leaf = view.leaf;
            let code = WithdrawCode(class);
            let share = WithdrawShare {
                kind: KindTag,
                suite: Suite::Hybrid2026,
                target,
                target_leaf,
                target_log: None,
                reason: code,
            };
            let share = &share.to_bytes();
            let audit = reason.as_bytes();
            if log.leaves[target.0 as usize].kind == LeafKind::Private {
                log.private(Record {
                    kind: LeafKind::Private,
                    flags: LeafFlags::default(),
                    share,
                    audit,
                    header: None,
                });
            } else {
                let flags = LeafFlags { withdraw: Some(class), ..LeafFlags::default() };
                log.private_bound(
                    Record { kind: LeafKind::Withdraw, flags, share, audit, header: None },
                    Binding(target_leaf.0),
                );
            }
        }
    }

    pub fn stop_serving(&mut self, shared: &SharedTestObject, hub: usize, after: u64) {
        self.waiting[hub]
            .push(SlotStatement::Ack { target: shared.view_of(hub).unwrap(), at: UnixSeconds(self.now + after) });
    }

    /// A recipient destroys its copy, or keeps it on a legal ground.
    pub fn destroy(&mut self, shared: &SharedTestObject, hub: usize, kept_on: Option<&str>) {
        let target = shared.view_of(hub).unwrap();
        let at = UnixSeconds(self.now);
        let kept_on = kept_on.map(str::to_owned);
        self.waiting[hub].push(SlotStatement::Erase {
            target,
            extent: ErasedExtent::Payload,
            cause: EraseCause::Withdrawn,
            at,
            kept_on,
        });
    }

    pub fn destroy_own(&mut self, shared: &SharedTestObject) {
        for (view, _) in &shared.views {
            let extent = ErasedExtent::Payload;
            let cause = EraseCause::Withdrawn;
            let erased = UnixSeconds(self.now);
            let share = EraseShare {
                kind: KindTag,
                suite: Suite::Hybrid2026,
                target: view.index,
                target_log: None,
                extent,
                cause,
                erased,
            };
            self.story.logs[shared.sender].public_bound(PublicShare::Erase(share), Binding(view.leaf.0));
        }
    }

    /// Every hub logs its statements and signs; then each confirms the others.
    pub fn heartbeat(&mut self) {
        for hub in 0..self.waiting.len() {
            self.story.state(hub, std::mem::take(&mut self.waiting[hub]));
            self.story.logs[hub].checkpoint();
        }
        for hub in 0..self.waiting.len() {
            let (before, rest) = self.story.logs.split_at_mut(hub);
            let (log, after) = rest.split_first_mut().unwrap();
            log.heads(&before.iter().chain(&*after).collect::<Vec<&Log>>(), &self.roster);
            log.checkpoint();
        }
    }

    /// A hub's whole bundle, signed.
    pub fn export(&self, hub: usize) -> InMemoryBundle {
        self.export_part(hub, Period::default(), &[])
    }

    /// Exports a signed bundle that states a limited scope. The caller must remove the other records.
    pub fn export_part(&self, hub: usize, period: Period, concerning: &[u8]) -> InMemoryBundle {
        let mut bundle = self.story.export(hub);
        super::with_manifest(&mut bundle, |manifest| manifest.created = UnixSeconds(self.now));
        sign(&mut bundle, &self.story.logs[hub], period, concerning);
        bundle
    }
}

pub fn sign(bundle: &mut InMemoryBundle, log: &Log, period: Period, concerning: &[u8]) {
    let manifest = file_digest(&bundle.0[MANIFEST_PATH]);
    let hubs = concerning.iter().copied().map(hub_id).collect();
    let statement = ExportStatement { manifest, log: log.id, period, hubs };
    let signature = statement.sign_with(log.signer.sign_log(&statement.signing_bytes()));
    bundle.0.insert(SIGNATURE_PATH.to_owned(), signature.to_bytes());
}
