//! A field-by-field diff of roster versions. Officers sign based on it, so it must not omit any change.
//!
//! Keys are shown as the first 16 hex digits of the SHA-256 of the SubjectPublicKeyInfo (P-384) or of the raw key.

use std::collections::BTreeSet;
use std::fmt::Write;

use cresset_federation::{Partner, Partners};
use cresset_protocol::codec;
use cresset_protocol::ids::HubId;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::membership::associate::Associate;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::roster::{EncryptionKeyEntry, GroupEntry, HubEntry, LogEntry, Officer, RosterBody};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::signing::P384PublicKey;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::extensions::format_end_time;
use super::{extensions, recovery};
use crate::clock;
use crate::report::short_hex;
use crate::request::post_quantum_key_storage_label;

const NOTHING: &str = "none";

type DisplayField = (&'static str, String);

/// Lists the changes, except version, predecessors and times, which always change. `bytes` is the encoding of `new`, which also
/// contains its partners and extension fields.
pub(crate) fn list_changes(before: &VerifiedRoster, new: &RosterBody, bytes: &[u8]) -> Vec<String> {
    let old = before.body();
    let mut lines = diff_hubs(&old.hubs, &new.hubs);
    lines.extend(diff_entries("associate", &old.associates, &new.associates, |one| &one.name, format_associate_fields));
    lines.extend(diff_groups(&old.groups, &new.groups));
    lines.extend(diff_entries(
        "officer",
        &old.officers,
        &new.officers,
        |one| &one.role,
        format_officer_key_fingerprints,
    ));
    lines.extend(diff_partners(before, new, bytes));
    lines.extend(extensions::diff_extensions(before.extensions(), &RosterExtensions::of(bytes), new));
    lines.extend(
        diff_fields(&format_consortium_fields(old), &format_consortium_fields(new))
            .map(|difference| format!("~ {difference}")),
    );
    lines.extend(recovery::describe_takeovers(before, new));
    lines
}

/// The [`list_changes`] of a proposed version, plus warnings that depend on the whole chain.
pub(crate) fn list_proposed_changes(chain: &RosterChain, new: &RosterBody, bytes: &[u8]) -> Vec<String> {
    let before = chain.effective();
    let partners = Partners::from_roster_body(bytes).unwrap_or_default();
    let mut lines = list_changes(&before, new, bytes);
    lines.extend(list_replaced_hub_warnings(chain, &partners, new));

    let listed = Partners::from_roster(&before).unwrap_or_default();
    let agreed = Partners::from_chain(chain).unwrap_or_default();
    let restored =
        partners.all().iter().filter(|partner| listed.all().contains(partner) && !agreed.all().contains(partner));
    for Partner { name, .. } in restored {
        lines.push(format!("! partner {name} reverts to the terms that it had before the conflicting versions"));
    }
    lines
}

/// The fingerprints of an officer's keys, as shown before signing.
pub(crate) fn describe_officer_keys(officer: &Officer) -> Vec<String> {
    format_officer_key_fingerprints(officer).into_iter().map(|(what, value)| format!("{what}: {value}")).collect()
}

/// Describes a new entry with all its fields, or a changed entry with the fields that differ from `old_fields`.
fn describe_entry_change(
    name: &str,
    old_fields: Option<Vec<DisplayField>>,
    new_fields: &[DisplayField],
) -> Vec<String> {
    let mut lines = vec![format!("{} {name}", if old_fields.is_some() { '~' } else { '+' })];
    match old_fields {
        Some(old_fields) => {
            lines.extend(diff_fields(&old_fields, new_fields).map(|difference| format!("    {difference}")))
        }
        None => lines.extend(new_fields.iter().map(|(field, value)| format!("    {field}: {value}"))),
    }
    lines
}

fn diff_hubs(old: &[HubEntry], new: &[HubEntry]) -> Vec<String> {
    let mut lines = Vec::new();
    for hub in new {
        let name = format!("hub {} {} ({})", hub.country, hub.domain, hub.id);
        let before = old.iter().find(|before| before.id == hub.id);
        if before == Some(hub) {
            continue;
        }

        lines.extend(describe_entry_change(&name, before.map(format_hub_fields), &format_hub_fields(hub)));
        let old_keys = before.map_or_default(|before| before.encryption_keys.as_slice());
        lines.extend(diff_encryption_keys(old_keys, &hub.encryption_keys));
    }
    let removed = old.iter().filter(|before| !new.iter().any(|hub| hub.id == before.id));
    lines.extend(removed.map(|hub| format!("- hub {} {} ({})", hub.country, hub.domain, hub.id)));
    lines
}

/// Counts the encryption keys that a hub gains and loses. It lists a year's worth, which nobody compares one by one.
fn diff_encryption_keys(old: &[EncryptionKeyEntry], new: &[EncryptionKeyEntry]) -> Vec<String> {
    let added: Vec<_> = new.iter().filter(|key| !old.contains(key)).collect();
    let dropped: Vec<_> = old.iter().filter(|key| !new.contains(key)).collect();

    let mut lines = Vec::new();
    for (change, keys) in [("new", added), ("dropped", dropped)] {
        let Some(first) = keys.first() else { continue };
        let noun = if keys.len() == 1 { "key" } else { "keys" };
        let from = clock::format_time(first.active_from);
        let fingerprint = key_fingerprint(&codec::encode(&keys));
        lines.push(format!("    {} {change} encryption {noun}, from {from} ({fingerprint})", keys.len()));
    }
    lines
}

fn diff_groups(old: &[GroupEntry], new: &[GroupEntry]) -> Vec<String> {
    let mut lines = Vec::new();
    for group in new {
        match old.iter().find(|before| before.id == group.id) {
            None => lines.push(format!("+ sharing group {}", group.id)),
            Some(before) if before.version != group.version => {
                lines.push(format!("~ sharing group {}: version {} to {}", group.id, before.version, group.version));
            }
            Some(before) if before.commitment != group.commitment => {
                lines.push(format!("~ sharing group {}: different content, same version", group.id));
            }
            Some(before) if before.document != group.document => {
                lines.push(format!("~ sharing group {}: re-encrypted, same content", group.id));
            }
            Some(_) => {}
        }
    }

    let dissolved = old.iter().filter(|group| !new.iter().any(|next| next.id == group.id));
    lines.extend(dissolved.map(|group| format!("- sharing group {}", group.id)));
    lines
}

/// Lists the added, changed and removed entries of one `kind`. Entries with the same `name` are compared by their `fields`.
fn diff_entries<T: PartialEq>(
    kind: &str,
    old: &[T],
    new: &[T],
    name: fn(&T) -> &String,
    fields: fn(&T) -> Vec<DisplayField>,
) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in new.iter().filter(|entry| !old.contains(entry)) {
        let old_fields = old.iter().find(|before| name(before) == name(entry)).map(fields);
        lines.extend(describe_entry_change(&format!("{kind} {}", name(entry)), old_fields, &fields(entry)));
    }

    let removed = old.iter().filter(|before| !new.iter().any(|entry| name(entry) == name(before)));
    lines.extend(removed.map(|entry| format!("- {kind} {}", name(entry))));
    lines
}

/// Lists added (`+`), changed (`~`) and removed (`-`) partners, and warns (`!`) of links that stop working.
fn diff_partners(before: &VerifiedRoster, body: &RosterBody, bytes: &[u8]) -> Vec<String> {
    let mut lines = Vec::new();
    let old = Partners::from_roster(before).unwrap_or_default();
    let new = match Partners::from_roster_body(bytes) {
        Ok(partners) => partners,
        Err(error) => {
            lines.push(format!("! no partners: {error}"));
            Partners::default()
        }
    };

    for partner in new.all() {
        let old_partner = old.find_by_name(&partner.name);

        if old_partner != Some(partner) {
            let old_fields = old_partner.map(|old| format_partner_fields(old, body));
            lines.extend(describe_entry_change(
                &format!("partner {}", partner.name),
                old_fields,
                &format_partner_fields(partner, body),
            ));
        }

        // An unchanged partner can become invalid too, for example when its hub loses a role.
        let old_fault = old_partner.and_then(|old| old.check(before.body()).err());
        if let Err(fault) = partner.check(body)
            && old_fault.as_ref() != Some(&fault)
        {
            lines.push(format!("! {fault}"));
        }
    }

    let removed = old.all().iter().filter(|partner| new.find_by_name(&partner.name).is_none());
    lines.extend(removed.map(|partner| format!("- partner {}", partner.name)));
    lines.extend(old.all().iter().filter_map(|old_partner| withdrawal_warning(old_partner, &new, body)));
    lines
}

/// Formats each changed field as `name: old -> new`. Both lists must have the same fields in the same order.
fn diff_fields<'a>(old: &'a [DisplayField], new: &'a [DisplayField]) -> impl Iterator<Item = String> + 'a {
    let pairs = old.iter().zip(new).filter(|(was, is)| was != is);
    pairs.map(|((what, was), (_, is))| format!("{what}: {was} -> {is}"))
}

// The patterns below name every field, so that a new one cannot be forgotten here.

/// Lists the consortium-wide settings in a roster, the signed member list, as pairs of label and text. The caller
/// compares the lists of two versions, to show the people who must sign the new one what it changes. A setting that
/// is missing here could be changed without their noticing.
fn format_consortium_fields(body: &RosterBody) -> Vec<DisplayField> {
    // No `..`, so that a new field cannot be forgotten. Those skipped are compared one by one elsewhere, or only
    // place the version in its chain.
    let RosterBody {
        version: _,
        name,
        nonce,
        consortium: _,
        predecessors: _,
        issued: _,
        expires: _,
        officers: _,
        quorum,
        suites,
        root_certificate,
        hubs: _,
        groups: _,
        policy,
        versions,
        exceptions,
        associates: _,
    } = body;

    vec![
        ("name", name.clone()),
        ("nonce", short_hex(nonce)),
        // How many officers must sign a version, and which cryptographic algorithms are allowed.
        ("quorum", quorum.to_string()),
        ("suites", format_list(suites.iter().map(|suite| suite.name().to_owned()))),
        // The root CA and the common sharing rules are identified by their hashes.
        ("root certificate", short_hex(root_certificate)),
        ("policy bundle", policy.as_ref().map_or_else(|| NOTHING.to_owned(), ToString::to_string)),
        ("protocol versions", format!("{} to {}", versions.min, versions.max)),
        ("exceptions", format_list(exceptions.iter().cloned())),
    ]
}

fn format_officer_key_fingerprints(officer: &Officer) -> Vec<DisplayField> {
    let Officer { role: _, keys, encryption } = officer;
    vec![
        ("p-384 key", p384_fingerprint(&keys.p384)),
        ("ml-dsa-87 key", key_fingerprint(keys.ml_dsa_87.as_bytes())),
        ("encryption key", key_fingerprint(encryption.as_bytes())),
    ]
}

fn format_associate_fields(associate: &Associate) -> Vec<DisplayField> {
    let Associate { name: _, role, jurisdiction, encryption, vet_again } = associate;
    vec![
        ("role", role.word().to_owned()),
        ("may read", role.rights().to_owned()),
        ("jurisdiction", jurisdiction.to_string()),
        ("encryption key", key_fingerprint(encryption.as_bytes())),
        ("to be vetted again", clock::format_time(*vet_again)),
    ]
}

fn format_partner_fields(partner: &Partner, body: &RosterBody) -> Vec<DisplayField> {
    let Partner { name: _, consortium, hub, link, agreement, ceiling, until: _, sender } = partner;
    let domain = body.hubs.iter().find(|entry| entry.id == *hub).map_or("unknown", |entry| entry.domain.as_str());
    vec![
        ("consortium id", consortium.to_string()),
        ("our hub", format!("{domain} ({hub})")),
        ("link", link.to_string()),
        ("agreement", HEXLOWER.encode(agreement)),
        ("ceiling", ceiling.to_string()),
        ("until", format_end_time(partner)),
        ("sender", sender.map_or_else(|| "any".to_owned(), |sender| sender.to_string())),
    ]
}

/// Lists a hub's entry in the consortium's member list as pairs of label and text. The caller compares the lists of
/// two versions, to show the officers who must sign the new one what it changes. Keys appear as short fingerprints.
/// The id is left out, because it is what pairs the old entry with the new, and [`diff_encryption_keys`] shows those keys.
fn format_hub_fields(hub: &HubEntry) -> Vec<DisplayField> {
    // No `..`: officers sign what this shows, so a new field must not compile until it is listed.
    let HubEntry {
        id: _,
        country,
        jurisdiction,
        domain,
        status,
        roles,
        tls_keys,
        authentication_key,
        logs,
        encryption_keys: _,
        recovery_key,
        endpoints,
        pq,
        vet_again,
    } = hub;

    vec![
        ("country", country.to_string()),
        ("jurisdiction", jurisdiction.to_string()),
        ("domain", domain.clone()),
        ("status", status.word().to_owned()),
        ("roles", format_list(roles.iter().cloned())),
        ("tls keys", format_list(tls_keys.iter().map(|digest| short_hex(digest.as_bytes())))),
        ("authentication key", key_fingerprint(authentication_key.as_bytes())),
        ("logs", format_list(logs.iter().map(format_log))),
        ("recovery key", key_fingerprint(recovery_key.as_bytes())),
        ("endpoints", format_list(endpoints.iter().map(ToString::to_string))),
        // Whether those keys are kept in hardware or in software.
        ("custody of post-quantum keys", post_quantum_key_storage_label(*pq).to_owned()),
        ("to be vetted again", vet_again.map_or_else(|| NOTHING.to_owned(), clock::format_time)),
    ]
}

fn format_log(log: &LogEntry) -> String {
    let LogEntry { id, origin, keys } = log;
    let mut text = format!("{origin} ({})", short_hex(id.as_bytes()));
    for LogKeyPeriod { from, until, keys } in keys {
        let until = until.map_or_else(|| "open".to_owned(), clock::format_time);
        let classical = p384_fingerprint(&keys.p384);
        let post_quantum = key_fingerprint(keys.ml_dsa_65.as_bytes());
        let _ = write!(text, " [{} to {until}: {classical}, {post_quantum}]", clock::format_time(*from));
    }
    text
}

fn format_list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { NOTHING.to_owned() } else { items.join(", ") }
}

fn p384_fingerprint(key: &P384PublicKey) -> String {
    short_hex(p384_spki_digest(key).as_bytes())
}

fn key_fingerprint(bytes: &[u8]) -> String {
    short_hex(&Sha256::digest(bytes))
}

/// A warning if the change affects the withdrawal of objects already imported from `known` (specification 18.1).
fn withdrawal_warning(known: &Partner, new: &Partners, body: &RosterBody) -> Option<String> {
    let name = &known.name;
    let Some(partner) = new.find_by_consortium(&known.consortium) else {
        return Some(format!(
            "! withdrawals stop: `{name}` cannot withdraw what was imported from it; `--until` stops only objects"
        ));
    };
    if partner.hub == known.hub {
        return None;
    }
    Some(match can_process_withdrawals(known.hub, partner, body) {
        true => {
            let old = find_hub_domain(known.hub, body);
            format!("! only {old} can withdraw what it imported from `{name}`: keep it, its role and its transfers")
        }
        false => format_stopped_withdrawals_warning(known.hub, name, body),
    })
}

/// Warnings about hubs that served a partner in an earlier version and could no longer process its withdrawals.
fn list_replaced_hub_warnings(chain: &RosterChain, new: &Partners, body: &RosterBody) -> BTreeSet<String> {
    let before = chain.effective();
    let mut lines = BTreeSet::new();
    let current = Partners::from_roster(&before).unwrap_or_default();
    for earlier in chain.iter().filter_map(|roster| Partners::from_roster(roster).ok()) {
        for Partner { consortium, hub, .. } in earlier.all() {
            let Some(old_partner) = current.find_by_consortium(consortium) else { continue };
            let Some(new_partner) = new.find_by_consortium(consortium) else { continue };
            if old_partner.hub != *hub
                && can_process_withdrawals(*hub, old_partner, before.body())
                && !can_process_withdrawals(*hub, new_partner, body)
            {
                lines.insert(format_stopped_withdrawals_warning(*hub, &new_partner.name, body));
            }
        }
    }
    lines
}

fn can_process_withdrawals(hub: HubId, partner: &Partner, body: &RosterBody) -> bool {
    Partner { hub, ..partner.clone() }.check(body).is_ok()
}

fn format_stopped_withdrawals_warning(hub: HubId, partner: &str, body: &RosterBody) -> String {
    let old = find_hub_domain(hub, body);
    format!("! withdrawals stop for what {old} imported from `{partner}`: that hub must stay active, with its role")
}

fn find_hub_domain(hub: HubId, body: &RosterBody) -> &str {
    body.hubs.iter().find(|entry| entry.id == hub).map_or("its old hub", |entry| entry.domain.as_str())
}
