//! Builds this hub's offer, the keyed hashes of its matchable values (`protocol-spec/19-matching.md`, 19.3), and replaces it when needed.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cresset_api::reading::internal_principal;
use cresset_crypto::random_bytes;
use cresset_gateway::connector::AccountPin;
use cresset_hub::access::{CarriedMarkings, Exit, ObjectHandle, OutputTarget, Principal, Query, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::membership::MembershipSnapshot;
use cresset_interop::matching::{LIFETIME_S, MATCHABLE_PURPOSE, MatchBody, TAGS_MAX, TAGS_MIN};
use cresset_interop::observable::of_unit_in;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::cti::{ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::schema::{Schema, UnitRole};
use cresset_protocol::object::view::VerifiedView;

use crate::oprf::OprfKey;
use crate::records::{OfferRecord, new_seed, to_delete_change};
use crate::service::{MatchingConfig, MatchingService, OutgoingMatchObject, new_id};
use crate::values::{compute_keyed_hash, to_matching_key};
use crate::views::OwnOffer;

/// How often the offer is checked against the stored objects for changes.
const SURVEY_EVERY_S: u64 = 300;
/// Maximum age at which a large offer is rebuilt after a change.
const CHANGE_PAUSE_S: u64 = 1_800;

impl MatchingService {
    /// Replaces key and offer now.
    pub async fn replace_key_and_offer(self: &Arc<Self>) -> Result<OwnOffer, ServiceError> {
        self.run_blocking_with_service(|matching| {
            let offers_nothing = || {
                ServiceError::usage_error("this hub makes no offer")
                    .with_hint("add a [matching] section to the configuration, and restart the hub")
            };
            let offered = matching.refresh_or_destroy_offer(true)?.ok_or_else(offers_nothing)?;
            matching.offer_health.wake();
            Ok(matching.describe_own_offer(&offered))
        })
        .await
    }

    /// Rebuilds the offer if it is due or `is_forced` is set, and returns the current offer. On failure the old key is still
    /// destroyed, because its offer may contain a value that must no longer match.
    pub(crate) fn refresh_or_destroy_offer(&self, is_forced: bool) -> Result<Option<OfferRecord>, ServiceError> {
        let _offering = self.offering.lock();
        let offered = self.config.as_ref().map(|config| self.replace_offer_if_due(config, is_forced));
        if !matches!(offered, Some(Ok(_)))
            && let Some(old) = self.records.get::<OfferRecord>("")?
        {
            self.secrets.destroy(&[old.key])?;
            self.records.commit_changes(vec![to_delete_change(&old)])?;
        }
        offered.transpose()
    }

    pub(crate) fn load_live_offer_and_key(&self) -> Result<Option<(OfferRecord, OprfKey)>, ServiceError> {
        let is_live = |offered: &OfferRecord| offered.is_sent && self.now() < offered.at.saturating_add(LIFETIME_S);
        let Some(offered) = self.records.get::<OfferRecord>("")?.filter(is_live) else { return Ok(None) };
        Ok(self.secrets.load_seed(offered.key)?.map(|seed| (offered, OprfKey::from_seed(&seed))))
    }

    /// Whether the objects and rules that `offer` was built from are unchanged, so that all its values may still match.
    pub(crate) fn is_offer_current(&self, config: &MatchingConfig, offer: &OfferRecord) -> Result<bool, ServiceError> {
        let reader = self.pin_account_and_create_reader(config.account.as_deref())?;
        if self.candidates.lock().scanned_at.is_none() {
            self.collect_new_matchable_objects(&reader)?;
        }

        let is_current = self.digest_offer_inputs(&self.list_offer_sources(&reader)?, offer.newest) == offer.basis;
        if !is_current {
            self.surveyed_at.store(0, Ordering::Relaxed);
            self.offer_health.wake();
        }
        Ok(is_current)
    }

    /// The hubs that would receive an offer now. Policy depends only on the marking, so planning an empty offer is enough.
    pub(crate) fn plan_offer_recipients(&self) -> Result<BTreeSet<HubId>, ServiceError> {
        let empty = MatchBody::Offer { per_day: 0, needs_approval: false, tags: vec![0; TAGS_MIN] };
        self.plan_message_release(new_id(), empty, self.list_other_participants()?)?.require_recipients()
    }

    /// Returns a problem that needs an operator's attention although the offer was sent.
    pub(crate) fn find_offer_problem(&self, offered: &OfferRecord) -> Option<Problem> {
        if offered.is_cut {
            return Some(Problem::hinted(
                format!("the offer holds only the newest {TAGS_MAX} matchable values"),
                "withdraw old matchable objects, or publish them with `--retention`",
            ));
        }
        let snapshot = self.hub.membership();
        let unknown = self.config.as_ref()?.find_unknown_hub(snapshot.roster.hubs())?;
        Some(Problem::hinted(format!("unknown hub `{unknown}` in `per_day_for`"), "`cresset peer list` lists the hubs"))
    }

    pub(crate) fn describe_own_offer(&self, offered: &OfferRecord) -> OwnOffer {
        let mut recipients = Vec::from_iter(offered.recipients.iter().map(|hub| self.find_hub_name(hub)));
        recipients.sort();
        let OfferRecord { at, values, held_back, is_cut, .. } = *offered;
        OwnOffer { id: offered.id.clone(), at, values, held_back, is_cut, recipients }
    }

    fn replace_offer_if_due(&self, config: &MatchingConfig, is_forced: bool) -> Result<OfferRecord, ServiceError> {
        let recipients = self.plan_offer_recipients()?;
        if !is_forced
            && let Some((offered, _)) = self.load_live_offer_and_key()?
            && offered.recipients == to_id_strings(&recipients)
            && (offered.per_day, offered.needs_approval) == (config.per_day, self.needs_approval())
            && !self.is_offer_outdated(config, &offered)?
        {
            return Ok(offered);
        }
        self.check_can_publish()?;
        self.replace_offer(config, recipients)
    }

    /// Whether the offer must be rebuilt, because it is a day old or its source objects have changed.
    ///
    /// The offer is the set of keyed hashes that this hub publishes of its values, for private matching.
    fn is_offer_outdated(&self, config: &MatchingConfig, offer: &OfferRecord) -> Result<bool, ServiceError> {
        // Renew one check interval before the day is over, so that the renewal is not late.
        let now = self.now();
        let age = self.now().abs_diff(offer.at);
        if age >= SECONDS_PER_DAY - SURVEY_EVERY_S {
            return Ok(true);
        }

        // Comparing with the stored objects takes a scan, so it is done only every few minutes.
        let surveyed_at = self.surveyed_at.load(Ordering::Relaxed);
        if now.abs_diff(surveyed_at) < SURVEY_EVERY_S {
            return Ok(false);
        }

        let sources = self.survey_offer_sources(&self.pin_account_and_create_reader(config.account.as_deref())?)?;
        let has_changed = self.is_offer_stale_or_gone(offer, &sources)?;

        // Sources are listed newest first, so the first shows whether any has arrived since.
        let has_grown = sources.first().is_some_and(|source| source.handle.stored.0 > offer.newest);

        // Recipients store each offer for two days, so limit rebuilds for new values to the equivalent of one full
        // offer a day: at a quarter of the maximum size, one every six hours. A change waits `CHANGE_PAUSE_S` at
        // most, and less if a query has asked for this survey.
        let change_pause = if surveyed_at == 0 { SURVEY_EVERY_S } else { CHANGE_PAUSE_S };
        let pause = SECONDS_PER_DAY * offer.size as u64 / TAGS_MAX as u64;
        Ok((has_changed && age >= pause.min(change_pause)) || (has_grown && age >= pause))
    }

    /// Returns whether the objects or rules that `offer` was built from have changed, or the published offer is gone.
    fn is_offer_stale_or_gone(&self, offer: &OfferRecord, sources: &[OfferSource]) -> Result<bool, ServiceError> {
        let id = ObjectUuid::parse_hyphenated(&offer.id).map_err(ServiceError::internal)?;
        if self.digest_offer_inputs(sources, offer.newest) != offer.basis {
            return Ok(true);
        }
        Ok(self.message_reader().current_handle(&id)?.is_none())
    }

    /// Builds and sends a new offer. While its keyed hashes are computed, the old one answers if it is current.
    ///
    /// The offer is the set of keyed hashes (tags) of this hub's values. With it, `recipients` can learn through a
    /// blinded query whether this hub knows a value, and neither side shows its values.
    fn replace_offer(&self, config: &MatchingConfig, recipients: BTreeSet<HubId>) -> Result<OfferRecord, ServiceError> {
        // List the objects whose values may be offered. `newest` and the digest `basis` record this state, so that
        // a later check can tell whether the offer is outdated.
        let reader = self.pin_account_and_create_reader(config.account.as_deref())?;
        let sources = self.survey_offer_sources(&reader)?;
        let seed = new_seed()?;
        let newest = sources.first().map_or(0, |source| source.handle.stored.0);
        let basis = self.digest_offer_inputs(&sources, newest);

        // Hash their values under a new key. `is_cut` says that not all of them fitted.
        let OfferTags { tags, held_back, is_cut } =
            self.compute_offer_keyed_hashes((&reader, &sources), &OprfKey::from_seed(&seed), &recipients, TAGS_MAX)?;

        // Random padding hides the exact number of values.
        let values = tags.len();
        let tags = pad_and_sort_tags(tags)?;
        let size = tags.len();

        // Ask policy which of the recipients may get it.
        let id = new_id();
        let per_day = config.per_day;
        let needs_approval = self.needs_approval();
        let outgoing = self.plan_message_release(id, MatchBody::Offer { per_day, needs_approval, tags }, recipients)?;
        let at = self.now();
        let recipients = to_id_strings(&outgoing.require_recipients()?);

        let key = self.replace_offer_key(&seed, at)?;
        let record = OfferRecord {
            id: id.hyphenated(),
            at,
            key,
            is_sent: false,
            recipients,
            per_day,
            needs_approval,
            newest,
            basis,
            size,
            values,
            held_back,
            is_cut,
        };
        self.send_offer(record, outgoing)
    }

    /// Stores the key of a new offer, and returns its number. Destroys the old key first, so that a crash cannot leave
    /// it behind without a record.
    fn replace_offer_key(&self, seed: &[u8; 32], now: u64) -> Result<u64, ServiceError> {
        // There is only one offer record, stored under the empty name.
        let old = self.records.get::<OfferRecord>("")?;
        self.secrets.destroy(old.map(|old| old.key).as_slice())?;
        self.secrets.put(seed.as_slice(), now.saturating_add(LIFETIME_S))
    }

    /// Sends an offer. Its record is stored first, so that every sent offer has a key.
    fn send_offer(&self, mut record: OfferRecord, outgoing: OutgoingMatchObject) -> Result<OfferRecord, ServiceError> {
        self.records.put(&record)?;
        self.publish_planned_object(outgoing)?;
        record.is_sent = true;
        self.records.put(&record)?;
        tracing::info!(offer = record.id, size = record.size, "sent a new offer for private matching");

        // Queries may be waiting for this offer.
        self.message_health.wake();
        Ok(record)
    }

    /// Returns the reader that determines which objects are offered.
    pub(crate) fn pin_account_and_create_reader(&self, setting: Option<&str>) -> Result<Reader<'_>, ServiceError> {
        let output = OutputTarget::for_third_party(Exit::Matching, ExportSurface::Misp, CarriedMarkings::None);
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
            self.pins.commit(setting, pin.id.map(String::into_bytes))?;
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
    fn list_offer_sources(&self, reader: &Reader<'_>) -> Result<Vec<OfferSource>, ServiceError> {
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
    fn collect_new_matchable_objects(&self, reader: &Reader<'_>) -> Result<(), ServiceError> {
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
    fn digest_offer_inputs(&self, sources: &[OfferSource], newest: u64) -> [u8; 32] {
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

/// Pads the tags (keyed hashes of values) to a power of two with indistinguishable random tags, and sorts them.
fn pad_and_sort_tags(mut tags: Vec<u64>) -> Result<Vec<u64>, ServiceError> {
    let size = tags.len().next_power_of_two().max(TAGS_MIN);
    while tags.len() < size {
        let random: [u8; 8 * TAGS_MIN] = random_bytes().map_err(ServiceError::internal)?;
        let missing = size - tags.len();
        tags.extend(random.as_chunks::<8>().0.iter().take(missing).map(|tag| u64::from_be_bytes(*tag)));
    }
    tags.sort_unstable();
    Ok(tags)
}

fn to_id_strings(hubs: &BTreeSet<HubId>) -> BTreeSet<String> {
    hubs.iter().map(HubId::to_string).collect()
}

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
