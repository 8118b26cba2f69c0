//! The verified offers and handovers of a root replacement that is under way.

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::root_handover::CaCertificates;
use cresset_protocol::membership::root_key::HandoverFile;
use cresset_protocol::membership::verify::RosterError;

use super::certificates::KnownCertificates;
use super::inbox::{Inbox, Origin, sanitise_error};
use crate::certificate::{not_before, parse};
use crate::error::{PkiError, Result};
use crate::root::{check_offer, is_retired_root_key, parse_certificate_key, parse_handover, parse_offer};
use crate::{clock, files};

/// How long packets carry an offer that the old root has not answered.
const OFFER_DAYS: u64 = 30;
/// Maximum number of competing offers, and of competing handovers. Normally there is one.
const OFFERS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct RootReplacement {
    /// New roots that wait for the old root.
    pub(super) offers: Vec<CaCertificates>,
    /// Handovers that wait for the officers. None outranks another, because a thief of the old key can sign one too.
    pub(super) handovers: Vec<HandoverFile>,
}

impl RootReplacement {
    /// Finds out from a user's received files whether the consortium's root CA is being replaced. That takes two
    /// documents: an offer from the new root, and a handover to it, signed by the old one. Returns those that are
    /// valid under the member lists in `chain` and the `known` certificates. An unusable one never blocks the rest.
    pub(super) fn collect_valid_offers_and_handovers(
        inbox: &Inbox,
        chain: &RosterChain,
        known: &KnownCertificates,
        warnings: &mut Vec<String>,
    ) -> Self {
        let mut replacement = Self::default();

        // Handovers come first, so that an offer which one of them answers is not listed as open.
        for kind in [PartKind::ROOT_HANDOVER, PartKind::ROOT_OFFER] {
            // Only a limited number is kept, and parts saved earlier must not crowd out those that the user named.
            let mut parts: Vec<_> = inbox.parts(kind).collect();
            parts.sort_by_key(|(source, _)| source.origin != Origin::Argument);

            for (source, bytes) in parts {
                if let Err(error) = replacement.add_valid_offer_or_handover(bytes, chain, known)
                    && source.origin == Origin::Argument
                {
                    warnings.push(format!(
                        "ignored the new root in {}: {}",
                        files::quote_path(&source.path),
                        sanitise_error(&error)
                    ));
                }
            }
        }
        replacement
    }

    pub(super) fn add_to_packet(&self, packet: &mut Packet) {
        self.offers.iter().for_each(|offer| packet.insert(PartKind::ROOT_OFFER, codec::encode(offer)));
        for handover in &self.handovers {
            packet.insert(PartKind::ROOT_HANDOVER, codec::encode(handover));
        }
    }

    /// Every new root, whether or not the old root has agreed to it.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &CaCertificates> {
        self.offers.iter().chain(self.handovers.iter().map(|handover| &handover.terms.new))
    }

    /// Verifies an encoded offer or handover, and keeps it unless it is known or its replacement is complete.
    fn add_valid_offer_or_handover(
        &mut self,
        bytes: &[u8],
        chain: &RosterChain,
        known: &KnownCertificates,
    ) -> Result<()> {
        let roster = chain.effective();
        let handover = parse_handover(bytes);
        let new = match &handover {
            Some(handover) => handover.terms.new.clone(),
            None => parse_offer(bytes).ok_or(PkiError::Needs("an undamaged offer or handover"))?,
        };

        // Left over from a replacement that is complete.
        if new.root_digest() == roster.body().root_certificate
            || is_retired_root_key(chain, &parse_certificate_key(&new.root)?)
        {
            return Ok(());
        }
        check_offer(chain, &known.to_ca_certificates()?, &new)?;

        match handover {
            Some(handover) => self.add_handover(handover, chain),
            None => self.add_offer(new),
        }
    }

    fn add_handover(&mut self, handover: HandoverFile, chain: &RosterChain) -> Result<()> {
        handover.verify(&chain.effective(), clock::now(), &Verifier).map_err(RosterError::from)?;
        // A handover that no proposal can use must not hide the offer from the old root.
        check_offer(chain, &handover.terms.old, &handover.terms.new)?;

        if self.handovers.iter().any(|other| other.terms == handover.terms) {
            return Ok(());
        }
        if self.handovers.len() == OFFERS_MAX {
            return Err(PkiError::TooMany { what: "handovers to a new root", max: OFFERS_MAX });
        }
        self.handovers.push(handover);
        Ok(())
    }

    fn add_offer(&mut self, offer: CaCertificates) -> Result<()> {
        if self.candidates().any(|other| *other == offer) {
            return Ok(());
        }

        if clock::add_days(not_before(&parse(&offer.root)?), OFFER_DAYS) < clock::now() {
            return Err(PkiError::RootOfferExpired);
        }
        if self.offers.len() == OFFERS_MAX {
            return Err(PkiError::TooMany { what: "offers of a new root", max: OFFERS_MAX });
        }
        self.offers.push(offer);
        Ok(())
    }
}
