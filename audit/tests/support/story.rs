//! The base fixture: Austria publishes an event, the others receive and confirm it, Austria withdraws one view and erases the
//! other.

use std::collections::BTreeSet;

use cresset_audit::source::InMemoryBundle;
use cresset_federation::OriginProof;
use cresset_policy::plan::{Recipient, ReleaseOrigin};
use cresset_policy::{Addressing, DeliveryMode, Engine, Lane, PolicyBundle, ReleasePlan, plan_release_in};
use cresset_protocol::codec;
use cresset_protocol::envelope::{self, KeyGrantShare, RelayScope, StanzaParams};
use cresset_protocol::ids::{
    AudienceId, Binding, Country, GrantSerial, HubId, KeyPeriod, LeafIndex, ObjectRoot, ObjectUuid, ObjectVersion,
    UnixSeconds,
};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{LeafFlags, LeafKind, WithdrawReason};
use cresset_protocol::log::private::{PublishAudit, ReleaseShare, WithdrawCode, WithdrawShare};
use cresset_protocol::log::public::{EraseCause, EraseShare, ErasedExtent, PolicyShare, PublicShare, RosterShare};
use cresset_protocol::log::record::Blinding;
use cresset_protocol::log::slot::{LeafRef, ReceiptOutcome, SlotAudit, SlotStatement};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::object::cti::{CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::schema::MispSchema;
use cresset_protocol::suite::Suite;
use sha2::{Digest, Sha256};

use super::log::{Log, Record, START};
use super::{COUNTRIES, Consortium, domain, hub_id};

pub const UUID: ObjectUuid = ObjectUuid([0x11; 16]);
/// Media type and padded count.
pub const EVENT: (&str, u64) = ("application/vnd.misp.event+json", 8);

pub struct AuditFixture {
    pub consortium: Consortium,
    /// In the order of [`super::COUNTRIES`].
    pub logs: Vec<Log>,
    /// Index of the RELEASE in the first log.
    pub release: u64,
    /// Indices of its views.
    pub views: Vec<u64>,
    /// The log that decisions and views are written to, and the object that they are about.
    pub sender: usize,
    pub object: ObjectUuid,
    pub object_root: ObjectRoot,
    /// The media type and padded count that new views state.
    pub format: (&'static str, u64),
    pub origin_proof: Option<OriginProof>,
}

impl AuditFixture {
    pub fn begin() -> Self {
        Self::begin_under(&[policy(&[PolicyBundle::baseline()])])
    }

    /// Every log begins with these policies, one after the other.
    pub fn begin_under(policies: &[PolicyShare]) -> Self {
        Self::begin_with_hubs(4, policies)
    }

    pub fn begin_with_hubs(hubs: u8, policies: &[PolicyShare]) -> Self {
        let mut consortium = Consortium::found();
        let mut logs: Vec<Log> = (0..hubs).map(|n| Log::plan(consortium.id, hub_id(n), &domain(n), None)).collect();
        let members: Vec<Vec<&Log>> = logs.iter().map(|log| vec![log]).collect();
        consortium.admit(&members.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let roster = consortium.chain().current();
        for log in &mut logs {
            log.genesis();
            let version = roster.version();
            let digest = roster.digest();
            let share = RosterShare { kind: KindTag, suite: Suite::Hybrid2026, version, digest, successor: None };
            log.public(PublicShare::Roster(share));
            for share in policies {
                log.public(PublicShare::Policy(share.clone()));
            }
            log.checkpoint();
        }
        Self {
            consortium,
            logs,
            release: 0,
            views: Vec::new(),
            sender: 0,
            object: UUID,
            object_root: ObjectRoot([5; 32]),
            format: EVENT,
            origin_proof: None,
        }
    }

    /// Builds the complete fixture, with every leaf of Austria confirmed by all other hubs.
    pub fn told() -> Self {
        let mut story = Self::begin();
        story.publish();
        story.receive();
        story.withdraw_and_erase();
        story.confirm();
        story
    }

    pub fn roster(&self) -> std::sync::Arc<VerifiedRoster> {
        self.consortium.chain().current()
    }

    pub fn plan(&self) -> ReleasePlan {
        plan(&self.roster(), 0)
    }

    pub fn publish(&mut self) {
        let plan = self.plan();
        let table = plan.audit.to_bytes().unwrap();
        self.publish_as(&plan, &table, plan.views.len() as u32);
    }

    pub fn publish_as(&mut self, plan: &ReleasePlan, table: &[u8], views: u32) {
        self.decide(plan, table, views, &self.roster());
        for view in &plan.views {
            let audience = (view.carriage == DeliveryMode::Audience).then(|| self.grant(&view.hubs));
            let at = self.view(&view.marking, audience);
            self.views.push(at);
        }
        self.logs[self.sender].checkpoint();
    }

    /// Logs a RELEASE without its views.
    pub fn decide(&mut self, plan: &ReleasePlan, table: &[u8], views: u32, roster: &VerifiedRoster) {
        let share = ReleaseShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            uuid: self.object,
            version: ObjectVersion(1),
            roster_version: roster.version(),
            roster_digest: roster.digest(),
            bundles: plan.audit.bundles.clone(),
            views,
            audit_digest: Sha256::digest(table).into(),
        };
        self.release = self.record(self.sender, LeafKind::Private, &share.to_bytes(), table);
    }

    /// Grants these hubs a new audience key, and returns the header for views under it.
    pub fn grant(&mut self, hubs: &[HubId]) -> Vec<u8> {
        let audience = AudienceId(Sha256::digest(self.logs[self.sender].size().to_be_bytes()).into());
        self.grant_as(audience, hubs);
        self.logs[self.sender].header(envelope::Addressing::Audience { audience }, RelayScope::Nobody)
    }

    pub fn grant_as(&mut self, audience: AudienceId, hubs: &[HubId]) {
        let roster = self.roster();
        let serial = GrantSerial(self.logs[self.sender].size());
        let share = KeyGrantShare {
            kind: KindTag,
            suite: Suite::Hybrid2026.code(),
            audience,
            serial,
            roster_version: roster.version(),
            members: hubs.iter().copied().chain([hub_id(self.sender as u8)]).collect(),
            use_until: UnixSeconds(START + 86_400),
            replaces: None,
        };
        let stanzas = StanzaParams {
            roster_version: roster.version(),
            roster_digest: roster.digest(),
            period: KeyPeriod(1),
            count: 4,
        };
        let header = self.logs[self.sender]
            .header(envelope::Addressing::Grant { audience, serial, stanzas }, RelayScope::Members);
        self.announced(LeafKind::KeyGrant, &codec::encode(&share), &[], header);
    }

    /// A view of the last RELEASE: for an audience if it has a header, else for named hubs.
    pub fn view(&mut self, marking: &Marking, header: Option<Vec<u8>>) -> u64 {
        let audit = PublishAudit {
            release: self.logs[self.sender].leaves[self.release as usize].commitment,
            strictest: Marking::new(Tlp::Red),
        };
        self.view_under(marking, header, &audit.to_bytes())
    }

    pub fn share_of(&self, uuid: ObjectUuid, marking: &Marking) -> PublishShare {
        let object = PublishedObject {
            uuid,
            version: ObjectVersion(1),
            object_root: self.object_root,
            padded_count: self.format.1,
            media_type: self.format.0.to_owned(),
        };
        PublishShare::new(Suite::Hybrid2026, object, marking.clone())
    }

    pub fn view_under(&mut self, marking: &Marking, header: Option<Vec<u8>>, audit: &[u8]) -> u64 {
        let mut share = self.share_of(self.object, marking);
        if let Some(proof) = &self.origin_proof {
            share = proof.attach(share).unwrap();
        }
        match header {
            Some(header) => self.announced(LeafKind::Publish, &share.to_bytes(), audit, header),
            None => self.record(self.sender, LeafKind::Private, &share.to_bytes(), audit),
        }
    }

    fn announced(&mut self, kind: LeafKind, share: &[u8], audit: &[u8], header: Vec<u8>) -> u64 {
        let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
        self.logs[self.sender].private(Record { kind, flags, share, audit, header: Some(header) })
    }

    pub fn record(&mut self, log: usize, kind: LeafKind, share: &[u8], audit: &[u8]) -> u64 {
        self.logs[log].private(Record { kind, flags: LeafFlags::default(), share, audit, header: None })
    }

    /// A leaf of the sender's log, for statements.
    pub fn leaf(&self, index: u64) -> LeafRef {
        LeafRef { log: self.logs[self.sender].id, index: LeafIndex(index), leaf: self.logs[self.sender].hash(index) }
    }

    /// Every other hub logs a receipt for its view. Luxembourg receives the TLP:RED view.
    pub fn receive(&mut self) {
        for n in 1..4 {
            self.slot(n, self.leaf(self.views[usize::from(n > 1)]));
            self.logs[n].checkpoint();
        }
    }

    pub fn slot(&mut self, log: usize, target: LeafRef) -> u64 {
        let at = UnixSeconds(START + 100);
        self.state(log, vec![SlotStatement::Receive { target, outcome: ReceiptOutcome::Admitted, at, reason: None }])
    }

    /// A slot leaf with statements.
    pub fn state(&mut self, log: usize, statements: Vec<SlotStatement>) -> u64 {
        let part = SlotAudit { seed: Blinding::new([6; 32]), statements };
        let share = part.slot(UnixSeconds(START)).unwrap().share(Suite::Hybrid2026);
        self.record(log, LeafKind::Private, &codec::encode(&share), &part.to_bytes())
    }

    pub fn withdraw_and_erase(&mut self) {
        let index = self.views[1];
        let target_leaf = self.logs[0].hash(index);
        let share = WithdrawShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            target: LeafIndex(index),
            target_leaf,
            target_log: None,
            reason: WithdrawCode(WithdrawReason::Error),
        };
        let flags = LeafFlags { withdraw: Some(WithdrawReason::Error), ..LeafFlags::default() };
        let record = Record { kind: LeafKind::Withdraw, flags, share: &share.to_bytes(), audit: &[], header: None };
        self.logs[0].private_bound(record, Binding(target_leaf.0));
        self.erase(self.views[0]);
        self.logs[0].checkpoint();
    }

    /// Destroys the opening of a leaf of the first log.
    pub fn erase(&mut self, index: u64) {
        let log = &mut self.logs[0];
        let share = EraseShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            target: LeafIndex(index),
            target_log: None,
            extent: ErasedExtent::PayloadAndOpening,
            cause: EraseCause::Withdrawn,
            erased: log.now(),
        };
        let binding = Binding(log.hash(index).0);
        log.public_bound(PublicShare::Erase(share), binding);
        log.beside.get_mut(&index).unwrap().opening = None;
        log.audits.remove(&index);
    }

    /// The other hubs confirm Austria's log, then Austria confirms theirs. That last leaf needs no confirmation.
    pub fn confirm(&mut self) {
        let roster = self.roster();
        let (first, others) = self.logs.split_at_mut(1);
        for log in others.iter_mut() {
            log.heads(&[&first[0]], &roster);
            log.checkpoint();
        }
        let others: Vec<&Log> = others.iter().collect();
        first[0].heads(&others, &roster);
        first[0].checkpoint();
    }

    /// What hub `n` exports: its own log in full, the others as replicas.
    pub fn export(&self, n: usize) -> InMemoryBundle {
        let logs: Vec<_> = self.logs.iter().enumerate().map(|(at, log)| (log, log.size(), at == n)).collect();
        self.consortium.bundle(&logs)
    }
}

/// Builds the POLICY record for these policy bundles.
pub fn policy(bundles: &[PolicyBundle]) -> PolicyShare {
    PolicyShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        bundles: bundles.iter().map(PolicyBundle::digest).collect(),
        engine: cresset_policy::engine::ENGINE_VERSION.to_owned(),
    }
}

/// The decisions on an event with one GREEN, one AMBER and one RED unit. Only Luxembourg may receive the RED one.
pub fn plan(roster: &VerifiedRoster, now_offset: u64) -> ReleasePlan {
    let markings = [Tlp::Green, Tlp::Amber, Tlp::Red].map(Marking::new);
    let event = Event { sender: 0, object: UUID, markings: &markings, named: &[1], time: START + now_offset };
    plan_event(&Engine::baseline().unwrap(), roster, &event)
}

/// An event as it is published. Hubs are positions in [`COUNTRIES`].
pub struct Event<'e> {
    pub sender: usize,
    pub object: ObjectUuid,
    /// One for each attribute; the container has the first.
    pub markings: &'e [Marking],
    pub named: &'e [u8],
    pub time: u64,
}

pub fn plan_event(engine: &Engine, roster: &VerifiedRoster, event: &Event<'_>) -> ReleasePlan {
    plan_event_with(engine, roster, event, |_, _| ())
}

/// Like `plan_event`, after `change` has added to what the publisher knows.
pub fn plan_event_with(
    engine: &Engine,
    roster: &VerifiedRoster,
    event: &Event<'_>,
    change: impl FnOnce(&mut ReleaseOrigin, &mut [Recipient]),
) -> ReleasePlan {
    let mut recipients: Vec<Recipient> = roster
        .hubs()
        .iter()
        .map(|hub| Recipient {
            hub: hub.id,
            country: hub.country,
            jurisdiction: hub.jurisdiction,
            domain: hub.domain.clone(),
            status: hub.status,
            roles: hub.roles.clone(),
            groups: BTreeSet::new(),
            pq: hub.pq,
            refused_by: BTreeSet::new(),
        })
        .collect();
    let unit = |kind, marking: &Marking| Unit {
        kind,
        type_name: "ip-dst".to_owned(),
        uuid: None,
        marking: marking.clone(),
        attributes: Vec::new(),
    };
    let object = CtiObject {
        uuid: event.object,
        version: ObjectVersion(1),
        media_type: "application/vnd.misp.event+json".to_owned(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking: event.markings[0].clone(),
        units: std::iter::once(unit(UnitKind::Container, &event.markings[0]))
            .chain(event.markings.iter().map(|marking| unit(UnitKind::Attribute, marking)))
            .collect(),
        native_digest: [2; 32],
    };
    let addressing = Addressing { to: event.named.iter().copied().map(hub_id).collect(), ..Addressing::default() };
    let mut origin = ReleaseOrigin {
        source: None,
        sectors: Default::default(),
        hub: hub_id(event.sender as u8),
        country: Country::parse(COUNTRIES[event.sender]).unwrap(),
        now: UnixSeconds(event.time),
        lane: Lane::Normal,
    };
    change(&mut origin, &mut recipients);
    plan_release_in(&MispSchema, engine, &object, &recipients, &addressing, &origin).unwrap()
}
