//! Writes the audit bundle of a running or a stopped hub, with the private records that concern given hubs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_api::routes::require_absolute_path;
use cresset_federation::{Partners, TransferAudit, TransferItem, TransferShare};
use cresset_hub::access::{AccessService, CarriedMarkings, DefaultPap, Exit, OutputTarget, Reader};
use cresset_hub::catalog::Catalog;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::{LifecycleService, audit_bundle};
use cresset_hub::membership::Membership;
use cresset_hub::policy::PolicyService;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::tables::Table;
use cresset_hub::text::title_with_exercise_marker;
use cresset_network::transport::Clock;
use cresset_policy::{Client, ClientKind, ExportSurface, ReleaseAudit};
use cresset_protocol::codec;
use cresset_protocol::ids::{Commitment, HubId, LeafIndex, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::bundle::BundledLog;
use cresset_protocol::log::bundle_signature::{ExportStatement, Period, SIGNATURE_PATH};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::fetch::FetchShare;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare, WithdrawShare};
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::slot::SlotAudit;
use cresset_protocol::membership::associate::AssociateDataKind;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::export::{BackupSelection, BundleDestination, BundleScope, RecordSelection, UnfinishedBundle};
use cresset_provenance::{Store, StoreError};
use cresset_timestamp::DIRECTORY;
use serde_json::json;

use super::confirmation::ConfirmationSnapshot;
use super::readme::{self, BundleReadme};
use super::types::{ExportRequest, ExportResponse, TitleSelection, WAIT_S_MAX};

const STOPPED: &str =
    "the hub is not running, so the bundle is not signed, and lacks the latest receipts, titles and partners' rosters";

/// What an export reads. None of it needs the token, except `running`.
pub(super) struct BundleExporter<'a> {
    pub(super) store: &'a Store,
    pub(super) membership: &'a Membership,
    pub(super) data_dir: &'a DataDir,
    pub(super) me: HubId,
    /// The hub's current log.
    pub(super) log: LogId,
    pub(super) origin: &'a Origin,
    pub(super) clock: &'a Clock,
    pub(super) running: Option<RunningHub<'a>>,
}

/// The services that sign and decrypt.
pub(super) struct RunningHub<'a> {
    pub(super) lifecycle: &'a LifecycleService,
    pub(super) policy: &'a Arc<PolicyService>,
    pub(super) catalog: &'a Arc<Catalog>,
}

pub(super) struct ValidatedExport {
    pub(super) path: PathBuf,
    pub(super) period: Period,
    hubs: Vec<HubEntry>,
    pub(super) own_log: LogId,
}

impl ValidatedExport {
    /// Whether no period or hub limits the private records that are exported.
    fn is_unfiltered(&self) -> bool {
        self.period.is_unbounded() && self.hubs.is_empty()
    }
}

/// Writes an audit bundle from the files of a stopped hub, whose token may be lost.
pub fn export_from_stopped_hub(
    store: &Store,
    data_dir: &DataDir,
    clock: &Clock,
    request: ExportRequest,
) -> Result<ExportResponse, ServiceError> {
    let manifest = data_dir.load_manifest()?;
    let me = manifest.value().hub;
    let root = data_dir.load_certificates()?.root;
    let membership = Membership::open(me, data_dir.clone(), root, Vec::new(), Vec::new(), clock())
        .map_err(ServiceError::internal)?;

    let log = LogManifest::log_id(&manifest);
    let origin = &manifest.value().origin;
    let exporter = BundleExporter { store, membership: &membership, data_dir, me, log, origin, clock, running: None };
    let export = exporter.validate_request(&request)?;
    exporter.write_bundle(ExportRequest { titles: None, ..request }, export)
}

impl BundleExporter<'_> {
    pub(super) fn validate_request(&self, request: &ExportRequest) -> Result<ValidatedExport, ServiceError> {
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
        let own = request.generation.map_or(Ok(self.log), |generation| self.find_own_log_of_generation(generation))?;
        Ok(ValidatedExport { path, period, hubs, own_log: own })
    }

    /// Writes an audit bundle, the files from which an auditor checks offline what this hub shared. It holds the
    /// hubs' logs and the selected private records of this hub's decisions, all listed in a manifest, and then a
    /// few unlisted files. Returns counts and warnings for the operator. Blocks the thread.
    pub(super) fn write_bundle(
        &self,
        request: ExportRequest,
        export: ValidatedExport,
    ) -> Result<ExportResponse, ServiceError> {
        let destination = resolve_destination(&export.path, request.archive)?;

        // Log outstanding receipts first, so that the bundle can include them.
        let mut warnings = self.log_receipts_and_collect_warnings(&request, &export);

        let scope = self.build_scope(export.own_log, export.hubs.is_empty())?;
        // Other hubs confirm our log by entries in theirs. Load those before the logs are copied, so that the bundle
        // contains every confirmation counted here.
        let confirmations = ConfirmationSnapshot::from_logs(self.store.into(), self.membership, &export.own_log)?;
        let (mut bundle, released) = self.start_bundle_with_records(destination, &scope, &request, &export)?;
        add_timestamps(self.store, &mut bundle, |listed| 0..=listed.size.0)?;

        // Work out how much of this hub's exported log the other hubs have confirmed.
        let confirmation = match bundle.logs().iter().find(|listed| listed.own) {
            Some(own_log) => Some(confirmations.compute_confirmation(own_log.size.0, export.period.until)?),
            None => None,
        };

        // Add the files that the manifest does not list: titles, signature and README.
        let title_count = match self.running.as_ref().zip(request.titles) {
            Some((running, selection)) => Some(running.add_titles(&mut bundle, &released, selection, &mut warnings)?),
            None => None,
        };
        let signed = match &self.running {
            Some(running) => running.add_partner_rosters_and_signature(
                &mut bundle,
                &request,
                &export,
                scope.created,
                &mut warnings,
            )?,
            None => false,
        };

        if request.archive {
            let readme = BundleReadme {
                file_name: &export.path.file_name().unwrap_or_default().to_string_lossy(),
                exporter: self.origin.domain(),
                created: scope.created,
                period: export.period,
                hubs: &export.hubs,
                is_signed: signed,
                confirmation: confirmation.as_ref(),
                titles: request.titles,
            };
            bundle.add_unlisted(readme::PATH, readme.render().as_bytes())?;
        }

        let manifest = bundle.finish()?;
        let files = manifest.files.len() as u64;
        let leaves = manifest.logs.iter().map(|log| log.size.0).sum();
        let directory = request.directory;
        Ok(ExportResponse { directory, files, leaves, signed, warnings, confirmation, titles: title_count })
    }

    /// Logs the receipts that are waiting, so that the bundle has them, and returns the export's first warnings.
    fn log_receipts_and_collect_warnings(&self, request: &ExportRequest, export: &ValidatedExport) -> Vec<String> {
        let mut warnings = Vec::new();
        if !request.archive && has_compressed_extension(&export.path) {
            warnings.push("this is a directory; for an archive, choose a name that ends in .tar".to_owned());
        }

        let Some(running) = &self.running else {
            warnings.push(STOPPED.to_owned());
            return warnings;
        };
        if let Err(error) = audit_bundle::log_waiting_statements(running.lifecycle) {
            warnings.push(format!("the latest receipts are not in the bundle: {error}"));
        }
        warnings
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
        let mut hub_filter = HubRecordFilter::new(self.store, export.own_log, &export.hubs);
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

    /// Selects the audit bundle's content. Backups kept for other hubs are encrypted, so they cannot be filtered by hub.
    pub(super) fn build_scope(&self, own: LogId, with_backups: bool) -> Result<BundleScope, ServiceError> {
        let membership = self.membership;
        let has_auditor =
            membership.snapshot().associates.iter().any(|member| member.role.may_read(AssociateDataKind::Openings));
        let mut rosters = Vec::new();
        for read in membership.read_all_rosters() {
            let (version, signed) = read?;
            rosters.push((version, codec::encode(&signed)));
        }

        Ok(BundleScope {
            consortium: membership.snapshot().consortium(),
            own,
            backups: if has_auditor && with_backups { BackupSelection::Kept } else { BackupSelection::LeftOut },
            rosters,
            suspensions: self.data_dir.load_past_suspensions().map_err(ServiceError::internal)?,
            created: (self.clock)(),
        })
    }

    /// Resolves the `--hub` filter. Naming this hub itself gives an empty list (no filter), because every record concerns it.
    fn resolve_hub_filter(&self, names: &[String]) -> Result<Vec<HubEntry>, ServiceError> {
        let snapshot = self.membership.snapshot();
        let hubs: Result<Vec<_>, _> = names.iter().map(|name| snapshot.roster.find(name).cloned()).collect();
        let mut hubs =
            hubs.map_err(|error| ServiceError::usage_error(error).with_hint("`cresset peer list` lists the hubs"))?;
        hubs.sort_by_key(|hub| hub.id);
        hubs.dedup_by_key(|hub| hub.id);
        Ok(if hubs.iter().any(|hub| hub.id == self.me) { Vec::new() } else { hubs })
    }

    fn find_own_log_of_generation(&self, generation: u32) -> Result<LogId, ServiceError> {
        let logs = self.store.logs.logs()?.into_iter();
        let manifests = logs.filter_map(|log| Some((log.id, LogManifest::decode(&log.manifest).ok()?.into_value())));
        let mut own = manifests.filter(|(_, manifest)| manifest.hub == self.me);
        own.find(|(_, manifest)| manifest.origin.generation() == generation).map(|(id, _)| id).ok_or_else(|| {
            ServiceError::usage_error(format!("this hub holds no generation {generation} of its log"))
                .with_hint(format!("its current log is {}", self.origin))
        })
    }
}

impl RunningHub<'_> {
    /// Adds the titles of the released objects to the bundle, and returns their number.
    fn add_titles(
        &self,
        bundle: &mut UnfinishedBundle,
        released: &BTreeSet<ObjectUuid>,
        selection: TitleSelection,
        warnings: &mut Vec<String>,
    ) -> Result<u64, ServiceError> {
        // The cache is temporary, so that no title stays in memory after its object is erased.
        let LifecycleService { log, publisher, .. } = self.lifecycle;
        let sources = publisher.detectors().sources;
        let access =
            AccessService::new(log.clone(), self.policy.clone(), self.catalog.clone(), sources, DefaultPap::default());
        let file = TitlesFile::collect_readable_titles(&access, released, selection)?;
        bundle.add_unlisted(PATH, file.text.as_bytes())?;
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
        let partner_files = collect_roster_files(self.lifecycle, self.catalog)?;

        // The manual promises that a full directory bundle has neither partners' rosters nor a signature.
        if !request.archive && export.is_unfiltered() {
            if !partner_files.is_empty() {
                warnings.push(LEFT_OUT.to_owned());
            }
            return Ok(false);
        }

        for (path, chain) in &partner_files {
            bundle.add_unlisted(path, chain)?;
        }

        // Sign the digest of the bundle's file list (manifest), and the filters that chose its records.
        let statement = ExportStatement {
            manifest: bundle.digest(),
            log: self.lifecycle.log.id,
            period: export.period,
            hubs: export.hubs.iter().map(|hub| hub.id).collect(),
        };

        // A failure is only a warning: an audit matters most when the signing device is lost or the hub has left, and
        // the logs inside are signed anyway.
        match audit_bundle::sign_audit_bundle(self.lifecycle, &statement, created) {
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

/// The warning for a bundle whose format cannot include the partners' rosters.
const LEFT_OUT: &str = "a directory does not hold the partners' rosters, which the auditor needs to verify imports; for \
                                   an archive, choose a name that ends in .tar";

/// The path and content of one file for each partner that any roster version assigns to this hub.
pub(super) fn collect_roster_files(
    lifecycle: &LifecycleService,
    catalog: &Catalog,
) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
    let mut entries = BTreeMap::new();
    for summary in lifecycle.membership.chain().list_summaries() {
        let partners = Partners::from_roster_body(&summary.partners).unwrap_or_default();
        let own = partners.all().iter().filter(|partner| partner.hub == lifecycle.me);
        entries.extend(own.map(|partner| (partner.consortium, partner.clone())));
    }
    let mut files = Vec::new();
    for (consortium, partner) in &entries {
        let chain = catalog.load_partner_roster_chain(partner)?;
        files.extend(chain.map(|chain| (format!("partners/{consortium}.cbor"), chain.to_file().to_bytes())));
    }
    Ok(files)
}

/// Adds the time-stamp tokens of each log's checkpoints whose size is in `sizes`.
pub(super) fn add_timestamps(
    store: &Store,
    bundle: &mut UnfinishedBundle,
    sizes: impl Fn(&BundledLog) -> RangeInclusive<u64>,
) -> Result<(), StoreError> {
    let logs: Vec<_> = bundle.logs().iter().map(|listed| (listed.log, sizes(listed))).collect();
    for (log, sizes) in logs {
        for path in list_timestamp_paths(store, &log, sizes)? {
            if let Some(response) = Table::Timestamps.open(store).get(row_name(&path))? {
                bundle.add_unlisted(&path, &response)?;
            }
        }
    }
    Ok(())
}

/// The name of the row that has the time stamp with this path in a bundle.
pub fn row_name(path: &str) -> &str {
    path.strip_prefix(Table::Timestamps.prefix()).unwrap_or(path)
}

/// Lists the paths in a bundle of the time stamps of a log's checkpoints whose size is in `sizes`, oldest first.
pub fn list_timestamp_paths(store: &Store, log: &LogId, sizes: RangeInclusive<u64>) -> Result<Vec<String>, StoreError> {
    let names = Table::Timestamps.open(store).list_names(format!("{log}/"))?;
    let paths = names.iter().map(|name| format!("{DIRECTORY}/{log}/{name}"));
    Ok(paths
        .filter(|path| {
            cresset_timestamp::parse_response_path(path).is_some_and(|(_, stamped)| sizes.contains(&stamped.0))
        })
        .collect())
}

/// The file's path in a bundle, and the size up to which an auditor reads it (specification, 2.13).
pub(super) const PATH: &str = "titles.jsonl";
const BYTES_MAX: usize = 256 << 20;

/// Titles are unverifiable, so the manifest omits their file.
#[derive(Default)]
struct TitlesFile {
    text: String,
    count: u64,
    /// Whether titles were left out because the file is full.
    is_full: bool,
}

impl TitlesFile {
    /// Reads the current titles with the permissions of a person in the hub's organisation. Withdrawn, erased and embargoed objects
    /// are skipped. TLP:RED reads are recorded in the access log.
    fn collect_readable_titles(
        access: &AccessService,
        objects: &BTreeSet<ObjectUuid>,
        selection: TitleSelection,
    ) -> Result<Self, StoreError> {
        let client = Client { cleared: selection == TitleSelection::WithRed, ..Client::new(ClientKind::Person) };
        let output = OutputTarget::for_third_party(Exit::Account, ExportSurface::Misp, CarriedMarkings::Exercise);
        let request = Arc::new(());
        let reader = access.reader(internal_principal("export --titles", client), output, Arc::downgrade(&request));
        let reader = if selection == TitleSelection::WithRed { reader.with_red() } else { reader };

        let mut file = Self::default();
        for object in objects {
            let Some(line) = read_title_as_json_line(&reader, object)? else { continue };
            if file.text.len() + line.len() > BYTES_MAX {
                file.is_full = true;
                break;
            }
            file.text.push_str(&line);
            file.count += 1;
        }
        Ok(file)
    }
}

/// Formats an object's title as a line of JSON; `None` if the reader sees no title.
fn read_title_as_json_line(reader: &Reader<'_>, object: &ObjectUuid) -> Result<Option<String>, StoreError> {
    let Some(handle) = reader.current_handle(object)? else { return Ok(None) };
    let Some(grant) = reader.resolve_visibility(&handle)?.grant() else { return Ok(None) };
    let Some(title) = reader.describe_and_log_red_read(&handle, &grant)?.title.filter(|title| !title.is_empty()) else {
        return Ok(None);
    };

    let title = title_with_exercise_marker(title, grant.shows_exercise());
    let line = format!("{}\n", json!({ "object": object.hyphenated(), "title": title }));
    Ok(Some(line))
}

/// A stateful filter that decides whether each private record of a log concerns the given hubs.
struct HubRecordFilter<'s> {
    store: &'s Store,
    log: LogId,
    hubs: BTreeSet<HubId>,
    hub_logs: BTreeSet<LogId>,
    releases: BTreeSet<Commitment>,
    views: BTreeSet<LeafIndex>,
    transferred: BTreeSet<ObjectUuid>,
}

impl<'s> HubRecordFilter<'s> {
    fn new(store: &'s Store, log: LogId, hubs: &[HubEntry]) -> Self {
        Self {
            store,
            log,
            hubs: hubs.iter().map(|hub| hub.id).collect(),
            hub_logs: hubs.iter().flat_map(|hub| &hub.logs).map(|log| log.id).collect(),
            releases: BTreeSet::new(),
            views: BTreeSet::new(),
            transferred: BTreeSet::new(),
        }
    }

    /// Whether a private record concerns the filter's hubs. An unreadable record is excluded, because it could
    /// concern any hub.
    ///
    /// Call this in log order: a record is also included if it refers to an earlier one that was.
    fn match_and_track_record(&mut self, index: LeafIndex, leaf: &Leaf, opening: &Opening) -> Result<bool, StoreError> {
        let audit = self.store.logs.audit_part(&self.log, index)?.map_or_default(|part| part.audit);

        let is_included = match RecordKind::of_share(&opening.share) {
            Some(RecordKind::Release) => self.match_and_track_release(leaf, &audit),
            Some(RecordKind::Publish) => self.match_and_track_publish(index, &audit),
            Some(RecordKind::Withdraw) => self.is_withdrawal_of_selected_view(opening),
            Some(RecordKind::Slot) => self.mentions_hub_logs(&audit),
            Some(RecordKind::Fetch) => {
                FetchShare::decode(&opening.share).is_ok_and(|fetch| self.hubs.contains(&fetch.hub))
            }
            Some(RecordKind::Transfer) => self.match_and_track_transfer(opening, &audit),
            _ => false,
        };
        Ok(is_included)
    }

    /// Selects and remembers a release that gave anything to the hubs.
    fn match_and_track_release(&mut self, leaf: &Leaf, audit: &[u8]) -> bool {
        let is_to_hubs = ReleaseAudit::from_bytes(audit).is_ok_and(|table| self.releases_units_to_hubs(&table));
        if is_to_hubs {
            self.releases.insert(leaf.commitment);
        }
        is_to_hubs
    }

    /// Selects and remembers whatever a selected release sent, to any hub, because the auditor's replay counts it.
    fn match_and_track_publish(&mut self, index: LeafIndex, audit: &[u8]) -> bool {
        let Ok(view) = PublishAudit::decode(audit) else { return false };
        let is_release_included = self.releases.contains(&view.release);
        if is_release_included {
            self.views.insert(index);
        }
        is_release_included
    }

    /// Whether a withdrawal refers to a Publish record that was selected.
    fn is_withdrawal_of_selected_view(&self, opening: &Opening) -> bool {
        let Ok(share) = WithdrawShare::decode(&opening.share) else { return false };
        share.target_log.is_none() && self.views.contains(&share.target)
    }

    /// Whether a slot has a statement, such as a receipt, about a leaf of the hubs' logs.
    fn mentions_hub_logs(&self, audit: &[u8]) -> bool {
        let Ok(slot) = SlotAudit::decode(audit) else { return false };
        slot.statements.iter().any(|statement| self.hub_logs.contains(&statement.target().log))
    }

    /// Selects a transfer that has an item which concerns the hubs.
    fn match_and_track_transfer(&mut self, opening: &Opening, audit: &[u8]) -> bool {
        let Ok(share) = TransferShare::decode(&opening.share) else { return false };
        let Ok(record) = TransferAudit::decode_and_verify(audit, &share) else { return false };

        // Include a record that lists an object of the given hubs, or withdraws one that an earlier record listed.
        let mut is_included = false;
        for item in &record.items {
            match item {
                TransferItem::Object(view) if view.origin.is_some_and(|origin| self.hub_logs.contains(&origin.log)) => {
                    self.transferred.insert(view.uuid);
                    is_included = true;
                }
                TransferItem::Object(_) => {}
                TransferItem::Withdrawal(withdrawal) => is_included |= self.transferred.contains(&withdrawal.uuid),
            }
        }
        is_included
    }

    fn releases_units_to_hubs(&self, table: &ReleaseAudit) -> bool {
        let mut recipients = table.recipients.iter().enumerate();
        recipients.any(|(at, recipient)| self.hubs.contains(&recipient.hub) && !table.released_classes(at).is_empty())
    }
}
