//! Backups while the node runs.

use std::path::PathBuf;

use cresset_hub::error::ServiceError;

use super::Hub;
use crate::api::disk::{BackupAnswer, BackupRequest};

impl Hub {
    /// Writes a backup into a directory on this machine.
    pub(crate) async fn back_up(&self, request: BackupRequest) -> Result<BackupAnswer, ServiceError> {
        let directory = PathBuf::from(request.directory);
        if !directory.is_absolute() {
            return Err(ServiceError::usage("the directory must be an absolute path"));
        }
        let parts = self.parts.clone();
        let work = move || {
            crate::backup::back_up(&parts.store, parts.log.data_dir.software_keys(), &directory, parts.log.now())
        };
        Ok(tokio::task::spawn_blocking(work).await.map_err(|_| ServiceError::internal("the backup stopped"))??)
    }
}
