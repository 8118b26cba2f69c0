//! Shows a chain (the current members, their suspensions, and what each version changed), and the files that lead to a
//! change: officer offers, root endorsements, and hubs' consents and departures.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, RosterVersion, UnixSeconds};
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::public::{CloseShare, DestructionStatus, PublicShare, RosterShare};
use cresset_protocol::membership::associate::Associate;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::officer_offer::{OfferBody, OfficerOffer};
use cresset_protocol::membership::proven_leaf::{PROVEN_LEAF_BYTES_MAX, ProvenLeaf};
use cresset_protocol::membership::rescue::Consent;
use cresset_protocol::membership::root_key::{EndorsementFile, ROOT_SIGNER};
use cresset_protocol::membership::roster::{HubEntry, HubStatus, SignedRoster};
use cresset_protocol::membership::snapshot::RosterValidity;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody, Suspensions};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde_json::{Value, json};

use super::changes::{describe_officer_keys, list_changes, list_proposed_changes};
use super::extensions;
use crate::certificate::parse;
use crate::error::{PkiError, Result};
use crate::report::{CommandReport, InspectResult};
use crate::request::post_quantum_key_storage_label;
use crate::{clock, files, membership};

#[derive(Args)]
pub(crate) struct VerifyArguments {
    /// Roster file, with all signed versions.
    roster: PathBuf,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    consortium: String,
}

#[derive(Args)]
pub(crate) struct MembersArguments {
    #[command(flatten)]
    chain: ShowArguments,
    /// An officer's suspension or reinstatement file. Those in the roster's directory are found automatically.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    suspension: Vec<PathBuf>,
}

#[derive(Args)]
pub(crate) struct ShowArguments {
    /// Roster file, with all signed versions.
    roster: PathBuf,
    /// Consortium id. Without it, nothing checks that the roster is yours.
    #[arg(long, value_name = "ID")]
    consortium: Option<String>,
}

pub(super) fn show_current_roster(arguments: &MembersArguments, exchange: Option<&Path>) -> Result<CommandReport> {
    let chain = load_chain(&arguments.chain)?;
    let folders: Vec<_> =
        [files::parent_or_current_directory(&arguments.chain.roster)].into_iter().chain(exchange).collect();
    let suspended = SuspendedHubs::load_suspensions(&chain, &arguments.suspension, &folders)?;
    let mut lines = describe_current_roster(&chain, &suspended, clock::now());
    if arguments.chain.consortium.is_none() {
        lines.push("  note: internally consistent; pass --consortium to verify that it is yours".to_owned());
    }
    Ok(CommandReport::new(lines, current_roster_to_json(&chain, &suspended, clock::now())))
}

/// Verifies a chain, against the consortium id if one was given.
fn load_chain(arguments: &ShowArguments) -> Result<RosterChain> {
    match &arguments.consortium {
        Some(id) => membership::read_and_verify_chain(&arguments.roster, &membership::parse_or_read_consortium_id(id)?),
        None => membership::load_self_consistent_chain(&arguments.roster),
    }
}

pub(super) fn signer_roles(signed: &SignedRoster) -> Vec<&str> {
    signed.signatures.iter().map(|signature| signature.role.as_str()).filter(|role| *role != ROOT_SIGNER).collect()
}

fn format_signers(roster: &VerifiedRoster) -> String {
    format!("signed by {}", signer_roles(roster.signed()).join(", "))
}

pub(super) fn verify_and_report_chain(arguments: &VerifyArguments) -> Result<CommandReport> {
    let chain = membership::read_and_verify_chain(
        &arguments.roster,
        &membership::parse_or_read_consortium_id(&arguments.consortium)?,
    )?;
    let mut lines = Vec::new();
    for roster in chain.iter() {
        lines.push(format!("ok  version {:>4}  {}  {}", roster.version(), roster.digest(), format_signers(roster)));
    }
    let current = chain.current();
    let word = validity_label(current.validity(clock::now()));
    lines.push(format!("The chain verifies; version {} is {word}.", current.version()));
    Ok(CommandReport::new(lines, current_roster_to_json(&chain, &SuspendedHubs::default(), clock::now())))
}

/// Returns the newest roster, the consortium's signed member list, as JSON for `roster show` and `status`. Times
/// are Unix seconds, and validity and warnings are as of `now`. `suspended` has the temporary suspensions of hubs,
/// which the roster itself does not record.
pub(crate) fn current_roster_to_json(chain: &RosterChain, suspended: &SuspendedHubs, now: UnixSeconds) -> Value {
    let roster: &VerifiedRoster = &chain.current();
    let body = roster.body();

    // Officers sign the roster. Associates are members without a hub, such as auditors.
    let officers: Vec<_> = body.officers.iter().map(|officer| &officer.role).collect();
    let hubs: Vec<_> = roster.hubs().iter().map(|hub| hub_to_json(hub, roster, suspended)).collect();
    let associates: Vec<_> = body.associates.iter().map(associate_to_json).collect();
    let warnings: Vec<_> = roster.warnings(now).iter().map(ToString::to_string).collect();

    json!({
        "consortium": roster.consortium().to_string(),
        "name": body.name,
        "version": roster.version().0,
        "digest": roster.digest().to_string(),
        "issued": body.issued.0,
        "expires": body.expires.0,
        "validity": validity_label(roster.validity(now)),
        "quorum": body.quorum,
        "wire_version": body.versions.min,
        "officers": officers,
        "hubs": hubs,

        // Sharing groups are encrypted, so only their number is shown.
        "groups": body.groups.len(),
        "associates": associates,

        // How hubs renew their certificates, and the agreements with other consortia.
        "renewal": roster.extensions().renewal.as_ref().map(ToString::to_string),
        "partners": extensions::partners_to_json(roster),
        "warnings": warnings,
    })
}

fn hub_to_json(hub: &HubEntry, roster: &VerifiedRoster, suspended: &SuspendedHubs) -> Value {
    json!({
        "id": hub.id.to_string(), "country": hub.country.to_string(), "domain": hub.domain,
        "status": suspended.effective_status(hub).word(), "log": hub.current_log().map(|log| log.id.to_string()),
        "pq": post_quantum_key_storage_label(hub.pq), "roles": hub.roles,
        "history_from": roster.extensions().history_from(&hub.id).map(|from| from.0),
        "suspended_until": suspended.find_suspension(hub).map(|body| body.until.0), "vet_again": hub.vet_again.map(|due| due.0),
    })
}

fn associate_to_json(associate: &Associate) -> Value {
    json!({
        "name": associate.name, "role": associate.role.word(), "jurisdiction": associate.jurisdiction.to_string(),
        "may_read": associate.role.rights(), "vet_again": associate.vet_again.0,
    })
}

/// Describes the newest roster, the consortium's signed member list, as lines for a terminal: a summary, then
/// members and partners, then warnings. `suspended` has the temporary suspensions, which the roster itself does not
/// record.
pub(crate) fn describe_current_roster(chain: &RosterChain, suspended: &SuspendedHubs, now: UnixSeconds) -> Vec<String> {
    let roster = chain.current();
    let body = roster.body();

    // Officers are the people who sign rosters. The quorum is how many of them must.
    let roles: Vec<_> = body.officers.iter().map(|officer| officer.role.as_str()).collect();
    let mut lines = vec![
        format!("Roster version {} of `{}`", body.version, body.name),
        format!("  consortium id  {}", roster.consortium()),
        format!("  digest         {}", roster.digest()),
        format!("  issued         {}", clock::format_time(body.issued)),
        format!("  expires        {} ({})", clock::format_time(body.expires), validity_label(roster.validity(now))),
        format!("  officers       {} (quorum {} of {})", roles.join(", "), body.quorum, roles.len()),
        format!("  wire version   {}", body.versions.min),
        format!("  hubs           {}, sharing groups {}", body.hubs.len(), body.groups.len()),
    ];

    // The members: first the hubs, then the associates, such as auditors, who run none.
    for hub in &body.hubs {
        lines.extend(describe_hub(hub, suspended));
    }
    for Associate { name, role, jurisdiction, .. } in &body.associates {
        let rights = role.rights();
        lines.push(format!("    {jurisdiction} {:<9} {name:<28} without a hub; may read: {rights}", role.word()));
    }

    // Optional settings, and agreements with other consortia.
    lines.extend(extensions::describe_renewal_and_history_grants(&roster));
    lines.extend(extensions::describe_partners_with_warnings(&roster, now));

    if chain.is_disputed() {
        lines.push("  warning: a conflicting roster has the same version; neither is in force".to_owned());
    }
    lines.extend(roster.warnings(now).iter().map(|warning| format!("  warning: {warning}")));
    lines
}

fn describe_hub(hub: &HubEntry, suspended: &SuspendedHubs) -> Vec<String> {
    let endpoints: String = hub.endpoints.iter().map(|endpoint| format!(" {endpoint}")).collect();
    let mut lines = vec![format!(
        "    {} {:<9} {:<28} {}{endpoints} pq: {}",
        hub.country,
        suspended.effective_status(hub).word(),
        hub.domain,
        hub.id,
        post_quantum_key_storage_label(hub.pq)
    )];

    if let Some(suspension) = suspended.find_suspension(hub) {
        let until = clock::format_time(suspension.until);
        lines.push(format!("       suspended by {} until {until}: {}", suspension.role, suspension.reason));
    }
    if hub.status.in_standing()
        && let Some(due) = hub.vet_again
    {
        lines.push(format!("       vetting expires {}", clock::format_date(due)));
    }
    lines
}

fn validity_label(validity: RosterValidity) -> &'static str {
    match validity {
        RosterValidity::Current => "in force",
        RosterValidity::Grace => "expired, in grace period",
        RosterValidity::Expired => "expired",
    }
}

/// The suspensions in force, evaluated by the same rules as at a hub. An officer's suspension is a file outside the chain.
#[derive(Default)]
pub(crate) struct SuspendedHubs {
    by_officer: BTreeMap<HubId, SuspensionBody>,
    by_twins: Vec<HubId>,
}

impl SuspendedHubs {
    /// Reads the named files, which must verify, and every valid suspension in the folders.
    pub(crate) fn load_suspensions(chain: &RosterChain, named: &[PathBuf], folders: &[&Path]) -> Result<Self> {
        let now = clock::now();
        let read = |path: &PathBuf| -> Result<_> {
            let bytes = files::read_expected_kind(path, STATEMENT_BYTES_MAX, &[FileKind::Suspension])?;
            Ok(SignedSuspension::from_bytes(&bytes)?.verify(chain, now, &Verifier)?)
        };

        let mut verified = named.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        for folder in folders {
            match files::list_regular_files(folder, STATEMENT_BYTES_MAX) {
                Ok(paths) => verified.extend(paths.iter().filter_map(|path| read(path).ok())),
                Err(error) => {
                    eprintln!("warning: cannot look for suspensions in {}: {error}", files::quote_path(folder))
                }
            }
        }

        let mut all = Suspensions::new();
        // Like a hub, ignore an officer's second suspension within 30 days.
        verified.into_iter().for_each(|suspension| drop(all.accept(suspension)));
        let counting = all.counting(chain.effective().active_hubs().count(), now);
        let by_officer = counting.into_iter().map(|(hub, body)| (hub, body.clone())).collect();
        Ok(Self { by_officer, by_twins: chain.taken_out_by_twins() })
    }

    /// An officer's suspension of a hub that would otherwise be active.
    fn find_suspension(&self, hub: &HubEntry) -> Option<&SuspensionBody> {
        if hub.status != HubStatus::Active {
            return None;
        }
        self.by_officer.get(&hub.id)
    }

    /// The status that the hub has now.
    fn effective_status(&self, hub: &HubEntry) -> HubStatus {
        let is_out = self.by_officer.contains_key(&hub.id) || self.by_twins.contains(&hub.id);
        if hub.status == HubStatus::Active && is_out { HubStatus::Suspended } else { hub.status }
    }
}

#[derive(Args)]
pub(crate) struct DiffArguments {
    #[command(flatten)]
    chain: ShowArguments,
    /// Show what an unsigned body would change, with its digest.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "to"])]
    body: Option<PathBuf>,
    /// Version to compare with [default: the one before `--to`].
    #[arg(long, value_name = "VERSION")]
    from: Option<u64>,
    /// Version to show the changes of [default: the newest].
    #[arg(long, value_name = "VERSION")]
    to: Option<u64>,
}

pub(super) fn diff(arguments: &DiffArguments) -> Result<CommandReport> {
    let chain = load_chain(&arguments.chain)?;
    if let Some(path) = &arguments.body {
        return diff_unsigned_proposal(&chain, &files::read_proposed_roster_body(path)?);
    }
    let to = arguments.to.map_or_else(|| chain.current().version(), RosterVersion);
    let from = arguments.from.map_or(RosterVersion(to.0.saturating_sub(1)), RosterVersion);
    let find = |version| chain.version(version).ok_or(PkiError::NoVersion(version));
    let newer = find(to)?;
    let changes = list_changes(find(from)?, newer.body(), &newer.signed().body);
    let mut lines = vec![format!("Version {from} to {to}")];
    lines.extend(format_changes(&changes));
    Ok(CommandReport::new(lines, json!({ "from": from.0, "to": to.0, "changes": changes })))
}

/// Shows the changes of an unsigned proposal.
fn diff_unsigned_proposal(chain: &RosterChain, bytes: &[u8]) -> Result<CommandReport> {
    let body = chain.check_unsigned(bytes, clock::now())?;
    let before = chain.effective();
    let digest = roster_digest(bytes);
    let changes = list_proposed_changes(chain, &body, bytes);
    let mut lines = vec![format!("Version {} to {}, which nobody has signed yet", before.version(), body.version)];
    lines.push(format!("  digest {digest}"));
    lines.extend(format_changes(&changes));
    let json = json!({
        "from": before.version().0, "to": body.version.0, "digest": digest.to_string(), "changes": changes,
    });
    Ok(CommandReport::new(lines, json))
}

/// Lists every roster version with its signers and its changes. Both rosters of a conflict are included.
pub(super) fn show_history(arguments: &ShowArguments) -> Result<CommandReport> {
    let chain = load_chain(arguments)?;
    let mut lines = Vec::new();
    let mut versions = Vec::new();

    for roster in chain.iter() {
        let (version_lines, json) = describe_version(&chain, roster);
        lines.extend(version_lines);
        versions.push(json);
    }
    Ok(CommandReport::new(lines, Value::Array(versions)))
}

/// Describes one version of the consortium's member list (roster) for its change history: who signed it, whether
/// anything about that was irregular, and what it changed. Returns the same facts as lines of text and as JSON.
fn describe_version(chain: &RosterChain, roster: &VerifiedRoster) -> (Vec<String>, Value) {
    // The founding version has no predecessor to compare with.
    let previous = chain.before(roster);
    let changes = match previous {
        Some(previous) => list_changes(previous, roster.body(), &roster.signed().body),
        None => Vec::new(),
    };

    // Officers must never sign two rosters with the same version number (twins).
    let has_conflict = chain.iter().filter(|other| other.version() == roster.version()).count() > 1;

    // Set only if the version was made in an emergency, by the root key and the hubs in place of the previous
    // officers.
    let agreed_by = list_consenting_hubs(chain, roster);

    // A heading, then warnings about how the version came about, then its changes.
    let issued = clock::format_time(roster.body().issued);
    let mut lines = vec![format!("Version {}, issued {issued}, {}", roster.version(), format_signers(roster))];
    if has_conflict {
        lines.push("  ! one of two conflicting rosters: officers' keys were misused".to_owned());
    }
    if let Some(hubs) = &agreed_by {
        lines.push(format!("  ! without the old quorum: agreed to by root key, {}", hubs.join(", ")));
    }
    match previous {
        Some(_) => lines.extend(format_changes(&changes)),
        None => lines.push("  founded".to_owned()),
    }

    let json = json!({
        "version": roster.version().0, "digest": roster.digest().to_string(), "issued": roster.body().issued.0,
        "expires": roster.body().expires.0, "signed_by": signer_roles(roster.signed()), "twin": has_conflict,
        "without_quorum": agreed_by, "changes": changes,
    });
    (lines, json)
}

fn format_changes(changes: &[String]) -> Vec<String> {
    match changes {
        [] => vec!["  only the dates changed".to_owned()],
        changes => changes.iter().map(|change| format!("  {change}")).collect(),
    }
}

/// The domains of the hubs that consented in place of a lost quorum.
fn list_consenting_hubs(chain: &RosterChain, roster: &VerifiedRoster) -> Option<Vec<String>> {
    let rescue = roster.signed().rescue.as_ref()?;
    let newest = chain.current();
    let domain = |consent: &Consent| newest.hub_by_log(&consent.log).map(|hub| hub.domain.clone());
    Some(rescue.consents.iter().filter_map(domain).collect())
}

pub(crate) fn inspect_offer(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = OfficerOffer::from_bytes(bytes) else { return Ok(None) };
    let Ok(body) = codec::decode::<OfferBody>(&parsed.body, STATEMENT_BYTES_MAX) else { return Ok(None) };
    let OfferBody { consortium, officer, created } = parsed.check(&body.consortium, clock::now(), &Verifier)?;
    let mut lines = vec![
        format!("Offer of `{}` to become an officer, signed with both keys", officer.role),
        format!("  consortium  {consortium}"),
        format!("  made        {}", clock::format_time(created)),
    ];
    lines.extend(describe_officer_keys(&officer).iter().map(|key| format!("  {key}")));
    Ok(Some(("officer-offer", lines)))
}

pub(crate) fn inspect_endorsement(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<EndorsementFile>(bytes, STATEMENT_BYTES_MAX) else { return Ok(None) };
    // A CA's ceremony step has the same outer structure, but no certificate in this field.
    if parse(&parsed.to_endorsement().root_certificate).is_err() {
        return Ok(None);
    }
    let line = "The root key's agreement to a version without a quorum (checked by `roster assemble`)";
    Ok(Some(("endorsement", vec![line.to_owned()])))
}

/// Describes, for `cresset-pki inspect`, a file that holds one entry (leaf) of a hub's log with the proof that it
/// is in that log. Hubs use such files to make two kinds of formal statement to the consortium's officers. Returns
/// the kind and the lines to print, or `None` for any other file. The proof is not verified here.
pub(crate) fn inspect_consent_or_departure(bytes: &[u8]) -> InspectResult {
    // Unwrap the file, its proof and the logged record. A failure only means that this is another kind of file.
    let Ok(parsed) = codec::decode::<ProvenLeaf>(bytes, PROVEN_LEAF_BYTES_MAX) else { return Ok(None) };
    let Ok(proof) = ProofFile::parse(&parsed.proof) else { return Ok(None) };
    let Ok(share) = PublicShare::decode(&proof.leaf, &parsed.log, &parsed.opening.share) else { return Ok(None) };

    let log_line = format!("  log         {}", parsed.log);
    match share {
        // The officers have lost their quorum, and the hub agrees to a new member list (roster) without it.
        PublicShare::Roster(RosterShare { version, successor: Some(digest), .. }) => {
            let lines = vec![
                "A hub's agreement to a version without a quorum (signatures not checked: that needs the roster)"
                    .into(),
                log_line,
                format!("  agrees to   {digest}"),
                format!("  after       version {version}"),
            ];
            Ok(Some(("consent", lines)))
        }

        // The hub has closed its log to leave, and says whether it destroyed the data that it had received.
        PublicShare::Close(CloseShare { destruction: Some(destruction), .. }) => {
            let lines = vec![
                "A hub's notice of departure (signatures not checked: that needs the roster)".into(),
                log_line,
                format!("  it says     {}", describe_destruction(destruction)),
            ];
            Ok(Some(("departure", lines)))
        }
        _ => Ok(None),
    }
}

/// Describes what a departed hub declares it did with other hubs' data.
pub(super) fn describe_destruction(destruction: DestructionStatus) -> &'static str {
    match destruction {
        DestructionStatus::Complete => "all data from other hubs is destroyed",
        DestructionStatus::SomeKept => "data from other hubs is destroyed, except for some kept on legal grounds",
    }
}
