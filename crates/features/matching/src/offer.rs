//! Builds this hub's offer (the keyed hashes of its matchable values) and replaces it when needed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cresset_crypto::random_bytes;
use cresset_hub::error::ServiceError;
use cresset_interop::matching::{LIFETIME_S, MatchBody, TAGS_MAX, TAGS_MIN};
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY};

use crate::config::MatchingConfig;
use crate::oprf::OprfKey;
use crate::records::{OfferRecord, to_delete_change};
use crate::secrets::new_seed;
use crate::send::OutgoingMatchObject;
use crate::service::{MatchingService, new_id};
use crate::sources::{OfferSource, OfferTags};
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
