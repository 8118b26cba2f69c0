//! The auditor's directory: a numbered series of archives for each hub, and the newest rosters that they brought.
//!
//! Each archive says where the next one begins, and gets its name only when it is whole. So the directory is the only
//! state, and a fetch that is interrupted loses at most one archive of each hub.

use std::cell::RefCell;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_audit::bundle::{Bundle, BundleReadError};
use cresset_audit::source::TarBundle;
use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::{AUDIT_MESSAGE_BYTES_MAX, ROSTER_FRAME_BYTES_MAX};
use cresset_protocol::log::audit_fetch::{ExportPosition, POSITION_PATH};
use cresset_protocol::membership::associate::Associate;
use cresset_protocol::membership::roster::{AssociateRole, HubEntry, SignedRoster};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};

use super::exchange::FetchError;
use crate::bundle::AuditBundle;
use crate::ceremony::ROSTER_FILE;
use crate::error::{PkiError, Result};
use crate::files::write_error;
use crate::{clock, files, membership};

pub(super) struct RecordsDirectory {
    path: PathBuf,
    chain: RefCell<RosterChain>,
    /// Held against a second fetch.
    directory: File,
}

/// An archive that is being received. Dropping it removes the file, unless it was finished.
pub(super) struct PartialArchive {
    /// Where the series has come to.
    pub(super) previous: ExportPosition,
    pub(super) file: File,
    partial: PathBuf,
    path: PathBuf,
}

impl RecordsDirectory {
    pub(super) fn open(path: &Path, chain: RosterChain) -> Result<Self> {
        // The records show who received what.
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(write_error(path))?;
        let records = Self { path: path.to_owned(), chain: RefCell::new(chain), directory: files::lock(path)? };

        let saved = path.join(ROSTER_FILE);
        if saved.exists() {
            membership::read_unverified_roster_file(&saved)?.rosters.iter().for_each(|roster| records.offer(roster));
        }
        Ok(records)
    }

    pub(super) fn roster(&self) -> Arc<VerifiedRoster> {
        self.chain.borrow().effective()
    }

    /// Since when the verified rosters have listed `key` as an auditor's without a break.
    pub(super) fn find_listing_time(&self, key: &EncryptionKeyPair) -> Option<UnixSeconds> {
        let is_auditor =
            |listed: &Associate| listed.role == AssociateRole::Auditor && listed.encryption == *key.public();
        let mut since = None;
        for roster in self.chain.borrow().iter() {
            let body = roster.body();
            since = body.associates.iter().any(is_auditor).then(|| since.unwrap_or(body.issued));
        }
        since
    }

    /// Begins the first archive that the hub's series lacks.
    pub(super) fn begin_archive(&self, hub: &HubEntry) -> Result<PartialArchive> {
        let path_of = |number: usize| self.path.join(format!("{}_{number:06}.tar", hub.domain));
        let count = (0..).take_while(|number| path_of(*number).exists()).count();
        let previous = match count.checked_sub(1) {
            Some(last) => read_position(&AuditBundle::open(&path_of(last), &self.roster().consortium())?)?,
            None => ExportPosition::default(),
        };

        let path = path_of(count);
        let partial = path.with_extension("partial");
        let _ = fs::remove_file(&partial);
        let file = File::create_new(&partial).map_err(write_error(&partial))?;
        Ok(PartialArchive { previous, file, partial, path })
    }

    /// Puts a received archive into its place, and returns the number of new entries of the hub's own log.
    pub(super) fn finish_archive(&self, hub: &HubEntry, archive: &PartialArchive) -> Result<u64, FetchError> {
        // A damaged archive in the directory would stop the replay of every hub.
        Bundle::open(&TarBundle::open(&archive.partial).map_err(BundleReadError::from)?)?;

        let bundle = AuditBundle::open(&archive.partial, &self.roster().consortium())?;
        let position = read_position(&bundle)?;

        let own = bundle.manifest.logs.iter().find(|listed| listed.own && listed.origin.domain() == hub.domain);
        let own = own.ok_or(FetchError::ForeignArchive)?.log;

        // The hub sends each roster once, so they are saved first.
        for file in bundle.manifest.files.iter().filter(|file| file.path.starts_with("roster/")) {
            let bytes = bundle.read_verified_file(&file.path)?;
            self.offer(&codec::decode(&bytes, ROSTER_FRAME_BYTES_MAX).map_err(PkiError::from)?);
        }
        files::write_if_changed(&self.path.join(ROSTER_FILE), &self.chain.borrow().to_file().to_bytes())?;

        let renamed = archive.file.sync_all().and_then(|()| fs::rename(&archive.partial, &archive.path));
        renamed.and_then(|()| self.directory.sync_all()).map_err(write_error(&archive.path))?;
        Ok(position.size_of(&own).saturating_sub(archive.previous.size_of(&own)))
    }

    /// A roster that does not follow the verified ones is not used here. Its archive is kept, so a replay reports it.
    fn offer(&self, roster: &SignedRoster) {
        let _ = self.chain.borrow_mut().accept(roster, clock::now(), &Verifier);
    }
}

impl Drop for PartialArchive {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.partial);
    }
}

fn read_position(bundle: &AuditBundle) -> Result<ExportPosition> {
    Ok(codec::decode(&bundle.read_file(POSITION_PATH, AUDIT_MESSAGE_BYTES_MAX)?, AUDIT_MESSAGE_BYTES_MAX)?)
}
