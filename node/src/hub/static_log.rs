//! Logs for people without a hub: static files, and proofs of single leaves.

use std::path::PathBuf;

use cresset_hub::error::ServiceError;
use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::merkle::prove_inclusion;
use cresset_protocol::log::proof_file::ProofFile;

use super::Hub;
use crate::api::disk::{ProofAnswer, ProofQuery, TilesAnswer, TilesRequest};

impl Hub {
    /// Writes a log in the layout of C2SP tlog-tiles.
    pub(crate) async fn export_tiles(&self, request: TilesRequest) -> Result<TilesAnswer, ServiceError> {
        let directory = PathBuf::from(&request.directory);
        if !directory.is_absolute() {
            return Err(ServiceError::usage("the directory must be an absolute path"));
        }
        let log = self.log_or_own(request.origin.as_deref())?;
        let parts = self.parts.clone();
        let work = move || parts.store.write_tiles(&log, &directory);
        let export =
            tokio::task::spawn_blocking(work).await.map_err(|_| ServiceError::internal("the export stopped"))??;
        Ok(TilesAnswer {
            directory: request.directory,
            origin: self.parts.store.log(&log)?.origin,
            size: export.size.0,
            written: export.written,
            kept: export.kept,
        })
    }

    /// Proves that a leaf is under the newest signed head that covers it.
    pub(crate) fn proof(&self, query: ProofQuery) -> Result<ProofAnswer, ServiceError> {
        let log = self.log_or_own(query.origin.as_deref())?;
        let (store, index) = (&self.parts.store, LeafIndex(query.index));
        let tree = store.tree(&log)?;
        let head = store.head(&log)?.filter(|head| head.head.size.0 > index.0 && head.head.size <= tree.size());
        let head = head.ok_or_else(|| {
            ServiceError::not_found("a signed head over that leaf")
                .hint("`cresset log` shows how far the log is signed")
        })?;
        let path = prove_inclusion(&tree, index, head.head.size)
            .map_err(|error| ServiceError::integrity(error.to_string()))?;
        let proof = ProofFile { leaf: store.entry(&log, index)?.leaf, index, path, note: head.note };
        proof.verify().map_err(|error| ServiceError::integrity(error.to_string()))?;
        Ok(ProofAnswer { proof: proof.to_text() })
    }

    fn log_or_own(&self, text: Option<&str>) -> Result<LogId, ServiceError> {
        text.map_or(Ok(self.parts.log.id), |text| self.find_log(text))
    }
}
