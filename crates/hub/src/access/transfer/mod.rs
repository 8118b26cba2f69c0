//! Reads for transfers out of the consortium: selects what may be sent, in verifiable form, and what must be withdrawn.

mod retraction;
mod verifiable;

use cresset_interop::TransferScope;
use cresset_policy::Obligation;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};

use super::grant::{ReadGrant, Visibility};
use super::handle::ObjectHandle;
use super::output::{Exit, TransferBoundary};
use super::reader::Reader;
use crate::withdrawal::Class;

pub use verifiable::{OpenOfferOutcome, OriginPublication, VerifiableView};

/// Seconds after arrival during which an object is re-evaluated, if policy depends on the clock or on witnessing by other hubs.
const YOUNG_S: u64 = 3_600;

/// Reads what a principal may transfer across a boundary. Every call blocks.
pub struct TransferReader<'a> {
    reader: Reader<'a>,
    boundary: TransferBoundary,
}

/// The current version of an object that, judging by its summary, may be transferred.
pub struct TransferOffer {
    /// The version.
    pub handle: ObjectHandle,
    /// The parts that may be transferred.
    pub disclosure: TransferDisclosure,
    grant: ReadGrant,
}

/// What to send to a receiver and what to withdraw, for one object. It also covers hidden objects, so disclose only the offer.
#[derive(Default)]
pub struct TransferAssessment {
    /// The version that may be transferred.
    pub offer: Option<TransferOffer>,
    /// For each withdrawal class, the highest delivered version to withdraw. Includes withdrawals returned by earlier calls.
    pub withdrawals: Vec<(ObjectVersion, Class)>,
    /// When the result may change without an entry in the change feed, as at the end of an embargo.
    pub reassess_at: Option<UnixSeconds>,
}

impl<'a> Reader<'a> {
    /// Applies the limits of a transfer boundary in addition to policy.
    pub fn into_transfer_reader(mut self, boundary: TransferBoundary) -> TransferReader<'a> {
        self.decider.boundary = Some(boundary);
        if !boundary.is_air_gap() {
            self = self.for_forwarding(Exit::Bridges);
        }
        TransferReader { reader: self, boundary }
    }
}

impl TransferReader<'_> {
    /// Compares an object with what has already been delivered.
    pub fn assess_object(
        &self,
        uuid: &ObjectUuid,
        delivered: &DeliveredVersions,
    ) -> Result<TransferAssessment, StoreError> {
        let mut assessment = TransferAssessment::default();
        let mut is_hidden = false;
        if let Some(handle) = self.reader.current_handle(uuid)? {
            let (visibility, again_at) = self.decide_visibility_and_recheck_time(&handle)?;
            is_hidden = matches!(visibility, Visibility::Hidden);
            assessment.reassess_at = again_at;
            if let Some(grant) = visibility.grant() {
                let disclosure = TransferDisclosure::from_grant(&handle, &grant);
                assessment.offer = Some(TransferOffer { handle, disclosure, grant });
            }
        }

        assessment.withdrawals = self.find_retractions(uuid, delivered, assessment.offer.as_ref(), is_hidden)?;
        Ok(assessment)
    }

    /// A digest of all inputs to transfer decisions, except the object and the time.
    pub fn decision_inputs_digest(&self) -> Result<[u8; 32], StoreError> {
        let checkpoint = self.reader.take_checkpoint()?;
        let boundary = codec::encode(&self.boundary);
        Ok(domain::NATIVE.digest(&[&checkpoint.basis, &boundary]))
    }

    /// Whether policy decisions can change at any moment, because rules depend on the clock or on anchoring.
    pub fn has_volatile_policy(&self) -> bool {
        let engine = &self.reader.decider.engine;
        engine.reads_clock() || engine.reads_anchoring()
    }

    /// When to retry a version. The delay grows with its age, so a version that never becomes ready costs little.
    pub fn next_retry_time(&self, handle: &ObjectHandle) -> UnixSeconds {
        let now = self.reader.access.log.now().0;
        UnixSeconds(now.saturating_add(now.saturating_sub(handle.stored.0).clamp(1, YOUNG_S)))
    }

    /// Returns the visibility and when it may next change. Bypasses the cache, which an initial transfer would fill.
    fn decide_visibility_and_recheck_time(
        &self,
        handle: &ObjectHandle,
    ) -> Result<(Visibility, Option<UnixSeconds>), StoreError> {
        let access = self.reader.access;
        if !self.can_transfer_format(handle) {
            return Ok((Visibility::Hidden, None));
        }
        let Some(profile) = access.load_profile_uncached(handle)? else { return Ok((Visibility::Unreadable, None)) };

        let now = access.log.now();
        let deadlines = profile.summary.classes.iter().flat_map(|class| [class.not_before, class.destroy_by]).flatten();
        let next_deadline = deadlines.filter(|time| *time > now).min();

        let visibility = self.reader.decide_visibility(handle, profile, None)?;
        let is_whole = matches!(&visibility, Visibility::Visible(grant) if grant.shows_all_unchanged());
        let may_widen = !is_whole && self.has_volatile_policy() && now.0.saturating_sub(handle.stored.0) < YOUNG_S;
        Ok((visibility, next_deadline.into_iter().chain(may_widen.then(|| self.next_retry_time(handle))).min()))
    }

    /// Whether the object's format may be transferred across this boundary. Unknown formats may not.
    fn can_transfer_format(&self, handle: &ObjectHandle) -> bool {
        let format = handle.media_type().and_then(|media_type| self.reader.access.formats().get(media_type).ok());
        match format.map(|format| format.transfer_scope()) {
            Some(TransferScope::Anywhere) => true,
            // These formats refer to other objects, which may be hidden, so only this hub's organisation may receive them.
            Some(TransferScope::AirGaps) => self.boundary.stays_within_organisation(&self.reader.decider.client),
            _ => false,
        }
    }
}

const VERSIONS_MAX: usize = 32;

/// Describes which parts of a version are transferred. Equal disclosures have equal content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TransferDisclosure {
    #[n(0)]
    pub version: ObjectVersion,
    /// The digest of each marking class that is shown, with one bit for each of its redaction obligations. Ascending.
    #[n(1)]
    classes: Vec<(u64, u32)>,
    /// The digest of the victims within the account's assets; `None` if no victim is filtered out.
    #[n(2)]
    victims: Option<u64>,
    /// Distinguishes the copies of the version that partial erasures have created.
    #[n(3)]
    redaction: Option<u64>,
    /// Number of units in this hub's copy. A more complete copy may arrive later.
    #[n(4)]
    units: u64,
}

/// The versions of an object that have been transferred.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct DeliveredVersions {
    /// The most recent versions, ascending.
    #[n(0)]
    versions: Vec<ObjectVersion>,
    /// The last transferred disclosure, unless it has been withdrawn.
    #[n(1)]
    pub live: Option<TransferDisclosure>,
}

impl TransferDisclosure {
    fn from_grant(handle: &ObjectHandle, grant: &ReadGrant) -> Self {
        let mut classes = Vec::new();
        for (class, obligations) in grant.profile.summary.classes.iter().zip(&grant.verdict) {
            let Some(obligations) = obligations else { continue };
            let bits = obligations.iter().map(|obligation: &Obligation| 1_u32 << (*obligation as u32)).sum::<u32>();
            classes.push((truncate_digest(domain::NATIVE.digest(&[&class.to_bytes()])), bits));
        }
        classes.sort_unstable();

        Self {
            version: handle.object.version,
            classes,
            victims: grant.victim_filter_digest().map(truncate_digest),
            redaction: handle.redaction_id(),
            units: handle.units,
        }
    }

    /// A placeholder for a version whose transfer is recorded only in the log. It never equals the disclosure of an offer.
    pub fn placeholder(version: ObjectVersion) -> Self {
        Self { version, ..Self::default() }
    }

    /// Whether this disclosure may omit data that `earlier`, a disclosure of the same version, included.
    fn is_narrower_than(&self, earlier: &Self) -> bool {
        let is_still_shown = |(class, before): &(u64, u32)| {
            let position = self.classes.binary_search_by_key(class, |(class, _)| *class).ok();
            position.and_then(|at| self.classes.get(at)).is_some_and(|(_, now)| now & !before == 0)
        };
        let has_other_victims = self.victims.is_some() && self.victims != earlier.victims;
        has_other_victims || self.units < earlier.units || !earlier.classes.iter().all(is_still_shown)
    }
}

impl DeliveredVersions {
    pub fn record_transfer(&mut self, disclosure: TransferDisclosure) {
        if let Err(position) = self.versions.binary_search(&disclosure.version) {
            self.versions.insert(position, disclosure.version);
        }
        if self.versions.len() > VERSIONS_MAX {
            self.versions.remove(0);
        }
        self.live = Some(disclosure);
    }

    /// Whether no version has been transferred.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    fn newest(&self) -> Option<ObjectVersion> {
        self.versions.last().copied()
    }

    /// Whether a version was transferred. Returns `true` for versions that are too old to be tracked.
    pub fn may_include_version(&self, version: ObjectVersion) -> bool {
        let is_forgotten = self.versions.len() == VERSIONS_MAX && self.versions.first() > Some(&version);
        is_forgotten || self.versions.contains(&version)
    }
}

fn truncate_digest(digest: [u8; 32]) -> u64 {
    digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}
