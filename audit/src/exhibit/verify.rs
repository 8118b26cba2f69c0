//! Verifies an exhibit, and lists the facts that it proves. One record that fails, or is about anything else, voids all.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use cresset_crypto::Verifier;
use cresset_policy::ReleaseAudit;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, NodeHash, ObjectUuid};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::checkpoint::{Checkpoint, Origin, SignedCheckpoint};
use cresset_protocol::log::exhibit::{Exhibit, ExhibitRecord};
use cresset_protocol::log::fetch::FetchShare;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::merkle::root_from_inclusion;
use cresset_protocol::log::private::{ReleaseShare, WithdrawShare};
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::public::EraseShare;
use cresset_protocol::log::slot::{LeafRef, ReceiptOutcome, SlotShare, SlotStatement};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::view::{self, VerifiedView};
use cresset_timestamp::{TimestampAuthorities, TimestampToken};
use serde::Serialize;

use crate::evidence::chain_of_file;
use crate::formatting::{HubNameTable, format_count, format_rfc3339, sanitise_for_terminal, withdrawal_class_name};
use crate::membership::find_log_entry;

/// What an exhibit proves.
#[derive(Debug)]
pub struct ProvenExhibit {
    pub object: String,
    pub facts: BTreeSet<Fact>,
    /// The views that it has.
    pub documents: Vec<VerifiedView>,
}

/// One statement that a hub has signed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Fact {
    /// By the hub's own clock.
    pub time: u64,
    /// The domain of the hub.
    pub hub: String,
    pub leaf: u64,
    /// `None` for an attachment that was served.
    pub version: Option<u64>,
    pub event: &'static str,
    pub detail: String,
    /// When the leaf existed, according to one of the verifier's authorities.
    pub stamped: Option<u64>,
}

impl ProvenExhibit {
    pub fn to_text(&self) -> String {
        let mut lines = vec![format!("PROVEN: the hubs have signed these records of the object {}.", self.object)];
        for Fact { time, hub, version, event, detail, stamped, .. } in &self.facts {
            let version = version.map_or_default(|version| format!(", version {version}"));
            let stamped = stamped.map_or_default(|time| format!(" (time-stamped {})", format_rfc3339(time)));
            let what = sanitise_for_terminal(format!("{event} {detail}").trim_end());
            lines.push(format!("{}  {hub}{version}: {what}{stamped}", format_rfc3339(*time)));
        }

        // Each view has a withdrawal and an erasure of its own.
        lines.dedup();
        lines.join("\n") + "\nThis shows what was logged, not that nothing else was.\n"
    }
}

/// A record that is proven to be in its hub's log.
struct SignedRecord<'e> {
    record: &'e ExhibitRecord,
    proof: ProofFile,
    kind: RecordKind,
    hub: HubId,
    stamped: Option<u64>,
}

/// Collects the facts of signed records.
struct FactReader {
    object: ObjectUuid,
    names: HubNameTable,
    /// The hub and the version of each RELEASE and PUBLISH.
    targets: BTreeMap<LeafRef, (HubId, u64)>,
    proven: ProvenExhibit,
}

/// Verifies an exhibit. A time stamp counts only if it comes from one of the `authorities`.
///
/// # Errors
/// Says why nothing is proven.
pub fn verify(
    exhibit: &Exhibit,
    consortium: &ConsortiumId,
    authorities: Option<&TimestampAuthorities>,
) -> Result<ProvenExhibit> {
    let chain = chain_of_file(&exhibit.rosters, consortium).map_err(anyhow::Error::msg)?;
    ensure!(!chain.is_disputed(), "its newest rosters contradict each other");

    let mut records = Vec::new();
    for (number, record) in (1..).zip(&exhibit.records) {
        let signed = verify_record(record, consortium, &chain, authorities);
        records.push(signed.with_context(|| format!("record {number}"))?);
    }
    let places = records.iter().map(|signed| (signed.record.log, signed.proof.index));
    ensure!(places.is_sorted_by(|a, b| a < b), "its records are repeated or out of order");

    // The other records name a RELEASE or PUBLISH, and not the object, so those come first.
    records.sort_by_key(|signed| !matches!(signed.kind, RecordKind::Release | RecordKind::Publish));
    let proven = ProvenExhibit { object: exhibit.object.hyphenated(), facts: BTreeSet::new(), documents: Vec::new() };
    let names = HubNameTable::from_chain(&chain);
    let mut reader = FactReader { object: exhibit.object, names, targets: BTreeMap::new(), proven };
    for signed in &records {
        reader.read_record(signed).with_context(|| format!("leaf {} of {}", signed.proof.index, signed.record.log))?;
    }

    ensure!(!reader.targets.is_empty(), "it has no record of the object");
    Ok(reader.proven)
}

/// Verifies a record's checkpoint, path, opening and time stamp.
fn verify_record<'e>(
    record: &'e ExhibitRecord,
    consortium: &ConsortiumId,
    chain: &RosterChain,
    authorities: Option<&TimestampAuthorities>,
) -> Result<SignedRecord<'e>> {
    let (hub, log) = find_log_entry(chain, &record.log).context("no roster lists its log")?;
    let origin = Origin::parse(&log.origin)?;
    let proof = ProofFile::parse(&record.proof)?;
    let keys = log.keys_at(SignedCheckpoint::claims(&proof.note)?.1).context("its log had no keys at that time")?;
    SignedCheckpoint::open(&proof.note, &origin, keys, &Verifier)?;
    proof.verify()?;

    record.opening.check(consortium, &record.log, &proof.leaf)?;
    let kind = RecordKind::of_share(&record.opening.share).filter(|kind| kind.rule(proof.leaf.kind).is_some());
    let kind = kind.context("its kind does not fit its leaf")?;
    let has_only_own_parts = record.table.is_some() == (kind == RecordKind::Release)
        && record.statements.is_empty() != (kind == RecordKind::Slot)
        && (record.view.is_none() || kind == RecordKind::Publish);
    ensure!(has_only_own_parts, "its parts do not fit its kind");

    let mut stamped = None;
    if let (Some(stamp), Some(authorities)) = (&record.stamp, authorities) {
        let root = root_from_inclusion(&proof.leaf.hash(), proof.index, stamp.size, &stamp.path)?;
        let token = TimestampToken::from_response(&stamp.response)?;
        token.check_covers_checkpoint(&Checkpoint { origin, size: stamp.size, root })?;

        // Each hub chooses its own authority, so one that the verifier does not know is no fault.
        stamped = token.check_signer(authorities).is_ok().then_some(token.time.0);
    }
    Ok(SignedRecord { record, proof, kind, hub: hub.id, stamped })
}

impl FactReader {
    fn read_record(&mut self, signed: &SignedRecord<'_>) -> Result<()> {
        let share = &signed.record.opening.share;
        let leaf = &signed.proof.leaf;
        let own_leaf = |log: Option<LogId>, index, leaf| LeafRef { log: log.unwrap_or(signed.record.log), index, leaf };

        match signed.kind {
            RecordKind::Release => self.read_release(signed)?,
            RecordKind::Publish => self.read_publish(signed)?,
            RecordKind::Slot => self.read_statements(signed)?,
            RecordKind::Withdraw => {
                let WithdrawShare { target_log, target, target_leaf, reason, .. } = WithdrawShare::decode(share)?;
                let version = self.find_own_version(signed, &own_leaf(target_log, target, target_leaf))?;
                let class = format!("as {}", withdrawal_class_name(reason.0));
                self.add_fact(signed, leaf.time.0, Some(version), "withdrawn", class);
            }
            RecordKind::Erase => {
                let EraseShare { target_log, target, erased, .. } = codec::decode(share, SHARE_BYTES_MAX)?;
                let version = self.find_own_version(signed, &own_leaf(target_log, target, NodeHash(leaf.binding.0)))?;
                self.add_fact(signed, erased.0, Some(version), "destroyed", String::new());
            }
            RecordKind::Fetch => {
                let FetchShare { object, hub, .. } = FetchShare::decode(share)?;
                ensure!(object == self.object, "it is about another object");
                self.add_fact(signed, leaf.time.0, None, "served", format!("to {}", self.names.domain(&hub)));
            }
            _ => bail!("this kind of record does not belong in an exhibit"),
        }
        Ok(())
    }

    /// Reads who was given which label, and who approved that.
    fn read_release(&mut self, signed: &SignedRecord<'_>) -> Result<()> {
        let share = ReleaseShare::decode(&signed.record.opening.share)?;
        let version = self.add_target(signed, share.uuid, share.version.0)?;
        let part = signed.record.table.as_ref().context("it has no decision table")?;
        part.check(&signed.record.opening)?;
        let table = ReleaseAudit::from_bytes(&part.audit)?;
        ensure!((table.object, table.version) == (share.uuid, share.version), "its table is about another object");
        table.check_approval()?;

        // Without views, a release reached nobody, whatever its table permits.
        let mut domains_by_label = BTreeMap::<_, BTreeSet<String>>::new();
        for (classes, hubs) in table.groups_of_recipients() {
            let labels = classes.keys().filter_map(|class| table.classes.get(*class as usize)).map(|class| class.tlp);
            if share.views > 0
                && let Some(tlp) = labels.max()
            {
                domains_by_label.entry(tlp).or_default().extend(hubs.iter().map(|hub| self.names.domain(hub).into()));
            }
        }

        let time = signed.proof.leaf.time.0;
        if domains_by_label.is_empty() {
            self.add_fact(signed, time, version, "released", "to no other hub".to_owned());
        }
        for (tlp, domains) in domains_by_label {
            self.add_fact(
                signed,
                time,
                version,
                "released",
                format!("{tlp} to {}", Vec::from_iter(domains).join(", ")),
            );
        }

        let Some(approval) = table.approval else { return Ok(()) };
        for approver in approval.approvers {
            let users = format!("by user {} for user {}", approver.user, approval.publisher);
            self.add_fact(signed, approver.at.0, version, "approved", users);
        }
        Ok(())
    }

    fn read_publish(&mut self, signed: &SignedRecord<'_>) -> Result<()> {
        let share = PublishShare::from_bytes(&signed.record.opening.share)?;
        let version = self.add_target(signed, share.uuid, share.version.0)?;
        let mut detail = format!("{} as {}", share.marking.tlp, share.media_type);

        if let Some(payload) = &signed.record.view {
            let document = view::verify(payload, &share).context("its document")?;
            detail += &format!(", enclosed with {}", format_count(document.units().len() as u64, "unit"));
            self.proven.documents.push(document);
        }
        self.add_fact(signed, signed.proof.leaf.time.0, version, "published", detail);
        Ok(())
    }

    fn read_statements(&mut self, signed: &SignedRecord<'_>) -> Result<()> {
        let share: SlotShare = codec::decode(&signed.record.opening.share, SHARE_BYTES_MAX)?;
        for proven in &signed.record.statements {
            let statement = proven.verify(&share)?;
            let (_, version) = *self.targets.get(statement.target()).context("a statement is about another object")?;

            let (event, at, text) = match statement {
                SlotStatement::Receive { outcome: ReceiptOutcome::Admitted, at, .. } => ("received", at, &None),
                SlotStatement::Receive { outcome: ReceiptOutcome::Held, at, .. } => ("held for review", at, &None),
                SlotStatement::Receive { at, .. } => ("refused", at, &None),
                SlotStatement::Erase { at, kept_on: None, .. } => ("destroyed", at, &None),
                SlotStatement::Erase { at, kept_on, .. } => ("kept on a legal ground", at, kept_on),
                SlotStatement::Ack { at, .. } => ("stopped serving", at, &None),
            };
            self.add_fact(signed, at.0, Some(version), event, text.as_ref().map_or_default(|text| format!("({text})")));
        }
        Ok(())
    }

    /// Notes a RELEASE or PUBLISH of the object, and returns its version.
    fn add_target(&mut self, signed: &SignedRecord<'_>, object: ObjectUuid, version: u64) -> Result<Option<u64>> {
        ensure!(object == self.object, "it is about another object");
        let target = LeafRef { log: signed.record.log, index: signed.proof.index, leaf: signed.proof.leaf.hash() };
        self.targets.insert(target, (signed.hub, version));
        Ok(Some(version))
    }

    /// The version that a hub withdraws or erases, which must be one that it has published itself.
    fn find_own_version(&self, signed: &SignedRecord<'_>, target: &LeafRef) -> Result<u64> {
        match self.targets.get(target) {
            Some((owner, version)) if *owner == signed.hub => Ok(*version),
            _ => bail!("its target is not among its hub's records of the object"),
        }
    }

    fn add_fact(
        &mut self,
        by: &SignedRecord<'_>,
        time: u64,
        version: Option<u64>,
        event: &'static str,
        detail: String,
    ) {
        let hub = self.names.domain(&by.hub).to_owned();
        self.proven.facts.insert(Fact {
            time,
            hub,
            leaf: by.proof.index.0,
            version,
            event,
            detail,
            stamped: by.stamped,
        });
    }
}
