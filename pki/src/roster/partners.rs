//! Partners: other consortia with which a hub exchanges files. They are an extension of the encoded body, not a `RosterBody` field.

use std::path::Path;

use cresset_federation::{Partner, PartnerLinkKind, Partners, PartnersError};
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::object::marking::Tlp;
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use super::arguments::PartnerChanges;
use super::hubs::find_member_id;
use crate::clock;
use crate::error::{PkiError, Result};
use crate::request::split_name_value_option;
use crate::{files, membership};

/// Encodes the next version after applying `changes` to the partners.
pub(super) fn encode_roster_with_partners(
    chain: &RosterChain,
    body: &RosterBody,
    changes: &PartnerChanges,
) -> Result<Vec<u8>> {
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
    let mut terms = PartnerTerms::parse(name, body, changes)?;
    let is_moved = terms.consortium.is_some() || terms.our_end.is_some();
    if let Some(existing) = existing {
        terms.fill_omitted_terms_from(existing);
    }
    let partner = terms.into_partner(name)?;

    // Check the hub only if hub or consortium changes, so that officers can still end the agreement of a suspended hub.
    if is_moved {
        partner.check(body)?;
    }
    Ok(partner)
}

/// The fields of a [`Partner`], as far as they are known.
struct PartnerTerms {
    consortium: Option<ConsortiumId>,
    our_end: Option<(HubId, PartnerLinkKind)>,
    agreement: Option<[u8; 32]>,
    ceiling: Option<Tlp>,
    until: Option<UnixSeconds>,
    /// `Some(None)` allows any sender.
    sender: Option<Option<HubId>>,
}

impl PartnerTerms {
    /// Reads the options that name this partner.
    fn parse(name: &str, body: &RosterBody, changes: &PartnerChanges) -> Result<Self> {
        Ok(Self {
            consortium: parse_partner_option(name, &changes.partner, membership::parse_or_read_consortium_id)?,
            our_end: parse_partner_option(name, &changes.partner_hub, |text| resolve_hub_and_link(body, text))?,
            agreement: parse_partner_option(name, &changes.agreement, |path| files::hash_evidence(Path::new(path)))?,
            ceiling: parse_partner_option(name, &changes.ceiling, parse_ceiling)?,
            until: parse_partner_option(name, &changes.until, parse_date_as_exclusive_end)?,
            sender: parse_partner_option(name, &changes.partner_sender, parse_sender)?,
        })
    }

    /// Takes omitted values from the partner's current entry.
    fn fill_omitted_terms_from(&mut self, existing: &Partner) {
        self.consortium.get_or_insert(existing.consortium);
        self.agreement.get_or_insert(existing.agreement);
        self.ceiling.get_or_insert(existing.ceiling);
        self.until.get_or_insert(existing.until);
        self.sender.get_or_insert(existing.sender);

        // A bridge stays a bridge, even if the officers forgot to give its new hub the role `bridge`.
        let (_, link) = self.our_end.get_or_insert((existing.hub, existing.link));
        if existing.link == PartnerLinkKind::Bridge {
            *link = PartnerLinkKind::Bridge;
        }
    }

    /// Builds the entry, or names the first required option that is missing.
    fn into_partner(self, name: &str) -> Result<Partner> {
        let missing = |option| Err(PkiError::PartnerTerm { name: name.to_owned(), option });
        let Some(consortium) = self.consortium else { return missing("--partner") };
        let Some((hub, link)) = self.our_end else { return missing("--partner-hub") };
        let Some(agreement) = self.agreement else { return missing("--agreement") };
        let Some(ceiling) = self.ceiling else { return missing("--ceiling") };
        let Some(until) = self.until else { return missing("--until") };

        // Omitting the sender means the same as `any`.
        let sender = self.sender.flatten();
        Ok(Partner { name: name.to_owned(), consortium, hub, link, agreement, ceiling, until, sender })
    }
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
    Ok((id, body.hubs.iter().find(|hub| hub.id == id).map_or(PartnerLinkKind::AirGap, PartnerLinkKind::for_hub)))
}

fn parse_ceiling(text: &str) -> Result<Tlp> {
    let what = "ceiling (clear, green, amber or amber+strict)";
    Tlp::from_user_input(text).ok_or_else(|| PkiError::bad_value(what, text))
}

/// Parses a date, and returns the first second after that day.
fn parse_date_as_exclusive_end(text: &str) -> Result<UnixSeconds> {
    let bad = |_| PkiError::bad_value("last day of an agreement (YYYY-MM-DD)", text);
    clock::parse_date(text).map(|start| UnixSeconds(start.0.saturating_add(SECONDS_PER_DAY))).map_err(bad)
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

pub(super) fn to_json(roster: &VerifiedRoster) -> Vec<Value> {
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
