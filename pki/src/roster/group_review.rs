//! Decrypts changed sharing groups for the signing officer to review, because a proposal's author could hide any hub in an
//! encrypted group.

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::group::{GroupError, open_group_document};
use cresset_protocol::ids::HubId;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::group::StanzaRecipient;
use cresset_protocol::membership::roster::{CustodyRequirement, GroupDocument, GroupEntry, RosterBody};
use serde_json::{Value, json};

use super::changes::is_group_new_or_changed;
use crate::clock;
use crate::error::{PkiError, Result};

/// What a changed group is now, and what it was before.
pub(super) struct GroupChangeReview {
    entry: GroupEntry,
    content: GroupChangeContent,
}

enum GroupChangeContent {
    /// Not encrypted to this officer, because the proposal removes them or replaces their key.
    Closed,
    Dissolved(Option<GroupDescription>),
    Open {
        now: GroupDescription,
        before: Option<GroupDescription>,
    },
}

/// A group document formatted for display.
#[derive(PartialEq)]
pub(super) struct GroupDescription {
    pub(super) name: String,
    /// By country and domain, in ascending hub id.
    pub(super) members: Vec<String>,
    pub(super) history_from: String,
    /// Where members must keep their post-quantum keys, for example "on tokens only".
    pub(super) custody: &'static str,
}

/// Decrypts the sharing groups that a proposed member list, `body`, changes from `prev`, so that an officer can
/// review them before signing. Who belongs to a group is encrypted, so the proposal's author could otherwise slip
/// any hub into one. `role` and `pair` are the officer's name and key. Fails if the officer stays in office but
/// cannot decrypt a group: the author has locked them out.
pub(super) fn decrypt_changed_groups(
    prev: &VerifiedRoster,
    body: &RosterBody,
    role: &str,
    pair: &EncryptionKeyPair,
) -> Result<Vec<GroupChangeReview>> {
    let recipient = StanzaRecipient::Officer(role.to_owned());

    // An officer whose key is being replaced counts as leaving.
    let stays_in_office =
        body.officers.iter().any(|officer| officer.role == role && officer.encryption == *pair.public());

    // Sharing groups are encrypted to the officers of the proposed version, so one who leaves cannot read them.
    let mut reviews = Vec::new();
    for entry in body.groups.iter().filter(|entry| is_group_new_or_changed(prev.body(), entry)) {
        let content = if stays_in_office {
            let now = decrypt_and_check_group(prev, body, entry, role, pair)?;
            GroupChangeContent::Open { now, before: decrypt_previous_group_description(prev, entry, &recipient, pair) }
        } else {
            GroupChangeContent::Closed
        };
        reviews.push(GroupChangeReview { entry: entry.clone(), content });
    }

    // Removed groups are not in the proposal, so the loop did not see them.
    reviews.extend(review_dissolved_groups(prev, body, &recipient, pair));
    Ok(reviews)
}

/// Decrypts a group of the proposed `body` as the officer `role`, and checks that its members keep their keys as the
/// group requires.
fn decrypt_and_check_group(
    prev: &VerifiedRoster,
    body: &RosterBody,
    entry: &GroupEntry,
    role: &str,
    pair: &EncryptionKeyPair,
) -> Result<GroupDescription> {
    let recipient = StanzaRecipient::Officer(role.to_owned());
    let document = open_group_document(body, &prev.consortium(), entry, &recipient, pair)?
        .ok_or_else(|| PkiError::NotAnOfficer { role: role.to_owned() })?;
    document.check_members(body).map_err(GroupError::from)?;
    Ok(GroupDescription::from_document(body, &document))
}

/// Describes the groups that `prev` has and `body` drops.
fn review_dissolved_groups(
    prev: &VerifiedRoster,
    body: &RosterBody,
    recipient: &StanzaRecipient,
    pair: &EncryptionKeyPair,
) -> Vec<GroupChangeReview> {
    let dissolved = prev.body().groups.iter().filter(|old| !body.groups.iter().any(|group| group.id == old.id));
    let mut reviews = Vec::new();
    for old in dissolved {
        let before = decrypt_previous_group_description(prev, old, recipient, pair);
        reviews.push(GroupChangeReview { entry: old.clone(), content: GroupChangeContent::Dissolved(before) });
    }
    reviews
}

/// A group as it was in the previous roster. It is shown only for comparison, so a failure to decrypt it is ignored.
fn decrypt_previous_group_description(
    prev: &VerifiedRoster,
    entry: &GroupEntry,
    recipient: &StanzaRecipient,
    pair: &EncryptionKeyPair,
) -> Option<GroupDescription> {
    let old_entry = prev.group(&entry.id)?;
    let document = open_group_document(prev.body(), &prev.consortium(), old_entry, recipient, pair).ok()??;
    Some(GroupDescription::from_document(prev.body(), &document))
}

impl GroupChangeReview {
    /// Describes a change to a sharing group (a named set of hubs) for the officer who is about to sign the new
    /// member list. A group's name and members are encrypted, so how much can be shown depends on what this officer
    /// could decrypt.
    pub(super) fn format_lines(&self) -> Vec<String> {
        let id = &self.entry.id;
        let version = self.entry.version;

        match &self.content {
            // The new version is not encrypted to this officer.
            GroupChangeContent::Closed => {
                vec![format!(
                    "sharing group {id} version {version}: CLOSED to you, because this version removes you or replaces your key; ask a remaining officer"
                )]
            }

            // The group is removed. Show who was in it, if its last version was readable.
            GroupChangeContent::Dissolved(None) => vec![format!("sharing group {id}: dissolved; you cannot read it")],
            GroupChangeContent::Dissolved(Some(before)) => {
                vec![
                    format!("sharing group `{}` ({id}): dissolved", before.name),
                    format!("    members before: {}", before.members.join(", ")),
                ]
            }

            // Only the ciphertext differs, as happens when groups are encrypted afresh for a new member list.
            GroupChangeContent::Open { now, before } if before.as_ref() == Some(now) => {
                vec![format!("sharing group `{}` ({id}): re-encrypted, same content", now.name)]
            }

            // The group is new or has really changed. Show its fields, compared with the old ones if there are any.
            GroupChangeContent::Open { now, before } => {
                let mut lines = vec![format!("sharing group `{}` ({id}) version {version}", now.name)];
                lines.extend(now.format_fields(before.as_ref()));
                lines
            }
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let id = self.entry.id.to_string();
        let version = self.entry.version;
        match &self.content {
            GroupChangeContent::Closed => json!({ "id": id, "version": version, "readable": false }),
            GroupChangeContent::Dissolved(before) => {
                json!({ "id": id, "dissolved": true, "before": before.as_ref().map(GroupDescription::to_json) })
            }
            GroupChangeContent::Open { now, before } => json!({
                "id": id, "version": version, "readable": true, "now": now.to_json(),
                "before": before.as_ref().map(GroupDescription::to_json),
            }),
        }
    }
}

impl GroupDescription {
    pub(super) fn from_document(body: &RosterBody, document: &GroupDocument) -> Self {
        let name = |id: &HubId| match body.hubs.iter().find(|hub| hub.id == *id) {
            Some(hub) => format!("{} {}", hub.country, hub.domain),
            None => format!("unknown hub {id}"),
        };
        Self {
            name: document.name.clone(),
            members: document.members.iter().map(name).collect(),
            history_from: clock::format_time(document.history_from),
            custody: match document.demand {
                None => "on tokens or in software",
                Some(CustodyRequirement::OnToken) => "on tokens only",
            },
        }
    }

    /// One line for each field, followed by its previous value if that differs.
    fn format_fields(&self, before: Option<&Self>) -> Vec<String> {
        let old_fields = before.unwrap_or(self).labelled_fields();
        let mut lines = Vec::new();
        for ((label, value), (_, old_value)) in self.labelled_fields().into_iter().zip(old_fields) {
            lines.push(format!("    {label}: {value}"));
            if old_value != value {
                lines.push(format!("    {label} before: {old_value}"));
            }
        }
        lines
    }

    fn labelled_fields(&self) -> [(&'static str, String); 4] {
        [
            ("name", self.name.clone()),
            ("members", self.members.join(", ")),
            ("history from", self.history_from.clone()),
            ("post-quantum keys", self.custody.to_owned()),
        ]
    }

    fn to_json(&self) -> Value {
        json!({
            "name": self.name, "members": self.members, "history_from": self.history_from,
            "post_quantum_keys": self.custody,
        })
    }
}
