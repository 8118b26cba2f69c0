//! Backups while the node runs.

use std::path::PathBuf;

use crate::api::disk::{BackupAnswer, BackupRequest};
use crate::hub_error::HubError;

use super::Hub;

impl Hub {
    /// Writes a backup into a directory on this machine.
    pub(crate) async fn back_up(&self, request: BackupRequest) -> Result<BackupAnswer, HubError> {
        let directory = PathBuf::from(request.directory);
        if !directory.is_absolute() {
            return Err(HubError::usage("the directory must be an absolute path"));
        }
        let parts = self.parts.clone();
        let work = move || crate::backup::back_up(&parts.store, parts.home.software_keys(), &directory, parts.now());
        Ok(tokio::task::spawn_blocking(work).await.map_err(|_| HubError::internal("the backup stopped"))??)
    }
}
