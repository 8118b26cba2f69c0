//! Verifies one bundle against the watcher's state.

use std::io;
use std::path::Path;

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::ROSTER_FRAME_BYTES_MAX;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::SignedRoster;

use super::decisions;
use super::logs::{
    self, FORK, IntakeError, IntakeResult, LogReader, NewFindings, ensure_valid, report_timeline_changes,
    wrap_as_invalid_intake_error,
};
use super::state::{FindingKind, Prerequisite, SeenFile, StoredTree, WatchFinding, WatchState};
use crate::bundle::Bundle;
use crate::formatting::format_rfc3339;
use crate::membership::find_log_entry;
use crate::signature::VerifiedBundleSignature;
use crate::source::TarBundle;

/// How far a bundle may be dated ahead. One from the future would make every other log look silent.
const CLOCK_SKEW_SECONDS_MAX: u64 = 300;

/// The verification of one file.
pub(super) struct Intake<'w> {
    pub(super) consortium: ConsortiumId,
    pub(super) directory: &'w Path,
    pub(super) state: &'w mut WatchState,
    pub(super) path: &'w Path,
    pub(super) now: u64,
    pub(super) seen: SeenFile,
    pub(super) findings: NewFindings,
}

impl Intake<'_> {
    /// Fails only if the watcher's own directory does.
    pub(super) fn ingest_bundle_and_record_findings(mut self, chain: &mut Option<RosterChain>) -> io::Result<()> {
        if let Err(error) = self.verify_and_ingest_bundle(chain) {
            self.record_error(error, "the bundle")?;
        }
        for (kind, subject, what) in self.findings {
            self.state.add_finding(WatchFinding { kind, subject, what, time: self.now });
        }
        self.state.files.insert(self.path.display().to_string(), self.seen);
        Ok(())
    }

    fn record_error(&mut self, error: IntakeError, part: &str) -> io::Result<()> {
        match error {
            IntakeError::Unreadable(message) => self.seen.problem = Some(message),
            IntakeError::Waiting(prerequisite, message) => {
                self.seen.waits_for.push(prerequisite);
                self.seen.problem = Some(message);
            }
            IntakeError::Invalid(message) => {
                self.findings.push((
                    FindingKind::Invalid,
                    self.path.display().to_string(),
                    format!("{part}: {message}"),
                ));
            }
            IntakeError::Fork => self.findings.push((FindingKind::Fork, part.to_owned(), FORK.to_owned())),
            IntakeError::State(error) => return Err(error),
        }
        Ok(())
    }

    /// Verifies the bundle's rosters, signature and logs, and adds what is new in them to the watcher's state.
    fn verify_and_ingest_bundle(&mut self, chain: &mut Option<RosterChain>) -> IntakeResult<()> {
        let archive = TarBundle::open(self.path).map_err(|error| IntakeError::Unreadable(format!("it {error}")))?;
        let (bundle, _) = Bundle::open_lazily(&archive)?;
        self.check_consortium_and_date(&bundle)?;

        // The rosters come first, because they hold the keys for everything else.
        append_bundle_rosters_to_chain(&bundle, chain)?;
        let chain = chain.as_ref().ok_or_else(|| missing_roster_error(0))?;
        if chain.is_disputed() {
            let message = format!("a quorum has signed several rosters of version {}", chain.current().version());
            self.findings.push((FindingKind::Fork, "roster".to_owned(), message));
        }

        self.verify_and_ingest_logs(&bundle, chain)?;
        Ok(self.check_heads_and_record_confirmations(chain)?)
    }

    /// Rejects a bundle of another consortium, and defers one from the future.
    fn check_consortium_and_date(&self, bundle: &Bundle<'_>) -> IntakeResult<()> {
        let manifest = bundle.manifest();
        if manifest.consortium != self.consortium {
            return Err(IntakeError::Unreadable(format!("it is of another consortium, {}", manifest.consortium)));
        }

        // A bundle from the future would make every other log look silent, so it has to wait.
        let due = manifest.created.0.saturating_sub(CLOCK_SKEW_SECONDS_MAX);
        if due > self.now {
            let message =
                format!("it is dated {}; check the hub's clock and this one", format_rfc3339(manifest.created.0));
            return Err(IntakeError::Waiting(Prerequisite::Time(due), message));
        }
        Ok(())
    }

    /// Verifies the bundle's signature, and reads each of its logs that a roster lists.
    fn verify_and_ingest_logs(&mut self, bundle: &Bundle<'_>, chain: &RosterChain) -> IntakeResult<()> {
        let signature = VerifiedBundleSignature::verify(bundle, chain).map_err(IntakeError::Invalid)?;
        for listed in &bundle.manifest().logs {
            let Some((hub, entry)) = find_log_entry(chain, &listed.log) else { continue };
            let reader = LogReader { bundle, listed, chain, hub, entry };
            let owner_signature = if listed.own { signature.as_ref() } else { None };

            // A fault in one log must not keep the others from being read.
            if let Err(error) = self.verify_and_ingest_log(&reader, owner_signature) {
                self.record_error(error, &entry.origin)?;
            }

            // A signature alone is not an export: a hub could leave out its own log, and so all its decisions.
            if let Some(log) = self.state.logs.get(&listed.log)
                && log.exported.time > 0
            {
                let newest = self.state.exports.entry(hub.domain.clone()).or_default();
                *newest = log.exported.time.max(*newest);
            }
        }
        Ok(())
    }

    /// `signature` is the bundle's, if the log's own hub made it.
    fn verify_and_ingest_log(
        &mut self,
        reader: &LogReader<'_>,
        signature: Option<&VerifiedBundleSignature>,
    ) -> IntakeResult<()> {
        ensure_valid(reader.listed.origin.as_str() == reader.entry.origin, "the manifest names another origin")?;
        let tree = StoredTree::open_or_create(self.directory, &reader.listed.log)?;
        let log = self.state.logs.entry(reader.listed.log).or_default();

        logs::verify_and_record_newest_checkpoint(
            reader,
            log,
            &tree,
            signature.map(|signature| signature.time),
            &mut self.findings,
        )?;

        let reported_silences = log.timeline.silences.clone();
        logs::verify_and_append_new_leaves(reader, log, &tree, &mut self.findings)?;
        let origin = &reader.entry.origin;
        report_timeline_changes(
            origin,
            self.now,
            &reported_silences,
            &mut log.timeline,
            &mut self.state.findings,
            &mut self.findings,
        );

        if signature.is_some_and(|signature| signature.format_scope_options().is_none()) {
            decisions::check_private_records(reader, log, &tree, &mut self.findings)?;
        }
        Ok(())
    }

    /// Compares the newest root that each hub has recorded for each other log with the stored tree.
    fn check_heads_and_record_confirmations(&mut self, chain: &RosterChain) -> io::Result<()> {
        let sizes: Vec<_> = self.state.logs.iter().map(|(id, log)| (*id, log.verified.size)).collect();
        for (id, size) in sizes {
            let tree = StoredTree::open_or_create(self.directory, &id)?;
            for (witness_id, witness) in &mut self.state.logs {
                let Some(head) = witness.heads.get(&id).copied().filter(|head| head.size.0 <= size) else { continue };
                witness.heads.remove(&id);
                if tree.root_at(head.size.0)? == head.root {
                    witness.confirms.insert(id, head.size.0);
                } else if let Some(((_, log), (by, _))) =
                    find_log_entry(chain, &id).zip(find_log_entry(chain, witness_id))
                {
                    let message = format!("{} has recorded a different history of it", by.domain);
                    self.findings.push((FindingKind::Fork, log.origin.clone(), message));
                }
            }
        }
        Ok(())
    }
}

/// Adds the bundle's new rosters to `chain`, in order. Fails if a version is skipped.
fn append_bundle_rosters_to_chain(bundle: &Bundle<'_>, chain: &mut Option<RosterChain>) -> IntakeResult<()> {
    for path in bundle.below("roster/") {
        let signed: SignedRoster =
            codec::decode(&bundle.require(path)?, ROSTER_FRAME_BYTES_MAX).map_err(wrap_as_invalid_intake_error)?;
        let version: u64 =
            path.split(['/', '.']).nth(1).unwrap_or_default().parse().map_err(wrap_as_invalid_intake_error)?;
        if version > chain.as_ref().map_or(0, |chain| chain.current().version().0 + 1) {
            return Err(missing_roster_error(version - 1));
        }

        let manifest = bundle.manifest();
        let Some(known) = chain.as_mut() else {
            *chain = Some(
                RosterChain::found(&manifest.consortium, &signed, &Verifier).map_err(wrap_as_invalid_intake_error)?,
            );
            continue;
        };
        if known.by_digest(&roster_digest(&signed.body)).is_none() {
            known.accept(&signed, manifest.created, &Verifier).map_err(wrap_as_invalid_intake_error)?;
        }
    }
    Ok(())
}

fn missing_roster_error(version: u64) -> IntakeError {
    IntakeError::Waiting(
        Prerequisite::Roster(version),
        format!("an earlier bundle with roster version {version} is missing"),
    )
}
