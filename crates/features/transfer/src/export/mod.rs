//! The sending side: one connector for each `[[transfer_out]]`, which writes what changes for its account into numbered files.
//!
//! The ledger records what was sent of each object. Each step compares it with the objects that may have changed, and writes the
//! difference to a file. The comparison is idempotent, so a step can be interrupted at any point.

mod collector;
mod directory;
mod job;
mod ledger;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::Arc;

use cresset_gateway::{GatewayContext, HubFeature, TargetStatus, connector};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::subject::{GatewayData, SubjectDataRecipient, SubjectItemVisitor, SubjectValueMatcher};
use cresset_protocol::ids::ObjectUuid;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use self::job::{ExportConnector, ExportJob};

pub use self::job::{ExportStatus, KIND};
pub use crate::config::{ConfigError, ExportConfig, check_config};

/// Writes the outgoing transfers. It has no HTTPS routes and does not run on standbys.
pub struct TransferExporter {
    jobs: Vec<Arc<ExportJob>>,
}

impl TransferExporter {
    /// Nothing is written until [`HubFeature::run_background_work`]. An invalid section is reported as a failing target and never stops the hub.
    pub fn new(context: &GatewayContext, log: &Arc<LocalLog>, configs: &[ExportConfig]) -> Self {
        let job = |(position, config)| {
            Arc::new(ExportJob::new(context, log, config, configs.get(..position).unwrap_or_default()))
        };
        Self { jobs: configs.iter().enumerate().map(job).collect() }
    }

    /// The state of each configured transfer. It does not block.
    pub fn status(&self) -> Vec<ExportStatus> {
        self.jobs.iter().map(|job| job.status()).collect()
    }

    /// Schedules a resend of the current state of all objects in the files from `from` onwards. Blocks until the request is stored.
    /// The files are written later, even across a restart.
    pub fn schedule_resend(&self, name: &str, from: u64) -> Result<ExportStatus, ServiceError> {
        let job = self.jobs.iter().find(|job| job.config.name == name).ok_or_else(|| {
            ServiceError::not_found_with_message(format!("no [[transfer_out]] has the name `{}`", name.escape_debug()))
                .with_hint("`cresset transfer status` lists them")
        })?;
        job.schedule_resend(from)?;
        Ok(job.status())
    }
}

impl HubFeature for TransferExporter {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.jobs.iter().map(|job| job.handle.status()).collect()
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let steps = self.jobs.iter().map(|job| (job.handle.clone(), ExportConnector(job.clone())));
        Box::pin(connector::run_connectors_until_stopped(steps.collect(), stop))
    }
}

impl GatewayData for TransferExporter {
    /// There is no personal data to find: the ledger has no content, and the files are encrypted to the receiver.
    fn search_and_erase_selected(
        &self,
        _: &SubjectValueMatcher,
        _: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        Ok(())
    }

    fn recipients(&self, object: &ObjectUuid) -> Result<Vec<SubjectDataRecipient>, ServiceError> {
        let mut recipients = Vec::new();
        for job in &self.jobs {
            if job.has_sent(object)? {
                let name = format!("transfer {}", job.config.name);
                recipients.push(SubjectDataRecipient { name, how: "pushed".to_owned() });
            }
        }
        Ok(recipients)
    }
}
