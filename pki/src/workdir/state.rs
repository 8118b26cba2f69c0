//! Everything verified that a key holder knows about the consortium. It is saved as the holder's packet.

use std::sync::Arc;

use cresset_cli::deadlines::DeadlineKind;
use cresset_crypto::encryption_key_id;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::welcome::WelcomeBundle;
use cresset_protocol::membership::{RosterChain, RosterFile, VerifiedRoster};
use cresset_protocol::signing::P384PublicKey;
use x509_cert::Certificate;
use x509_cert::der::Encode;

use super::Workdir;
use super::certificates::{HUB_RENEWAL_DAYS, KnownCertificates, encode_pem, expires_within_days};
use super::inbox::Inbox;
use super::pending::PendingParts;
use super::root_parts::RootReplacement;
use super::token_checks::TokenChecks;
use crate::authority::HUB_DAYS;
use crate::ceremony::{FoundingParts, ISSUING, ISSUING_FILE, ROOT_FILE};
use crate::certificate::{not_after, public_key, verify_issuer_and_validity};
use crate::error::Result;
use crate::{clock, files, issuing, packet};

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
    pub(super) fn build_from_inbox(workdir: &Workdir, inbox: &Inbox, chain: RosterChain) -> Result<Self> {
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
    packet::read(&workdir.packet_path()).ok().flatten().unwrap_or_default()
}
