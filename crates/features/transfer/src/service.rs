//! The transfers of a hub in both directions, as operators see and direct them.

use std::sync::Arc;

use cresset_federation::{Partner, Partners, ReceiverKey};
use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::startup::Services;
use cresset_protocol::ids::HubId;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::config::ImportConfig;
use crate::export::{ExportConfig, ExportStatus, Exports};
use crate::import::{ImportStatus, Job};
use crate::key::TransferKey;

/// The longest reason for an order, in bytes.
const REASON_BYTES_MAX: usize = 1_024;

/// Writes and imports transfer files. It has no HTTPS routes, and only the writer runs it.
pub struct Transfers {
    log: Arc<LocalLog>,
    key: Arc<TransferKey>,
    outgoing: Vec<ExportConfig>,
    /// The outgoing transfers.
    pub exports: Arc<Exports>,
    pub(crate) imports: Vec<Arc<Job>>,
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
    /// Our name for it.
    pub name: String,
    /// Its consortium id.
    pub consortium: String,
    /// `bridge` or `air gap`.
    pub link: String,
    /// Country and domain of our hub for it.
    pub hub: String,
    /// SHA-256 of the agreement.
    pub agreement: String,
    /// The strictest TLP that crosses, such as `TLP:GREEN`.
    pub ceiling: String,
    /// The end of the agreement, in POSIX seconds.
    pub until: u64,
    /// Whether objects still cross. Withdrawals always do.
    pub in_force: bool,
}

impl Transfers {
    /// Nothing is read or written before [`cresset_gateway::HubFeature::run`]. A section that cannot be used shows as a failing target.
    pub fn new(context: &GatewayContext, hub: &Services, outgoing: &[ExportConfig], incoming: &[ImportConfig]) -> Self {
        let key = Arc::new(TransferKey::new(context));
        Self {
            log: hub.log.clone(),
            outgoing: outgoing.to_vec(),
            exports: Arc::new(Exports::new(context, &hub.log, outgoing)),
            imports: incoming.iter().map(|config| Arc::new(Job::new(context, hub, &key, config))).collect(),
            key,
        }
    }

    /// The state of all. It does not wait for a running transfer.
    pub fn status(&self) -> TransferStatus {
        let chain = self.log.membership.chain();
        let now = self.log.now();
        let roster = chain.effective();
        let partners = Partners::of_chain(&chain).unwrap_or_default();
        let partner = |partner: &Partner| PartnerStatus {
            name: partner.name.clone(),
            consortium: partner.consortium.to_string(),
            link: partner.link.word().to_owned(),
            hub: roster
                .hub(&partner.hub)
                .map_or_else(|| partner.hub.to_string(), |hub| format!("{} {}", hub.country, hub.domain)),
            agreement: HEXLOWER.encode(&partner.agreement),
            ceiling: partner.ceiling.label().to_owned(),
            until: partner.until.0,
            in_force: partner.is_in_force(now),
        };
        TransferStatus {
            partners: partners.all().iter().map(partner).collect(),
            incoming: self.imports.iter().map(|job| job.status()).collect(),
            outgoing: self.exports.status(),
        }
    }

    /// The key that senders encrypt to. The first call makes it. It blocks.
    pub fn key(&self) -> Result<ReceiverKey, ServiceError> {
        Ok(self.key.get_or_make()?.public())
    }

    /// Orders a resend of the outgoing transfer that has this name, or whose receiver has this hub id. It blocks.
    pub fn resend(&self, name: &str, from: u64) -> Result<ExportStatus, ServiceError> {
        let receiver = name.parse::<HubId>().ok();
        let is_for = |config: &&ExportConfig| config.key().is_ok_and(|key| Some(key.receiver.hub) == receiver);
        let named = self.outgoing.iter().find(|config| config.name == name);
        let config = named.or_else(|| self.outgoing.iter().find(is_for));
        self.exports.resend(config.map_or(name, |config| &config.name), from)
    }

    /// Lets an import go on that two histories of a log have stopped. It blocks.
    pub fn resume(&self, partner: &str, user: u32, reason: &str) -> Result<ImportStatus, ServiceError> {
        if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX {
            return Err(ServiceError::usage(format!("the reason must have 1 to {REASON_BYTES_MAX} bytes")));
        }
        let job = self.import_from(partner)?;
        job.resume(user, reason)?;
        Ok(job.status())
    }

    /// Takes in a roster file or a suspension that a partner's officers have signed. It blocks.
    pub fn import_roster(&self, partner: &str, file: &[u8]) -> Result<ImportStatus, ServiceError> {
        let job = self.import_from(partner)?;
        job.import_roster(file)?;
        Ok(job.status())
    }

    fn import_from(&self, partner: &str) -> Result<&Arc<Job>, ServiceError> {
        self.imports.iter().find(|job| job.config.partner == partner).ok_or_else(|| {
            ServiceError::not_found_text(format!("no [[transfer_in]] has the partner `{partner}`"))
                .hint("`cresset transfer status` lists them")
        })
    }
}
