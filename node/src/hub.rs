//! The hub as the control API sees it: every question and order of a person, answered in wire types.

mod backups;
mod brake;
mod consent;
mod contacts;
mod contributions;
#[cfg(test)]
mod desk_tests;
mod explain;
mod holds;
mod impact;
mod inspect;
#[cfg(test)]
mod intake_tests;
mod leaving;
mod plans;
mod policy;
mod renewal;
mod review;
mod review_answer;
mod search;
#[cfg(test)]
mod search_tests;
mod static_log;
#[cfg(test)]
mod supersede_tests;
mod upgrade;
#[cfg(test)]
mod upgrade_tests;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cresset_hub::catalog::stored_view;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::lifecycle::renewal::certificate;
use cresset_hub::lifecycle::succession;
use cresset_hub::log::anchoring::Confirmations;
use cresset_hub::log::opening_backup;
use cresset_hub::log::status::{self, LogStatus};
use cresset_hub::log::two_person::{Consent, OperatorApproval};
use cresset_hub::membership::Block;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{LeafPosition, PublishAnswer, UnitLabel};
use cresset_hub::sync::evidence::{self, LogStanding};
use cresset_hub::sync::replicate::ReplicationStatus;
use cresset_policy::PolicyBundle;

use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, LeafIndex, LogId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::limits::{REASON_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::manifest::{EndReason, LogManifest};
use cresset_protocol::log::merkle::{prove_inclusion, verify_inclusion};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::associate::Matter;
use cresset_protocol::membership::roster::{CustodyDemand, HubEntry, HubStatus, PqCustody};
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::Marking;
use cresset_provenance::desk::Desk;
use cresset_provenance::export::{BackupSelection, BundleScope, LogSelection, OpeningSelection};
use cresset_provenance::objects::{ObjectRecord, ObjectStanding};
use data_encoding::{BASE64, HEXLOWER};
use tokio::sync::watch;

use crate::api::socket::Caller;
use crate::api::types::{
    Anchoring, EvidenceAnswer, EvidenceItem, ExportAnswer, ExportRequest, GateAnswer, GateRequest, GateWord,
    GenerationAnswer, GenerationReason, GenerationRequest, LeafAnswer, LogAnswer, LogQuery, ObjectAnswer, ObjectQuery,
    ObjectSummary, PeerAnswer, PeersAnswer, RosterAnswer, StatusAnswer, SuspendedHub,
};
use crate::parts::Parts;

pub(crate) use inspect::STORE_WORKS;
pub(crate) use search::VALUES_MAX;

/// Leaves of one log answer.
const LOG_LEAVES_MAX: u64 = 1_000;
const LOG_LEAVES: u64 = 20;
/// Rows counted for status; beyond it the figure is a floor.
const COUNTED_MAX: usize = 10_000;

/// Longest wait for an object, in seconds.
const WAIT_S_MAX: u64 = 300;

/// Everything that the API calls.
pub(crate) struct Hub {
    parts: Arc<Parts>,
    replication: watch::Receiver<ReplicationStatus>,
    sign_us: Arc<AtomicU64>,
    started: UnixSeconds,
    inspection: inspect::Inspection,
}

/// Figures for the metrics page.
#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    /// Leaves in the own log.
    pub(crate) leaves: u64,
    /// Leaves under a stored note.
    pub(crate) signed_leaves: u64,
    /// Microseconds that the last signature pair took.
    pub(crate) sign_us: u64,
    /// Leaves of others not yet held.
    pub(crate) lag: u64,
    /// Per other hub: domain, connected, mirrored leaves.
    pub(crate) peers: Vec<(String, bool, u64)>,
    /// Per other hub: how its log stands.
    pub(crate) standings: Vec<(String, LogStanding)>,
    /// Leaves accepted and not yet signed.
    pub(crate) writer_outstanding: u64,
    /// Direct deliveries waiting.
    pub(crate) outbox: u64,
    /// Envelopes not yet fetched.
    pub(crate) envelopes_missing: u64,
    /// Objects of others that wait for an upgrade.
    pub(crate) deferred: u64,
    /// Objects taken in from other hubs since the start.
    pub(crate) received: u64,
    /// Objects of others that were not taken as they came, by code.
    pub(crate) not_taken: std::collections::BTreeMap<&'static str, u64>,
    /// What waits for a person.
    pub(crate) review: cresset_hub::review::Waiting,
    /// Publishes on hold.
    pub(crate) holds: u64,
    /// Refused messages by reason.
    pub(crate) refused: std::collections::BTreeMap<String, u64>,
    /// What is wrong with the disk: `full`, `damaged`, `refused`.
    pub(crate) disk_trouble: Option<&'static str>,
    /// What is stored and cannot be read.
    pub(crate) unreadable: cresset_provenance::unreadable::Unreadable,
    /// Damaged bundles that are being fetched again.
    pub(crate) gaps: u64,
    /// POSIX seconds at which the hub's certificate ends.
    pub(crate) certificate_expires: u64,
    /// Domains of the hubs that are suspended or blocked.
    pub(crate) barred: BTreeSet<String>,
    /// Whether operators stopped releases.
    pub(crate) stopped: bool,
}

impl Hub {
    /// Publishes a document for a caller of the control API.
    pub(crate) async fn publish(
        &self,
        caller: Caller,
        body: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishAnswer, ServiceError> {
        self.parts.publisher.publish(caller.uid, body, query).await
    }

    pub(crate) fn new(
        parts: Arc<Parts>,
        replication: watch::Receiver<ReplicationStatus>,
        sign_us: Arc<AtomicU64>,
    ) -> Self {
        let started = parts.log.now();
        let inspection = inspect::Inspection::default();
        Self { parts, replication, sign_us, started, inspection }
    }

    /// The newest version of an object that this hub holds, rebuilt, with its proof; waits for it where asked to.
    pub(crate) async fn object(&self, uuid: &str, query: ObjectQuery) -> Result<ObjectAnswer, ServiceError> {
        let uuid = ObjectUuid::parse_hyphenated(uuid).map_err(|_| ServiceError::usage("that is no UUID"))?;
        let version = ObjectVersion(query.version.unwrap_or(0));
        let patience = Duration::from_secs(query.wait_s.unwrap_or(0).min(WAIT_S_MAX));
        let mut arrivals = self.parts.ingest.arrivals.subscribe();
        let record = tokio::time::timeout(patience, async {
            loop {
                match self.newest(&uuid, version) {
                    Err(error) if error.kind == ErrorKind::NotFound && arrivals.changed().await.is_ok() => {}
                    outcome => return outcome,
                }
            }
        });
        let record = record.await.unwrap_or_else(|_| self.newest(&uuid, version))?;
        let view = stored_view::open(&self.parts.catalog, &record.object)?
            .ok_or_else(|| ServiceError::not_found("the object"))?;
        let native = cresset_interop::rebuild(&view).map_err(|error| ServiceError::internal(error.to_string()))?;
        let native = serde_json::from_slice(&native).map_err(|error| ServiceError::internal(error.to_string()))?;
        let units = view.units().iter().enumerate().map(|(position, unit)| label(position, &unit)).collect();
        Ok(ObjectAnswer {
            summary: self.summary(&record),
            units,
            native,
            anchoring: self.anchoring(&record.object.log, record.object.index)?,
            included: self.is_included(&record.object.log, record.object.index)?,
        })
    }

    /// A stretch of a log.
    pub(crate) async fn log(&self, query: LogQuery) -> Result<LogAnswer, ServiceError> {
        let log = match &query.origin {
            None => self.parts.log.id,
            Some(text) => self.find_log(text)?,
        };
        let record = self.parts.store.log(&log)?;
        let frontier = self.parts.store.frontier(&log)?;
        let size = frontier.size().0;
        let limit = query.limit.unwrap_or(LOG_LEAVES).min(LOG_LEAVES_MAX);
        let from = query.from.unwrap_or_else(|| size.saturating_sub(limit)).min(size);
        let to = from.saturating_add(limit).min(size);
        let mut leaves = Vec::new();
        for (index, entry) in (from..).zip(self.parts.store.entries(&log, from..to)?) {
            leaves.push(LeafAnswer {
                index,
                kind: entry.leaf.kind.name().to_owned(),
                time: entry.leaf.time.0,
                urgent: entry.leaf.flags.urgent,
                leaf_hash: entry.leaf.hash().to_string(),
                summary: self.leaf_summary(&log, LeafIndex(index), entry.leaf.kind),
            });
        }
        let note = self.parts.store.head(&log)?.map(|head| head.note);
        Ok(LogAnswer {
            origin: record.origin,
            log_id: log.to_string(),
            size,
            root: frontier.root().to_string(),
            note,
            leaves,
        })
    }

    /// Every other hub of the roster.
    pub(crate) async fn peers(&self) -> Result<PeersAnswer, ServiceError> {
        let snapshot = self.parts.membership.snapshot();
        let connected = self.parts.sync.network.peers();
        let mut peers = Vec::new();
        for hub in snapshot.roster.hubs().iter().filter(|hub| hub.id != self.parts.me) {
            let session = connected.iter().find(|peer| peer.hub == hub.id);
            let connection = match session {
                Some(peer) if peer.limited => "limited",
                Some(_) => "connected",
                None => "away",
            };
            let log = hub.current_log().map(|log| log.id);
            let mirrored = log.and_then(|log| self.parts.store.log_size(&log).ok()).map_or(0, |size| size.0);
            let head = log.and_then(|log| self.parts.store.head(&log).ok().flatten());
            let head_time = head.as_ref().map(|head| head.timestamp);
            let standing = log.map(|log| evidence::standing(&self.parts.log, &log, head_time));
            peers.push(PeerAnswer {
                country: hub.country.to_string(),
                domain: hub.domain.clone(),
                hub: hub.id.to_string(),
                standing: brake::standing(&snapshot, hub).to_owned(),
                connection: connection.to_owned(),
                mirrored,
                lag: head.as_ref().map_or(0, |head| head.head.size.0.saturating_sub(mirrored)),
                head_time: head_time.map(|time| time.0),
                log: standing.map(|standing| standing.to_string()).unwrap_or_default(),
                pq: custody_name(hub.pq).to_owned(),
                wire_version: self.parts.sync.network.wire_version(&hub.id),
            });
        }
        Ok(PeersAnswer { peers })
    }

    /// How this hub stands.
    pub(crate) async fn status(&self) -> Result<StatusAnswer, ServiceError> {
        let snapshot = self.parts.membership.snapshot();
        let own = snapshot.roster.hub(&self.parts.me).ok_or_else(|| ServiceError::internal("not in the roster"))?;
        let writer = self.parts.log.writer.status();
        let replication = self.replication.borrow().clone();
        let now = self.parts.log.now();
        let peers = self.parts.sync.network.peers().iter().filter(|peer| !peer.limited).count();
        let waiting = cresset_hub::review::waiting(&self.parts.review)?;
        Ok(StatusAnswer {
            hub: format!("{} {}", own.country, own.domain),
            consortium: snapshot.roster.body().name.clone(),
            consortium_id: self.parts.log.consortium.to_string(),
            roster_version: snapshot.roster.version().0,
            roster_expires: snapshot.roster.body().expires.0,
            wire_version: self.wire_versions(),
            deferred: self.deferred(),
            origin: self.parts.log.origin.to_string(),
            size: self.parts.store.log_size(&self.parts.log.id)?.0,
            signed_size: writer.signed.map_or(0, |head| head.size.0),
            gate: status::words(&self.parts.log),
            backed_up: opening_backup::backed_up(&self.parts.log)?.0,
            peers,
            objects: self.parts.store.objects_since(UnixSeconds(0), COUNTED_MAX)?.len() as u64,
            unreadable_objects: self.unreadable().objects,
            unreadable_documents: self.unreadable().documents,
            lag: replication.lag,
            envelopes_missing: replication.envelopes_missing,
            outbox: self.parts.store.deliveries(COUNTED_MAX)?.len() as u64,
            review: waiting.received + waiting.own,
            review_overdue: waiting.overdue,
            holds: self.parts.store.desk_len(Desk::Hold, COUNTED_MAX)? as u64,
            contributions: self.parts.contributions.submitted()?.len() as u64,
            not_taken: self.not_taken(),
            pq: custody_name(self.parts.lifecycle.keys.pq_custody()).to_owned(),
            groups: snapshot.groups.values().map(|group| group.name.clone()).collect(),
            groups_refusing_software_keys: snapshot
                .groups
                .values()
                .filter(|group| group.demand == Some(CustodyDemand::OnToken))
                .map(|group| group.name.clone())
                .collect(),
            warnings: self.warnings(now),
            disk: self.disk(),
            uptime_s: now.0.saturating_sub(self.started.0),
        })
    }

    /// Logs that signed two histories, with the proof.
    pub(crate) fn evidence(&self) -> Result<EvidenceAnswer, ServiceError> {
        let directory = self.parts.membership.snapshot().directory.clone();
        let mut evidence = Vec::new();
        for (log, _, bytes) in self.parts.store.all_evidence()? {
            let Ok(share) = codec::decode::<EvidenceShare>(&bytes, SHARE_BYTES_MAX) else { continue };
            let size = |note: &str| SignedCheckpoint::claims(note).map_or(0, |(checkpoint, _)| checkpoint.size.0);
            evidence.push(EvidenceItem {
                origin: directory.log(&log).map(|known| known.origin.clone()).unwrap_or_default(),
                log_id: log.to_string(),
                common: share.fork.as_ref().map(|fork| fork.index.0),
                sizes: [size(&share.older), size(&share.newer)],
                file: BASE64.encode(&bytes),
            });
        }
        Ok(EvidenceAnswer { evidence })
    }

    /// What a person should look at, the worst first.
    fn warnings(&self, now: UnixSeconds) -> Vec<String> {
        let snapshot = self.parts.membership.snapshot();
        let mut warnings = Vec::from_iter(self.unreadable_warning());
        warnings.extend(brake::warnings(&snapshot, &self.parts.me));
        for hub in snapshot.roster.hubs() {
            let Some(log) = hub.current_log() else { continue };
            if let LogStanding::Frozen(_) = evidence::standing(&self.parts.log, &log.id, None) {
                warnings.push(format!(
                    "{} signed two histories and is frozen; `cresset evidence` has the proof",
                    log.origin
                ));
            }
        }
        if let Some(trouble) = self.parts.lifecycle.keys.trouble() {
            warnings.push(format!("{trouble}; publishes are kept and wait for their signature, new connections fail"));
        }
        if snapshot.roster.signed().rescue.is_some() {
            warnings.push(format!(
                "hubs and root key made roster version {} without the old quorum; ask the officers for the next version at once",
                snapshot.roster.version()
            ));
        }
        warnings.extend(self.parts.policy.fault().map(|fault| fault.to_string().replace("\nhint: ", "; ")));
        warnings.extend(self.upgrade_warnings());
        warnings.extend(self.hold_warning());
        warnings.extend(self.review_warning());
        warnings.extend(
            self.parts.publisher.first_contact.check(self.parts.log.now()).err().map(|refusal| refusal.message),
        );
        let foreign = self.parts.lifecycle.renewal.foreign();
        if !foreign.is_empty() {
            warnings.push(format!(
                "the roster lists for this hub what it does not have: {}; if nobody here asked for it, call the officers",
                foreign.join(", ")
            ));
        }
        warnings.extend(certificate::warnings(&self.parts.lifecycle, now));
        warnings.extend(self.contacts_warning(now));
        match self.parts.store.closed_publishes() {
            Ok(left) if left.is_empty() => {}
            Ok(left) => warnings.push(format!(
                "{} publishes of the generation before wait to be made again; the node's log says why",
                left.len()
            )),
            Err(error) => warnings.push(error.to_string()),
        }
        warnings.extend(snapshot.roster.warnings(now).iter().map(ToString::to_string));
        warnings
    }

    /// One operator's word that the log may be signed although its gate cannot open by itself.
    pub(crate) fn open_gate(&self, caller: Caller, request: GateRequest) -> Result<GateAnswer, ServiceError> {
        let uid = caller.person()?;
        let can_open = matches!(self.parts.log.state.standing(), LogStatus::Writer | LogStatus::Unaccounted { .. });
        if !can_open || self.parts.log.writer.status().halted {
            return Err(ServiceError::usage(format!(
                "signing now would fork this log; it is {}",
                status::words(&self.parts.log)
            )));
        }
        if self.parts.log.writer.status().gate_open {
            return Err(ServiceError::usage("the gate is open"));
        }
        let reason = request.reason.trim().to_owned();
        if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
            return Err(ServiceError::usage(format!("a reason of 1 to {REASON_BYTES_MAX} bytes is recorded with it")));
        }
        let word = OperatorApproval { uid, about: String::new(), reason, at: self.parts.log.now() };
        let wire = |word: &OperatorApproval| GateWord { uid: word.uid, reason: word.reason.clone(), at: word.at.0 };
        let second = wire(&word);
        let answer = match self.parts.log.state.operators.say(word) {
            Consent::First { until } => GateAnswer { open: false, words: vec![second], until: Some(until.0) },
            Consent::Both { first } => GateAnswer { open: true, words: vec![wire(&first), second], until: None },
        };
        let record = serde_json::to_vec(&answer).map_err(|error| ServiceError::internal(error.to_string()))?;
        self.parts.store.put_access(&record)?;
        if answer.open {
            tracing::warn!(words = ?answer.words, "two operators open the gate: the log is signed from here on");
            self.parts.log.writer.override_gate();
        }
        Ok(answer)
    }

    /// Makes the request for the next generation of the own log.
    pub(crate) async fn next_generation(&self, request: GenerationRequest) -> Result<GenerationAnswer, ServiceError> {
        let reason = match request.reason {
            GenerationReason::Lost => EndReason::Lost,
            GenerationReason::Forked => EndReason::Forked,
            GenerationReason::KeyCompromise => EndReason::KeyCompromise,
            GenerationReason::Planned => EndReason::Planned,
        };
        let next = succession::request(&self.parts.lifecycle, &*self.parts.lifecycle.keys, reason).await;
        let next = next.map_err(|error| ServiceError::internal(error.to_string()))?;
        Ok(GenerationAnswer {
            origin: next.manifest.value().origin.to_string(),
            log_id: LogManifest::log_id(&next.manifest).to_string(),
            continues: next.before.origin.to_string(),
            size: next.before.size.0,
            dropped: self.parts.store.log_size(&self.parts.log.id)?.0.saturating_sub(next.before.size.0),
            request: HEXLOWER.encode(&next.request),
        })
    }

    /// Writes an audit bundle.
    pub(crate) async fn export(&self, request: ExportRequest) -> Result<ExportAnswer, ServiceError> {
        let directory = PathBuf::from(&request.directory);
        if !directory.is_absolute() {
            return Err(ServiceError::usage("the directory must be an absolute path"));
        }
        let rosters = self.parts.membership.all_rosters();
        let associates = self.parts.membership.snapshot().associates.clone();
        let has_auditor = associates.iter().any(|associate| associate.role.may_read(Matter::Openings));
        let scope = BundleScope {
            consortium: self.parts.log.consortium,
            own: request.generation.map_or(Ok(self.parts.log.id), |generation| self.own_generation(generation))?,
            logs: LogSelection::All,
            openings: OpeningSelection::Private,
            backups: if has_auditor { BackupSelection::Kept } else { BackupSelection::LeftOut },
            rosters: rosters.iter().map(|(version, signed)| (*version, codec::encode(signed))).collect(),
            suspensions: self
                .parts
                .log
                .data_dir
                .past_suspensions()
                .map_err(|error| ServiceError::internal(error.to_string()))?,
            created: self.parts.log.now(),
        };
        let parts = self.parts.clone();
        let target = directory.clone();
        let export = move || parts.store.export_bundle(&target, &scope);
        let manifest =
            tokio::task::spawn_blocking(export).await.map_err(|_| ServiceError::internal("the export stopped"))??;
        let logs = self.parts.store.logs()?;
        let leaves = logs.iter().filter_map(|log| self.parts.store.log_size(&log.id).ok());
        Ok(ExportAnswer {
            directory: request.directory,
            files: manifest.files.len() as u64,
            leaves: leaves.map(|size| size.0).sum(),
        })
    }

    /// The log of one generation of this hub.
    fn own_generation(&self, generation: u32) -> Result<LogId, ServiceError> {
        let manifests = self
            .parts
            .store
            .logs()?
            .into_iter()
            .filter_map(|log| Some((log.id, LogManifest::decode(&log.manifest).ok()?.into_value())));
        let mut own = manifests.filter(|(_, manifest)| manifest.hub == self.parts.me);
        own.find(|(_, manifest)| manifest.origin.generation() == generation).map(|(id, _)| id).ok_or_else(|| {
            ServiceError::usage(format!("this hub holds no generation {generation} of its log"))
                .hint(format!("its current log is {}", self.parts.log.origin))
        })
    }

    /// Takes in what officers make for every hub: the next roster versions, one officer's suspension, or the policy bundle that a roster names.
    pub(crate) async fn adopt_roster(&self, bytes: Vec<u8>) -> Result<RosterAnswer, ServiceError> {
        let (membership, now) = (&self.parts.membership, self.parts.log.now());
        let mut policy = None;
        if let Ok(suspension) = SignedSuspension::from_bytes(&bytes) {
            let accepted = membership.accept_suspensions(&[suspension], now);
            accepted.map_err(|error| ServiceError::integrity(error.to_string()))?;
        } else if let Ok(bundle) = PolicyBundle::from_bytes(&bytes) {
            policy = Some(self.import_policy(bundle).await?);
        } else {
            let file = RosterFile::from_bytes(&bytes).map_err(|error| ServiceError::integrity(error.to_string()))?;
            membership.accept(&file.rosters, now).map_err(|error| ServiceError::integrity(error.to_string()))?;
        }
        let snapshot = membership.snapshot();
        let suspended = snapshot.barred.iter().filter_map(|(id, bar)| match (snapshot.roster.hub(id)?, bar) {
            (hub, Block::Suspended(body)) => Some(SuspendedHub {
                country: hub.country.to_string(),
                domain: hub.domain.clone(),
                officer: body.role.clone(),
                reason: body.reason.clone(),
                until: body.until.0,
            }),
            _ => None,
        });
        Ok(RosterAnswer {
            version: snapshot.roster.version().0,
            hubs: snapshot.active().len(),
            suspended: suspended.collect(),
            policy,
        })
    }

    /// Figures for the metrics page.
    pub(crate) fn figures(&self) -> Figures {
        let writer = self.parts.log.writer.status();
        let replication = self.replication.borrow().clone();
        let connected: BTreeSet<HubId> = self.parts.sync.network.peers().iter().map(|peer| peer.hub).collect();
        let snapshot = self.parts.membership.snapshot();
        let others = snapshot.roster.hubs().iter().filter(|hub| hub.id != self.parts.me);
        let standings = snapshot.roster.hubs().iter().filter(|hub| hub.id != self.parts.me).filter_map(|hub| {
            let log = hub.current_log()?.id;
            let time = self.parts.store.head(&log).ok().flatten().map(|head| head.timestamp);
            Some((hub.domain.clone(), evidence::standing(&self.parts.log, &log, time)))
        });
        let mirrored = |hub: &HubEntry| {
            let size = hub.current_log().and_then(|log| self.parts.store.log_size(&log.id).ok());
            size.map_or(0, |size| size.0)
        };
        Figures {
            leaves: self.parts.store.log_size(&self.parts.log.id).map_or(0, |size| size.0),
            signed_leaves: writer.signed.map_or(0, |head| head.size.0),
            sign_us: self.sign_us.load(Ordering::Relaxed),
            lag: replication.lag,
            peers: others.map(|hub| (hub.domain.clone(), connected.contains(&hub.id), mirrored(hub))).collect(),
            standings: standings.collect(),
            writer_outstanding: writer.outstanding as u64,
            outbox: self.parts.store.deliveries(COUNTED_MAX).map_or(0, |rows| rows.len() as u64),
            envelopes_missing: replication.envelopes_missing,
            deferred: self.deferred(),
            received: *self.parts.ingest.arrivals.borrow(),
            not_taken: self.parts.ingest.not_taken.by_code(),
            review: cresset_hub::review::waiting(&self.parts.review).unwrap_or_default(),
            holds: self.parts.store.desk_len(Desk::Hold, COUNTED_MAX).map_or(0, |count| count as u64),
            refused: replication.refused,
            disk_trouble: self.disk_trouble(),
            unreadable: self.unreadable(),
            gaps: self.parts.store.gaps().map_or(0, |gaps| gaps.len() as u64),
            certificate_expires: certificate::expires(&self.parts.lifecycle).0,
            barred: snapshot.barred.keys().filter_map(|hub| Some(snapshot.roster.hub(hub)?.domain.clone())).collect(),
            stopped: snapshot.stopped.is_some(),
        }
    }

    fn newest(&self, uuid: &ObjectUuid, version: ObjectVersion) -> Result<ObjectRecord, ServiceError> {
        let versions = self.parts.store.object_versions(uuid)?;
        let served = |record: &ObjectRecord| matches!(record.standing, ObjectStanding::Own | ObjectStanding::Admitted);
        versions
            .into_iter()
            .filter(|record| served(record) && record.object.version >= version)
            // After a restore an own object may be here as the views that others had of it: the fullest one counts.
            .max_by_key(|record| (record.object.version, record.units, record.object.index))
            .ok_or_else(|| {
                ServiceError::not_found("the object").hint("`cresset search VALUE` finds objects by what they hold")
            })
    }

    fn summary(&self, record: &ObjectRecord) -> ObjectSummary {
        let snapshot = self.parts.membership.snapshot();
        let owner = snapshot.roster.hub(&record.origin);
        let marking: Option<Marking> = codec::decode(&record.marking, cresset_protocol::limits::SHARE_BYTES_MAX).ok();
        ObjectSummary {
            uuid: record.object.uuid.hyphenated(),
            version: record.object.version.0,
            origin: self.parts.store.log(&record.object.log).map(|log| log.origin).unwrap_or_default(),
            country: owner.map(|hub| hub.country.to_string()).unwrap_or_default(),
            units: usize::try_from(record.units).unwrap_or(usize::MAX),
            tlp: marking.map(|marking| marking.tlp.to_string()).unwrap_or_default(),
            media_type: record.format.clone(),
            stored_at: record.stored.0,
            leaf: self.position(&record.object.log, record.object.index),
        }
    }

    fn position(&self, log: &LogId, index: LeafIndex) -> LeafPosition {
        let head = self.parts.store.head(log).ok().flatten().filter(|head| head.head.size.0 > index.0);
        LeafPosition {
            state: if head.is_some() { "signed" } else { "pending" }.to_owned(),
            origin: self.parts.store.log(log).map(|log| log.origin).unwrap_or_default(),
            index: Some(index.0),
            size: head.map(|head| head.head.size.0),
            leaf_hash: self.parts.store.entry(log, index).ok().map(|entry| entry.leaf.hash().to_string()),
        }
    }

    /// Other Member States whose HEADS leaves name a head of this log that includes the leaf.
    fn anchoring(&self, log: &LogId, index: LeafIndex) -> Result<Anchoring, ServiceError> {
        let log = Confirmations::of(&self.parts.store, &self.parts.membership.snapshot(), log)?;

        let confirmed_by = log.states(index).map(|country| country.to_string()).collect();
        Ok(Anchoring { level: log.level_name(index).to_owned(), confirmed_by, of: log.others })
    }

    fn is_included(&self, log: &LogId, index: LeafIndex) -> Result<bool, ServiceError> {
        let Some(head) = self.parts.store.head(log)?.filter(|head| head.head.size.0 > index.0) else {
            return Ok(false);
        };
        let leaf = self.parts.store.entry(log, index)?.leaf.hash();
        let tree = self.parts.store.tree(log)?;
        let proof = prove_inclusion(&tree, index, head.head.size);
        Ok(proof.is_ok_and(|proof| verify_inclusion(&leaf, index, head.head.size, &proof, &head.head.root).is_ok()))
    }

    fn leaf_summary(&self, log: &LogId, index: LeafIndex, kind: LeafKind) -> Option<String> {
        let opening = self.parts.store.opening(log, index).ok().flatten()?;
        let record = cresset_protocol::log::kinds::RecordKind::of_share(&opening.share)?;
        Some(match kind {
            LeafKind::Private => format!("{record:?}"),
            _ => format!("{record:?}, opening held"),
        })
    }

    fn find_log(&self, text: &str) -> Result<LogId, ServiceError> {
        let snapshot = self.parts.membership.snapshot();
        if let Some((_, log)) = snapshot.roster.log_by_origin(text) {
            return Ok(log.id);
        }
        let hub = snapshot.roster.find(text).map_err(|error| ServiceError::not_found_text(error.to_string()))?;
        hub.current_log().map(|log| log.id).ok_or_else(|| ServiceError::not_found("the hub's log"))
    }
}

fn standing_name(status: HubStatus) -> &'static str {
    match status {
        HubStatus::Active => "active",
        HubStatus::Suspended => "suspended",
        HubStatus::Removed => "removed",
        HubStatus::Left => "left",
    }
}

fn custody_name(custody: PqCustody) -> &'static str {
    match custody {
        PqCustody::Token => "token",
        PqCustody::Software => "software",
    }
}

fn label(position: usize, unit: &Unit) -> UnitLabel {
    let kind = cresset_policy::render::kind_name(unit.kind);
    UnitLabel { position, label: format!("{kind} {}", unit.type_name).into(), tlp: unit.marking.tlp.to_string().into() }
}
