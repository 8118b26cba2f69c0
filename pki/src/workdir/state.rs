//! Everything verified that a key holder knows about the consortium, and how new input is verified against it.
//!
//! The state is saved as the holder's packet. Nothing is stored until all of the input has been checked.

use std::sync::Arc;

use cresset_cli::deadlines::DeadlineKind;
use cresset_crypto::{Verifier, encryption_key_id};
use cresset_protocol::ids::{ConsortiumId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_protocol::membership::digest::{p384_spki_digest, roster_digest};
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::welcome::WelcomeBundle;
use cresset_protocol::membership::{RosterChain, RosterFile, VerifiedRoster};
use cresset_protocol::signing::P384PublicKey;
use x509_cert::Certificate;
use x509_cert::der::Encode;

use super::Workdir;
use super::certificates::{HUB_RENEWAL_DAYS, KnownCertificates, RootReplacement, encode_pem, expires_within_days};
use super::inbox::{Inbox, Origin, Source};
use super::pending::PendingParts;
use super::token_checks::TokenChecks;
use crate::authority::HUB_DAYS;
use crate::ceremony::{FoundingParts, ISSUING, ISSUING_FILE, ROOT_FILE};
use crate::certificate::{not_after, public_key, verify_issuer_and_validity};
use crate::error::{PacketError, PkiError, Result};
use crate::{clock, files, issuing, membership};

/// How many days before expiry `continue` proposes to renew the roster.
const ROSTER_RENEWAL_DAYS: u64 = DeadlineKind::Roster.advance_warning_days();

pub(super) struct ConsortiumState {
    pub(super) chain: RosterChain,
    pub(super) pending: PendingParts,
    pub(super) certificates: KnownCertificates,
    pub(super) new_root: RootReplacement,
    pub(super) token_checks: TokenChecks,
}

impl ConsortiumState {
    fn build_from_inbox(workdir: &Workdir, inbox: &Inbox, chain: RosterChain) -> Result<Self> {
        let mut pending = PendingParts::collect_verified_open_parts(inbox, &chain)?;
        let certificates = KnownCertificates::collect_verified(workdir, inbox, &chain)?;
        let new_root =
            RootReplacement::collect_valid_offers_and_handovers(inbox, &chain, &certificates, &mut pending.warnings);
        let token_checks = TokenChecks::collect_verified(inbox, &chain.effective(), &certificates);
        Ok(Self { chain, pending, certificates, new_root, token_checks })
    }

    pub(super) fn roster(&self) -> Arc<VerifiedRoster> {
        self.chain.effective()
    }

    /// Whether the roster should be renewed. A version that was made short-lived on purpose is not due from its first day.
    pub(super) fn is_roster_renewal_due(&self) -> bool {
        let roster = self.roster();
        let lifetime_days = roster.body().expires.0.saturating_sub(roster.body().issued.0) / SECONDS_PER_DAY;
        expires_within_days(roster.body().expires, ROSTER_RENEWAL_DAYS.min(lifetime_days / 2))
    }

    /// The key for which the hub has requested a certificate, unless a known certificate answers that request.
    pub(super) fn find_key_awaiting_certificate(&self, hub: &HubEntry) -> Option<P384PublicKey> {
        let (key, not_before) = self.pending.find_certificate_request(hub)?;
        if let Some(certificate) = self.certificates.hubs.get(&p384_spki_digest(key)) {
            let issued = not_after(certificate).0.saturating_sub(HUB_DAYS * SECONDS_PER_DAY);
            if issued.saturating_add(CLOCK_SKEW_SECONDS_MAX) >= not_before.0 {
                return None;
            }
        }
        Some(key.clone())
    }

    /// The key that the issuing CA should certify now: on request, or because the certificate is expiring.
    pub(super) fn find_key_to_certify(&self, hub: &HubEntry) -> Option<P384PublicKey> {
        let expiring =
            self.find_hub_certificate(hub).filter(|one| expires_within_days(not_after(one), HUB_RENEWAL_DAYS));
        self.find_key_awaiting_certificate(hub).or_else(|| public_key(expiring?).ok())
    }

    /// Writes the holder's packet, and the files in the exchange folder that other commands read.
    pub(super) fn save(&self, workdir: &Workdir) -> Result<()> {
        // The issuing service may have stored a newer roster since this command started.
        let stored = workdir.load_stored_chain(&self.roster().consortium())?;
        let newest = super::choose_longer_consistent_chain(stored, self.chain.clone())?;
        super::save_chain(&newest)?;
        files::write_if_changed(&workdir.shared_roster_path(), &newest.to_file().to_bytes())?;
        for (name, certificate) in [(ROOT_FILE, &self.certificates.root), (ISSUING_FILE, &self.certificates.issuing)] {
            if let Some(certificate) = certificate {
                files::write_if_changed(&workdir.exchange.join(name), &encode_pem(certificate)?)?;
            }
        }
        files::write_if_changed(&workdir.packet_path(), &self.build_packet(workdir)?.to_bytes())
    }

    fn build_packet(&self, workdir: &Workdir) -> Result<Packet> {
        let mut packet = match self.chain.current().version().0 {
            0 => FoundingParts::read(&workdir.exchange)?.to_packet(),
            _ => Packet::default(),
        };
        packet.insert(PartKind::ROSTERS, self.chain.to_file().to_bytes());
        for certificate in self.certificates.all() {
            packet.insert(PartKind::CERTIFICATE, encode_pem(certificate)?);
        }
        if let Some(request) = &self.certificates.issuing_request {
            packet.insert(PartKind::ISSUING_REQUEST, request.clone());
        }
        self.pending.add_to_packet(&mut packet);
        self.new_root.add_to_packet(&mut packet);
        self.token_checks.add_to_packet(&mut packet);
        if workdir.role == ISSUING {
            self.add_encrypted_hub_certificates(&mut packet, &load_saved_packet(workdir))?;
        }
        Ok(packet)
    }

    /// Adds each hub's certificate to `packet`, the file that this user passes on to others. It goes in as a
    /// welcome: the certificate chain, encrypted to that hub. Every active hub with a valid certificate gets one,
    /// so that the newest packet also serves a hub that missed an earlier one. `saved` is the packet that was
    /// written last time.
    fn add_encrypted_hub_certificates(&self, packet: &mut Packet, saved: &Packet) -> Result<()> {
        // A chain needs the certificates of both CAs.
        let (Some(root), Some(issuing)) = (&self.certificates.root, &self.certificates.issuing) else { return Ok(()) };
        let roster = self.roster();
        let now = clock::now();
        let reusable = list_reusable_welcomes(packet, saved);

        for hub in roster.active_hubs() {
            // Skip a hub whose certificate is unknown, expired, or not from the present issuing CA.
            let Some(leaf) = self.find_hub_certificate(hub) else { continue };
            if verify_issuer_and_validity(leaf, issuing, now).is_err() {
                continue;
            }

            // Encrypt to the hub's current key, or to its first if none is active yet.
            let Some(key) = hub.encryption_key_at(now.max(roster.body().issued)).or(hub.encryption_keys.first()) else {
                continue;
            };

            // Reuse a saved welcome for this key. Encryption is randomised, so otherwise every run would change the packet.
            let key_id = encryption_key_id(&key.key);
            let welcome = match reusable.iter().find(|welcome| welcome.hub == hub.id && welcome.key == key_id) {
                Some(welcome) => welcome.clone(),
                None => {
                    // The packet carries all rosters, so the welcome needs only the first.
                    let founding = RosterFile { rosters: vec![self.chain.founding().signed().clone()] };
                    let certificates = [leaf.to_der()?, issuing.to_der()?, root.to_der()?];
                    issuing::encrypt_welcome_bundle(roster.consortium(), hub.id, &key.key, certificates, founding)?
                }
            };
            packet.insert(PartKind::WELCOME, welcome.to_bytes());
        }
        Ok(())
    }

    /// The certificate that the hub should use. During a change of keys, its request says which of the two that is.
    fn find_hub_certificate(&self, hub: &HubEntry) -> Option<&Certificate> {
        let requested = self.pending.find_certificate_request(hub);
        let answer = requested.and_then(|(key, _)| self.certificates.hubs.get(&p384_spki_digest(key)));
        answer.or_else(|| self.certificates.newest_for_hub(hub))
    }
}

/// Returns the saved welcomes if no certificate has changed. Encryption is randomised, so only reusing them lets a
/// repeated command leave the packet unchanged.
fn list_reusable_welcomes(packet: &Packet, saved: &Packet) -> Vec<WelcomeBundle> {
    if !packet.of_kind(PartKind::CERTIFICATE).eq(saved.of_kind(PartKind::CERTIFICATE)) {
        return Vec::new();
    }
    saved.of_kind(PartKind::WELCOME).filter_map(|bytes| WelcomeBundle::from_bytes(bytes).ok()).collect()
}

/// The packet that the holder wrote last; empty if it is missing or damaged.
pub(super) fn load_saved_packet(workdir: &Workdir) -> Packet {
    files::read_packet(&workdir.packet_path()).ok().flatten().unwrap_or_default()
}

const FOUNDING_KINDS: [PartKind; 2] = [PartKind::PLAN, PartKind::FOUNDING_STEP];

#[derive(Default)]
pub(super) struct MergedInput {
    consortium: Option<ConsortiumId>,
    pub(super) founding: FoundingParts,
    /// `None` until the holder has both the consortium id and a signed roster.
    pub(super) state: Option<ConsortiumState>,
    pub(super) warnings: Vec<String>,
    /// Whether the issuing service has just answered.
    pub(super) is_fetched: bool,
    /// When the roster was last known to be the newest.
    pub(super) as_of: Option<UnixSeconds>,
}

impl MergedInput {
    /// What the working directory and its exchange folder hold.
    pub(super) fn load(workdir: &Workdir) -> Result<Self> {
        Self::verify_and_merge_inbox(workdir, Inbox::read(workdir, &[])?, None)
    }

    /// Turns the untrusted files that a user has received (the inbox) into verified knowledge about the consortium,
    /// without storing anything. The trust anchor is the consortium id, which the user confirmed earlier or gives
    /// now as `id_argument`.
    ///
    /// A bad file is an error if the user named it, and otherwise only a warning.
    pub(super) fn verify_and_merge_inbox(
        workdir: &Workdir,
        mut inbox: Inbox,
        id_argument: Option<&str>,
    ) -> Result<Self> {
        let consortium = resolve_trusted_id(workdir, id_argument)?;
        let mut warnings = std::mem::take(&mut inbox.warnings);

        // First verify the versions of the member list (roster), since the other documents are checked against
        // them.
        let chain = match &consortium {
            Some(id) => merge_roster_chains(workdir, id, &mut inbox, &mut warnings)?,
            None => None,
        };

        // The messages of the founding ceremony matter only until the first roster, version 0, has a successor.
        let is_founding = chain.as_ref().is_none_or(|chain| chain.current().version().0 == 0);
        let founding = if is_founding {
            merge_founding_parts(workdir, &inbox, consortium.as_ref(), &mut warnings)?
        } else {
            FoundingParts::default()
        };

        // Fail if a named file cannot be verified yet, and warn if it brings nothing new.
        warnings.extend(check_command_line_files(workdir, &inbox, consortium.as_ref(), chain.as_ref())?);

        // Without a roster there is no more to verify. With one, collect the pending requests and the certificates.
        let Some(chain) = chain else { return Ok(Self { consortium, founding, warnings, ..Self::default() }) };
        let state = ConsortiumState::build_from_inbox(workdir, &inbox, chain)?;
        warnings.extend_from_slice(&state.pending.warnings);
        Ok(Self { consortium, founding, state: Some(state), warnings, ..Self::default() })
    }

    /// Saves the consortium id, the founding steps and the roster chain.
    pub(super) fn store(&self, workdir: &Workdir) -> Result<()> {
        if let Some(id) = &self.consortium {
            super::save_consortium_id_if_absent(id)?;
        }
        self.founding.store(&workdir.exchange)?;
        if let Some(state) = &self.state {
            super::save_chain(&state.chain)?;
        }
        Ok(())
    }
}

/// Fails if a file that the user named cannot be verified yet, and returns warnings for those that bring nothing new.
fn check_command_line_files(
    workdir: &Workdir,
    inbox: &Inbox,
    consortium: Option<&ConsortiumId>,
    chain: Option<&RosterChain>,
) -> Result<Vec<String>> {
    let saved = load_saved_packet(workdir);
    let mut warnings = Vec::new();
    for source in inbox.sources.iter().filter(|source| source.origin == Origin::Argument) {
        let needs_roster = source.packet.parts().any(|part| !FOUNDING_KINDS.contains(&part.kind));
        if needs_roster && chain.is_none() {
            let missing = if consortium.is_some() { PacketError::NoRoster } else { PacketError::NoConsortium };
            source.fail_or_warn(missing.into())?;
        }
        warnings.extend(staleness_warning(source, chain, &saved));
    }
    Ok(warnings)
}

/// Combines the plan and founding steps of the exchange folder with those of the inbox.
fn merge_founding_parts(
    workdir: &Workdir,
    inbox: &Inbox,
    consortium: Option<&ConsortiumId>,
    warnings: &mut Vec<String>,
) -> Result<FoundingParts> {
    let mut founding = FoundingParts::read(&workdir.exchange)?;
    // The holder's own packet would only bring back steps that were deleted on purpose.
    for source in inbox.sources.iter().filter(|source| source.path != workdir.packet_path()) {
        if let Err(error) = founding.merge(&source.packet, consortium) {
            warnings.push(source.fail_or_warn(error)?);
        }
    }
    Ok(founding)
}

/// The id that the holder has confirmed, now or earlier. A confirmed id is never replaced.
fn resolve_trusted_id(workdir: &Workdir, argument: Option<&str>) -> Result<Option<ConsortiumId>> {
    match (super::load_consortium_id()?, argument.map(|text| workdir.parse_trusted_id(text)).transpose()?) {
        (Some(known), Some(given)) if known != given => Err(PkiError::OtherWorkdir(format!("consortium {known}"))),
        (known, given) => Ok(known.or(given)),
    }
}

/// Merges the stored history of the member list (the roster chain) with the copies in the files that the user has
/// received, all verified against the consortium `id`. Returns the longest history, or `None` if there is none yet.
/// Also edits `inbox`: drops the files that contradict that history, and marks those that are behind it.
fn merge_roster_chains(
    workdir: &Workdir,
    id: &ConsortiumId,
    inbox: &mut Inbox,
    warnings: &mut Vec<String>,
) -> Result<Option<RosterChain>> {
    // An id that is not saved yet has only just been typed in, and could be wrong.
    let is_confirmed = super::load_consortium_id()?.is_some();
    let mut chain = workdir.load_stored_chain(id)?;

    // Each accepted source is kept with the number of rosters that its writer knew, if it shows that.
    let mut accepted = Vec::new();
    let mut other_consortium = None;
    for source in std::mem::take(&mut inbox.sources) {
        let length = match source.packet.rosters() {
            Some(rosters) => extend_chain(&mut chain, rosters, id).map(Some),
            // Founding steps without a roster were written before the first one.
            None => Ok(source.has_part_of_kinds(&FOUNDING_KINDS).then_some(0)),
        };

        match length {
            Ok(length) => accepted.push((source, length)),

            // Either the new id or this file in the shared folder is wrong. Decide after the loop.
            Err(error @ PkiError::OtherConsortium { .. }) if !is_confirmed && source.origin == Origin::Folder => {
                other_consortium = Some(error);
            }

            // A bad file is an error if the user named it, and otherwise only a warning.
            Err(error) => warnings.push(source.fail_or_warn(error)?),
        }
    }

    // If every roster belongs to another consortium, the id is probably mistyped. Reject it before it is saved.
    if let Some(error) = other_consortium
        && chain.is_none()
    {
        return Err(error);
    }

    let longest = chain.as_ref().map_or(0, |chain| chain.iter().count());
    for (source, length) in accepted {
        inbox.sources.push(Source { is_outdated: length.is_some_and(|length| length < longest), ..source });
    }

    Ok(chain)
}

/// Replaces `chain` if the encoded chain continues it, and returns the number of encoded rosters.
fn extend_chain(chain: &mut Option<RosterChain>, bytes: &[u8], id: &ConsortiumId) -> Result<usize> {
    let file = RosterFile::from_bytes(bytes)?;
    membership::check_consortium(id, &membership::derive_consortium_id(&file)?)?;
    let has_all =
        |known: &RosterChain| file.rosters.iter().all(|one| known.by_digest(&roster_digest(&one.body)).is_some());
    if !chain.as_ref().is_some_and(has_all) {
        let offered = RosterChain::verify_file(id, &file, clock::now(), &Verifier)?;
        *chain = Some(super::choose_longer_consistent_chain(chain.clone(), offered)?);
    }
    Ok(file.rosters.len())
}

/// A warning if the source is outdated, or was read before.
fn staleness_warning(source: &Source, chain: Option<&RosterChain>, saved: &Packet) -> Option<String> {
    let path = files::quote_path(&source.path);
    if let Some(chain) = chain
        && source.is_outdated
    {
        let version = chain.current().version();
        return Some(format!("{path} is outdated: it lacks roster version {version}, which your packet has"));
    }
    let known: std::collections::BTreeSet<_> = saved.parts().collect();
    let is_known = source.packet.parts().all(|part| part.kind == PartKind::WELCOME || known.contains(&part));
    is_known.then(|| format!("{path} has nothing new"))
}
