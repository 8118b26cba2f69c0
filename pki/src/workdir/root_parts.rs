//! The verified offers and handovers of a root replacement that is under way.

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::root_handover::{CaCertificates, RootHandover};
use cresset_protocol::membership::verify::RosterError;

use super::certificates::KnownCertificates;
use super::inbox::{Inbox, Origin, printable};
use crate::certificate::parse;
use crate::clock::{self, DAY};
use crate::error::{PkiError, Result};
use crate::files;
use crate::root::review::{check_offer, is_retired, key_of, parse_handover, parse_offer};

/// How long packets carry an offer that the old root has not answered.
const OFFER_DAYS: u64 = 30;
/// Maximum number of competing offers. Normally there is one.
const OFFERS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct RootReplacement {
    /// New roots that wait for the old root.
    pub(super) offers: Vec<CaCertificates>,
    /// The old root's latest handover, which waits for the officers.
    pub(super) handover: Option<RootHandover>,
}

impl RootReplacement {
    /// An unusable part never blocks the rest of a packet. It adds a warning if the user named its file.
    pub(super) fn verify(
        inbox: &Inbox,
        chain: &RosterChain,
        known: &KnownCertificates,
        warnings: &mut Vec<String>,
    ) -> Self {
        let mut found = Self::default();
        for kind in [PartKind::ROOT_HANDOVER, PartKind::ROOT_OFFER] {
            for (source, bytes) in inbox.parts(kind) {
                if let Err(error) = found.add(bytes, chain, known)
                    && source.origin == Origin::Argument
                {
                    warnings.push(format!(
                        "ignored the new root in {}: {}",
                        files::shown(&source.path),
                        printable(&error)
                    ));
                }
            }
        }
        found
    }

    pub(super) fn add_to(&self, packet: &mut Packet) {
        self.offers.iter().for_each(|offer| packet.insert(PartKind::ROOT_OFFER, codec::encode(offer)));
        if let Some(handover) = &self.handover {
            packet.insert(PartKind::ROOT_HANDOVER, codec::encode(handover));
        }
    }

    /// Every new root, whether or not the old root has agreed to it.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &CaCertificates> {
        self.offers.iter().chain(self.handover.as_ref().map(|handover| &handover.terms.new))
    }

    fn add(&mut self, bytes: &[u8], chain: &RosterChain, known: &KnownCertificates) -> Result<()> {
        let roster = chain.effective();
        let handover = parse_handover(bytes);
        let new = handover.as_ref().map(|handover| handover.terms.new.clone()).or_else(|| parse_offer(bytes));
        let new = new.ok_or(PkiError::Needs("an undamaged offer or handover"))?;
        // Left over from a replacement that is complete.
        if new.root_digest() == roster.body().root_certificate || is_retired(chain, &key_of(&new.root)?) {
            return Ok(());
        }
        check_offer(chain, &known.authorities()?, &new)?;
        if let Some(handover) = handover {
            handover.verify(&roster.consortium(), roster.body(), clock::now(), &Verifier).map_err(RosterError::from)?;
            self.handover =
                [Some(handover), self.handover.take()].into_iter().flatten().max_by_key(|one| one.terms.expires);
        } else if !self.candidates().any(|other| *other == new) {
            let created = parse(&new.root)?.tbs_certificate().validity().not_before.to_unix_duration().as_secs();
            if created.saturating_add(OFFER_DAYS * DAY) < clock::now().0 {
                return Err(PkiError::RootOfferExpired);
            }
            if self.offers.len() == OFFERS_MAX {
                return Err(PkiError::TooMany { what: "offers of a new root", max: OFFERS_MAX });
            }
            self.offers.push(new);
        }
        Ok(())
    }
}
