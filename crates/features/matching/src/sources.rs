//! Selects the objects and values that an offer is built from (`protocol-spec/19-matching.md`, 19.3).

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cresset_api::reading::internal_principal;
use cresset_gateway::connector::AccountPin;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Principal, Query, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::membership::MembershipSnapshot;
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_interop::observable::of_unit_in;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{HubId, SECONDS_PER_DAY};
use cresset_protocol::object::cti::{ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::schema::{Schema, UnitRole};
use cresset_protocol::object::view::VerifiedView;

use crate::oprf::OprfKey;
use crate::service::MatchingService;
use crate::values::{compute_keyed_hash, to_matching_key};

/// Overlap between scans, because an object is timestamped before it is committed.
const SCAN_OVERLAP_S: u64 = 3_600;

/// An object that is marked for private matching, and that the configured account may read.
pub(crate) struct OfferSource {
    pub(crate) handle: ObjectHandle,
    /// Changes with the object's version, with its access grant, and when an embargo ends.
    digest: [u8; 32],
}

#[derive(Default)]
pub(crate) struct OfferTags {
    pub(crate) tags: Vec<u64>,
    pub(crate) held_back: usize,
    pub(crate) is_cut: bool,
}

/// Collects the keyed hashes of up to `limit` distinct values.
struct TagCollector<'k> {
    key: &'k OprfKey,
    limit: usize,
    seen: HashSet<[u8; 12]>,
    result: OfferTags,
}

impl TagCollector<'_> {
    /// Adds the values of a unit. Marks the result as cut at the first one that does not fit.
    fn add_unit(&mut self, schema: &dyn Schema, unit: &Unit) {
        for value in of_unit_in(schema, unit).into_iter().filter_map(to_matching_key) {
            // Deduplicate first: SHA-256 is 100 times cheaper than an OPRF evaluation, and many URLs share a host.
            let short_hash = sha256(&[value.as_bytes()]).first_chunk().copied().unwrap_or_default();
            if !self.seen.insert(short_hash) {
                continue;
            }
            if self.result.tags.len() == self.limit {
                self.result.is_cut = true;
                return;
            }
            self.result.tags.push(compute_keyed_hash(self.key, &value));
        }
    }
}

impl MatchingService {
    /// Returns the reader that determines which objects are offered.
    pub(crate) fn pin_account_and_create_reader(&self, setting: Option<&str>) -> Result<Reader<'_>, ServiceError> {
        let output = OutputTarget::for_third_party(ExportSurface::Misp, CarriedMarkings::None);
        let principal = match setting {
            Some(setting) => self.resolve_and_pin_account(setting)?,
            None => internal_principal("matching", Client::ORGANISATION),
        };
        Ok(self.access.reader(principal, output, Arc::downgrade(&self.alive)))
    }

    /// Resolves the `account` setting to an enabled account. The setting stays bound to the first one that it named.
    fn resolve_and_pin_account(&self, setting: &str) -> Result<Principal, ServiceError> {
        let pinned = self.pins.get(setting)?.and_then(|id| String::from_utf8(id).ok());
        let mut pin = AccountPin { setting: setting.to_owned(), id: pinned.clone() };
        let account = pin.resolve_and_pin(&self.accounts.snapshot(), setting);
        let account = account.map_err(|error| ServiceError::from_diagnostic(ErrorKind::Invalid, &error))?;
        if pinned.is_none() {
            self.pins.commit_changes([(setting.to_owned(), pin.id.map(String::into_bytes))])?;
        }

        if !account.is_enabled() {
            return Err(ServiceError::usage_error(format!("the account `{setting}` is disabled"))
                .with_hint("`cresset account enable` enables it"));
        }
        Ok(account.principal())
    }

    /// Looks for new matchable objects, and lists all.
    pub(crate) fn survey_offer_sources(&self, reader: &Reader<'_>) -> Result<Vec<OfferSource>, ServiceError> {
        self.surveyed_at.store(self.now(), Ordering::Relaxed);
        self.collect_new_matchable_objects(reader)?;
        self.list_offer_sources(reader)
    }

    /// Lists the known objects whose values other hubs may match privately, the most recently stored first.
    pub(crate) fn list_offer_sources(&self, reader: &Reader<'_>) -> Result<Vec<OfferSource>, ServiceError> {
        let mut candidates = self.candidates.lock();
        let mut sources = Vec::new();
        for id in candidates.ids.clone() {
            // Forget an object that was withdrawn, or is no longer marked for matching.
            let Some(live) = self.access.load_live_version(&id)?.filter(|live| self.is_matchable(&live.handle)) else {
                candidates.ids.remove(&id);
                continue;
            };

            // Skip what policy hides from `reader`. Also skip a victim notification: it contains victims' values,
            // whatever its markings say.
            let grant = reader.resolve_visibility(&live.handle)?.grant();
            let Some(grant) = grant else { continue };
            if grant.kind() == ObjectKind::VictimNotification {
                continue;
            }

            // Hash all that decides which values the object contributes: its version, its visible parts (the grant)
            // and the end of any embargo. Comparing this digest later reveals a change without reading the content.
            let numbers = [live.handle.object.version.0, grant.digest(), live.embargo_ends.map_or(0, |end| end.0)];
            let digest = sha256(&[&id.0, numbers.map(u64::to_be_bytes).as_flattened()]);
            sources.push(OfferSource { handle: live.handle, digest });
        }

        sources.sort_by_key(|source| Reverse((source.handle.stored, source.handle.object.index)));
        Ok(sources)
    }

    /// Adds to the candidates this hub's objects that were stored since the last scan and are marked as matchable,
    /// meaning that other hubs may privately test their values against them. Remembering the ids saves scanning all
    /// objects every few minutes.
    pub(crate) fn collect_new_matchable_objects(&self, reader: &Reader<'_>) -> Result<(), ServiceError> {
        let mut candidates = self.candidates.lock();

        // Continue from the last scan, with some overlap. The first scan of each day starts from zero, in case the
        // clock went back or a publish was very slow.
        let now = self.now();
        let since = match candidates.scanned_at {
            Some(last_scan) if last_scan / SECONDS_PER_DAY == now / SECONDS_PER_DAY => {
                last_scan.min(now).saturating_sub(SCAN_OVERLAP_S)
            }
            _ => 0,
        };

        for handle in reader.scan_candidates(&Query {
            origins: vec![self.hub.id()],
            stored: since..=u64::MAX,
            ..Query::default()
        }) {
            let handle = handle?;
            if self.is_matchable(&handle) {
                candidates.ids.insert(handle.object.uuid);
            }
        }
        candidates.scanned_at = Some(now);
        Ok(())
    }

    /// Excludes sightings and messages: they inherit the matchable mark from the object they refer to, which may be another hub's.
    fn is_matchable(&self, handle: &ObjectHandle) -> bool {
        handle.origin == self.hub.id() && handle.has_purpose(MATCHABLE_PURPOSE) && !handle.is_auxiliary()
    }

    /// A digest of the release rules and the sources stored up to `newest`. If it changes, the offer may contain a stale value.
    pub(crate) fn digest_offer_inputs(&self, sources: &[OfferSource], newest: u64) -> [u8; 32] {
        let rules = self.publisher.collect_release_rule_fingerprints();
        let earlier = sources.iter().filter(|source| source.handle.stored.0 <= newest);
        sha256(&Vec::from_iter(rules.iter().map(Vec::as_slice).chain(earlier.map(|source| source.digest.as_slice()))))
    }

    /// Computes the keyed hashes (tags) of up to `limit` distinct values, holding one object in memory at a time.
    ///
    /// The values come from the objects in `sources`. A value is left out unless its marking (TLP label and handling
    /// rules) allows offering it to all `recipients`. The result's `is_cut` says that the limit has left some out.
    pub(crate) fn compute_offer_keyed_hashes(
        &self,
        (reader, sources): (&Reader<'_>, &[OfferSource]),
        key: &OprfKey,
        recipients: &BTreeSet<HubId>,
        limit: usize,
    ) -> Result<OfferTags, ServiceError> {
        let snapshot = self.hub.membership();
        let now = self.now();
        let is_offerable =
            |marking: &Marking| may_offer(marking, now) && !excludes_any_recipient(marking, &snapshot, recipients);

        // The collector hashes each value once, however many objects contain it.
        let mut collector = TagCollector { key, limit, seen: HashSet::new(), result: OfferTags::default() };
        for source in sources {
            // An object may have been withdrawn or hidden since it was listed.
            let Some(opened) = reader.open_uncached(&source.handle)? else { continue };
            let view = opened.view();

            // Skip objects imported from another consortium: this hub did not mark them as matchable itself.
            if view.share().origin_proof.is_some() {
                continue;
            }

            self.collect_indicator_keyed_hashes(view, &is_offerable, &mut collector)?;
            if collector.result.is_cut {
                break;
            }
        }
        Ok(collector.result)
    }

    /// Adds keyed hashes of one object's indicators to `collector` until that is full. Other hubs use these hashes
    /// to find out privately whether this hub knows a value. Each part (unit) of the object has a marking, its TLP
    /// label and handling rules. Indicators whose marking fails `is_offerable` are only counted, as held back.
    fn collect_indicator_keyed_hashes(
        &self,
        view: &VerifiedView,
        is_offerable: &dyn Fn(&Marking) -> bool,
        collector: &mut TagCollector<'_>,
    ) -> Result<(), ServiceError> {
        // The container unit stands for the whole object. Its restrictions apply to each part, whatever the parser
        // reported.
        let container = view.units().iter().find(|unit| unit.kind == UnitKind::Container);
        let is_container_offerable = container.is_some_and(|unit| is_offerable(&unit.marking));

        let schema = self.access.formats().schema(&view.share().media_type);
        for unit in view.units().iter().filter(|unit| is_matchable_indicator(schema, unit)) {
            if !is_container_offerable || !is_offerable(&unit.marking) {
                collector.result.held_back += 1;
                continue;
            }

            // Hashing a large object takes long, and must not delay a shutdown.
            if self.stop.is_cancelled() {
                return Err(ServiceError::retryable_error("the hub is stopping"));
            }

            collector.add_unit(schema, &unit);

            if collector.result.is_cut {
                break;
            }
        }
        Ok(())
    }
}

/// Whether `unit` is an indicator that is not deleted and is marked as matchable.
fn is_matchable_indicator(schema: &dyn Schema, unit: &Unit) -> bool {
    let is_live_indicator = schema.unit_role(unit) == UnitRole::Indicator && !schema.is_deleted(unit);
    is_live_indicator && unit.marking.purposes.contains(MATCHABLE_PURPOSE)
}

/// Whether the marking allows a value to be offered for matching. These restrictions apply regardless of policy.
fn may_offer(marking: &Marking, now: u64) -> bool {
    marking.tlp != Tlp::Red
        && marking.pap != Pap::Red
        && marking.held.is_none()
        && marking.identifier_role.is_none_or(|role| role == IdentifierRole::Attacker)
        && marking.destroy_by.is_none_or(|end| end.0 > now)
}

/// Whether the marking excludes any recipient. An empty group list is ignored: it only keeps the object itself at this hub.
fn excludes_any_recipient(marking: &Marking, snapshot: &MembershipSnapshot, recipients: &BTreeSet<HubId>) -> bool {
    let groups = marking.groups.as_ref().filter(|groups| !groups.is_empty());
    recipients.iter().any(|id| {
        snapshot.roster.hub(id).is_none_or(|hub| {
            marking.not_releasable_to.contains(&hub.country)
                || marking.not_releasable_to_hubs.contains(id)
                || marking.releasable_to.as_ref().is_some_and(|countries| !countries.contains(&hub.country))
                || marking.releasable_to_hubs.as_ref().is_some_and(|hubs| !hubs.contains(id))
                || groups.is_some_and(|groups| groups.is_disjoint(&snapshot.groups_of(hub)))
        })
    })
}
