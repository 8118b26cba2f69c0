//! Brings the tables of a lake up to date.
//!
//! The change feed is split into parts. An object belongs to the part in which its current version was stored. An update compares
//! fingerprints of the account's visible data with the manifest, and replaces the files of parts that differ. This handles new
//! versions, withdrawals, expiry and policy changes alike. Files are first deleted and then replaced in feed order, so a query
//! during an update can miss a row, but the files never contain duplicates.

mod render;
mod scan;
mod state;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::Account;
use cresset_gateway::connector::{AccountPin, AccountPinError};
use cresset_hub::access::{CarriedMarkings, OutputTarget, ReadCheckpoint, ReadLane, Reader};
use cresset_hub::log::read_only::ReadOnlyLogs;
use cresset_hub::tables::Table;
use cresset_policy::ExportSurface;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::catalog::Cursor;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use self::render::{ParquetRenderer, RenderScope};
use self::scan::{EMPTY, FeedScanner, LakePart, MANIFEST, Manifest, ManifestPart, short_hash};
use self::state::LakeState;
use crate::config::LakeContent;
use crate::error::LakeError;
use crate::target::LakeTarget;

pub use self::state::LakeSummary;

const SAVE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExportTrigger<'a> {
    /// The configured lake of this name. It may replace another account's tables, and is emptied if its own account is unavailable.
    Configuration(&'a str),
    /// `cresset connector lake export`. It never changes another account's lake, because the path may be mistyped.
    Command,
}

/// Writes the tables of one account. Every call blocks.
pub(crate) struct LakeExporter<'a> {
    pub(crate) context: &'a GatewayContext,
    pub(crate) logs: ReadOnlyLogs<'a>,
    pub(crate) target: &'a dyn LakeTarget,
    /// The account's name or id.
    pub(crate) account: &'a str,
    pub(crate) content: LakeContent,
    pub(crate) trigger: ExportTrigger<'a>,
    pub(crate) stop: &'a CancellationToken,
    /// Capacity of a lake part, in units such as attributes.
    pub(crate) part_weight: u64,
}

/// State kept between updates, so that the next update scans only the changed parts.
#[derive(Default)]
pub(crate) struct ExportCache(Option<(LakeState, ReadCheckpoint)>);

/// A single update run. It is aborted if the policy changes.
struct LakeUpdateRun<'a> {
    exporter: &'a LakeExporter<'a>,
    account: &'a Account,
    scanner: FeedScanner<'a>,
    checkpoint: &'a ReadCheckpoint,
}

impl LakeExporter<'_> {
    /// Updates the lake, a set of Parquet files with what one account may see, and returns its row counts. The
    /// manifest is the lake's table of contents. `head` is how far to go in the hub's list of changes, and must
    /// have been read before this call. `cache` carries the lake's state from one update to the next, so that only
    /// changes are examined.
    pub(crate) fn export_changes(&self, cache: &mut ExportCache, head: Cursor) -> Result<LakeSummary, LakeError> {
        // The cache is put back only on success, so the update after a failure starts from the manifest.
        let cached = cache.0.take();

        // Read the lake's manifest, and find the account whose data it holds.
        let versioning_check = match self.target.check_unversioned() {
            result @ (Ok(()) | Err(LakeError::Versioned)) => result,
            Err(error) => return Err(error),
        };
        let manifest_bytes = self.target.get(MANIFEST)?;
        let (manifest, account_lookup) = self.verify_and_record_lake_owner(manifest_bytes.as_deref())?;
        let account = match versioning_check.and(account_lookup) {
            Ok(account) => account,
            // A lake that can no longer be updated is emptied, so that queries see no stale rows.
            Err(error) => {
                self.clear_tables(manifest, manifest_bytes)?;
                return Err(error);
            }
        };

        // The reader counts as cancelled once `request` is dropped, so keep that alive to the end.
        let request = Arc::new(());
        let reader = self.create_reader(&account, &request);

        // Discard the cache if the manifest is not as we left it: the lake was emptied, restored or remounted.
        let cached =
            cached.filter(|(state, _)| state.manifest_bytes == manifest_bytes && state.account == manifest.account);

        // Ask which objects have changed since the last update. `None` means that any may have, as under a new
        // policy.
        let (checkpoint, changed) = reader.find_changes_since(cached.as_ref().map(|(_, checkpoint)| checkpoint))?;

        // The cached state is of use only if it is known which objects have changed.
        let mut state = match cached {
            Some((state, _)) if changed.is_some() => state,
            _ => LakeState::load_or_reset(self.target, &self.context.access, manifest)?,
        };
        state.manifest_bytes = manifest_bytes;
        state.files_written = 0;

        // Rewrite the files that are out of date.
        let scanner = FeedScanner { context: self.context, reader: &reader };
        let update = LakeUpdateRun { exporter: self, account: &account, scanner, checkpoint: &checkpoint };
        update.rescan_and_rewrite_parts(&mut state, changed, head)?;

        let summary = state.summarise();
        cache.0 = Some((state, checkpoint));
        Ok(summary)
    }

    /// Checks who owns the lake. Returns the manifest updated with this hub and account, and the result of the account lookup.
    fn verify_and_record_lake_owner(
        &self,
        stored: Option<&[u8]>,
    ) -> Result<(Manifest, Result<Arc<Account>, LakeError>), LakeError> {
        let mut manifest: Manifest = stored.and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default();
        let hub = self.context.hub.id().to_string();
        if !manifest.hub.is_empty() && manifest.hub != hub {
            return Err(LakeError::Foreign("the lake of another hub"));
        }

        let account = self.resolve_and_pin_account(manifest.account.clone())?;
        let account = match self.trigger {
            ExportTrigger::Command => Ok(require_lake_owner(account?, &manifest)?),
            ExportTrigger::Configuration(_) => account,
        };

        manifest.hub = hub;
        manifest.account = account.as_ref().ok().map(|account| account.id.to_string());
        Ok((manifest, self.require_enabled_account(account)))
    }

    /// Returns the account that a lookup found. A disabled account is reported as unknown.
    fn require_enabled_account(
        &self,
        lookup: Result<Arc<Account>, AccountPinError>,
    ) -> Result<Arc<Account>, LakeError> {
        let account = lookup?;
        if !account.is_enabled() {
            return Err(AccountPinError::Unknown(self.account.to_owned()).into());
        }
        Ok(account)
    }

    /// Resolves the account setting. `owner` is the account id in the manifest. A configured lake stays pinned to its account.
    fn resolve_and_pin_account(
        &self,
        owner: Option<String>,
    ) -> Result<Result<Arc<Account>, AccountPinError>, LakeError> {
        let accounts = self.context.accounts.snapshot();
        let mut pin = AccountPin { setting: String::new(), id: owner };
        let ExportTrigger::Configuration(lake) = self.trigger else {
            return Ok(pin.resolve_and_pin(&accounts, self.account));
        };

        let pins = self.context.storage.open(Table::LakeAccounts);
        let stored = pins.get(lake)?.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        if let Some((id, setting)) = stored.split_once(' ').filter(|(_, setting)| *setting == self.account) {
            pin = AccountPin { setting: setting.to_owned(), id: Some(id.to_owned()) };
            return Ok(pin.resolve_and_pin(&accounts, self.account));
        }

        let account = pin.resolve_and_pin(&accounts, self.account);
        if let Ok(account) = &account {
            pins.set(lake, format!("{} {}", account.id, self.account).as_bytes())?;
        }
        Ok(account)
    }

    /// Removes all rows from the lake's tables.
    fn clear_tables(&self, manifest: Manifest, stored: Option<Vec<u8>>) -> Result<(), LakeError> {
        let mut state =
            LakeState::load_or_reset(self.target, &self.context.access, Manifest { parts: Vec::new(), ..manifest })?;
        state.delete_part_files_except(self.target, |_| false)?;
        if stored.is_none() {
            return Ok(());
        }
        state.manifest_bytes = stored;
        state.save_manifest(self.target, &self.context.access)?;
        state.write_missing_empty_files(self.target)
    }

    /// Policy treats the lake like a CSV export, so TLP:RED is excluded for every account.
    fn create_reader(&self, account: &Account, request: &Arc<()>) -> Reader<'_> {
        let output = OutputTarget::for_machine(ExportSurface::Csv, CarriedMarkings::All);
        let reader = self.context.access.reader(account.principal(), output, Arc::downgrade(request));
        if self.content == LakeContent::Training { reader.for_training() } else { reader }
    }
}

impl LakeUpdateRun<'_> {
    /// Makes the exported Parquet files match what the account may see now. The hub's history of changes is cut
    /// into consecutive parts, each with its own files, so that one edit does not rewrite everything. Rescans the
    /// parts with `changed` objects (all, if that is `None`), adds parts up to the position `head`, and rewrites
    /// the outdated files.
    fn rescan_and_rewrite_parts(
        &self,
        state: &mut LakeState,
        changed: Option<BTreeSet<ObjectUuid>>,
        head: Cursor,
    ) -> Result<(), LakeError> {
        let target = self.exporter.target;
        // Keep the files of every known part, which deletes just the stray ones.
        state.delete_part_files_except(target, |_| true)?;

        // Work out what each part should now contain. Nothing is written yet.
        let changed_hashes: Option<Vec<u32>> = changed.map(|objects| objects.iter().map(short_hash).collect());
        for part in &mut state.parts {
            if changed_hashes.as_ref().is_none_or(|hashes| part.may_contain_any(hashes)) {
                self.scan_part(part, u64::MAX)?;
            }
        }

        self.append_parts(state, head)?;

        // Combine small parts. Their leftover files are deleted before writing, so that no row exists twice.
        state.parts = scan::merge_small_parts(std::mem::take(&mut state.parts), self.exporter.part_weight);
        let result = state.delete_part_files_except(target, |_| true).and_then(|()| self.write_outdated_parts(state));

        if let Err(error) = &result
            && !matches!(error, LakeError::Interrupted | LakeError::Outdated)
        {
            // Writing has failed, perhaps on a full disk. Withdrawn data must still go, so delete the files that
            // may contain some (stale parts). Report only the first error.
            let _ = state.delete_part_files_except(target, |part| !part.is_stale);
        }
        result
    }

    /// Splits the change feed between the last part and `head` into new parts.
    fn append_parts(&self, state: &mut LakeState, head: Cursor) -> Result<(), LakeError> {
        let (mut after, mut number) = match state.parts.last() {
            Some(last) => (last.until, last.written.number),
            None => (Cursor::START, EMPTY),
        };

        while after < head {
            number += 1;
            let written = ManifestPart { number, objects: Some(0), sightings: Some(0), ..ManifestPart::default() };
            let mut part = LakePart::new(after, head, written);
            self.scan_part(&mut part, self.exporter.part_weight)?;
            after = part.until;
            state.parts.push(part);
        }
        Ok(())
    }

    fn scan_part(&self, part: &mut LakePart, weight_max: u64) -> Result<(), LakeError> {
        let _permit = self.acquire_read_permit()?;
        Ok(part.scan_and_update_fingerprints(&self.scanner, weight_max)?)
    }

    /// Rewrites the exported Parquet files that no longer match the hub's data, in an order that survives a crash.
    /// A part is a range of the hub's history, with one file for each table. The manifest, the export's table of
    /// contents, records a fingerprint of each part's content; a part without one is written again.
    fn write_outdated_parts(&self, state: &mut LakeState) -> Result<(), LakeError> {
        let LakeExporter { context, target, logs, stop, .. } = *self.exporter;

        // First remove the outdated fingerprints from the manifest: after a crash, such a file may have the old or
        // the new content.
        let mut pending = Vec::new();
        for (position, part) in state.parts.iter_mut().enumerate().filter(|(_, part)| !part.is_current()) {
            let scope = clear_outdated_fingerprints(part);
            pending.push((position, scope, part.after, part.until));
        }
        state.save_manifest(target, &context.access)?;

        // Every table has a file without rows, so that it can be queried even when it has no data.
        state.write_missing_empty_files(target)?;

        // Then write each part. `scope` says whether all of its tables are outdated, or only the sightings.
        let mut last_saved = Instant::now();
        for (position, scope, after, until) in pending {
            // Hold a read permit only while rendering, because the target may be slow.
            let rendered = {
                let _permit = self.acquire_read_permit()?;
                let members = self.scanner.scan(after, until, u64::MAX)?.members;
                ParquetRenderer { scanner: &self.scanner, logs, scope, stop }.render(&members)?
            };
            state.replace_part_files(target, position, scope, rendered)?;

            // Save the progress now and then, so that an interrupted export can resume.
            if last_saved.elapsed() >= SAVE_INTERVAL {
                state.save_manifest(target, &context.access)?;
                last_saved = Instant::now();
            }
        }

        state.save_manifest(target, &context.access)
    }

    /// Waits for a permit to read one part. Fails if the update was cancelled, or if the policy or account changed.
    fn acquire_read_permit(&self) -> Result<OwnedSemaphorePermit, LakeError> {
        let LakeExporter { context, stop, .. } = *self.exporter;
        let permit =
            Handle::current().block_on(stop.run_until_cancelled(context.access.acquire_permit(ReadLane::Bulk)));
        let permit = permit.and_then(Result::ok).ok_or(LakeError::Interrupted)?;

        let account = context.accounts.snapshot().get(&self.account.id).filter(|account| account.is_enabled()).cloned();
        let Some(account) = account else { return Err(LakeError::Outdated) };
        let current = self.exporter.create_reader(&account, &Arc::new(())).take_checkpoint()?;
        if !current.has_same_access_inputs(self.checkpoint) {
            return Err(LakeError::Outdated);
        }
        Ok(permit)
    }
}

/// Returns `account`, unless the lake holds the data of another.
fn require_lake_owner(account: Arc<Account>, manifest: &Manifest) -> Result<Arc<Account>, LakeError> {
    match &manifest.account {
        Some(owner) if *owner != account.id.to_string() => Err(LakeError::Foreign("the lake of another account")),
        _ => Ok(account),
    }
}

/// Forgets the fingerprints of an outdated part's files, and returns which tables must be rendered again.
fn clear_outdated_fingerprints(part: &mut LakePart) -> RenderScope {
    part.written.sightings = None;
    if part.written.objects == Some(part.objects) {
        return RenderScope::Sightings;
    }

    part.written.objects = None;
    RenderScope::All
}
