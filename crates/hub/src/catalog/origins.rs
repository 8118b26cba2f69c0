//! Verifies the origin of an imported object. The trust anchor is the partner's consortium id in this hub's roster.

use std::fmt;
use std::sync::Arc;

use cresset_crypto::Verifier;
use cresset_federation::{
    OriginError, OriginProof, Partner, PartnerLinkKind, Partners, TransferDenial, VerifiedOrigin,
};
use cresset_protocol::ids::{ConsortiumId, Country, HubId, UnixSeconds};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::ownership::ImportRecord;
use super::partner_rosters::CachedPartnerChain;
use super::{Catalog, decode_strictest_marking, partner_rosters};
use crate::log::records::load_publish_share;
use crate::membership::MembershipSnapshot;

/// The importing hub has already checked the rosters' dates. Verification here must not depend on the local clock.
const ANY_TIME: UnixSeconds = UnixSeconds(u64::MAX);

/// Placeholder country for an unverified origin. ISO 3166 never assigns this code.
const UNKNOWN_COUNTRY: &str = "ZZ";

#[derive(Debug, Error)]
pub(crate) enum OriginVerificationError {
    #[error("the roster does not list the publishing hub as the importer for consortium {0}")]
    NoPartner(ConsortiumId),
    #[error("the importing hub has published no partner roster that covers the origin")]
    NoRoster,
    #[error("the importing hub has published invalid partner rosters")]
    Rosters,
    #[error("an imported object's only parent must be its leaf in the origin hub's log")]
    Parents,
    #[error(transparent)]
    Barred(TransferDenial),
    #[error(transparent)]
    Proof(#[from] OriginError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The origin of an object that was imported from another consortium.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferOrigin {
    /// The roster's name for the partner; absent unless the origin is verified.
    pub partner: Option<String>,
    /// Country of the partner hub that published the object; absent if unverified or anonymous.
    pub country: Option<String>,
    /// Country of the hub that imported it.
    pub through: String,
    /// Whether the proof of its origin verifies.
    pub verified: bool,
    /// Whether the partner's hub says that it has imported the object itself.
    pub passed_on: bool,
}

/// Formats the origin as a phrase to follow the word "from".
impl fmt::Display for TransferOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hub = self.country.as_deref().unwrap_or("a hub");
        let through = &self.through;
        match (&self.partner, self.passed_on) {
            (None, _) => write!(f, "another consortium, through {through}; ORIGIN NOT VERIFIED"),
            (Some(partner), false) => write!(f, "{hub} in {partner}, through {through}; origin verified"),
            (Some(partner), true) => {
                write!(f, "a partner of {partner}, through {hub} there and {through}; verified back to {partner}")
            }
        }
    }
}

impl TransferOrigin {
    /// A short label such as `FI in north`. That of an anonymous object names no country.
    fn into_label(self, is_anonymous: bool) -> String {
        let country = if is_anonymous { None } else { self.country };
        match self.partner {
            None => "another consortium (not verified)".to_owned(),
            Some(partner) if self.passed_on => format!("a partner of {partner}"),
            Some(partner) => format!("{} in {partner}", country.as_deref().unwrap_or("a hub")),
        }
    }
}

impl Catalog {
    /// Verifies and returns the origin of an imported view; `None` if it was not imported. `publisher` is the importing hub.
    pub fn find_transfer_origin(
        &self,
        roster: &VerifiedRoster,
        publisher: &HubId,
        share: &PublishShare,
    ) -> Result<Option<TransferOrigin>, StoreError> {
        if share.origin_proof.is_none() {
            return Ok(None);
        }

        let through = roster.hub(publisher).map_or_default(|hub| hub.country.to_string());
        let (partner, origin) = match self.verify_origin(roster, publisher, share) {
            Ok(Some(verified)) => verified,
            Err(OriginVerificationError::Store(error)) => return Err(error),
            // Nothing that an invalid proof claims is shown.
            Ok(None) | Err(_) => {
                return Ok(Some(TransferOrigin {
                    partner: None,
                    country: None,
                    through,
                    verified: false,
                    passed_on: false,
                }));
            }
        };

        let country = if share.marking.strip_attribution { None } else { Some(origin.country.to_string()) };
        let passed_on = origin.imported_from.is_some();
        Ok(Some(TransferOrigin { partner: Some(partner.name), country, through, verified: true, passed_on }))
    }

    /// A short origin label such as `FI in north`; `None` unless imported. Reads the store only for objects of importing hubs.
    pub fn describe_import_origin(
        &self,
        membership: &MembershipSnapshot,
        record: &ObjectRecord,
    ) -> Result<Option<String>, StoreError> {
        if !membership.importers.contains(&record.origin) {
            return Ok(None);
        }
        let Some(share) = self.load_share_if_possible_import(record)? else { return Ok(None) };

        // Use the stored copy's marking: it may demand anonymity for units that were never sent to other hubs.
        let is_anonymous = decode_strictest_marking(record).is_none_or(|marking| marking.strip_attribution);

        let origin = self.find_transfer_origin(&membership.roster, &record.origin, &share)?;
        Ok(origin.map(|origin| origin.into_label(is_anonymous)))
    }

    /// The publication metadata of a copy, unless it is a local one that was not imported.
    fn load_share_if_possible_import(&self, record: &ObjectRecord) -> Result<Option<PublishShare>, StoreError> {
        let is_own = record.origin == self.me;
        if is_own && !self.is_imported(&record.object.uuid)? {
            return Ok(None);
        }

        match self.load_logged_share(record)? {
            // A local copy may have no PUBLISH leaf.
            None if is_own => Ok(self.open_if_readable(&record.object)?.map(|view| view.share().clone())),
            share => Ok(share),
        }
    }

    /// Finds the country in which an object imported from a partner consortium was first published. The record
    /// itself names only the hub that imported it. Returns `None` unless the object is imported, and the
    /// placeholder `ZZ` if its origin cannot be verified.
    pub(crate) fn find_import_origin_country(
        &self,
        membership: &MembershipSnapshot,
        record: &ObjectRecord,
    ) -> Result<Option<Country>, StoreError> {
        let roster = &membership.roster;

        // Only some hubs import. For the objects of all others, the store need not be read.
        if !membership.importers.contains(&record.origin) {
            return Ok(None);
        }

        // An import of unknown origin must not pass as coming from the importing hub's country.
        let unknown = Country::parse(UNKNOWN_COUNTRY).ok();

        // If we imported it ourselves, use our record of the import, which was verified with the transfer file. The
        // log may have no PUBLISH entry for it.
        if record.origin == self.me {
            let Some(import) = self.load_import_record(&record.object.uuid)? else { return Ok(None) };
            return Ok(self.find_import_country(roster, &import)?.or(unknown));
        }

        // Another hub's import carries a proof of its origin in the log.
        let Some(share) = self.load_logged_share(record)? else { return Ok(None) };
        match self.verify_origin(roster, &record.origin, &share) {
            // Without a proof, it is that hub's own object.
            Ok(None) => Ok(None),
            Ok(Some((_, origin))) => Ok(Some(origin.country)),
            Err(OriginVerificationError::Store(error)) => Err(error),
            Err(_) => Ok(unknown),
        }
    }

    /// Looks up the origin of a local import in the partner's roster.
    fn find_import_country(
        &self,
        roster: &VerifiedRoster,
        import: &ImportRecord,
    ) -> Result<Option<Country>, StoreError> {
        let Some(partner) = self.find_partner(roster, &import.partner) else { return Ok(None) };
        let Some(chain) = self.load_partner_roster_chain(&partner)? else { return Ok(None) };
        let Some(origin) = import.origin else { return Ok(None) };
        Ok(chain.effective().hub(&origin).map(|hub| hub.country))
    }

    /// Checks the claim of `publisher`, a hub of our consortium, that an object was imported from a partner
    /// consortium. The proof is in `share`, the object's publication metadata, and points to an entry in the
    /// original hub's log. Returns the partner and the verified origin, or `None` if there is no proof.
    pub(crate) fn verify_origin(
        &self,
        roster: &VerifiedRoster,
        publisher: &HubId,
        share: &PublishShare,
    ) -> Result<Option<(Partner, VerifiedOrigin)>, OriginVerificationError> {
        let Some(proof) = OriginProof::from_share(share)? else { return Ok(None) };

        // Only the hub that our roster names as the partner's importer may publish its objects.
        let partner = match self.find_partner(roster, &proof.consortium()) {
            Some(partner) if partner.hub == *publisher => partner,
            _ => return Err(OriginVerificationError::NoPartner(proof.consortium())),
        };

        // Verify the proof with the keys in the partner's own rosters, its signed member lists.
        let chain = self.load_verified_chain(&partner)?;
        let origin = match proof.verify(share, &chain, &self.origins.verifier) {
            Err(error) if error.needs_newer_roster() => return Err(OriginVerificationError::NoRoster),
            origin => origin?,
        };

        // The object must name the proven log entry as its only source.
        if share.parents != Some(vec![origin.leaf]) {
            return Err(OriginVerificationError::Parents);
        }

        // A bridge carries only the partner's own objects, not those that it has imported in turn.
        if partner.link == PartnerLinkKind::Bridge && origin.imported_from.is_some() {
            return Err(OriginVerificationError::Barred(TransferDenial::SecondHop));
        }
        Ok(Some((partner, origin)))
    }

    /// A partner's roster chain, as published by the importing hub; `None` if there is no valid chain.
    pub fn load_partner_roster_chain(&self, partner: &Partner) -> Result<Option<Arc<RosterChain>>, StoreError> {
        match self.load_verified_chain(partner) {
            Err(OriginVerificationError::Store(error)) => Err(error),
            chain => Ok(chain.ok()),
        }
    }

    fn load_logged_share(&self, record: &ObjectRecord) -> Result<Option<PublishShare>, StoreError> {
        load_publish_share(&self.store, &record.object.log, record.object.index)
    }

    fn find_partner(&self, roster: &VerifiedRoster, consortium: &ConsortiumId) -> Option<Partner> {
        let mut cached = self.origins.partners.lock();
        cached.take_if(|(digest, _)| *digest != roster.digest());
        let read = || (roster.digest(), Partners::from_roster(roster).unwrap_or_default());
        cached.get_or_insert_with(read).1.find_by_consortium(consortium).cloned()
    }

    /// The newest chain that the importing hub has published. It is self-verifying, so a copy held for review is acceptable.
    fn load_verified_chain(&self, partner: &Partner) -> Result<Arc<RosterChain>, OriginVerificationError> {
        let records = self
            .store
            .catalog
            .object_records(&partner_rosters::derive_roster_object_uuid(&partner.hub, &partner.consortium))?;
        // Skip notices of a superseded version, which have a single unit.
        let usable =
            records.iter().filter(|copy| copy.origin == partner.hub && copy.data_key.is_some() && copy.units > 1);
        let newest = usable.map(|record| record.object).max_by_key(|object| (object.version, object.index));
        let from = newest.ok_or(OriginVerificationError::NoRoster)?;

        let mut chains = self.origins.chains.lock();
        if chains.get(&partner.consortium).is_none_or(|loaded| loaded.from != from) {
            let view = self.open_if_readable(&from)?.ok_or(OriginVerificationError::NoRoster)?;
            let verify = |file| RosterChain::verify_file(&partner.consortium, &file, ANY_TIME, &Verifier).ok();
            let chain = partner_rosters::decode_roster_file(&view).and_then(verify).map(Arc::new);
            chains.insert(partner.consortium, CachedPartnerChain { from, chain });
        }
        chains.get(&partner.consortium).and_then(|loaded| loaded.chain.clone()).ok_or(OriginVerificationError::Rosters)
    }
}
