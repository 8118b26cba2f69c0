//! `roster next`: makes the unsigned body of the next version.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::ids::{ConsortiumId, Country, GroupId, UnixSeconds};
use cresset_protocol::limits::{CLOCK_SKEW_SECONDS_MAX, ENROLMENT_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::manifest::EndReason;
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::membership::approval::Approval;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::extensions::{Approvers, CertificateRenewal};
use cresset_protocol::membership::officer_offer::OfficerOffer;
use cresset_protocol::membership::packet::PartKind;
use cresset_protocol::membership::proven_leaf::{Departure, PROVEN_LEAF_BYTES_MAX, ProvenLeafError};
use cresset_protocol::membership::recovery::RecoveryRequest;
use cresset_protocol::membership::renewal::{RenewalError, RenewalRequest, SuccessionRequest};
use cresset_protocol::membership::roster::{
    Endpoint, HubEntry, HubStatus, Officer, RosterBody, VersionRange, WIRE_VERSION,
};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde_json::json;

use super::extensions::{ExtensionChanges, PartnerChanges, encode_next_roster, find_new_hubs};
use super::groups::{self, GroupChanges};
use super::show::describe_destruction;
use super::{changes, recovery};
use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::membership::{self, ChainArguments, find_member_id};
use crate::report::CommandReport;
use crate::request::{Applicant, split_name_value_option};
use crate::{clock, files, policy, root};

/// Drafts the next roster version with unchanged content, valid from now for `days`.
pub(crate) fn draft_next_version(chain: &RosterChain, days: u64) -> RosterBody {
    let issued = clock::now();
    RosterBody { issued, expires: clock::add_days(issued, days), ..chain.draft() }
}

/// Encrypts the sharing groups, unchanged, for the members of a new body.
pub(crate) fn encrypt_groups(chain: &RosterChain, body: &mut RosterBody, officer: &Keyholder) -> Result<()> {
    groups::rebuild_groups(chain, body, &GroupChanges::default(), Some(officer)).map(drop)
}

/// Runs `cresset-pki roster next`: drafts the next version of the consortium's member list (roster), and writes it
/// to a file for the officers to sign. Returns a report of what it changes. Nothing takes effect until enough of
/// them have signed.
pub(super) fn propose_next_roster(arguments: &NextArguments) -> Result<CommandReport> {
    // Start from a copy of the version in force with new dates, and apply the command-line options to it.
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let previous = chain.effective();
    let mut body = draft_next_version(&chain, arguments.days);
    let now = body.issued;
    let approvers = admit_applicants(&previous, &mut body, arguments)?;
    let notes = apply_options_to_roster_draft(&chain, &mut body, arguments)?;

    // Sharing groups come last, because they are encrypted to the final hubs and officers. Reading the old groups
    // takes an officer's key, so open the key store only if there are groups to keep.
    let needs_officer = !previous.body().groups.is_empty() && !arguments.groups.dissolve_unread;
    let officer = match &arguments.officer {
        Some(config) if needs_officer => Some(Keyholder::open(config)?),
        _ => None,
    };
    let history_groups = groups::rebuild_groups(&chain, &mut body, &arguments.groups, officer.as_ref())?;
    body.drop_spent_keys(previous.body());

    // Encode the draft, and list its changes as the signers will see them.
    let bytes = encode_roster_from_options(&chain, &body, arguments, history_groups, approvers)?;
    let mut changes = changes::list_proposed_changes(&chain, &body, &bytes);
    changes.extend(notes);

    // A version without changes is useful only to extend the validity, or to resolve a conflict.
    if changes.is_empty() && !arguments.renew && !chain.is_disputed() {
        return Err(PkiError::NoChange);
    }

    // Check that the draft is a valid successor before anybody is asked to sign it.
    chain.check_unsigned(&bytes, now)?;
    recovery::print_last_signatures(&chain, &body);
    files::write(&arguments.out, &bytes)?;
    Ok(report_proposal(&chain, &body, &bytes, &changes, &arguments.out))
}

/// Applies an officer's command-line options to `body`, the draft of the next member list (roster). Returns notes
/// for the officer on facts that the roster itself does not record, such as why a hub needs a new log.
fn apply_options_to_roster_draft(
    chain: &RosterChain,
    body: &mut RosterBody,
    arguments: &NextArguments,
) -> Result<Vec<String>> {
    let previous = chain.effective();

    // First the requests of members: to start a new log, to leave, or to change keys.
    // They are verified against the existing rosters, since the draft has no authority yet.
    let mut notes = add_log_generations(&previous, body, arguments)?;
    for path in &arguments.left {
        notes.push(apply_departure(path, &previous, body)?);
    }
    apply_key_renewals(chain, body, arguments)?;
    apply_recoveries(chain, body, arguments)?;

    // What the officers decide about members.
    set_status(body, &arguments.suspend, HubStatus::Suspended)?;
    set_status(body, &arguments.reinstate, HubStatus::Active)?;
    set_status(body, &arguments.remove, HubStatus::Removed)?;
    remove_associates(body, &arguments.remove_associate)?;
    apply_hub_settings(body, arguments)?;

    // Settings of the whole consortium: exceptions, common sharing rules, protocol version, and the officers.
    body.exceptions.extend(arguments.exception.iter().cloned());
    if let Some(text) = &arguments.policy {
        body.policy = policy::resolve_policy_option(text)?;
    }
    if let Some(version) = arguments.wire_version {
        body.versions = VersionRange { min: version, max: version };
    }
    apply_officer_changes(body, &previous.consortium(), &arguments.officers)?;

    Ok(notes)
}

/// Builds the output, as text and as JSON, after a proposed member list (roster) was written to `out`: its digest,
/// its `changes`, and how many officers must now sign it. `bytes` is the encoding of `body`.
fn report_proposal(
    chain: &RosterChain,
    body: &RosterBody,
    bytes: &[u8],
    changes: &[String],
    out: &Path,
) -> CommandReport {
    let digest = roster_digest(bytes);
    let mut lines = vec![format!("Version {} of `{}`, not signed yet", body.version, body.name)];
    lines.push(format!("  digest {digest}"));

    // If two different rosters of one version were signed, the proposal builds on the version before both. Spell
    // out the consequences, which the author might not expect.
    if chain.is_disputed() {
        lines.push("  resolves the conflicting rosters: their changes are undone".to_owned());
        lines.push(
            "  hubs that either roster excluded are suspended: pass `--remove` or `--reinstate` for each; hubs that they added must be admitted again"
                .to_owned(),
        );
    }
    lines.extend(changes.iter().map(|change| format!("  {change}")));

    // The officers of the previous version sign, even if this one replaces them.
    let previous = chain.effective();
    let RosterBody { quorum, officers, .. } = previous.body();
    lines.push(format!("  written to {}; {quorum} of {} officers sign it", out.display(), officers.len()));

    let json = json!({
        "version": body.version.0, "digest": digest.to_string(), "changes": changes, "file": out,
    });
    CommandReport::new(lines, json)
}

/// Encodes the next version as the options of `roster next` ask.
fn encode_roster_from_options(
    chain: &RosterChain,
    body: &RosterBody,
    arguments: &NextArguments,
    history_groups: BTreeSet<GroupId>,
    approvers: Approvers,
) -> Result<Vec<u8>> {
    let history_from = parse_history_date(&arguments.groups.history_from, body.issued)?;
    if history_from.is_some() && find_new_hubs(&chain.effective(), body).is_empty() {
        return Err(PkiError::Needs("--request for a new hub, to which `--history-from DATE` applies,"));
    }
    let root = arguments.new_root.as_deref().map(root::read_handover).transpose()?;
    let changes = ExtensionChanges {
        renewal: arguments.desk.clone(),
        history_from,
        history_groups,
        root,
        partners: arguments.partners.clone(),
        approvers,
    };
    encode_next_roster(chain, body, &changes)
}

/// Parses the value of `--history-from` that names no sharing group.
fn parse_history_date(values: &[String], now: UnixSeconds) -> Result<Option<UnixSeconds>> {
    let mut dates = values.iter().filter(|text| !text.contains('='));
    let Some(text) = dates.next() else { return Ok(None) };
    if let Some(second) = dates.next() {
        return Err(PkiError::bad_value("second date for the history of new hubs", second));
    }
    let date = clock::parse_date(text).ok().filter(|date| *date <= now);
    date.map(Some).ok_or_else(|| PkiError::bad_value("start of history (a past YYYY-MM-DD, or NAME=DATE)", text))
}

/// Adds each applicant of `--request` to the roster, if `--approval` holds a quorum of approvals for it.
fn admit_applicants(prev: &VerifiedRoster, body: &mut RosterBody, arguments: &NextArguments) -> Result<Approvers> {
    let (from_files, from_packets) = read_decisions(&arguments.approval)?;
    let now = clock::now();

    let mut approvers = Approvers::new();
    let mut used_files = 0;
    for path in &arguments.request {
        let applicant = Applicant::load(path, &prev.consortium())?;
        let mut approvals = verify_and_select_decisions(&from_files, &applicant, prev, now)?;
        used_files += approvals.len();
        approvals.extend(verify_and_select_decisions(&from_packets, &applicant, prev, now)?);

        let roles = approvals.iter().map(|approval| Ok(approval.verify(prev, now, &Verifier)?.role));
        approvers.push((applicant.name().to_owned(), roles.collect::<Result<_>>()?));
        applicant.admit_if_quorum_approved(&approvals, prev, body, now)?;
    }

    // A packet may hold decisions about other requests, but an unused file means that a request was forgotten.
    if used_files < from_files.len() {
        return Err(PkiError::Needs("the request that each approval refers to"));
    }
    body.hubs.sort_by_key(|hub| hub.id);
    Ok(approvers)
}

/// Returns the unverified decisions of single files, and those that only packets have.
fn read_decisions(paths: &[PathBuf]) -> Result<(Vec<Approval>, Vec<Approval>)> {
    let mut from_files = Vec::new();
    let mut packet_parts = BTreeSet::new();
    for path in paths {
        match files::read_packet(path)? {
            Some(packet) => packet_parts.extend(packet.of_kind(PartKind::DECISION).map(<[u8]>::to_vec)),
            None => {
                let bytes = files::read_expected_kind(path, STATEMENT_BYTES_MAX, &[FileKind::Approval])?;
                from_files.push(Approval::from_bytes(&bytes)?);
            }
        }
    }

    // A packet also holds the decisions of other officers, which may have been given as files too.
    let mut from_packets =
        packet_parts.iter().map(|bytes| Approval::from_bytes(bytes)).collect::<Result<Vec<_>, _>>()?;
    from_packets.retain(|decision| !from_files.contains(decision));
    Ok((from_files, from_packets))
}

/// Verifies all decisions, and returns those about this applicant.
fn verify_and_select_decisions(
    decisions: &[Approval],
    applicant: &Applicant,
    roster: &VerifiedRoster,
    now: UnixSeconds,
) -> Result<Vec<Approval>> {
    let mut selected = Vec::new();
    for decision in decisions {
        if decision.verify(roster, now, &Verifier)?.request == *applicant.digest() {
            selected.push(decision.clone());
        }
    }
    Ok(selected)
}

/// Adds the requested log generations; signing the roster is their only approval. Returns notes on where the previous logs end,
/// which the roster does not record.
fn add_log_generations(prev: &VerifiedRoster, body: &mut RosterBody, arguments: &NextArguments) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for path in &arguments.generation {
        let bytes = files::read_expected_kind(path, STATEMENT_BYTES_MAX, &[FileKind::GenerationRequest])?;
        let request = SuccessionRequest::from_bytes(&bytes)?;
        let checked = request.check(prev, body.issued, &Verifier)?;
        let hub = checked.manifest().hub;

        // A hub stops signing before it creates the next manifest.
        let end = compute_key_period_end(body.issued, checked.manifest().created)?;
        body.hubs.iter_mut().filter(|entry| entry.id == hub).for_each(|entry| checked.apply(entry, end));

        let old_log = checked.before();
        let reason = describe_end_reason(old_log.reason);
        notes.push(format!("! log {} ends at size {}: {reason}", old_log.origin, old_log.size));
    }
    Ok(notes)
}

/// Says why a log ended.
const fn describe_end_reason(reason: EndReason) -> &'static str {
    match reason {
        EndReason::Planned => "as planned",
        EndReason::Lost => "log entries were lost",
        EndReason::Forked => "it forked",
        EndReason::KeyCompromise => "a key was compromised",
    }
}

/// Records a hub's departure, and returns what it declares about the data that it held.
pub(crate) fn apply_departure(path: &Path, prev: &VerifiedRoster, body: &mut RosterBody) -> Result<String> {
    let departure: Departure = files::read_cbor(path, PROVEN_LEAF_BYTES_MAX)?;
    let checked = departure.departs(prev, &Verifier)?;
    let end = compute_key_period_end(body.issued, parse_checkpoint_time(&departure)?)?;

    let hub = body.hubs.iter_mut().find(|hub| hub.id == checked.hub);
    let hub = hub.ok_or_else(|| PkiError::NotListed(checked.hub.to_string()))?;
    checked.apply(hub, end);
    Ok(format!("! {} has left and says: {}", hub.domain, describe_destruction(checked.destruction)))
}

/// Whether the file has the form of a departure. A pipe is left unread.
pub(crate) fn is_departure(path: &Path) -> bool {
    path.is_file() && files::read_cbor::<Departure>(path, PROVEN_LEAF_BYTES_MAX).is_ok()
}

fn parse_checkpoint_time(departure: &Departure) -> Result<UnixSeconds, ProvenLeafError> {
    let (_, time) = SignedCheckpoint::claims(&ProofFile::parse(&departure.proof)?.note)?;
    Ok(time)
}

/// The exclusive end of a log's last key period. The hub's clock may be ahead of this one, and a checkpoint outside the period would
/// make the log invalid for good.
fn compute_key_period_end(issued: UnixSeconds, last_signed: UnixSeconds) -> Result<UnixSeconds> {
    if last_signed.0.saturating_sub(issued.0) > CLOCK_SKEW_SECONDS_MAX {
        return Err(PkiError::LogEndsInFuture {
            ended: clock::format_time(last_signed),
            now: clock::format_time(issued),
        });
    }
    Ok(issued.max(UnixSeconds(last_signed.0.saturating_add(1))))
}

/// Applies hubs' key renewals. Signing the roster is their only approval.
fn apply_key_renewals(chain: &RosterChain, body: &mut RosterBody, arguments: &NextArguments) -> Result<()> {
    let prev = chain.effective();
    let changeover = compute_changeover_time(body.issued, arguments.changeover)?;

    for path in &arguments.renewal {
        let bytes = files::read_expected_kind(path, ENROLMENT_BYTES_MAX, &[FileKind::RenewalRequest])?;
        let request = RenewalRequest::from_bytes(&bytes)?;
        let checked = request.check(&prev, body.issued, &Verifier)?;
        if checked.ends_newer_key(chain) {
            return Err(RenewalError::Overtaken.into());
        }
        let hub = checked.body().hub;
        body.hubs.iter_mut().filter(|entry| entry.id == hub).for_each(|entry| checked.apply(entry, changeover));
    }
    Ok(())
}

/// Applies the requests of hubs that have lost their token. Each signer is shown the takeover and its digest.
fn apply_recoveries(chain: &RosterChain, body: &mut RosterBody, arguments: &NextArguments) -> Result<()> {
    for path in &arguments.recovery {
        let bytes = files::read_expected_kind(path, ENROLMENT_BYTES_MAX, &[FileKind::RecoveryRequest])?;
        let checked = recovery::check_request(&RecoveryRequest::from_bytes(&bytes)?, chain)?;
        recovery::apply_to_draft(&checked, &chain.effective(), body)?;
    }
    Ok(())
}

/// Returns when new log keys take over. The `delay` must be at least a second.
fn compute_changeover_time(issued: UnixSeconds, delay: jiff::SignedDuration) -> Result<UnixSeconds> {
    match u64::try_from(delay.as_secs()) {
        Ok(seconds) if seconds > 0 => Ok(UnixSeconds(issued.0.saturating_add(seconds))),
        _ => Err(PkiError::bad_value("changeover delay (must be positive)", delay)),
    }
}

fn set_status(body: &mut RosterBody, hubs: &[String], status: HubStatus) -> Result<()> {
    for text in hubs {
        let id = find_member_id(body, text)?;
        body.hubs.iter_mut().filter(|hub| hub.id == id).for_each(|hub| hub.status = status);
    }
    Ok(())
}

fn remove_associates(body: &mut RosterBody, names: &[String]) -> Result<()> {
    for name in names {
        let before = body.associates.len();
        body.associates.retain(|associate| associate.name != *name);
        if body.associates.len() == before {
            return Err(PkiError::UnknownAssociate(name.clone()));
        }
    }
    Ok(())
}

/// Applies the options `--roles`, `--vetted`, `--endpoints` and `--jurisdiction` to `body`, the draft of the next
/// member list. Each has the form `HUB=VALUE`, may be repeated, and replaces that hub's old value. The hub need not
/// request these changes: the officers' signatures on the list are their only approval.
fn apply_hub_settings(body: &mut RosterBody, arguments: &NextArguments) -> Result<()> {
    for text in &arguments.roles {
        let (hub, names) = parse_hub_option(body, text, "role list (HUB=ROLE,ROLE)")?;
        hub.roles = names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
    }

    // The date is when the hub's next vetting is due.
    for text in &arguments.vetted {
        let expected = "vetting (HUB=YYYY-MM-DD)";
        let (hub, date) = parse_hub_option(body, text, expected)?;
        hub.vet_again = Some(clock::parse_date(date).map_err(|_| PkiError::bad_value(expected, text))?);
    }

    // The addresses at which other hubs reach it. An empty list removes them all.
    for text in &arguments.endpoints {
        let expected = "list of endpoints (HUB=HOST:PORT[@NETWORK],...)";
        let (hub, list) = parse_hub_option(body, text, expected)?;
        let endpoints = list.split(',').filter(|endpoint| !endpoint.is_empty()).map(str::parse::<Endpoint>);
        hub.endpoints = endpoints.collect::<Result<_, _>>().map_err(|_| PkiError::bad_value(expected, text))?;
    }

    // The country whose law applies to the hub.
    for text in &arguments.jurisdiction {
        let expected = "jurisdiction (HUB=COUNTRY)";
        let (hub, country) = parse_hub_option(body, text, expected)?;
        hub.jurisdiction =
            Country::parse(&country.to_ascii_uppercase()).map_err(|_| PkiError::bad_value(expected, text))?;
    }

    Ok(())
}

/// Splits `HUB=VALUE` into the hub's entry and the value. `what` describes the expected form in the error.
fn parse_hub_option<'b, 't>(
    body: &'b mut RosterBody,
    text: &'t str,
    what: &'static str,
) -> Result<(&'b mut HubEntry, &'t str)> {
    let (hub, value) = split_name_value_option(text, what)?;
    let id = find_member_id(body, hub)?;
    let entry = body.hubs.iter_mut().find(|entry| entry.id == id).ok_or_else(|| PkiError::bad_value(what, text))?;
    Ok((entry, value))
}

/// Removes, replaces and adds officers. Like any change, this needs the previous version's quorum.
fn apply_officer_changes(body: &mut RosterBody, consortium: &ConsortiumId, changes: &OfficerChanges) -> Result<()> {
    for role in &changes.remove_officer {
        let index = body.officers.iter().position(|officer| officer.role == *role);
        body.officers.remove(index.ok_or_else(|| PkiError::NoSeat(role.clone()))?);
    }

    for path in &changes.replace_officer {
        let offered = read_and_verify_offer(path, consortium)?;
        let Some(officer) = body.officers.iter_mut().find(|officer| officer.role == offered.role) else {
            return Err(PkiError::NoSeat(offered.role));
        };
        *officer = offered;
    }

    for path in &changes.add_officer {
        let offered = read_and_verify_offer(path, consortium)?;
        if body.officer(&offered.role).is_some() {
            return Err(PkiError::Seated(offered.role));
        }
        body.officers.push(offered);
    }

    body.officers.sort_by(|a, b| a.role.cmp(&b.role));
    body.quorum = changes.quorum.unwrap_or(body.quorum);
    Ok(())
}

fn read_and_verify_offer(path: &Path, consortium: &ConsortiumId) -> Result<Officer> {
    let offer = OfficerOffer::from_bytes(&files::read(path, STATEMENT_BYTES_MAX)?)?;
    Ok(offer.check(consortium, clock::now(), &Verifier)?.officer)
}

/// How long a new version is valid, unless the officers say otherwise.
pub(crate) const LIFE_DAYS: u64 = 365;

#[derive(Args)]
pub(crate) struct NextArguments {
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Admit the hub or associate of this request; needs its approvals.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(crate) request: Vec<PathBuf>,
    /// An officer's approval or packet.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    approval: Vec<PathBuf>,
    /// Accept a hub's request to start a new log that continues its old one.
    #[arg(long, value_name = "FILE")]
    generation: Vec<PathBuf>,
    /// Accept a hub's request for new keys (from `cresset hub renew`).
    #[arg(long, value_name = "FILE")]
    pub(crate) renewal: Vec<PathBuf>,
    /// Replace the keys of a hub that has lost its token, at once (from `cresset hub recover --new-token`).
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery: Vec<PathBuf>,
    /// Time until new log keys take over (`72h`, `90m`). Every hub must have this version by then.
    #[arg(long, value_name = "DURATION", default_value = "168h")]
    changeover: jiff::SignedDuration,
    /// Remove a hub permanently.
    #[arg(long, value_name = "HUB")]
    remove: Vec<String>,
    /// Remove an associate (a member without a hub).
    #[arg(long, value_name = "NAME")]
    remove_associate: Vec<String>,
    /// Record that a hub has left (the file from `cresset hub leave`).
    #[arg(long, value_name = "FILE")]
    left: Vec<PathBuf>,
    /// Suspend a hub until it is reinstated.
    #[arg(long, value_name = "HUB")]
    suspend: Vec<String>,
    /// End a suspension.
    #[arg(long, value_name = "HUB")]
    reinstate: Vec<String>,
    /// Set a hub's roles: HUB=ROLE,ROLE
    #[arg(long, value_name = "HUB=ROLES")]
    pub(crate) roles: Vec<String>,
    /// Replace all endpoints of a hub: `HUB=HOST:PORT[@NETWORK],...`
    #[arg(long, value_name = "HUB=ENDPOINTS")]
    pub(crate) endpoints: Vec<String>,
    /// Change the jurisdiction that applies to a hub's relaying: HUB=COUNTRY
    #[arg(long, value_name = "HUB=COUNTRY")]
    pub(crate) jurisdiction: Vec<String>,
    /// Note that a hub was vetted, and when it is to be vetted again: HUB=YYYY-MM-DD
    #[arg(long, value_name = "HUB=DATE")]
    vetted: Vec<String>,
    /// Policy bundle to put in force at every hub: its file, or `none`.
    #[arg(long, value_name = "BUNDLE")]
    pub(crate) policy: Option<String>,
    /// Allow a country more than one active hub: "CC: reason".
    #[arg(long, value_name = "TEXT")]
    exception: Vec<String>,
    /// Raise the wire version that every hub must support. Other hubs are cut off; check `cresset status` first.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(i64::from(WIRE_VERSION)..=i64::from(WIRE_VERSION)))]
    pub(crate) wire_version: Option<u16>,
    /// Where hubs renew their certificates: `HOST:PORT[@NETWORK]` of `cresset-pki desk`, or `manual`.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) desk: Option<CertificateRenewal>,
    /// Replace the root key: the file from `cresset-pki root hand-over`.
    #[arg(long, value_name = "FILE")]
    pub(crate) new_root: Option<PathBuf>,
    /// Extend the validity of the roster, with no other change.
    #[arg(long)]
    renew: bool,
    /// Days for which the version is valid.
    #[arg(long, default_value_t = LIFE_DAYS)]
    pub(crate) days: u64,
    /// Configuration of an officer's key store; needed if sharing groups exist.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) officer: Option<PathBuf>,
    /// Where to write the unsigned body.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
    #[command(flatten)]
    pub(crate) groups: GroupChanges,
    #[command(flatten)]
    pub(crate) officers: OfficerChanges,
    #[command(flatten)]
    pub(crate) partners: PartnerChanges,
}

#[derive(Args)]
#[command(next_help_heading = "Officers")]
pub(crate) struct OfficerChanges {
    /// Add an officer: the file from `cresset-pki officer offer`.
    #[arg(long, value_name = "FILE")]
    add_officer: Vec<PathBuf>,
    /// Replace an officer's keys with those in this file from `cresset-pki officer offer`.
    #[arg(long, value_name = "FILE")]
    replace_officer: Vec<PathBuf>,
    /// Remove an officer.
    #[arg(long, value_name = "ROLE")]
    remove_officer: Vec<String>,
    /// Number of officers who must sign later versions [default: unchanged].
    #[arg(long)]
    pub(crate) quorum: Option<u32>,
}
