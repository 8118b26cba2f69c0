//! Exporting an audit bundle.

pub mod commands;
pub mod confirmation;
mod hub_filter;
mod partners;
mod readme;
pub mod scheduled;
#[cfg(test)]
mod tests;
pub mod text;
pub mod timestamps;
mod titles;
pub mod types;
mod wait;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json, require_absolute_path, run_blocking};
use cresset_hub::access::{AccessService, DefaultPap};
use cresset_hub::catalog::Catalog;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::{LifecycleService, audit_bundle};
use cresset_hub::policy::PolicyService;
use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::bundle_signature::{ExportStatement, Period, SIGNATURE_PATH};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::membership::associate::AssociateDataKind;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::Store;
use cresset_provenance::export::{
    BackupSelection, BundleDestination, BundleScope, LogSelection, OpeningSelection, RecordSelection, UnfinishedBundle,
};

use self::confirmation::{ConfirmationSnapshot, LogConfirmation};
use self::hub_filter::HubRecordFilter;
use self::readme::BundleReadme;
use self::titles::TitlesFile;
use self::types::{ExportRequest, ExportResponse, TitleSelection, WAIT_S_MAX};

/// Exports audit bundles.
#[derive(Clone)]
pub struct AuditExportService {
    pub(super) store: Arc<Store>,
    pub(super) lifecycle: Arc<LifecycleService>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) catalog: Arc<Catalog>,
}

struct ValidatedExport {
    path: PathBuf,
    period: Period,
    hubs: Vec<HubEntry>,
    own_log: LogId,
}

impl ValidatedExport {
    /// Whether no period or hub limits the private records that are exported.
    fn is_unfiltered(&self) -> bool {
        self.period.is_unbounded() && self.hubs.is_empty()
    }
}

pub(crate) fn build_router(service: AuditExportService) -> Router {
    Router::new().route("/v1/export", post(handle_export)).with_state(service)
}

async fn handle_export(State(control): State<AuditExportService>, body: Body) -> ApiResult<ExportResponse> {
    Ok(Json(control.export_bundle(read_json(body, REQUEST_BYTES_MAX).await?).await?))
}

impl AuditExportService {
    /// Writes an audit bundle.
    pub async fn export_bundle(&self, request: ExportRequest) -> Result<ExportResponse, ServiceError> {
        let control = self.clone();
        let request_copy = request.clone();
        let resolved = run_blocking(move || control.validate_request(&request_copy)).await?;

        // Skip the wait if the export will fail anyway because its directory is not empty.
        let is_occupied = std::fs::read_dir(&resolved.path).is_ok_and(|mut entries| entries.next().is_some());
        let is_current_log = resolved.own_log == self.lifecycle.log.id;
        if is_current_log
            && !is_occupied
            && let Some(seconds) = request.wait_s
        {
            wait::wait_until_confirmed(&self.lifecycle, resolved.period.until, Duration::from_secs(seconds)).await?;
        }

        let control = self.clone();
        run_blocking(move || control.write_bundle(request, resolved)).await
    }

    fn validate_request(&self, request: &ExportRequest) -> Result<ValidatedExport, ServiceError> {
        let path = require_absolute_path(&request.directory)?;
        resolve_destination(&path, request.archive)?;
        if request.wait_s.is_some_and(|seconds| seconds > WAIT_S_MAX) {
            let error = ServiceError::usage_error(format!("an export waits for at most {WAIT_S_MAX} seconds"));
            return Err(error.with_hint("hubs that are connected confirm within two minutes"));
        }
        let period = Period { since: request.since.map(UnixSeconds), until: request.until.map(UnixSeconds) };
        if period.since.zip(period.until).is_some_and(|(since, until)| since > until) {
            return Err(
                ServiceError::usage_error("the period ends before it begins").with_hint("swap --since and --until")
            );
        }
        let hubs = self.resolve_hub_filter(&request.hubs)?;
        let own = request
            .generation
            .map_or(Ok(self.lifecycle.log.id), |generation| self.find_own_log_of_generation(generation))?;
        Ok(ValidatedExport { path, period, hubs, own_log: own })
    }

    /// Writes an audit bundle, the files from which an auditor checks offline what this hub shared. It holds the
    /// hubs' logs and the selected private records of this hub's decisions, all listed in a manifest, and then a
    /// few unlisted files. Returns counts and warnings for the operator. Blocks the thread.
    fn write_bundle(&self, request: ExportRequest, export: ValidatedExport) -> Result<ExportResponse, ServiceError> {
        let log = &self.lifecycle.log;
        let destination = resolve_destination(&export.path, request.archive)?;

        // Log outstanding receipts first, so that the bundle can include them.
        let mut warnings = self.log_receipts_and_collect_warnings(&request, &export);

        let scope = self.build_scope(export.own_log, export.hubs.is_empty())?;
        // Other hubs confirm our log by entries in theirs. Load those before the logs are copied, so that the bundle
        // contains every confirmation counted here.
        let confirmations = ConfirmationSnapshot::load(log, &export.own_log)?;
        let (mut bundle, released) = self.start_bundle_with_records(destination, &scope, &request, &export)?;
        timestamps::add_to_bundle(&self.store, &mut bundle)?;

        // Work out how much of this hub's exported log the other hubs have confirmed.
        let confirmation = match bundle.logs().iter().find(|listed| listed.own) {
            Some(own_log) => Some(confirmations.compute_confirmation(own_log.size.0, export.period.until)?),
            None => None,
        };

        // Add the files that the manifest does not list: titles, signature and README.
        let title_count = match request.titles {
            Some(selection) => Some(self.add_titles(&mut bundle, &released, selection, &mut warnings)?),
            None => None,
        };
        let signed =
            self.add_partner_rosters_and_signature(&mut bundle, &request, &export, scope.created, &mut warnings)?;

        if request.archive {
            self.add_readme(&mut bundle, &request, &export, scope.created, signed, confirmation.as_ref())?;
        }

        let manifest = bundle.finish()?;
        let files = manifest.files.len() as u64;
        let leaves = manifest.logs.iter().map(|log| log.size.0).sum();
        let directory = request.directory;
        Ok(ExportResponse { directory, files, leaves, signed, warnings, confirmation, titles: title_count })
    }

    /// Adds the README that tells an auditor what an archive holds and how to verify it.
    fn add_readme(
        &self,
        bundle: &mut UnfinishedBundle,
        request: &ExportRequest,
        export: &ValidatedExport,
        created: UnixSeconds,
        is_signed: bool,
        confirmation: Option<&LogConfirmation>,
    ) -> Result<(), ServiceError> {
        let readme = BundleReadme {
            file_name: &export.path.file_name().unwrap_or_default().to_string_lossy(),
            exporter: self.lifecycle.log.origin.domain(),
            created,
            period: export.period,
            hubs: &export.hubs,
            is_signed,
            confirmation,
            titles: request.titles,
        };
        bundle.add_unlisted(readme::PATH, readme.render().as_bytes())?;
        Ok(())
    }

    /// Logs the receipts that are waiting, so that the bundle has them, and returns the export's first warnings.
    fn log_receipts_and_collect_warnings(&self, request: &ExportRequest, export: &ValidatedExport) -> Vec<String> {
        let mut warnings = Vec::new();
        if !request.archive && has_compressed_extension(&export.path) {
            warnings.push("this is a directory; for an archive, choose a name that ends in .tar".to_owned());
        }
        if let Err(error) = audit_bundle::log_waiting_statements(&self.lifecycle) {
            warnings.push(format!("the latest receipts are not in the bundle: {error}"));
        }
        warnings
    }

    /// Adds the titles of the released objects to the bundle, and returns their number.
    fn add_titles(
        &self,
        bundle: &mut UnfinishedBundle,
        released: &BTreeSet<ObjectUuid>,
        selection: TitleSelection,
        warnings: &mut Vec<String>,
    ) -> Result<u64, ServiceError> {
        let file = self.read_titles(released, selection)?;
        bundle.add_unlisted(titles::PATH, file.text.as_bytes())?;
        if file.is_full {
            warnings.push("the bundle has no room for all titles; export a shorter period".to_owned());
        }
        Ok(file.count)
    }

    /// Adds partners' rosters and this hub's signature, if the bundle's layout allows. Returns whether it is signed.
    fn add_partner_rosters_and_signature(
        &self,
        bundle: &mut UnfinishedBundle,
        request: &ExportRequest,
        export: &ValidatedExport,
        created: UnixSeconds,
        warnings: &mut Vec<String>,
    ) -> Result<bool, ServiceError> {
        let partner_files = partners::collect_roster_files(&self.lifecycle, &self.catalog)?;

        // cresset-audit 0.1.0 rejects a directory with an unlisted file, so full directory bundles keep the old layout.
        if !request.archive && export.is_unfiltered() {
            if !partner_files.is_empty() {
                warnings.push(partners::LEFT_OUT.to_owned());
            }
            return Ok(false);
        }

        for (path, chain) in &partner_files {
            bundle.add_unlisted(path, chain)?;
        }
        self.try_sign_bundle(bundle, export, created, warnings)
    }

    /// Begins an audit bundle (an export for an auditor) with the logs and this hub's private records of its
    /// decisions, limited to the period and the hubs in `export`. If the request asks for titles, also returns the
    /// ids of the objects that those records show as released, so that their titles can be added later.
    fn start_bundle_with_records(
        &self,
        destination: BundleDestination<'_>,
        scope: &BundleScope,
        request: &ExportRequest,
        export: &ValidatedExport,
    ) -> Result<(UnfinishedBundle, BTreeSet<ObjectUuid>), ServiceError> {
        let mut hub_filter = HubRecordFilter::new(&self.store, export.own_log, &export.hubs);
        let mut released = BTreeSet::new();

        // The store calls the filter for each record in the period. Noting releases there saves a second pass.
        let selection = RecordSelection {
            period: export.period,
            filter: &mut |index, leaf, opening| {
                // `leaf` is the public log entry, and `opening` the private record behind it. Naming no hubs
                // selects every record.
                let is_included = export.hubs.is_empty() || hub_filter.match_and_track_record(index, leaf, opening)?;

                // Only the record of a release decodes here; other kinds are passed over.
                if is_included
                    && request.titles.is_some()
                    && let Ok(release) = ReleaseShare::decode(&opening.share)
                {
                    released.insert(release.uuid);
                }
                Ok(is_included)
            },
        };

        let bundle = self.store.write_bundle(destination, scope, selection)?;
        Ok((bundle, released))
    }

    /// Signs an export for an auditor, to prove which hub made it. Returns whether it is signed. If signing fails,
    /// only adds to `warnings`: an audit matters most when the signing device is lost or the hub has left, and the
    /// logs inside are signed anyway.
    fn try_sign_bundle(
        &self,
        bundle: &mut UnfinishedBundle,
        export: &ValidatedExport,
        created: UnixSeconds,
        warnings: &mut Vec<String>,
    ) -> Result<bool, ServiceError> {
        // Sign the digest of the bundle's file list (manifest), and the filters that chose its records.
        let statement = ExportStatement {
            manifest: bundle.digest(),
            log: self.lifecycle.log.id,
            period: export.period,
            hubs: export.hubs.iter().map(|hub| hub.id).collect(),
        };

        match audit_bundle::sign_audit_bundle(&self.lifecycle, &statement, created) {
            Ok(signature) => {
                // The signature covers the file list, so it cannot be on that list itself.
                bundle.add_unlisted(SIGNATURE_PATH, &signature.to_bytes())?;
                Ok(true)
            }
            Err(error) => {
                warnings.push(format!("the bundle is not signed: {error}"));
                Ok(false)
            }
        }
    }

    /// Reads the objects' titles through a temporary cache, so that no title stays in memory after its object is erased.
    fn read_titles(&self, objects: &BTreeSet<ObjectUuid>, wanted: TitleSelection) -> Result<TitlesFile, ServiceError> {
        let LifecycleService { log, publisher, .. } = &*self.lifecycle;
        let sources = publisher.detectors().sources.clone();
        let access =
            AccessService::new(log.clone(), self.policy.clone(), self.catalog.clone(), sources, DefaultPap::default());
        Ok(TitlesFile::collect_readable_titles(&access, objects, wanted)?)
    }

    /// Selects the audit bundle's content. Backups kept for other hubs are encrypted, so they cannot be filtered by hub.
    fn build_scope(&self, own: LogId, with_backups: bool) -> Result<BundleScope, ServiceError> {
        let LifecycleService { membership, log, .. } = &*self.lifecycle;
        let has_auditor =
            membership.snapshot().associates.iter().any(|member| member.role.may_read(AssociateDataKind::Openings));
        let rosters = membership.all_rosters();
        Ok(BundleScope {
            consortium: log.consortium,
            own,
            logs: LogSelection::All,
            openings: OpeningSelection::Private,
            backups: if has_auditor && with_backups { BackupSelection::Kept } else { BackupSelection::LeftOut },
            rosters: rosters.iter().map(|(version, signed)| (*version, codec::encode(signed))).collect(),
            suspensions: log.data_dir.load_past_suspensions().map_err(ServiceError::internal)?,
            created: log.now(),
        })
    }

    /// Resolves the `--hub` filter. Naming this hub itself gives an empty list (no filter), because every record concerns it.
    fn resolve_hub_filter(&self, names: &[String]) -> Result<Vec<HubEntry>, ServiceError> {
        let snapshot = self.lifecycle.membership.snapshot();
        let hubs: Result<Vec<_>, _> = names.iter().map(|name| snapshot.roster.find(name).cloned()).collect();
        let mut hubs =
            hubs.map_err(|error| ServiceError::usage_error(error).with_hint("`cresset peers` lists the hubs"))?;
        hubs.sort_by_key(|hub| hub.id);
        hubs.dedup_by_key(|hub| hub.id);
        Ok(if hubs.iter().any(|hub| hub.id == self.lifecycle.me) { Vec::new() } else { hubs })
    }

    fn find_own_log_of_generation(&self, generation: u32) -> Result<LogId, ServiceError> {
        let logs = self.store.logs.logs()?.into_iter();
        let manifests = logs.filter_map(|log| Some((log.id, LogManifest::decode(&log.manifest).ok()?.into_value())));
        let mut own = manifests.filter(|(_, manifest)| manifest.hub == self.lifecycle.me);
        own.find(|(_, manifest)| manifest.origin.generation() == generation).map(|(id, _)| id).ok_or_else(|| {
            ServiceError::usage_error(format!("this hub holds no generation {generation} of its log"))
                .with_hint(format!("its current log is {}", self.lifecycle.log.origin))
        })
    }
}

fn resolve_destination(path: &Path, is_archive: bool) -> Result<BundleDestination<'_>, ServiceError> {
    if is_archive && path.symlink_metadata().is_ok() {
        return Err(
            ServiceError::usage_error(format!("`{}` exists already", path.display())).with_hint("choose another name")
        );
    }
    Ok(if is_archive { BundleDestination::Archive(path) } else { BundleDestination::Directory(path) })
}

fn has_compressed_extension(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "gz" || extension == "tgz" || extension == "zip")
}
