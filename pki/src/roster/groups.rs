//! Decrypts, edits and re-encrypts the sharing groups for the next roster version.
//!
//! The signing officer reviews changed groups decrypted, because a proposal's author could hide any hub in them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use cresset_crypto::group::{GroupError, encrypt_group_document, open_group_document};
use cresset_crypto::{EncryptionKeyPair, random_bytes};
use cresset_protocol::ids::{GroupId, HubId, ObjectUuid};
use cresset_protocol::membership::group::StanzaRecipient;
use cresset_protocol::membership::roster::{CustodyRequirement, GroupDocument, GroupEntry, RosterBody};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde::Serialize;
use serde_json::{Value, json};

use crate::clock;
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::request::split_name_value_option;

/// Decrypted group documents.
type GroupDocuments = BTreeMap<GroupId, GroupDocument>;

#[derive(Default, Args)]
#[command(next_help_heading = "Sharing groups")]
pub(crate) struct GroupChanges {
    /// Create a sharing group, or replace its members: NAME=HUB,HUB,...
    #[arg(long, value_name = "NAME=HUBS")]
    group: Vec<String>,
    /// Give a sharing group that `--group` creates the UUID of a sharing group in MISP.
    #[arg(long, value_name = "NAME=UUID")]
    group_uuid: Vec<String>,
    /// Rename a sharing group.
    #[arg(long, value_name = "OLD=NEW")]
    rename_group: Vec<String>,
    /// Give new hubs the CLEAR and GREEN objects released since DATE. With NAME: give new members that group's objects.
    #[arg(long, value_name = "[NAME=]DATE")]
    pub(crate) history_from: Vec<String>,
    /// Exclude hubs whose post-quantum keys are not on a token from a sharing group.
    #[arg(long, value_name = "NAME")]
    refuse_software_keys: Vec<String>,
    /// Allow hubs with software post-quantum keys in a sharing group again.
    #[arg(long, value_name = "NAME")]
    accept_software_keys: Vec<String>,
    /// Dissolve a sharing group.
    #[arg(long, value_name = "NAME")]
    dissolve: Vec<String>,
    /// Dissolve all sharing groups, when no remaining officer can read them.
    #[arg(long)]
    pub(crate) dissolve_unread: bool,
}

#[derive(Args)]
pub(crate) struct GroupsArguments {
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: PathBuf,
}

/// Lists the consortium's sharing groups, the named sets of hubs to which data can be limited, as text and as JSON.
/// Their names and members are encrypted within the member list (roster), so this needs the key of an officer, one
/// of the people who sign that list.
pub(super) fn show_groups(arguments: &GroupsArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.effective();
    let holder = Keyholder::open(&arguments.officer)?;

    // Refuse a roster that is older than one which this officer has used before.
    keyholder::reject_rollback_and_record_version(&holder, &chain)?;
    let documents = decrypt_groups(&roster, &holder)?;

    let mut lines = vec![format!("{} sharing groups in version {}", documents.len(), roster.version())];
    let mut groups = Vec::new();
    for document in documents.values() {
        let group = GroupDescription::from_document(roster.body(), document);

        // Also show the id as a UUID, the form in which MISP identifies sharing groups.
        let uuid = ObjectUuid(document.id.0).hyphenated();
        lines.push(format!("  `{}` ({}) version {}", group.name, document.id, document.version));
        lines.push(format!("      UUID: {uuid}"));
        lines.push(format!("      members: {}", group.members.join(", ")));

        // How far back members may be given the group's data, and how they must store their keys.
        lines.push(format!("      history from: {}", group.history_from));
        lines.push(format!("      post-quantum keys: {}", group.custody));

        groups.push(json!({
            "id": document.id.to_string(), "uuid": uuid, "version": document.version, "name": group.name, "members": group.members,
            "history_from": document.history_from.0, "post_quantum_keys": group.custody,
        }));
    }

    Ok(CommandReport::new(lines, json!({ "version": roster.version().0, "groups": groups })))
}

/// Fills in the sharing groups (named sets of hubs) of `body`, the next version of the member list. Groups are
/// stored encrypted, so this decrypts them with the key of `officer`, applies `changes`, and encrypts them all for
/// the hubs and officers of `body`. Returns the groups whose earlier data (history) is opened to their members:
/// those that gain a member or are given a start date.
pub(super) fn rebuild_groups(
    chain: &RosterChain,
    body: &mut RosterBody,
    changes: &GroupChanges,
    officer: Option<&Keyholder>,
) -> Result<BTreeSet<GroupId>> {
    let previous = chain.effective();

    // No key is needed if there are no groups, or if the user chose to drop them all without reading them.
    let old_documents = if changes.dissolve_unread || previous.body().groups.is_empty() {
        GroupDocuments::new()
    } else {
        decrypt_groups(&previous, officer.ok_or(PkiError::Needs("--officer, to open the sharing groups,"))?)?
    };

    // Edit a copy, because the old documents show what has changed.
    let mut documents = old_documents.clone();
    create_edit_and_dissolve_groups(chain, body, changes, &mut documents)?;
    let granted = apply_group_history_grants(changes, &old_documents, &mut documents)?;

    // Whether members must keep their post-quantum keys in hardware.
    for name in &changes.refuse_software_keys {
        find_group(&mut documents, name)?.demand = Some(CustodyRequirement::OnToken);
    }
    for name in &changes.accept_software_keys {
        find_group(&mut documents, name)?.demand = None;
    }

    for document in documents.values_mut() {
        bump_version_if_changed(chain, old_documents.get(&document.id), document)?;
    }

    // Even unchanged groups are encrypted again, because hubs or officers may have new keys.
    let consortium = previous.consortium();
    let encrypted = documents.values().map(|document| encrypt_group_document(body, &consortium, document, body.issued));
    body.groups = encrypted.collect::<Result<_, _>>()?;
    Ok(granted)
}

/// Sets the requested history dates. Returns the groups that gain a member or are given a date.
fn apply_group_history_grants(
    changes: &GroupChanges,
    old_documents: &GroupDocuments,
    documents: &mut GroupDocuments,
) -> Result<BTreeSet<GroupId>> {
    let mut granted = BTreeSet::new();
    for document in documents.values() {
        if let Some(old) = old_documents.get(&document.id)
            && !document.members.is_subset(&old.members)
        {
            granted.insert(document.id);
        }
    }

    // A date without `NAME=` is for new hubs, not for a group.
    for text in changes.history_from.iter().filter(|text| text.contains('=')) {
        let (name, date) = split_name_value_option(text, "beginning of a group's history (NAME=DATE)")?;
        let from = clock::parse_date(date).map_err(|_| PkiError::bad_value("date", date))?;
        let document = find_group(documents, name)?;
        document.history_from = from;
        granted.insert(document.id);
    }
    Ok(granted)
}

/// Applies an officer's command-line options to `documents`, the decrypted sharing groups (named sets of hubs):
/// dissolves, renames and creates groups, and sets their members. `body` is the member list being drafted, and
/// `chain` holds its earlier versions.
fn create_edit_and_dissolve_groups(
    chain: &RosterChain,
    body: &RosterBody,
    changes: &GroupChanges,
    documents: &mut GroupDocuments,
) -> Result<()> {
    // Dissolve and rename first, so that the same command can reuse a name that becomes free.
    for name in &changes.dissolve {
        let id = find_group(documents, name)?.id;
        documents.remove(&id);
    }
    for text in &changes.rename_group {
        let (old, new) = split_name_value_option(text, "new name of a group (OLD=NEW)")?;
        if documents.values().any(|document| document.name == new) {
            return Err(PkiError::GroupExists(new.to_owned()));
        }
        new.clone_into(&mut find_group(documents, old)?.name);
    }

    remove_former_hubs(body, documents);

    // A new group can be given a UUID, to match a group in MISP. Creating the group takes its UUID out of this map.
    let mut requested_ids = parse_requested_ids(chain, &changes.group_uuid)?;
    for text in &changes.group {
        create_group_or_replace_members(body, documents, text, &mut requested_ids)?;
    }

    // A UUID that is left over was meant for a group that was not created. An existing group's id cannot change.
    if let Some(name) = requested_ids.into_keys().next() {
        return Err(PkiError::GroupNotNew(name.to_owned()));
    }
    Ok(())
}

/// Drops each hub that has left or was removed from every group.
fn remove_former_hubs(body: &RosterBody, documents: &mut GroupDocuments) {
    let member_hubs: BTreeSet<HubId> = body.member_hubs().map(|hub| hub.id).collect();
    for document in documents.values_mut() {
        document.members.retain(|id| member_hubs.contains(id));
    }
}

fn decrypt_groups(roster: &VerifiedRoster, holder: &Keyholder) -> Result<GroupDocuments> {
    keyholder::check_is_officer(holder, roster)?;
    let pair = keyholder::load_encryption_key(holder)?;
    let role = holder.role()?.to_owned();
    let recipient = StanzaRecipient::Officer(role.clone());
    let mut documents = GroupDocuments::new();
    for entry in &roster.body().groups {
        let opened = open_group_document(roster.body(), &roster.consortium(), entry, &recipient, &pair)?;
        documents.insert(entry.id, opened.ok_or_else(|| PkiError::NotAnOfficer { role: role.clone() })?);
    }
    Ok(documents)
}

fn find_group<'a>(documents: &'a mut GroupDocuments, name: &str) -> Result<&'a mut GroupDocument> {
    let found = documents.values_mut().find(|document| document.name == name);
    found.ok_or_else(|| PkiError::UnknownGroup(name.to_owned()))
}

/// Reads each `NAME=UUID`. An id is never used twice: content marked for an earlier group would reach the members of the new one.
fn parse_requested_ids<'a>(chain: &RosterChain, texts: &'a [String]) -> Result<BTreeMap<&'a str, GroupId>> {
    let mut adopted = BTreeMap::new();
    for text in texts {
        let (name, uuid) = split_name_value_option(text, "UUID of a group (NAME=UUID)")?;
        let invalid = |_| PkiError::bad_value("UUID", uuid);
        let id = GroupId(ObjectUuid::parse_hyphenated(uuid).map_err(invalid)?.0);
        if chain.iter().any(|roster| roster.group(&id).is_some()) || adopted.values().any(|other| *other == id) {
            return Err(PkiError::GroupUuidTaken(uuid.to_owned()));
        }
        adopted.insert(name, id);
    }
    Ok(adopted)
}

/// A random version 4 UUID, because MISP rejects sharing groups whose id is not a valid UUID.
fn random_id() -> Result<GroupId> {
    let mut bytes: [u8; 16] = random_bytes()?;
    let [_, _, _, _, _, _, version, _, variant, ..] = &mut bytes;
    *version = *version & 0x0f | 0x40;
    *variant = *variant & 0x3f | 0x80;
    Ok(GroupId(bytes))
}

/// Applies `NAME=HUB,HUB`: creates the group or replaces its members.
fn create_group_or_replace_members(
    body: &RosterBody,
    documents: &mut GroupDocuments,
    text: &str,
    adopted: &mut BTreeMap<&str, GroupId>,
) -> Result<()> {
    let (name, hubs) = split_name_value_option(text, "group (NAME=HUB,HUB)")?;
    let members =
        hubs.split(',').map(|hub| membership::find_member_id(body, hub)).collect::<Result<BTreeSet<_>, _>>()?;
    if let Ok(document) = find_group(documents, name) {
        document.members = members;
        return Ok(());
    }
    let id = adopted.remove(name).map_or_else(random_id, Ok)?;
    let name = name.to_owned();
    let history_from = body.issued;
    documents.insert(id, GroupDocument { id, version: 0, name, members, history_from, salt: [0; 32], demand: None });
    Ok(())
}

/// Gives a group document a new version and salt, unless it is identical in every predecessor roster.
fn bump_version_if_changed(
    chain: &RosterChain,
    known: Option<&GroupDocument>,
    document: &mut GroupDocument,
) -> Result<()> {
    let newest = chain.newest();
    let entries = newest.iter().filter_map(|roster| roster.group(&document.id));
    if known == Some(document) && entries.clone().all(|entry| entry.commitment == document.commitment()) {
        return Ok(());
    }
    let highest = entries.map(|entry| entry.version).max().unwrap_or(0);
    document.version = highest.max(document.version).saturating_add(1);
    document.salt = random_bytes()?;
    Ok(())
}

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
#[derive(PartialEq, Serialize)]
struct GroupDescription {
    pub(super) name: String,
    /// By country and domain, in ascending hub id.
    members: Vec<String>,
    pub(super) history_from: String,
    /// Where members must keep their post-quantum keys, for example "on tokens only".
    #[serde(rename = "post_quantum_keys")]
    custody: &'static str,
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
    for entry in body.groups.iter().filter(|entry| !prev.body().groups.contains(entry)) {
        let content = if stays_in_office {
            let document = open_group_document(body, &prev.consortium(), entry, &recipient, pair)?
                .ok_or_else(|| PkiError::NotAnOfficer { role: role.to_owned() })?;
            document.check_members(body).map_err(GroupError::from)?;
            let now = GroupDescription::from_document(body, &document);
            GroupChangeContent::Open { now, before: decrypt_previous_group_description(prev, entry, &recipient, pair) }
        } else {
            GroupChangeContent::Closed
        };
        reviews.push(GroupChangeReview { entry: entry.clone(), content });
    }

    // Removed groups are not in the proposal, so the loop did not see them.
    let dissolved = prev.body().groups.iter().filter(|old| !body.groups.iter().any(|group| group.id == old.id));

    for old in dissolved {
        let before = decrypt_previous_group_description(prev, old, &recipient, pair);
        reviews.push(GroupChangeReview { entry: old.clone(), content: GroupChangeContent::Dissolved(before) });
    }

    Ok(reviews)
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
                json!({ "id": id, "dissolved": true, "before": before })
            }
            GroupChangeContent::Open { now, before } => json!({
                "id": id, "version": version, "readable": true, "now": now,
                "before": before,
            }),
        }
    }
}

impl GroupDescription {
    fn from_document(body: &RosterBody, document: &GroupDocument) -> Self {
        let name = |id: &HubId| match body.hub(id) {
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
}
