//! The files of all archives of one hub.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use cresset_protocol::ids::{ConsortiumId, LogId, RosterVersion, UnixSeconds};
use cresset_protocol::log::bundle::{BundleManifest, LAYOUT_VERSION, roster_path};

use super::log::JoinedLog;
use super::stored::StoredFile;
use crate::archive::TarBundle;
use crate::bundle::{Bundle, BundlePart, BundleReadError, FileTotals, JoinedSource, format_archive_name};
use crate::source::{BundleSource, PARTNERS_DIRECTORY, SourceError, TITLES_PATH};

pub(super) struct JoinedFiles {
    consortium: ConsortiumId,
    /// The time of the last archive.
    created: UnixSeconds,
    parts: Vec<BundlePart>,
    totals: FileTotals,
    logs: BTreeMap<LogId, JoinedLog>,
    /// Rosters, policies and suspensions, each from the last archive that has it.
    common: BTreeMap<String, StoredFile>,
    /// The last archive with each file that no manifest lists.
    unlisted: BTreeMap<String, Rc<Path>>,
    /// What [`JoinedSource::listed_paths`] returns.
    listed_paths: BTreeSet<String>,
}

impl JoinedFiles {
    pub(super) fn new(consortium: ConsortiumId) -> Self {
        Self {
            consortium,
            created: UnixSeconds(0),
            parts: Vec::new(),
            totals: FileTotals::default(),
            logs: BTreeMap::new(),
            common: BTreeMap::new(),
            unlisted: BTreeMap::new(),
            listed_paths: BTreeSet::new(),
        }
    }

    /// Adds the next archive, whose files have been verified.
    pub(super) fn add_archive(&mut self, part: BundlePart) -> Result<(), BundleReadError> {
        part.reopen(|archive, bundle| {
            self.created = bundle.manifest().created;
            self.totals.add_manifest(bundle.manifest());
            self.add_listed_files(&part.path, archive, bundle)?;

            for path in archive.paths(usize::MAX)? {
                if path == TITLES_PATH || path.starts_with(PARTNERS_DIRECTORY) {
                    self.unlisted.insert(path, part.path.clone());
                }
            }
            Ok(())
        })?;

        self.parts.push(part);
        Ok(())
    }

    fn add_listed_files(
        &mut self,
        archive_path: &Rc<Path>,
        archive: &TarBundle,
        bundle: &Bundle<'_>,
    ) -> Result<(), BundleReadError> {
        let locate = |path: &str| -> Result<StoredFile, BundleReadError> {
            let file = bundle.manifest().file(path).ok_or(BundleReadError::Changed)?;
            let offset = archive.find_offset(path).ok_or(BundleReadError::Changed)?;
            Ok(StoredFile { archive: archive_path.clone(), offset, bytes: file.bytes, digest: file.digest })
        };

        // The rosters of one version all come from one archive, because twins change their names when they are resolved.
        for stem in bundle.below("roster/").filter_map(|path| path.strip_suffix("cbor")) {
            for number in 0..=9 {
                self.common.remove(&format!("{stem}twin-{number}.cbor"));
            }
        }
        for path in bundle.below("").filter(|path| !path.starts_with("logs/")) {
            self.common.insert(path.to_owned(), locate(path)?);
        }

        for listed in &bundle.manifest().logs {
            let log = self.logs.entry(listed.log).or_insert_with(|| JoinedLog::new(listed.clone()));
            log.listed.size = log.listed.size.max(listed.size);
            log.listed.own |= listed.own;

            let prefix = format!("logs/{}/", listed.log);
            for path in bundle.below(&prefix) {
                log.add_file(path.strip_prefix(&prefix).unwrap_or(path), listed.size, locate(path)?)?;
            }
        }
        Ok(())
    }

    /// Checks that no archive is missing, and returns the joined bundle.
    pub(super) fn into_bundle<'s>(mut self) -> Result<Bundle<'s>, BundleReadError> {
        for log in self.logs.values_mut() {
            log.finish()?;
            self.listed_paths.extend(log.list_checkpoints_and_evidence());
        }
        self.check_roster_versions()?;
        self.listed_paths.extend(self.common.keys().cloned());

        let manifest = BundleManifest {
            layout: LAYOUT_VERSION,
            consortium: self.consortium,
            created: self.created,
            logs: self.logs.values().map(|log| log.listed.clone()).collect(),
            files: Vec::new(),
        };
        Ok(Bundle::from_joined(manifest, Box::new(self)))
    }

    fn check_roster_versions(&self) -> Result<(), BundleReadError> {
        let rosters = self.common.iter().filter(|(path, _)| path.starts_with("roster/") && !path.contains("twin"));
        for (version, (path, file)) in (0..).map(RosterVersion).zip(rosters) {
            if *path != roster_path(version) {
                let place = format!("before `{}`", format_archive_name(&file.archive));
                return Err(BundleReadError::Gap { place, content: format!("roster version {version}") });
            }
        }
        Ok(())
    }
}

impl JoinedSource for JoinedFiles {
    fn parts(&self) -> &[BundlePart] {
        &self.parts
    }

    fn totals(&self) -> FileTotals {
        self.totals
    }

    fn listed_paths(&self) -> &BTreeSet<String> {
        &self.listed_paths
    }

    fn has_audit_parts(&self, log: &LogId) -> bool {
        self.logs.get(log).is_some_and(JoinedLog::has_audit_parts)
    }

    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, BundleReadError> {
        let Some((id, in_log)) = path.strip_prefix("logs/").and_then(|rest| rest.split_once('/')) else {
            return self.common.get(path).map(StoredFile::read).transpose();
        };

        match LogId::from_hex(id).ok().and_then(|id| self.logs.get(&id)) {
            Some(log) => log.read(in_log),
            None => Ok(None),
        }
    }

    fn read_unlisted(&self, path: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, SourceError> {
        let Some(archive) = self.unlisted.get(path) else { return Ok(None) };
        match TarBundle::open(archive) {
            Ok(archive) => archive.read(path, bytes_max).map(Some),
            Err(_) => {
                Err(SourceError::Io { path: format_archive_name(archive), kind: std::io::ErrorKind::InvalidData })
            }
        }
    }
}
