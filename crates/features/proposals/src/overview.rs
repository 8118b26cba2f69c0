//! What waits for whom, as the command and the console show it.

use cresset_cli::deadlines::DeadlineKind;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::ENROLMENT_SECONDS_MAX;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::approval::ApprovalVerdict;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::parts::{OpenParts, RequestSummary};

const ISOLATED: &str = "this hub is connected to no other, so only officers who use this hub see what waits here";
const RIVALS: &str =
    "there are rival proposals, and each officer can sign only one: the officers must agree on it first";

/// `GET /v1/proposals`. Times are POSIX seconds.
#[derive(Debug, Serialize, Deserialize)]
pub struct ProposalOverview {
    pub(crate) roster_version: u64,
    pub(crate) roster_expires: u64,
    pub(crate) waiting: Vec<WaitingItem>,
    pub(crate) certificates: Vec<CertificateExpiry>,
    pub(crate) warnings: Vec<String>,
}

/// A request, a proposal, or the roster's renewal.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WaitingItem {
    pub(crate) what: String,
    pub(crate) digest: String,
    pub(crate) state: String,
    /// The officers who can take the next step.
    pub(crate) who: Vec<String>,
    pub(crate) expires: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CertificateExpiry {
    pub(crate) hub: String,
    /// `None` if the hub has sent no certificate.
    pub(crate) expires: Option<u64>,
}

impl ProposalOverview {
    /// Summarises which changes to the roster, the signed list of member hubs, are waiting and for whom. A change
    /// takes effect once enough officers have signed it. `parts` has the requests, proposals and signatures
    /// collected so far. `import_error` is why a fully signed roster could not be imported.
    pub(crate) fn new(
        parts: &OpenParts,
        roster: &VerifiedRoster,
        import_error: Option<&str>,
        is_isolated: bool,
        now: UnixSeconds,
    ) -> Self {
        let mut warnings = Vec::new();
        if let Some(error) = import_error {
            warnings.push(error.to_owned());
        }

        // Each officer can sign only one proposal, so with several, none may get enough signatures.
        if parts.proposals.len() > 1 {
            warnings.push(RIVALS.to_owned());
        }

        // Without a connection, officers at other hubs cannot see what waits here.
        if is_isolated {
            warnings.push(ISOLATED.to_owned());
        }

        Self {
            roster_version: roster.version().0,
            roster_expires: roster.body().expires.0,
            waiting: list_pending_roster_changes(parts, roster, now),
            certificates: list_certificate_expiries(parts, roster),
            warnings,
        }
    }
}

/// Lists when the certificate of each active hub expires, sorted by hub.
fn list_certificate_expiries(parts: &OpenParts, roster: &VerifiedRoster) -> Vec<CertificateExpiry> {
    let mut certificates = Vec::new();
    for hub in roster.active_hubs() {
        let expires = parts.certificates.get(&hub.id).map(|slot| slot.value.0);
        certificates.push(CertificateExpiry { hub: format!("{} {}", hub.country, hub.domain), expires });
    }
    certificates.sort_by(|a, b| a.hub.cmp(&b.hub));
    certificates
}

/// Lists the open proposals, admissions and renewals, each with the officers who can take its next step.
fn list_pending_roster_changes(parts: &OpenParts, roster: &VerifiedRoster, now: UnixSeconds) -> Vec<WaitingItem> {
    // An officer can sign only one proposal.
    let signatures = parts.proposals.keys().flat_map(|digest| parts.list_signatures(*digest));
    let all_signers = Vec::from_iter(signatures.map(|signature| signature.role.clone()));
    let free_to_sign = list_officers_except(roster, &all_signers);

    let mut items = list_proposal_items(parts, roster, &free_to_sign);
    items.extend(list_admission_items(parts, roster, &free_to_sign));
    for slot in parts.renewals.values() {
        let state = "needs a signed roster".to_owned();
        items.push(build_request_item("New keys", &slot.value, state, free_to_sign.clone()));
    }

    // Any other change renews the roster too, so a renewal is listed only if nothing else is pending.
    if items.iter().all(|item| item.who.is_empty()) && parts.proposals.is_empty() {
        items.extend(build_roster_renewal_item(roster, free_to_sign, now));
    }
    items
}

/// Lists the proposed rosters with their signatures so far.
fn list_proposal_items(parts: &OpenParts, roster: &VerifiedRoster, free_to_sign: &[String]) -> Vec<WaitingItem> {
    let quorum = roster.body().quorum as usize;
    let mut items = Vec::new();
    for (digest, slot) in &parts.proposals {
        let signers: Vec<_> = parts.list_signatures(*digest).map(|signature| signature.role.as_str()).collect();
        items.push(WaitingItem {
            what: format!("Roster version {}", slot.value.version),
            digest: digest.to_string(),
            state: format!("signed by {} ({} of {quorum})", signers.join(", "), signers.len()),
            who: if signers.len() < quorum { free_to_sign.to_vec() } else { Vec::new() },
            expires: None,
        });
    }
    items
}

/// Lists the requests to join. An admission needs a quorum of approvals first, and then a signed roster.
fn list_admission_items(parts: &OpenParts, roster: &VerifiedRoster, free_to_sign: &[String]) -> Vec<WaitingItem> {
    let quorum = roster.body().quorum as usize;
    let mut items = Vec::new();
    for (digest, slot) in &parts.requests {
        let rejected = parts.list_officers_with_verdict(digest, ApprovalVerdict::Reject);
        let approved = parts.list_officers_with_verdict(digest, ApprovalVerdict::Approve);
        let (state, who) = if !rejected.is_empty() {
            (format!("rejected by {}", rejected.join(", ")), Vec::new())
        } else if approved.len() < quorum {
            let undecided = list_officers_except(roster, &approved);
            (format!("approved by {} ({} of {quorum})", approved.join(", "), approved.len()), undecided)
        } else {
            (format!("approved by {}; needs a signed roster", approved.join(", ")), free_to_sign.to_vec())
        };
        items.push(build_request_item("Admission", &slot.value, state, who));
    }
    items
}

/// Builds the reminder to renew the roster, if it expires soon.
fn build_roster_renewal_item(
    roster: &VerifiedRoster,
    free_to_sign: Vec<String>,
    now: UnixSeconds,
) -> Option<WaitingItem> {
    let expires = roster.body().expires;
    let is_due = expires.0.saturating_sub(now.0) < DeadlineKind::Roster.advance_warning_days() * SECONDS_PER_DAY;
    if !is_due {
        return None;
    }
    Some(WaitingItem {
        what: format!("Renewal of roster version {}", roster.version()),
        digest: roster.digest().to_string(),
        state: if expires <= now { "overdue: the roster has expired" } else { "due" }.to_owned(),
        who: free_to_sign,
        expires: Some(expires.0),
    })
}

fn list_officers_except(roster: &VerifiedRoster, roles: &[String]) -> Vec<String> {
    let officers = roster.body().officers.iter().map(|officer| officer.role.clone());
    officers.filter(|role| !roles.contains(role)).collect()
}

fn build_request_item(title: &str, request: &RequestSummary, state: String, who: Vec<String>) -> WaitingItem {
    WaitingItem {
        what: format!("{title} of {}", request.name),
        digest: HEXLOWER.encode(&request.digest),
        state,
        who,
        expires: Some(request.created.0.saturating_add(ENROLMENT_SECONDS_MAX)),
    }
}
