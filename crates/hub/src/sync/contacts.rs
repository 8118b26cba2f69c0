//! Duty contacts of this hub and the others (`protocol-spec/05-membership.md` section 17).
//!
//! A contact card is delivered directly to each active hub, behind a PRIVATE leaf, and replaces the previous one. It is
//! never announced, relayed or searched, and hubs that leave destroy it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::RandomnessError;
use cresset_crypto::envelope::{DirectRecipients, EncryptError, encrypt_direct};
use cresset_protocol::codec;
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{HeaderDigest, HubId, LogId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::membership::contacts::ContactsShare;
use cresset_protocol::suite::Suite;
use cresset_provenance::contacts::StoredContacts;
use cresset_provenance::envelopes::EnvelopeRetention;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::{NewLeaf, StoreError};
use minicbor::{Decode, Encode};
use thiserror::Error;

use super::Replicator;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::audiences::{AudienceError, encryption_keys_of_hubs, roster_key_context};
use crate::log::is_durable;
use crate::log::records::{LeafMaker, build_blinded_record};
use crate::membership::MembershipSnapshot;
use crate::tables::Table;

const SENT_BYTES_MAX: usize = 64 << 10;
/// Above this many recorded envelopes, those that were never written are pruned. Each failed attempt adds some.
const ENVELOPES_UNASKED_MAX: usize = 256;
/// How often to check, without a notification, whether a hub lacks this hub's contact card.
const LOOK_PERIOD: Duration = Duration::from_secs(60);
/// A contact card is resent after this time, so that a hub that lost its disk gets it back.
const RESEND_SECONDS: u64 = 30 * SECONDS_PER_DAY;
/// A contact card that is not resent within this time is destroyed, so that a removed hub forgets it without being told.
const CARD_LIFE_SECONDS: u64 = 2 * RESEND_SECONDS;
/// Hubs that share one envelope. Each stanza is as long as a short card, and every recipient gets all of them.
const HUBS_PER_ENVELOPE: usize = 16;

#[derive(Clone, Default, Encode, Decode)]
#[cbor(map)]
struct ContactCardDeliveryState {
    #[n(0)]
    issued: UnixSeconds,
    #[n(1)]
    to: BTreeSet<HubId>,
    /// Its envelopes, which this hub destroys with the next card.
    #[n(2)]
    envelopes: Vec<HeaderDigest>,
    /// The log that has the envelopes' leaves. A new generation sends the contact card again.
    #[n(3)]
    log: Option<LogId>,
}

/// Sends this hub's contact card to whoever lacks it, and destroys those of hubs that have left, for as long as the node runs.
pub async fn distribute_and_prune_cards(sync: Arc<Replicator>, job: Job<'_>) {
    let job = job.watching(sync.membership.subscribe()).woken_by(&sync.contacts);
    job.repeat(Next::NoticeOrAfter(LOOK_PERIOD), || {
        erase_stale_cards(&sync)?;
        send_own_card(&sync)
    })
    .await;
}

/// Replaces this hub's contact card and has it sent.
pub fn set_own_card(sync: &Replicator, card: &[u8]) -> Result<(), StoreError> {
    let now = sync.log.now();
    let last = load_own_card(sync)?.map_or(UnixSeconds(0), |held| held.issued).max(load_delivery_state(sync)?.issued);
    // A contact card dated in the future must not block later ones.
    let last = if is_in_future(last, now) { UnixSeconds(0) } else { last };
    sync.store.put_contacts(&sync.me, UnixSeconds(now.0.max(last.0.saturating_add(1))), now, card)?;
    sync.contacts.notify_one();
    Ok(())
}

/// Hubs that lack this hub's newest card.
pub fn count_pending_recipients(sync: &Replicator) -> Result<usize, StoreError> {
    let sent = load_delivery_state(sync)?;
    let issued = load_own_card(sync)?.map(|held| held.issued);
    let lacks = |hub: &HubId| issued.is_some() && (issued != Some(sent.issued) || !sent.to.contains(hub));
    Ok(list_card_recipients(&sync.membership.snapshot(), &sync.me).iter().filter(|hub| lacks(hub)).count())
}

/// Whether a contact card is dated in the future, beyond clock skew.
fn is_in_future(issued: UnixSeconds, now: UnixSeconds) -> bool {
    issued.0 > now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX)
}

fn load_own_card(sync: &Replicator) -> Result<Option<StoredContacts>, StoreError> {
    Ok(sync.store.contacts()?.into_iter().find(|held| held.hub == sync.me))
}

/// The hubs that receive this hub's contact card: all other active hubs that are not suspended or blocked.
fn list_card_recipients(snapshot: &MembershipSnapshot, me: &HubId) -> Vec<HubId> {
    let active = snapshot.active_hubs().into_iter().map(|hub| hub.id);
    active.filter(|hub| hub != me && snapshot.may_receive(hub)).collect()
}

/// Destroys the contact cards of hubs that left or fell silent, and all other hubs' cards if this one left.
fn erase_stale_cards(sync: &Replicator) -> Result<(), ContactsError> {
    let roster = sync.membership.snapshot().roster.clone();
    let belongs = |hub: &HubId| roster.hub(hub).is_some_and(|hub| hub.status.in_standing());
    for held in sync.store.contacts()? {
        let is_fresh = sync.log.confirmed_now().0.saturating_sub(held.issued.0) < CARD_LIFE_SECONDS;
        let stays = held.hub == sync.me || is_fresh && belongs(&held.hub) && belongs(&sync.me);
        if !stays {
            sync.store.erase_contacts(&held.hub)?;
            tracing::info!(hub = %held.hub, "destroyed a hub's contact card: it has expired, or one of the two hubs has left");
        }
    }
    Ok(())
}

/// Sends this hub's contact card to the hubs that lack it, and destroys the envelopes of the card that it replaces.
///
/// The card says how to reach this hub's staff. It travels in envelopes (encrypted messages), each of which is
/// recorded by an entry (leaf) in this hub's log.
fn send_own_card(sync: &Replicator) -> Result<(), ContactsError> {
    let Some(mut card) = load_own_card(sync)? else { return Ok(()) };
    let snapshot = sync.membership.snapshot();

    // Send nothing while sharing is stopped, or our member list is unconfirmed. Even then, a replaced card must be
    // destroyed.
    if sync.log.check_release_allowed().is_err() || sync.first_contact.require_confirmed_roster(sync.log.now()).is_err()
    {
        return Ok(erase_replaced_card_envelopes(sync, &card)?);
    }

    // Load who has been sent what. Cards expire at their recipients, so an old one gets a new date. So does
    // one with a date in the future.
    let previous = load_delivery_state(sync)?;
    let now = sync.log.now();
    let is_old = now.0.saturating_sub(card.issued.0) >= RESEND_SECONDS;
    if previous.issued == card.issued && (is_old || is_in_future(card.issued, now)) {
        sync.store.put_contacts(&sync.me, now, now, &card.card)?;
        card.issued = now;
    }

    // Work out who lacks the card. After a new card, or a switch to a new log, that is everybody.
    let is_new = previous.issued != card.issued || previous.log != Some(sync.log.id);
    let mut next = if is_new {
        ContactCardDeliveryState { issued: card.issued, log: Some(sync.log.id), ..ContactCardDeliveryState::default() }
    } else {
        previous.clone()
    };
    let mut lacking = list_card_recipients(&snapshot, &sync.me);
    lacking.retain(|hub| !next.to.contains(hub));
    if lacking.is_empty() && !is_new {
        return Ok(());
    }

    // Log and queue the envelopes, destroy the replaced ones, and store the new state.
    let is_urgent = false;
    let maker = sync.log.leaf_maker(is_urgent);

    let mut leaves = Vec::new();
    for chunk in lacking.chunks(HUBS_PER_ENVELOPE) {
        let (header, leaf) = build_card_leaf(&maker, &snapshot, &card, chunk)?;
        next.envelopes.push(header);
        leaves.push(leaf);
    }
    next.to.extend(lacking);
    commit_card_leaves(sync, leaves, previous, &next)
}

/// Appends the `leaves` that carry a contact card to the log, and moves the stored state from `previous` to `next`.
///
/// Each state lists the envelopes (encrypted copies) of its card. Those that only `previous` lists are destroyed.
fn commit_card_leaves(
    sync: &Replicator,
    leaves: Vec<NewLeaf>,
    previous: ContactCardDeliveryState,
    next: &ContactCardDeliveryState,
) -> Result<(), ContactsError> {
    // First store a state that lists both the old and the new envelopes. Otherwise a crash could leave one that
    // nothing refers to, and that is never destroyed.
    let mut replaced = previous.envelopes.clone();
    replaced.retain(|header| !next.envelopes.contains(header));
    let interim = ContactCardDeliveryState { envelopes: [replaced.as_slice(), &next.envelopes].concat(), ..previous };
    Table::ContactCards.open(&sync.store).set_cbor("", &interim)?;

    // Appending the log entries also stores their envelopes. Go on only once they are safely on disk.
    if !leaves.is_empty() {
        let response = sync.log.writer.append_and_wait(leaves, Lane::Normal);
        if !is_durable(&response) {
            return Err(ContactsError::NotWritten(format!("{response:?}")));
        }
    }

    // The new envelopes are durable, so the old ones can go.
    sync.store.envelopes.erase_envelopes(&replaced)?;

    // Store the final state, and wake the task that delivers the envelopes.
    Table::ContactCards.open(&sync.store).set_cbor("", next)?;
    sync.log.outbox.notify_one();
    Ok(())
}

/// Destroys the envelopes of a replaced card, also when the hub cannot send the new one.
fn erase_replaced_card_envelopes(sync: &Replicator, card: &StoredContacts) -> Result<(), StoreError> {
    let last = load_delivery_state(sync)?;
    if last.issued == card.issued {
        return Ok(());
    }
    sync.store.envelopes.erase_envelopes(&last.envelopes)
}

/// Builds the PRIVATE leaf for a contact card, with one delivery per hub.
fn build_card_leaf(
    maker: &LeafMaker<'_>,
    snapshot: &MembershipSnapshot,
    card: &StoredContacts,
    hubs: &[HubId],
) -> Result<(HeaderDigest, NewLeaf), ContactsError> {
    let share = ContactsShare { kind: KindTag, suite: Suite::Hybrid2026, issued: card.issued };
    let record = build_blinded_record(codec::encode(&share), Vec::new())?;
    let (period, keys) = encryption_keys_of_hubs(snapshot, hubs, maker.time)?;
    let draft = maker.draft_envelope(RelayScope::Nobody, &record.opening, &card.card);
    let mut body = Vec::new();
    let header =
        encrypt_direct(&draft, &roster_key_context(snapshot, period), DirectRecipients::Named(&keys), &mut body)?;
    Ok((header.digest(), maker.build_direct_leaf(record, &header, body, hubs)))
}

/// The delivery state; an unreadable one counts as nothing sent.
fn load_delivery_state(sync: &Replicator) -> Result<ContactCardDeliveryState, StoreError> {
    let bytes = Table::ContactCards.open(&sync.store).get("")?;
    let mut sent: ContactCardDeliveryState =
        bytes.and_then(|bytes| codec::decode(&bytes, SENT_BYTES_MAX).ok()).unwrap_or_default();

    if sent.envelopes.len() > ENVELOPES_UNASKED_MAX {
        let mut known = Vec::new();
        for header in sent.envelopes {
            let status = sync.store.envelopes.status(&header)?;
            if status.is_some_and(|status| status.holding != EnvelopeRetention::Erased) {
                known.push(header);
            }
        }
        sent.envelopes = known;
    }
    Ok(sent)
}

#[derive(Debug, Error)]
enum ContactsError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Keys(#[from] AudienceError),
    #[error(transparent)]
    Encrypt(#[from] EncryptError),
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    #[error("the log writer returned {0}")]
    NotWritten(String),
}

impl From<ContactsError> for ServiceError {
    fn from(error: ContactsError) -> Self {
        match error {
            ContactsError::Store(error) => error.into(),
            ContactsError::NotWritten(_) => Self::retryable_error(error),
            _ => Self::internal(error),
        }
    }
}

#[cfg(test)]
mod tests;
