//! Writes the next of a series of incremental audit bundles, for a schedule or for an auditor who fetches.

use std::collections::BTreeMap;
use std::path::Path;

use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::audit_bundle;
use cresset_protocol::codec;
use cresset_protocol::log::audit_fetch::ExportPosition;
use cresset_protocol::log::bundle::file_digest;
use cresset_protocol::log::bundle_signature::{ExportStatement, Period, SIGNATURE_PATH};
use cresset_provenance::export::{BundleDestination, UnfinishedBundle};

use super::{AuditExportService, bundle};

/// New leaves of each log in one bundle, so that a long history is exported in pieces.
pub(super) const LEAVES_MAX: u64 = 2_048;

/// A signed archive that is not in its place yet.
pub(super) struct Increment {
    pub(super) bundle: UnfinishedBundle,
    /// Where the next one begins.
    pub(super) position: ExportPosition,
    /// Whether it reaches the end of every log.
    pub(super) is_last: bool,
}

impl AuditExportService {
    /// Writes about `leaves_max` leaves of each log that follow `previous`, with this hub's private records of `period`.
    pub(super) fn write_increment(
        &self,
        path: &Path,
        previous: &ExportPosition,
        leaves_max: u64,
        period: Period,
    ) -> Result<Increment, ServiceError> {
        let lifecycle = &self.lifecycle;
        let mut scope = self.to_exporter().build_scope(lifecycle.log.id, /* with_backups */ false)?;
        let roster = scope.rosters.last().map_or_default(|(version, _)| *version);
        let mut partner_files = bundle::collect_roster_files(lifecycle, &self.catalog)?;
        let membership_files = file_digest(&codec::encode(&(&scope.suspensions, &partner_files)));

        // Leave out what earlier bundles have.
        scope.rosters.retain(|(version, _)| *version >= previous.roster.min(roster));
        if membership_files == previous.membership_files {
            scope.suspensions.clear();
            partner_files.clear();
        }

        // Writing advances `sizes` past the leaves that the bundle holds.
        let mut sizes = BTreeMap::from_iter(previous.sizes.iter().copied());
        let destination = BundleDestination::Archive(path);
        let mut bundle = self.store.write_increment(destination, &scope, &mut sizes, leaves_max, period)?;
        for (path, chain) in &partner_files {
            bundle.add_unlisted(path, chain)?;
        }

        let statement = ExportStatement { manifest: bundle.digest(), log: scope.own, period, hubs: Vec::new() };
        let signature = audit_bundle::sign_audit_bundle(lifecycle, &statement, scope.created).map_err(|error| {
            ServiceError::usage_error(format!("cannot sign the bundle: {error}")).with_hint("run `cresset doctor`")
        })?;
        bundle.add_unlisted(SIGNATURE_PATH, &signature.to_bytes())?;

        let is_last = bundle.logs().iter().all(|listed| sizes.get(&listed.log) == Some(&listed.size.0));
        let position = ExportPosition { roster, sizes: sizes.into_iter().collect(), membership_files };
        Ok(Increment { bundle, position, is_last })
    }
}
