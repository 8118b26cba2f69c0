//! Exporting an audit bundle.

mod counterparts;
mod readme;
pub mod timestamps;

use std::path::Path;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use cresset_api::export::{ExportAnswer, ExportRequest};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::{Lifecycle, audit_bundle};
use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::log::bundle_signature::{ExportStatement, Period, SIGNATURE_PATH};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::associate::Matter;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::export::{
    BackupSelection, BundleScope, Destination, LogSelection, OpeningSelection, RecordSelection,
};

use self::counterparts::Counterparts;
use self::readme::Readme;
use crate::http::{Answer, REQUEST_BYTES_MAX, absolute, blocking, read_json};

/// The service behind these routes.
#[derive(Clone)]
pub struct Export {
    pub(super) lifecycle: Arc<Lifecycle>,
}

pub async fn export(State(control): State<Export>, body: Body) -> Answer<ExportAnswer> {
    Ok(Json(control.export(read_json(body, REQUEST_BYTES_MAX).await?).await?))
}

impl Export {
    /// Writes an audit bundle.
    pub async fn export(&self, request: ExportRequest) -> Result<ExportAnswer, ServiceError> {
        let control = self.clone();
        blocking(move || control.write(request)).await
    }

    fn write(&self, request: ExportRequest) -> Result<ExportAnswer, ServiceError> {
        let Lifecycle { store, log, .. } = &*self.lifecycle;
        let path = &absolute(&request.directory)?;
        let destination = destination(path, request.archive)?;
        let period = Period { since: request.since.map(UnixSeconds), until: request.until.map(UnixSeconds) };
        if period.since.zip(period.until).is_some_and(|(since, until)| since > until) {
            return Err(ServiceError::usage("the period ends before it begins").hint("swap --since and --until"));
        }
        let hubs = self.counterparts(&request.hubs)?;
        let own = request.generation.map_or(Ok(log.id), |generation| self.own_generation(generation))?;

        let mut warnings = Vec::new();
        if !request.archive
            && path.extension().is_some_and(|ending| ["gz", "tgz", "zip"].iter().any(|other| ending == *other))
        {
            warnings.push("this is a directory; for an archive, choose a name that ends in .tar".to_owned());
        }
        if let Err(error) = audit_bundle::log_waiting_statements(&self.lifecycle) {
            warnings.push(format!("the latest receipts are not in the bundle: {error}"));
        }
        let is_whole = period.is_unbounded() && hubs.is_empty();
        let scope = self.scope(own, is_whole)?;
        let mut counterparts = Counterparts::new(store, own, &hubs);
        let selection = RecordSelection {
            period,
            filter: &mut |index, leaf, opening| Ok(hubs.is_empty() || counterparts.concerns(index, leaf, opening)?),
        };
        let mut bundle = store.write_bundle(destination, &scope, selection)?;
        timestamps::export(store, &mut bundle)?;

        // cresset-audit 0.1.0 calls a directory with an unlisted file INVALID, so what it can read stays as it was.
        let mut signed = false;
        if request.archive || !is_whole {
            let ids = hubs.iter().map(|hub| hub.id).collect();
            let statement = ExportStatement { manifest: bundle.digest(), log: log.id, period, hubs: ids };
            // An audit matters most when the token is lost or the hub has left, and the logs prove themselves.
            match audit_bundle::sign(&self.lifecycle, &statement, scope.created) {
                Ok(signature) => {
                    bundle.add_unlisted(SIGNATURE_PATH, &signature.to_bytes())?;
                    signed = true;
                }
                Err(error) => warnings.push(format!("the bundle is not signed: {error}")),
            }
        }
        if request.archive {
            let file_name = &path.file_name().unwrap_or_default().to_string_lossy();
            let (exporter, created) = (log.origin.domain(), scope.created);
            let readme = Readme { file_name, exporter, created, period, hubs: &hubs, is_signed: signed };
            bundle.add_unlisted(readme::PATH, readme.text().as_bytes())?;
        }
        let manifest = bundle.finish()?;
        let (files, leaves) = (manifest.files.len() as u64, manifest.logs.iter().map(|log| log.size.0).sum());
        Ok(ExportAnswer { directory: request.directory, files, leaves, signed, warnings })
    }

    /// Other hubs' opening backups cannot be narrowed, so only a whole bundle has them.
    fn scope(&self, own: LogId, is_whole: bool) -> Result<BundleScope, ServiceError> {
        let Lifecycle { membership, log, .. } = &*self.lifecycle;
        let has_auditor = membership.snapshot().associates.iter().any(|member| member.role.may_read(Matter::Openings));
        let rosters = membership.all_rosters();
        Ok(BundleScope {
            consortium: log.consortium,
            own,
            logs: LogSelection::All,
            openings: OpeningSelection::Private,
            backups: if has_auditor && is_whole { BackupSelection::Kept } else { BackupSelection::LeftOut },
            rosters: rosters.iter().map(|(version, signed)| (*version, codec::encode(signed))).collect(),
            suspensions: log.data_dir.past_suspensions().map_err(ServiceError::internal)?,
            created: log.now(),
        })
    }

    /// The named hubs; none if this hub is among them, because every record concerns it.
    fn counterparts(&self, names: &[String]) -> Result<Vec<HubEntry>, ServiceError> {
        let snapshot = self.lifecycle.membership.snapshot();
        let unknown = |error: &dyn std::error::Error| {
            ServiceError::usage(error.to_string()).hint("`cresset peers` lists the hubs")
        };
        let hubs = names.iter().map(|name| snapshot.roster.find(name).cloned().map_err(|error| unknown(&error)));
        let mut hubs = hubs.collect::<Result<Vec<_>, _>>()?;
        hubs.sort_by_key(|hub| hub.id);
        hubs.dedup_by_key(|hub| hub.id);
        Ok(if hubs.iter().any(|hub| hub.id == self.lifecycle.me) { Vec::new() } else { hubs })
    }

    /// The log of one generation of this hub.
    fn own_generation(&self, generation: u32) -> Result<LogId, ServiceError> {
        let manifests = self
            .lifecycle
            .store
            .logs
            .logs()?
            .into_iter()
            .filter_map(|log| Some((log.id, LogManifest::decode(&log.manifest).ok()?.into_value())));
        let mut own = manifests.filter(|(_, manifest)| manifest.hub == self.lifecycle.me);
        own.find(|(_, manifest)| manifest.origin.generation() == generation).map(|(id, _)| id).ok_or_else(|| {
            ServiceError::usage(format!("this hub holds no generation {generation} of its log"))
                .hint(format!("its current log is {}", self.lifecycle.log.origin))
        })
    }
}

fn destination(path: &Path, is_archive: bool) -> Result<Destination<'_>, ServiceError> {
    if is_archive && path.symlink_metadata().is_ok() {
        return Err(ServiceError::usage(format!("`{}` exists already", path.display())).hint("choose another name"));
    }
    Ok(if is_archive { Destination::Archive(path) } else { Destination::Directory(path) })
}
