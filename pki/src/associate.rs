//! Commands for associates (members without a hub): requesting to join, decrypting data from hubs, and rebuilding a
//! hub's audit bundle from the encrypted backups that other hubs keep of its log.
//!
//! `cresset-audit` verifies the result, so this code need not be trusted.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use cresset_crypto::envelope::{StanzaChoice, open_direct};
use cresset_crypto::{EncryptionKeyPair, hpke_open};
use cresset_protocol::codec;
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{Country, HubId, LeafIndex, LogId};
use cresset_protocol::limits::{CONTACTS_BYTES_MAX, HUBS_MAX};
use cresset_protocol::log::backup::{BackedUpLeaf, Backup};
use cresset_protocol::log::bundle::{
    BundledFile, LogPaths, MANIFEST_PATH, Sidecar, SidecarItem, decode_leaves, leaf_bundles,
};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::tile::TILE_WIDTH;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::associate::{AssociateRequest, AssociateRole, CheckedAssociate, MANDATE};
use cresset_protocol::membership::contacts::{Contact, ContactDirectory, SealedContactDirectory};
use cresset_protocol::membership::enrolment::VettingEvidence;
use cresset_protocol::suite::Suite;
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::bundle::AuditBundle;
use crate::error::{PkiError, Result};
use crate::fetch::{self, FetchArguments};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::{CommandReport, InspectResult};
use crate::{clock, files};

#[derive(Subcommand)]
pub(crate) enum AssociateCommand {
    /// Create an associate's key and its request to join.
    Request(RequestArguments),
    /// Decrypt the hubs' contact details.
    Open(OpenArguments),
    /// Fetch every hub's new records. `cresset-audit fetch` runs this.
    Fetch(FetchArguments),
    /// Decrypt the backups of a hub's private records, for `cresset-audit`.
    Openings(OpeningsArguments),
}

#[derive(Args)]
pub(crate) struct RequestArguments {
    /// Configuration of the member's key store; its `role` is the name in the roster, for example `court-of-auditors`.
    #[arg(long, value_name = "CONFIG")]
    member: PathBuf,
    /// Kind of member. It decides what the member can read.
    #[arg(long, value_enum)]
    role: RoleArgument,
    /// Country whose law applies: two letters, `EU` for bodies of the Union.
    #[arg(long, value_name = "COUNTRY")]
    jurisdiction: String,
    /// The mandate under which it joins; only its SHA-256 is sent.
    #[arg(long, value_name = "FILE")]
    evidence: PathBuf,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    consortium: String,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

#[derive(Clone, Copy, ValueEnum)]
enum RoleArgument {
    /// Reads the contacts of the hubs.
    Coordinator,
    /// Reads the contacts of the hubs.
    EuBody,
    /// Is in the roster, and can read nothing.
    Partner,
    /// Fetches every hub's private records, and reads their backups.
    Auditor,
}

pub(crate) fn run_associate_command(command: &AssociateCommand) -> Result<CommandReport> {
    match command {
        AssociateCommand::Request(arguments) => create_key_and_join_request(arguments),
        AssociateCommand::Open(arguments) => decrypt_and_list_contacts(arguments),
        AssociateCommand::Fetch(arguments) => fetch::fetch_from_all_hubs(arguments),
        AssociateCommand::Openings(arguments) => decrypt_backups_into_bundle(arguments),
    }
}

/// Writes the application of an associate: a body, such as an auditor, that joins the consortium without running a
/// hub. The file states who applies and the public key to which hubs should encrypt data for it. Returns the text
/// and JSON to print, with the digest by which the consortium's officers confirm that the file is genuine.
fn create_key_and_join_request(arguments: &RequestArguments) -> Result<CommandReport> {
    let consortium = membership::parse_or_read_consortium_id(&arguments.consortium)?;
    let jurisdiction_error = |_| PkiError::bad_value("jurisdiction (two letters)", &arguments.jurisdiction);
    let jurisdiction = Country::parse(&arguments.jurisdiction.to_ascii_uppercase()).map_err(jurisdiction_error)?;

    // The document that proves the applicant's mandate is referred to only by its hash.
    let evidence = VettingEvidence { kind: MANDATE.to_owned(), digest: files::hash_evidence(&arguments.evidence)? };

    // Open the applicant's key store. Its encryption key is created here if it has none yet.
    let holder = Keyholder::open(&arguments.member)?;
    let request = AssociateRequest {
        consortium,
        name: holder.role()?.to_owned(),
        role: arguments.role.into(),
        jurisdiction,
        encryption: keyholder::open_or_create_encryption_key(&holder)?.public().clone(),
        created: clock::now(),
        evidence: vec![evidence],
    };

    // Read the request back as an officer would, so that an invalid one is never written.
    let bytes = request.to_bytes();
    let checked = CheckedAssociate::read(&bytes, &consortium, clock::now())?;
    files::write(&arguments.out, &bytes)?;

    let mut lines = describe_request(&checked);
    lines.push(format!("  written to {}", arguments.out.display()));
    lines.push("Next: send it to the officers, and read them the digest over a second channel.".to_owned());
    let json = json!({ "name": request.name, "digest": HEXLOWER.encode(checked.digest()), "file": arguments.out });
    Ok(CommandReport::new(lines, json))
}

pub(crate) fn describe_request(checked: &CheckedAssociate) -> Vec<String> {
    let request = checked.request();
    let mut lines = vec![
        format!("Request of `{}` to join without a hub, as {}", request.name, request.role.word()),
        format!("  digest          {}", HEXLOWER.encode(checked.digest())),
        format!("  may read        {}", request.role.rights()),
        format!("  jurisdiction    {}", cresset_cli::country::describe_code(request.jurisdiction.as_str())),
        format!("  made            {}", clock::format_time(request.created)),
    ];
    let evidence = request.evidence.iter();
    lines.extend(evidence.map(|seen| format!("  evidence        {} {}", seen.kind, HEXLOWER.encode(&seen.digest))));
    lines
}

impl From<RoleArgument> for AssociateRole {
    fn from(role: RoleArgument) -> Self {
        match role {
            RoleArgument::Coordinator => Self::Coordinator,
            RoleArgument::EuBody => Self::EuBody,
            RoleArgument::Partner => Self::Partner,
            RoleArgument::Auditor => Self::Auditor,
        }
    }
}

const FILE_BYTES_MAX: usize = HUBS_MAX * CONTACTS_BYTES_MAX + (4 << 10);

#[derive(Args)]
pub(crate) struct OpenArguments {
    /// File written by `cresset peer contacts copy`.
    file: PathBuf,
    /// Configuration of the member's key store.
    #[arg(long, value_name = "CONFIG")]
    member: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
}

/// Decrypts a copy of the contact directory with the associate's key, and lists the contacts of each hub.
fn decrypt_and_list_contacts(arguments: &OpenArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.current();
    let copy = SealedContactDirectory::from_bytes(&files::read(&arguments.file, FILE_BYTES_MAX)?)?;
    let holder = Keyholder::open(&arguments.member)?;

    let SealedContactDirectory { from, to, sealed, .. } = &copy;
    // Use the verified chain's consortium id, not the file's.
    let info = SealedContactDirectory::info(Suite::Hybrid2026, &roster.consortium(), from, to);
    let plaintext = hpke_open(&keyholder::load_encryption_key(&holder)?, &info, &[], sealed)?;
    let directory = ContactDirectory::from_bytes(&plaintext)?;

    let mut lines = vec![format!("Contacts provided by {}", format_hub_name(&roster, from))];
    let mut hubs = Vec::new();
    for (hub, card) in directory.cards.iter().filter(|(_, card)| !card.contacts.is_empty()) {
        lines.push(format!("{}, confirmed {}", format_hub_name(&roster, hub), clock::format_time(card.confirmed)));
        lines.extend(card.contacts.iter().map(format_contact));
        let contacts: Vec<_> = card.contacts.iter().map(contact_to_json).collect();
        hubs.push(json!({ "hub": hub.to_string(), "confirmed": card.confirmed.0, "contacts": contacts }));
    }

    Ok(CommandReport::new(lines, json!({ "from": from.to_string(), "hubs": hubs })))
}

fn contact_to_json(contact: &Contact) -> serde_json::Value {
    json!({
        "role": contact.role, "name": contact.name, "phones": contact.phones, "emails": contact.emails,
        "hours": contact.hours, "languages": contact.languages,
    })
}

fn format_hub_name(roster: &VerifiedRoster, id: &HubId) -> String {
    roster.hub(id).map_or_else(
        || format!("hub {id}, which the roster does not list"),
        |hub| format!("{} {}", hub.country, hub.domain),
    )
}

fn format_contact(contact: &Contact) -> String {
    let Contact { role, name, phones, emails, hours, languages } = contact;
    let addresses = [phones.as_slice(), emails].concat().join(", ");
    format!("  {role}  {name}  {hours}  {}  {addresses}", languages.join(" "))
}

pub(crate) fn inspect_request(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = AssociateRequest::from_bytes(bytes) else { return Ok(None) };
    let checked = CheckedAssociate::read(bytes, &parsed.consortium, clock::now())?;
    let mut lines = describe_request(&checked);
    lines.push(format!("  consortium      {}", parsed.consortium));
    Ok(Some(("associate-request", lines)))
}

pub(crate) fn inspect_contacts(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = SealedContactDirectory::from_bytes(bytes) else { return Ok(None) };
    let lines = vec![
        format!("Contacts of the hubs, encrypted to `{}`", parsed.to),
        format!("  from hub    {}", parsed.from),
        format!("  consortium  {}", parsed.consortium),
    ];
    Ok(Some(("contacts-copy", lines)))
}

#[derive(Args)]
pub(crate) struct OpeningsArguments {
    /// Archive or directory exported by a hub that keeps the audited hub's backups.
    bundle: PathBuf,
    /// The audited hub: country, domain or hub id.
    #[arg(long, value_name = "HUB")]
    hub: String,
    /// Configuration of the auditor's key store.
    #[arg(long, value_name = "CONFIG")]
    member: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Directory to write the hub's bundle to; must not exist.
    #[arg(long, short, value_name = "DIRECTORY")]
    out: PathBuf,
}

/// Lets an auditor examine a hub without that hub's help. Hubs keep encrypted backups of each other's private log
/// records, and include them in their own audit exports (bundles). This decrypts the audited hub's backups from
/// such a bundle, and writes a new directory that looks like the audited hub's own export.
fn decrypt_backups_into_bundle(arguments: &OpeningsArguments) -> Result<CommandReport> {
    if arguments.out.exists() {
        return Err(PkiError::Exists { path: arguments.out.clone() });
    }

    // Find the audited hub's log in the member list.
    let roster = membership::load_verified_chain(&arguments.chain)?.current();
    let hub = roster.find(&arguments.hub)?;
    let log = hub.current_log().ok_or_else(|| PkiError::NotListed(hub.domain.clone()))?.id;

    // The backups are encrypted to the auditor, whose key reveals that log's private records.
    let bundle = AuditBundle::open(&arguments.bundle, &roster.consortium())?;
    let auditor_key = keyholder::load_encryption_key(&Keyholder::open(&arguments.member)?)?;
    let DecryptedBackups { leaves, backups, unreadable } = bundle.decrypt_backups(&log, &auditor_key)?;

    // Some backups may be for other keys, which is only reported. Fail if none could be read.
    if leaves.is_empty() {
        return Err(PkiError::NoBackups { hub: hub.domain.clone(), closed: unreadable });
    }
    let file_count = bundle.rewrite_bundle_as_log_owner(&log, &leaves, &arguments.out)?;

    let lines = vec![
        format!("Opened {} records of {} out of {backups} backups.", leaves.len(), hub.domain),
        format!(
            "  {unreadable} backups are not encrypted to this key: they predate your admission, or use an older key"
        ),
        format!("  written to {}", arguments.out.display()),
        "Next: `cresset-audit replay` on that directory. Records that are not yet backed up are reported as missing."
            .to_owned(),
    ];
    let json = json!({
        "hub": hub.id.to_string(), "log": log.to_string(), "records": leaves.len(), "backups": backups, "closed": unreadable,
        "files": file_count, "directory": arguments.out,
    });
    Ok(CommandReport::new(lines, json))
}

struct DecryptedBackups {
    leaves: BTreeMap<u64, BackedUpLeaf>,
    backups: usize,
    /// Number of backups that the key cannot decrypt.
    unreadable: usize,
}

impl AuditBundle {
    fn read_leaves(&self, log: &LogId, n: u64, width: u64) -> Result<Vec<Leaf>> {
        Ok(decode_leaves(&self.read_verified_file(&LogPaths(*log).leaves(n, width))?)?)
    }

    fn read_leaf(&self, log: &LogId, index: LeafIndex) -> Result<Option<Leaf>> {
        let size = self.manifest.logs.iter().find(|listed| listed.log == *log).map(|listed| listed.size);
        let place = size.and_then(|size| leaf_bundles(size).find(|(n, _)| *n == index.0 / TILE_WIDTH));
        let Some((n, width)) = place else { return Ok(None) };
        let at = usize::try_from(index.0 % TILE_WIDTH).unwrap_or(usize::MAX);
        Ok(self.read_leaves(log, n, width)?.get(at).copied())
    }

    /// Decrypts a log's backups. Each backup is itself logged; if a later backup has a fuller record of that leaf, it is used.
    fn decrypt_backups(&self, log: &LogId, pair: &EncryptionKeyPair) -> Result<DecryptedBackups> {
        let mut opened = DecryptedBackups { leaves: BTreeMap::new(), backups: 0, unreadable: 0 };
        for (index, path) in self.list_backup_files(log) {
            let Some(leaf) = self.read_leaf(log, index)? else { continue };
            match self.decrypt_backup(log, index, &leaf, &self.read_verified_file(path)?, pair) {
                Some((slot, backup)) => {
                    opened.backups += 1;
                    opened.leaves.entry(index.0).or_insert(slot);
                    opened.leaves.extend(backup.leaves.into_iter().map(|leaf| (leaf.index.0, leaf)));
                }
                None => opened.unreadable += 1,
            }
        }
        Ok(opened)
    }

    /// Lists the paths of a log's backups, each with the index of the leaf that records it, which is its file name.
    fn list_backup_files(&self, log: &LogId) -> Vec<(LeafIndex, &str)> {
        let first_path = LogPaths(*log).backup(LeafIndex(0));
        let folder = first_path.rsplit_once('/').map_or("", |(folder, _)| folder);

        let mut backups = Vec::new();
        for file in self.manifest.files.iter().filter(|file| file.path.starts_with(folder)) {
            if let Some(index) = file.path.rsplit('/').next().and_then(|name| name.parse().ok()) {
                backups.push((LeafIndex(index), file.path.as_str()));
            }
        }
        backups
    }

    fn decrypt_backup(
        &self,
        log: &LogId,
        index: LeafIndex,
        leaf: &Leaf,
        backup_bytes: &[u8],
        pair: &EncryptionKeyPair,
    ) -> Option<(BackedUpLeaf, Backup)> {
        let (length, rest) = backup_bytes.split_first_chunk::<2>()?;
        let (wire, body) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        let header = EnvelopeHeader::from_wire(wire, &self.manifest.consortium, log).ok()?;
        let opened = open_direct(&header, leaf, Cursor::new(body), StanzaChoice::Search, pair).ok()?;

        let payload = opened.payload.into_vec().ok()?;
        let audit = Backup::slot_audit(&payload, &opened.opening);
        Some((BackedUpLeaf { index, opening: opened.opening, audit }, Backup::from_payload(&payload).ok()?))
    }

    /// Rewrites another hub's audit export (bundle) into `out`, as if the owner of `log` had made it. Every bundle
    /// has the public records of all logs, but private records only for its own. So this drops the real exporter's
    /// private records and adds the `decrypted` ones, which are keyed by log position. Returns the number of files.
    fn rewrite_bundle_as_log_owner(
        &self,
        log: &LogId,
        decrypted: &BTreeMap<u64, BackedUpLeaf>,
        out: &Path,
    ) -> Result<usize> {
        let mut writer = AuditBundleWriter { directory: out.to_owned(), files: BTreeMap::new() };

        // Find the log of the hub that really made this bundle, unless that is the audited log itself.
        let exporter = self.manifest.logs.iter().find(|listed| listed.own && listed.log != *log).map(|own| own.log);

        // Copy what does not depend on who exports the bundle.
        for file in &self.manifest.files {
            let is_private = is_private_file(&file.path, log)
                || exporter.is_some_and(|exporter| is_private_file(&file.path, &exporter));
            if !is_private && !file.path.contains("/backup/") {
                writer.write_and_record_file(&file.path, &self.read_verified_file(&file.path)?)?;
            }
        }

        // Records are stored in sidecar files. Rewriting the exporter's with an empty map leaves only the public ones.
        if let Some(exporter) = exporter {
            self.write_sidecars(&mut writer, &exporter, &BTreeMap::new())?;
        }

        // The audited log gains its private records. Their auditor-only details go into files of their own.
        self.write_sidecars(&mut writer, log, decrypted)?;
        for leaf in decrypted.values() {
            if let Some(audit) = &leaf.audit {
                writer.write_and_record_file(&LogPaths(*log).audit(leaf.index), &codec::encode(audit))?;
            }
        }

        // Finally, the table of contents must name the audited log as the bundle's own.
        let mut manifest = self.manifest.clone();
        for listed in &mut manifest.logs {
            listed.own = listed.log == *log;
        }
        // It is written last, so that interrupted output is not a valid bundle.
        manifest.files = writer.files.values().cloned().collect();
        writer.write(MANIFEST_PATH, &manifest.to_bytes())?;
        Ok(manifest.files.len())
    }

    /// Writes the files that accompany a log's leaves: headers, public commitment openings, and the private ones in `decrypted`.
    fn write_sidecars(
        &self,
        writer: &mut AuditBundleWriter,
        log: &LogId,
        decrypted: &BTreeMap<u64, BackedUpLeaf>,
    ) -> Result<()> {
        let Some(listed) = self.manifest.logs.iter().find(|listed| listed.log == *log) else { return Ok(()) };

        for (tile, width) in leaf_bundles(listed.size) {
            let path = LogPaths(*log).sidecar(tile, width);
            let exported = match self.manifest.file(&path) {
                Some(_) => Sidecar::decode(&self.read_verified_file(&path)?)?,
                None => Sidecar::default(),
            };

            let items = build_sidecar_items(tile, &self.read_leaves(log, tile, width)?, &exported, decrypted);
            if !items.is_empty() {
                writer.write_and_record_file(&path, &Sidecar { items }.to_bytes())?;
            }
        }
        Ok(())
    }
}

/// Combines, for the leaves of one tile, the exported headers and public openings with the decrypted private ones.
fn build_sidecar_items(
    tile: u64,
    leaves: &[Leaf],
    exported: &Sidecar,
    decrypted: &BTreeMap<u64, BackedUpLeaf>,
) -> Vec<SidecarItem> {
    let mut items = Vec::new();
    for (position, leaf) in (0u8..=u8::MAX).zip(leaves) {
        let index = tile * TILE_WIDTH + u64::from(position);
        let exported_item = exported.get(position);
        let header = exported_item.and_then(|item| item.header.clone());

        // A private opening may come only from a backup, never from what the exporting hub knows.
        let opening = match exported_item.and_then(|item| item.opening.as_ref()) {
            Some(opening) if leaf.kind.opening_is_public() => Some(opening.clone()),
            _ => decrypted.get(&index).map(|backup| backup.opening.clone()),
        };
        if header.is_some() || opening.is_some() {
            items.push(SidecarItem { position, header, opening });
        }
    }
    items
}

/// Whether `path` is a sidecar or an audit record of `log`, which may hold private openings.
fn is_private_file(path: &str, log: &LogId) -> bool {
    let Some(relative_path) = path.strip_prefix(&format!("logs/{log}/")) else { return false };
    relative_path.starts_with("beside/") || relative_path.starts_with("audit/")
}

struct AuditBundleWriter {
    directory: PathBuf,
    files: BTreeMap<String, BundledFile>,
}

impl AuditBundleWriter {
    fn write_and_record_file(&mut self, path: &str, content: &[u8]) -> Result<()> {
        self.write(path, content)?;
        self.files.insert(path.to_owned(), BundledFile::of(path, content));
        Ok(())
    }

    fn write(&self, path: &str, content: &[u8]) -> Result<()> {
        let full = self.directory.join(path);
        full.parent().map_or(Ok(()), files::create_directory)?;
        std::fs::write(&full, content).map_err(|source| PkiError::Write { path: full, source })
    }
}
