//! Carries a roster's extension fields into the next version, changes them, and describes them.

use std::collections::BTreeSet;

use cresset_protocol::ids::{GroupId, HubId, UnixSeconds};
use cresset_protocol::membership::extensions::{CertificateRenewal, HistoryGrant, RosterExtensions};
use cresset_protocol::membership::root_key::HandoverFile;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use sha2::{Digest, Sha256};

use super::partners::{self, PartnerChanges};
use crate::error::Result;
use crate::report::short_hex;
use crate::{clock, root};

/// Changes to the extension fields. `None` keeps a field as it is.
#[derive(Default)]
pub(crate) struct ExtensionChanges {
    pub(crate) renewal: Option<CertificateRenewal>,
    /// Grants history from this time to the hubs that the version admits.
    pub(crate) history_from: Option<UnixSeconds>,
    /// The sharing groups whose history the version grants.
    pub(crate) history_groups: BTreeSet<GroupId>,
    /// Replaces the root. The encoded body then pins the new one.
    pub(crate) root: Option<HandoverFile>,
    pub(crate) partners: PartnerChanges,
}

/// Encodes the next version of the member list (roster) into the bytes that the officers will sign. Besides `body`,
/// a roster has agreements with partner consortia and optional extension fields. Both are carried over from the
/// version in force, with the given changes applied.
pub(crate) fn encode_next_roster(
    chain: &RosterChain,
    body: &RosterBody,
    changes: &ExtensionChanges,
) -> Result<Vec<u8>> {
    let before = chain.effective();
    let mut fields = before.extensions().clone();

    // How hubs renew their certificates stays as it is, unless it is changed.
    if let Some(renewal) = &changes.renewal {
        fields.renewal = Some(renewal.clone());
    }

    // A change of root CA, and the groups whose earlier data is opened to their members, describe a single version.
    // So they are always overwritten, and never inherited.
    fields.root = changes.root.as_ref().map(HandoverFile::to_handover);
    fields.root_ml_dsa = changes.root.as_ref().and_then(|handover| handover.ml_dsa_87.clone());
    fields.history_groups.clone_from(&changes.history_groups);

    // Drop the grants of former members. Record how far back the hubs that join in this version may be given earlier data.
    fields.history.retain(|grant| body.hubs.iter().any(|hub| hub.id == grant.hub && hub.status.in_standing()));
    if let Some(from) = changes.history_from {
        fields.history.extend(find_new_hubs(&before, body).into_iter().map(|hub| HistoryGrant { hub, from }));
        fields.history.sort_by_key(|grant| grant.hub);
    }

    // If the root CA is replaced, the body must name the new certificate.
    let mut body = body.clone();
    if let Some(handover) = &changes.root {
        body.root_certificate = handover.terms.new.root_digest();
    }

    // Encode the body and partners, append the extensions, and check any change of root as the signers will.
    let bytes = fields.append_to(&partners::encode_roster_with_partners(chain, &body, &changes.partners)?)?;
    root::check_proposed_root(chain, &body, &bytes)?;
    Ok(bytes)
}

/// The hubs that `body` lists for the first time.
pub(super) fn find_new_hubs(before: &VerifiedRoster, body: &RosterBody) -> Vec<HubId> {
    body.hubs.iter().map(|hub| hub.id).filter(|id| before.hub(id).is_none()).collect()
}

/// Lists every difference between the fields of two versions. `body` is the newer one.
pub(super) fn diff_extensions(old: &RosterExtensions, new: &RosterExtensions, body: &RosterBody) -> Vec<String> {
    let mut lines = Vec::new();
    if old.renewal != new.renewal {
        lines.push(format!("~ certificate renewal: {} -> {}", format_renewal(old), format_renewal(new)));
    }

    // A handover and a group's history belong to one version, so they are always new.
    if let Some(handover) = &new.root {
        lines.extend(root::describe_root_change(handover, body.issued));
    }
    for id in &new.history_groups {
        lines.push(format!(
            "+ history of sharing group {id}: its members get its objects since its `history from` date"
        ));
    }

    // First what only the old version has, then what only the new one has.
    lines.extend(list_fields_absent_from_other('-', old, new, body));
    lines.extend(list_fields_absent_from_other('+', new, old, body));
    lines
}

/// Lists the history grants and unknown fields that `fields` has and `other` lacks, each preceded by `sign`.
fn list_fields_absent_from_other(
    sign: char,
    fields: &RosterExtensions,
    other: &RosterExtensions,
    body: &RosterBody,
) -> Vec<String> {
    let mut lines = Vec::new();
    for grant in fields.history.iter().filter(|grant| !other.history.contains(grant)) {
        lines.push(format!("{sign} history for {}", format_grant(grant, body)));
    }
    for (key, value) in fields.unknown.iter().filter(|(key, value)| other.unknown.get(*key) != Some(*value)) {
        let digest = short_hex(&Sha256::digest(value));
        lines.push(format!("{sign} field {key} ({digest}), which this release cannot read; upgrade to review it"));
    }
    lines
}

/// The lines of `roster show`.
pub(super) fn describe_renewal_and_history_grants(roster: &VerifiedRoster) -> Vec<String> {
    let fields = roster.extensions();
    let mut lines = vec![format!("  renewal        {}", format_renewal(fields))];
    lines.extend(fields.history.iter().map(|grant| format!("  history        {}", format_grant(grant, roster.body()))));
    lines
}

fn format_renewal(fields: &RosterExtensions) -> String {
    match &fields.renewal {
        None => "not set".to_owned(),
        Some(CertificateRenewal::Manual) => "manual".to_owned(),
        Some(CertificateRenewal::Desk(address)) => format!("desk at {address}"),
    }
}

fn format_grant(grant: &HistoryGrant, body: &RosterBody) -> String {
    let hub = body.hubs.iter().find(|hub| hub.id == grant.hub);
    let name = hub.map_or_else(|| grant.hub.to_string(), |hub| format!("{} {}", hub.country, hub.domain));
    format!("{name}: CLEAR and GREEN objects released since {}", clock::format_time(grant.from))
}
