//! Importing rosters, suspensions and the consortium's policy bundle.

pub mod commands;
pub(crate) mod consent;

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::{HubBlockReason, MembershipSnapshot};
use cresset_policy::PolicyBundle;
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::suspension::SignedSuspension;
use serde::{Deserialize, Serialize};

use crate::policy::{ImportedPolicy, PolicyAdminService};

/// Imports files that the officers have issued.
#[derive(Clone)]
pub struct RosterImportService {
    pub(super) log: Arc<LocalLog>,

    pub(super) policies: PolicyAdminService,
}

/// Request: body: a roster file (5.11) or a suspension (5.7).
/// Response: version now in force, and who is suspended.
const IMPORT: Operation<(), RosterImportResponse> = Operation::post_query("/v1/roster");

pub(crate) fn routes(rosters: RosterImportService) -> Router {
    Routes::new(rosters)
        .awaiting(IMPORT, async |rosters, mut call, ()| {
            let file = call.read_upload(ROSTER_CHAIN_BYTES_MAX).await?;
            Ok(rosters.import_roster_suspension_or_policy(file).await?)
        })
        .finish()
}

impl RosterImportService {
    /// Accepts the rosters in a packet, and returns its policy bundle if the roster in force names that.
    fn apply_rosters_and_extract_policy(&self, bytes: &[u8]) -> Result<Option<PolicyBundle>, ServiceError> {
        let refuse = |reason: &str| {
            ServiceError::integrity_error(reason).with_hint("ask for the packet of the officer who signs last")
        };
        let packet = Packet::from_bytes(bytes).map_err(|_| refuse("the packet is damaged or incomplete"))?;
        let rosters = packet.rosters().ok_or_else(|| refuse("the packet has no signed roster"))?;
        let file = RosterFile::from_bytes(rosters).map_err(ServiceError::integrity_error)?;

        let membership = &self.log.membership;
        let before = membership.snapshot().roster.digest();
        membership.verify_and_apply_rosters(&file.rosters, self.log.now()).map_err(ServiceError::integrity_error)?;
        let snapshot = membership.snapshot();
        if snapshot.roster.digest() == before && packet.of_kind(PartKind::PROPOSAL).next().is_some() {
            return Err(refuse("the packet has no new roster, only a proposal that lacks a quorum of signatures"));
        }

        let agreed = snapshot.roster.body().policy;
        let mut bundles = packet.of_kind(PartKind::POLICY).filter_map(|bytes| PolicyBundle::from_bytes(bytes).ok());
        Ok(bundles.find(|bundle| Some(bundle.digest()) == agreed))
    }

    /// Imports new roster versions, a suspension, or a consortium policy bundle, depending on the file's content.
    pub async fn import_roster_suspension_or_policy(
        &self,
        bytes: Vec<u8>,
    ) -> Result<RosterImportResponse, ServiceError> {
        let policy = match self.apply_file_and_extract_policy(&bytes)? {
            Some(bundle) => Some(self.policies.import_policy(bundle).await?),
            None => None,
        };

        let snapshot = self.log.membership.snapshot();
        Ok(RosterImportResponse {
            version: snapshot.roster.version().0,
            hubs: snapshot.active_hubs().len(),
            suspended: list_suspended_hubs(&snapshot),
            policy,
        })
    }

    /// Accepts the rosters or the suspension in a file, and returns its policy bundle, if it has one.
    fn apply_file_and_extract_policy(&self, bytes: &[u8]) -> Result<Option<PolicyBundle>, ServiceError> {
        let membership = &self.log.membership;
        let now = self.log.now();

        if let Ok(suspension) = SignedSuspension::from_bytes(bytes) {
            let accepted = membership.accept_suspensions(&[suspension], now);
            accepted.map_err(ServiceError::integrity_error)?;
            return Ok(None);
        }
        if let Ok(bundle) = PolicyBundle::from_bytes(bytes) {
            return Ok(Some(bundle));
        }
        if Packet::has_header(bytes) {
            // A packet holds rosters, and may hold the policy bundle that they name.
            return self.apply_rosters_and_extract_policy(bytes);
        }

        let file = RosterFile::from_bytes(bytes).map_err(ServiceError::integrity_error)?;
        membership.verify_and_apply_rosters(&file.rosters, now).map_err(ServiceError::integrity_error)?;
        Ok(None)
    }
}

fn list_suspended_hubs(snapshot: &MembershipSnapshot) -> Vec<SuspendedHub> {
    let mut suspended = Vec::new();
    for (id, reason) in &snapshot.barred {
        let HubBlockReason::Suspended(suspension) = reason else { continue };
        let Some(hub) = snapshot.roster.hub(id) else { continue };
        suspended.push(SuspendedHub {
            country: hub.country.to_string(),
            domain: hub.domain.clone(),
            officer: suspension.role.clone(),
            reason: suspension.reason.clone(),
            until: suspension.until.0,
        });
    }
    suspended
}

/// The response of `POST /v1/roster`, which imports a signed roster, a suspension or a policy bundle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RosterImportResponse {
    /// Version now in force.
    pub version: u64,
    /// Active hubs.
    pub hubs: usize,
    /// Hubs that an officer has suspended since that version.
    #[serde(default)]
    pub suspended: Vec<SuspendedHub>,
    /// The policy bundle that was imported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<ImportedPolicy>,
}

/// A hub under one officer's suspension.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SuspendedHub {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Role of the officer.
    pub officer: String,
    /// The reason for the suspension.
    pub reason: String,
    /// POSIX seconds at which it ends.
    pub until: u64,
}

/// `POST /v1/roster/consent?digest=` with the unsigned body of the version, or `POST /v1/roster/switch?digest=` with a chain.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsentQuery {
    /// Digest of the version, as the operator heard it over a second channel.
    pub digest: String,
}

/// The state of this hub's consent to a rescue roster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConsentResponse {
    /// The version of the proposed roster.
    pub version: u64,
    pub digest: String,
    /// Unix users who have agreed, in order.
    pub users: Vec<u32>,
    /// The deadline for the second approval, in POSIX seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// The logged consent, once two users have approved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logged: Option<LoggedConsent>,
}

/// The log entry and proof of this hub's consent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoggedConsent {
    /// Index of the leaf that records the consent.
    pub index: u64,
    /// The proof for the officers, in hexadecimal.
    pub consent: String,
}

/// The state of this hub's switch to another chain of rosters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SwitchResponse {
    /// The newest version of that chain.
    pub version: u64,
    pub digest: String,
    /// Unix users who have agreed, in order.
    pub users: Vec<u32>,
    /// The deadline for the second approval, in POSIX seconds. Absent once the hub has switched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}
