//! Decrypts changed sharing groups for the signing officer to review, because a proposal's author could hide any hub in an
//! encrypted group.

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::group::{GroupError, open_group_document};
use cresset_protocol::ids::HubId;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::group::StanzaRecipient;
use cresset_protocol::membership::roster::{CustodyRequirement, GroupDocument, GroupEntry, RosterBody};
use serde_json::{Value, json};

use super::changes::is_changed;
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

/// Decrypts every changed group of the proposal. Fails if this officer stays in office but cannot decrypt one: the
/// proposal's author has locked them out.
pub(super) fn open_changed(
    prev: &VerifiedRoster,
    body: &RosterBody,
    role: &str,
    pair: &EncryptionKeyPair,
) -> Result<Vec<GroupChangeReview>> {
    let consortium = prev.consortium();
    let recipient = StanzaRecipient::Officer(role.to_owned());
    let open = |of: &RosterBody, entry: &GroupEntry| open_group_document(of, &consortium, entry, &recipient, pair);
    // The group's previous version is shown only for comparison, so a failure to decrypt it can be ignored.
    let before = |entry: &GroupEntry| {
        let document = open(prev.body(), prev.group(&entry.id)?).ok().flatten()?;
        Some(GroupDescription::of(prev.body(), &document))
    };
    let stays = body.officers.iter().any(|officer| officer.role == role && officer.encryption == *pair.public());
    let mut opened = Vec::new();
    for entry in body.groups.iter().filter(|entry| is_changed(prev.body(), entry)) {
        let content = if stays {
            let document = open(body, entry)?.ok_or_else(|| PkiError::NotAnOfficer { role: role.to_owned() })?;
            document.check_members(body).map_err(GroupError::from)?;
            GroupChangeContent::Open { now: GroupDescription::of(body, &document), before: before(entry) }
        } else {
            GroupChangeContent::Closed
        };
        opened.push(GroupChangeReview { entry: entry.clone(), content });
    }
    let gone = prev.body().groups.iter().filter(|old| !body.groups.iter().any(|group| group.id == old.id));
    for old in gone {
        opened.push(GroupChangeReview { entry: old.clone(), content: GroupChangeContent::Dissolved(before(old)) });
    }
    Ok(opened)
}

impl GroupChangeReview {
    pub(super) fn lines(&self) -> Vec<String> {
        let id = &self.entry.id;
        let version = self.entry.version;
        match &self.content {
            GroupChangeContent::Closed => {
                vec![format!(
                    "sharing group {id} version {version}: CLOSED to you, because this version removes you or replaces your key; ask a remaining officer"
                )]
            }
            GroupChangeContent::Dissolved(None) => vec![format!("sharing group {id}: dissolved; you cannot read it")],
            GroupChangeContent::Dissolved(Some(before)) => {
                vec![
                    format!("sharing group `{}` ({id}): dissolved", before.name),
                    format!("    members before: {}", before.members.join(", ")),
                ]
            }
            GroupChangeContent::Open { now, before } if before.as_ref() == Some(now) => {
                vec![format!("sharing group `{}` ({id}): re-encrypted, same content", now.name)]
            }
            GroupChangeContent::Open { now, before } => {
                let mut lines = vec![format!("sharing group `{}` ({id}) version {version}", now.name)];
                let fields = |words: &GroupDescription| {
                    [
                        ("name", words.name.clone()),
                        ("members", words.members.join(", ")),
                        ("history from", words.history_from.clone()),
                        ("post-quantum keys", words.custody.to_owned()),
                    ]
                };
                let before = before.as_ref().map(fields);
                for (at, (what, value)) in fields(now).into_iter().enumerate() {
                    lines.push(format!("    {what}: {value}"));
                    let was = before.as_ref().and_then(|before| before.get(at)).filter(|(_, was)| *was != value);
                    lines.extend(was.map(|(_, was)| format!("    {what} before: {was}")));
                }
                lines
            }
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let id = self.entry.id.to_string();
        let version = self.entry.version;
        let words = |words: &GroupDescription| {
            json!({
                "name": words.name, "members": words.members, "history_from": words.history_from,
                "post_quantum_keys": words.custody,
            })
        };
        match &self.content {
            GroupChangeContent::Closed => json!({ "id": id, "version": version, "readable": false }),
            GroupChangeContent::Dissolved(before) => {
                json!({ "id": id, "dissolved": true, "before": before.as_ref().map(words) })
            }
            GroupChangeContent::Open { now, before } => json!({
                "id": id, "version": version, "readable": true, "now": words(now), "before": before.as_ref().map(words),
            }),
        }
    }
}

impl GroupDescription {
    pub(super) fn of(body: &RosterBody, document: &GroupDocument) -> Self {
        let name = |id: &HubId| match body.hubs.iter().find(|hub| hub.id == *id) {
            Some(hub) => format!("{} {}", hub.country, hub.domain),
            None => format!("unknown hub {id}"),
        };
        Self {
            name: document.name.clone(),
            members: document.members.iter().map(name).collect(),
            history_from: clock::words(document.history_from),
            custody: match document.demand {
                None => "on tokens or in software",
                Some(CustodyRequirement::OnToken) => "on tokens only",
            },
        }
    }
}
