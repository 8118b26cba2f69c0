//! Carries a roster's extension fields into the next version, changes them, and describes them. One of them lists the
//! partners: other consortia with which a hub exchanges files.
//!
//! The partners are an extension of the encoded body, not a `RosterBody` field.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;
use cresset_federation::{Partner, PartnerLinkKind, Partners, PartnersError};
use cresset_protocol::codec;
use cresset_protocol::ids::{GroupId, HubId, UnixSeconds};
use cresset_protocol::membership::extensions::{Approvers, CertificateRenewal, HistoryGrant, RosterExtensions};
use cresset_protocol::membership::root_key::HandoverFile;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::object::marking::Tlp;
use data_encoding::HEXLOWER;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::error::{PkiError, Result};
use crate::membership::{self, find_member_id};
use crate::report::short_hex;
use crate::request::split_name_value_option;
use crate::{clock, files, root};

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
    pub(crate) approvers: Approvers,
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

    // A change of root CA, the approvers, and the groups whose earlier data is opened to their members, describe a single version.
    // So they are always overwritten, and never inherited.
    fields.root = changes.root.as_ref().map(HandoverFile::to_handover);
    fields.root_ml_dsa = changes.root.as_ref().and_then(|handover| handover.ml_dsa_87.clone());
    fields.history_groups.clone_from(&changes.history_groups);
    fields.approvers.clone_from(&changes.approvers);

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
    let bytes = fields.append_to(&encode_roster_with_partners(chain, &body, &changes.partners)?)?;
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

    // An author with release 0.5.0 repeats the approvers of the version before.
    for (name, roles) in new.approvers.iter().filter(|entry| !old.approvers.contains(entry)) {
        let roles = Vec::from_iter(roles.iter().map(String::as_str)).join(", ");
        let approvers = if roles.is_empty() { "the signers of this version" } else { &roles };
        lines.push(format!("  {} approved by {approvers}", name.escape_debug()));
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
    let hub = body.hub(&grant.hub);
    let name = hub.map_or_else(|| grant.hub.to_string(), |hub| format!("{} {}", hub.country, hub.domain));
    format!("{name}: CLEAR and GREEN objects released since {}", clock::format_time(grant.from))
}

#[derive(Clone, Default, Args)]
#[command(next_help_heading = "Partners")]
pub(crate) struct PartnerChanges {
    /// Add another consortium as a partner, by the id that its `roster show` prints. It needs the next four options.
    #[arg(long, value_name = "NAME=ID")]
    partner: Vec<String>,
    /// Our hub that exchanges files with a partner. Without the role `bridge`, it is the isolated end of an air gap.
    #[arg(long, value_name = "NAME=HUB")]
    partner_hub: Vec<String>,
    /// The agreement with a partner. The roster lists its SHA-256.
    #[arg(long, value_name = "NAME=FILE")]
    agreement: Vec<String>,
    /// Strictest TLP label that may be transferred: clear, green or amber; over an air gap also amber+strict.
    #[arg(long, value_name = "NAME=TLP")]
    ceiling: Vec<String>,
    /// Last day (UTC) on which objects are transferred. Withdrawals continue afterwards.
    #[arg(long, value_name = "NAME=DATE")]
    until: Vec<String>,
    /// Accept files from only this hub of a partner: its hub id, or `any`.
    #[arg(long, value_name = "NAME=ID")]
    partner_sender: Vec<String>,
    /// Remove a partner. Withdrawals are no longer transferred, and imported objects stay. To stop only objects, set `--until`.
    #[arg(long, value_name = "NAME")]
    remove_partner: Vec<String>,
}

/// Encodes the next version after applying `changes` to the partners.
fn encode_roster_with_partners(chain: &RosterChain, body: &RosterBody, changes: &PartnerChanges) -> Result<Vec<u8>> {
    // Undo changes by conflicting rosters. `from_chain` would drop each disputed partner, and so stop its withdrawals.
    let mut partners = Partners::from_roster(&chain.effective()).unwrap_or_default().all().to_vec();
    for name in &changes.remove_partner {
        let at = partners.iter().position(|partner| partner.name == *name);
        partners.remove(at.ok_or_else(|| PartnersError::Unknown(name.clone()))?);
    }
    for name in changes.partner_names()? {
        let before = partners.iter().position(|partner| partner.name == name).map(|at| partners.remove(at));
        partners.push(build_partner(name, before.as_ref(), body, changes)?);
    }
    Ok(Partners::new(partners)?.replace_in_roster_body(&codec::encode(body))?)
}

impl PartnerChanges {
    /// The partners that are added or changed.
    fn partner_names(&self) -> Result<Vec<&str>> {
        let options =
            [&self.partner, &self.partner_hub, &self.partner_sender, &self.agreement, &self.ceiling, &self.until];
        let mut names = Vec::new();
        for text in options.into_iter().flatten() {
            names.push(split_name_value_option(text, "partner setting (NAME=VALUE)")?.0);
        }
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }
}

/// Applies the options to one partner. A new partner needs all required options; an existing one keeps omitted values.
fn build_partner(
    name: &str,
    existing: Option<&Partner>,
    body: &RosterBody,
    changes: &PartnerChanges,
) -> Result<Partner> {
    let consortium = parse_partner_option(name, &changes.partner, membership::parse_or_read_consortium_id)?;
    let our_end = parse_partner_option(name, &changes.partner_hub, |text| resolve_hub_and_link(body, text))?;
    let agreement = parse_partner_option(name, &changes.agreement, |path| files::hash_evidence(Path::new(path)))?;
    let ceiling = parse_partner_option(name, &changes.ceiling, parse_ceiling)?;
    let until = parse_partner_option(name, &changes.until, parse_date_as_exclusive_end)?;
    let sender = parse_partner_option(name, &changes.partner_sender, parse_sender)?;
    let is_moved = consortium.is_some() || our_end.is_some();

    let missing = |option| PkiError::PartnerTerm { name: name.to_owned(), option };
    let consortium = consortium.or(existing.map(|old| old.consortium)).ok_or_else(|| missing("--partner"))?;
    let (hub, mut link) =
        our_end.or(existing.map(|old| (old.hub, old.link))).ok_or_else(|| missing("--partner-hub"))?;
    let agreement = agreement.or(existing.map(|old| old.agreement)).ok_or_else(|| missing("--agreement"))?;
    let ceiling = ceiling.or(existing.map(|old| old.ceiling)).ok_or_else(|| missing("--ceiling"))?;
    let until = until.or(existing.map(|old| old.until)).ok_or_else(|| missing("--until"))?;
    // For a new partner, omitting the sender means the same as `any`.
    let sender = sender.unwrap_or(existing.and_then(|old| old.sender));

    // A bridge stays a bridge, even if the officers forgot to give its new hub the role `bridge`.
    if existing.is_some_and(|old| old.link == PartnerLinkKind::Bridge) {
        link = PartnerLinkKind::Bridge;
    }
    let partner = Partner { name: name.to_owned(), consortium, hub, link, agreement, ceiling, until, sender };

    // Check the hub only if hub or consortium changes, so that officers can still end the agreement of a suspended hub.
    if is_moved {
        partner.check(body)?;
    }
    Ok(partner)
}

/// Parses this partner's value from a repeated `NAME=VALUE` option.
fn parse_partner_option<T>(name: &str, option: &[String], parse: impl FnOnce(&str) -> Result<T>) -> Result<Option<T>> {
    let mut values = option.iter().filter_map(|text| text.strip_prefix(name)?.strip_prefix('='));
    match (values.next(), values.next()) {
        (_, Some(second)) => Err(PkiError::bad_value("second value for one partner", second)),
        (value, None) => value.map(parse).transpose(),
    }
}

/// Finds our hub, and derives the link type from its roles.
fn resolve_hub_and_link(body: &RosterBody, text: &str) -> Result<(HubId, PartnerLinkKind)> {
    let id = find_member_id(body, text)?;
    Ok((id, body.hub(&id).map_or(PartnerLinkKind::AirGap, PartnerLinkKind::for_hub)))
}

fn parse_ceiling(text: &str) -> Result<Tlp> {
    let what = "ceiling (clear, green, amber or amber+strict)";
    Tlp::from_user_input(text).ok_or_else(|| PkiError::bad_value(what, text))
}

/// Parses a date, and returns the first second after that day.
fn parse_date_as_exclusive_end(text: &str) -> Result<UnixSeconds> {
    let bad = |_| PkiError::bad_value("last day of an agreement (YYYY-MM-DD)", text);
    clock::parse_date(text).map(|start| clock::add_days(start, 1)).map_err(bad)
}

fn parse_sender(text: &str) -> Result<Option<HubId>> {
    let bad = |_| PkiError::bad_value("sender (a hub id in hexadecimal, or `any`)", text);
    if text == "any" { Ok(None) } else { HubId::from_hex(text).map(Some).map_err(bad) }
}

/// Formats the last second at which objects are transferred.
pub(super) fn format_end_time(partner: &Partner) -> String {
    clock::format_time(UnixSeconds(partner.until.0.saturating_sub(1)))
}

/// Describes a roster's partners, with warnings about unusable ones.
pub(super) fn describe_partners_with_warnings(roster: &VerifiedRoster, now: UnixSeconds) -> Vec<String> {
    let partners = match Partners::from_roster(roster) {
        Ok(partners) => partners,
        Err(error) => return vec![format!("  warning: there are no partners: {error}")],
    };

    let mut lines = Vec::new();
    for partner in partners.all() {
        let Partner { name, consortium, hub, link, ceiling, .. } = partner;
        let hub = roster.hub(hub).map_or_else(|| hub.to_string(), |hub| hub.domain.clone());
        lines.push(format!(
            "  partner        {name}: {link} at {hub}, up to {ceiling}, until {}",
            format_end_time(partner)
        ));
        lines.push(format!("       consortium {consortium}"));
        lines.push(format!("       agreement  {}", HEXLOWER.encode(&partner.agreement)));
        lines.extend(partner.sender.map(|sender| format!("       sender     {sender}")));
        lines.extend(partner.check(roster.body()).err().map(|error| format!("  warning: {error}")));
        if !partner.is_in_force(now) {
            lines.push(format!("  warning: the agreement with `{name}` has ended; only withdrawals are transferred"));
        }
    }
    lines
}

pub(super) fn partners_to_json(roster: &VerifiedRoster) -> Vec<Value> {
    let partner = |partner: &Partner| {
        json!({
            "name": partner.name, "consortium": partner.consortium.to_string(), "hub": partner.hub.to_string(),
            "link": partner.link.as_str(), "agreement_sha256": HEXLOWER.encode(&partner.agreement),
            "ceiling": partner.ceiling.label(), "until": partner.until.0,
            "sender": partner.sender.map(|sender| sender.to_string()),
        })
    };
    Partners::from_roster(roster).unwrap_or_default().all().iter().map(partner).collect()
}
