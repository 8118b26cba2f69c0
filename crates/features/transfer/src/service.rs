//! The service through which operators monitor and control transfers in both directions.

use std::sync::Arc;

use cresset_federation::{Partners, ReceiverKey};
use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::startup::HubServices;
use cresset_protocol::ids::{HubId, UnixSeconds};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::config::ImportConfig;
use crate::export::{ExportConfig, ExportStatus, TransferExporter};
use crate::import::{ImportJob, ImportStatus};
use crate::key::TransferKey;

const REASON_BYTES_MAX: usize = 1_024;

/// Writes and imports transfer files. It has no HTTPS routes and does not run on standbys.
pub struct TransferService {
    log: Arc<LocalLog>,
    key: Arc<TransferKey>,
    outgoing: Vec<ExportConfig>,
    /// The outgoing transfers.
    pub exports: Arc<TransferExporter>,
    pub(crate) imports: Vec<Arc<ImportJob>>,
}

/// The partners of the consortium, and the transfers of this hub.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TransferStatus {
    /// The partners in the roster.
    pub partners: Vec<PartnerStatus>,
    /// Each `[[transfer_in]]`.
    pub incoming: Vec<ImportStatus>,
    /// Each `[[transfer_out]]`.
    pub outgoing: Vec<ExportStatus>,
}

/// A partner as the roster lists it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartnerStatus {
    /// The partner's name in our roster.
    pub name: String,
    /// The partner's consortium id.
    pub consortium: String,
    /// `bridge` or `air gap`.
    pub link: String,
    /// Country and domain of the hub that serves this partner.
    pub hub: String,
    /// SHA-256 of the agreement.
    pub agreement: String,
    /// The strictest TLP label that may be transferred, such as `TLP:GREEN`.
    pub ceiling: String,
    /// The end of the agreement, in POSIX seconds.
    pub until: u64,
    /// Whether the agreement still allows transferring objects. Withdrawals are always transferred.
    pub in_force: bool,
}

impl TransferService {
    /// Does no I/O until [`cresset_gateway::HubFeature::run_background_work`]. An invalid section is reported as a failing target.
    pub fn new(
        context: &GatewayContext,
        hub: &HubServices,
        outgoing: &[ExportConfig],
        incoming: &[ImportConfig],
    ) -> Self {
        let key = Arc::new(TransferKey::new(context));
        Self {
            log: hub.log.clone(),
            outgoing: outgoing.to_vec(),
            exports: Arc::new(TransferExporter::new(context, &hub.log, outgoing)),
            imports: incoming.iter().map(|config| Arc::new(ImportJob::new(context, hub, &key, config))).collect(),
            key,
        }
    }

    /// Builds the answer to `cresset transfer status`: the partners (other consortia with which ours exchanges
    /// files), and the state of each incoming and outgoing transfer. Does not wait for a running transfer.
    pub fn collect_status(&self) -> TransferStatus {
        let chain = self.log.membership.chain();
        let now = self.log.now();
        let roster = chain.effective();

        // The partners and their terms come from the roster, our signed member list.
        let mut partners = Vec::new();
        for partner in Partners::from_chain(&chain).unwrap_or_default().all() {
            // Name our hub that handles this partner, or give its id if it is no longer listed.
            let hub = match roster.hub(&partner.hub) {
                Some(hub) => format!("{} {}", hub.country, hub.domain),
                None => partner.hub.to_string(),
            };
            partners.push(PartnerStatus {
                name: partner.name.clone(),
                consortium: partner.consortium.to_string(),
                link: partner.link.as_str().to_owned(),
                hub,
                agreement: HEXLOWER.encode(&partner.agreement),

                // The strictest sharing label that the agreement allows, and how long the agreement lasts.
                ceiling: partner.ceiling.label().to_owned(),
                until: partner.until.0,
                in_force: partner.is_in_force(now),
            });
        }

        TransferStatus {
            partners,
            incoming: self.imports.iter().map(|job| job.status()).collect(),
            outgoing: self.exports.status(),
        }
    }

    /// Returns the public key that senders encrypt to, generating it on the first call. Blocking.
    pub fn get_or_generate_public_key(&self) -> Result<ReceiverKey, ServiceError> {
        Ok(self.key.get_or_generate(self.log.now())?.public_key())
    }

    /// Replaces the key, and returns the new public key. Files for the former one no longer open. Blocking.
    pub fn replace_key(&self) -> Result<ReceiverKey, ServiceError> {
        Ok(self.key.replace(self.log.now())?.public_key())
    }

    /// Whether this hub has a key that senders encrypt to. Blocking.
    pub fn has_key(&self) -> Result<bool, ServiceError> {
        self.key.exists()
    }

    /// When the lifetime of that key began; `None` without a key.
    pub fn key_start(&self) -> Option<UnixSeconds> {
        self.key.start()
    }

    /// Loads what [`Self::key_start`] returns. Blocking.
    pub(crate) fn load_key_start(&self) -> Result<(), ServiceError> {
        self.key.load_or_record_start(self.log.now())
    }

    /// Schedules a resend for the outgoing transfer with this name or receiver hub id. Blocking.
    pub fn schedule_resend(&self, name: &str, from: u64) -> Result<ExportStatus, ServiceError> {
        let receiver = name.parse::<HubId>().ok();
        let is_for = |config: &&ExportConfig| config.read_key().is_ok_and(|key| Some(key.receiver.hub) == receiver);
        let named = self.outgoing.iter().find(|config| config.name == name);
        let config = named.or_else(|| self.outgoing.iter().find(is_for));
        self.exports.schedule_resend(config.map_or(name, |config| &config.name), from)
    }

    /// Resumes an import that a log fork has stopped. Blocking.
    pub fn resume_import_after_fork(
        &self,
        partner: &str,
        user: u32,
        reason: &str,
    ) -> Result<ImportStatus, ServiceError> {
        if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX {
            return Err(ServiceError::usage_error(format!("the reason must have 1 to {REASON_BYTES_MAX} bytes")));
        }
        let job = self.find_import_job(partner)?;
        job.resume_after_fork(user, reason)?;
        Ok(job.status())
    }

    /// Imports a roster file or suspension signed by a partner's officers. Blocking.
    pub fn import_roster_or_suspension(&self, partner: &str, file: &[u8]) -> Result<ImportStatus, ServiceError> {
        let job = self.find_import_job(partner)?;
        job.import_roster_or_suspension(file)?;
        Ok(job.status())
    }

    fn find_import_job(&self, partner: &str) -> Result<&Arc<ImportJob>, ServiceError> {
        self.imports.iter().find(|job| job.config.partner == partner).ok_or_else(|| {
            ServiceError::not_found_with_message(format!("no [[transfer_in]] has the partner `{partner}`"))
                .with_hint("`cresset transfer status` lists them")
        })
    }
}
