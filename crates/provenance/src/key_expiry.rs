//! Destroys expired audience keys (group keys shared by a set of recipients), and recovers one that an envelope still needs.

use std::collections::BTreeSet;

use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::ids::{AudienceId, ConsortiumId, GrantSerial, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::entry::Entry;

use crate::error::{Result, StoreError};
use crate::keys::{AUDIENCE_GRACE_S, AUDIENCE_LIFE_S, audience_row_key};
use crate::logs::inbox;
use crate::logs::tree::BUNDLE_LEAVES;
use crate::schema::{Cf, Key};
use crate::store::Store;

/// Inbox entries whose leaves are read at a time.
const LEAVES_PER_READ: usize = 1_024;

impl Store {
    /// Retires the keys of a log whose life ended before `followed`, the time up to which this hub has all its leaves. Destroys
    /// retired keys whose grace period is over and that no leaf in the inbox needs. Returns how many were destroyed.
    ///
    /// # Errors
    /// A database error. No key is destroyed then.
    pub fn expire_audience_keys(
        &self,
        consortium: &ConsortiumId,
        log: &LogId,
        followed: UnixSeconds,
        now: UnixSeconds,
    ) -> Result<usize> {
        let mut due = self.schedule_destruction_and_list_due(log, followed, now)?;
        if !due.is_empty() {
            let awaited = self.find_audiences_of_unprocessed_envelopes(consortium, log)?;
            due.retain(|audience| !awaited.contains(audience));
        }
        if due.is_empty() {
            return Ok(0);
        }

        self.destroy_audience_keys(log, &due)?;
        Ok(due.len())
    }

    /// Deletes the keys of these audiences, and compacts their rows away.
    fn destroy_audience_keys(&self, log: &LogId, audiences: &[AudienceId]) -> Result<()> {
        // Remember the highest serial number and which keys expired, because both are lost with the keys' rows.
        let mut batch = self.db.new_batch();
        batch.put(Cf::Cursor, serial_cursor_name(log), self.highest_grant_serial(log)?.0.to_be_bytes());
        for audience in audiences {
            batch.delete(Cf::AudienceKey, audience_row_key(log, audience));
            batch.put(Cf::Cursor, expiry_cursor_name(log, audience), []);
        }
        batch.commit()?;

        self.db.compact(Cf::AudienceKey, log.as_bytes());
        Ok(())
    }

    /// Sets the time of destruction for keys whose life ended before `followed`. Returns those for which it has come.
    fn schedule_destruction_and_list_due(
        &self,
        log: &LogId,
        followed: UnixSeconds,
        now: UnixSeconds,
    ) -> Result<Vec<AudienceId>> {
        let mut due = Vec::new();
        for (audience, info) in self.keys.audiences(log)? {
            let rotated = info.granted.0.saturating_add(AUDIENCE_LIFE_S);
            if rotated > followed.0 {
                continue;
            }

            let destroy_after = info.destroy_after.unwrap_or(UnixSeconds(rotated.saturating_add(AUDIENCE_GRACE_S)));
            if destroy_after <= now {
                due.push(audience);
            } else if info.destroy_after.is_none() {
                self.keys.retire_audience_key(log, &audience, destroy_after)?;
            }
        }
        Ok(due)
    }

    /// The highest serial number of the key grants from a log, including destroyed keys. 0 if there are none.
    pub fn highest_grant_serial(&self, log: &LogId) -> Result<GrantSerial> {
        let destroyed = self.cursors.number(&serial_cursor_name(log))?;
        let held = self.keys.audiences(log)?.into_iter().map(|(_, info)| info.serial.0);
        Ok(GrantSerial(held.chain(destroyed).max().unwrap_or(0)))
    }

    /// Whether this hub had an audience key and destroyed it on expiry.
    pub fn has_audience_expired(&self, log: &LogId, audience: &AudienceId) -> Result<bool> {
        Ok(self.cursors.cursor(&expiry_cursor_name(log, audience))?.is_some())
    }

    /// Puts the key grant for the leaf at `index` back into the inbox, if its audience key has expired or was lost with `erase/`.
    /// Decrypting the grant needs the hub's encryption key of that time. Does nothing for a key that the hub never had.
    pub fn reopen_grant(
        &self,
        consortium: &ConsortiumId,
        log: &LogId,
        audience: &AudienceId,
        index: LeafIndex,
    ) -> Result<()> {
        if !self.is_audience_key_gone(log, audience)? {
            return Ok(());
        }

        let grant = self.find_audience_key_grant_leaf(consortium, log, audience, index)?;

        // Delete the key and its expiry marker, so that the next leaf for this audience does not repeat the search.
        let mut batch = self.db.new_batch();
        batch.put(Cf::Cursor, serial_cursor_name(log), self.highest_grant_serial(log)?.0.to_be_bytes());
        batch.delete(Cf::AudienceKey, audience_row_key(log, audience));
        batch.delete(Cf::Cursor, expiry_cursor_name(log, audience));
        if let Some(grant) = grant {
            inbox::requeue(&mut batch, Key::from_leaf(self.logs.log_number(log)?, grant));
        }
        batch.commit()
    }

    /// Whether this hub had the audience key, but it has expired or can no longer be decrypted.
    fn is_audience_key_gone(&self, log: &LogId, audience: &AudienceId) -> Result<bool> {
        // Fail if no data keys are attached: every audience key would look lost.
        self.keys.data_keys()?;

        match self.keys.audience_key(log, audience) {
            Ok(Some(_)) => Ok(false),
            Ok(None) => self.has_audience_expired(log, audience),
            Err(StoreError::DataKeys { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Finds the leaf that granted an audience key. Searches backwards, as a grant is at most a day older than its envelopes.
    fn find_audience_key_grant_leaf(
        &self,
        consortium: &ConsortiumId,
        log: &LogId,
        wanted: &AudienceId,
        before: LeafIndex,
    ) -> Result<Option<LeafIndex>> {
        let grants = |entry: &Entry| matches!(parse_addressing(consortium, log, entry), Some(Addressing::Grant { audience, .. }) if audience == *wanted);
        for bundle in (0..before.0.div_ceil(BUNDLE_LEAVES)).rev() {
            let first = bundle * BUNDLE_LEAVES;
            let entries = self.logs.entries(log, first..before.0.min(first + BUNDLE_LEAVES))?;
            if let Some(at) = entries.iter().position(grants) {
                return Ok(Some(LeafIndex(first + at as u64)));
            }
        }
        Ok(None)
    }

    /// The ids of the audience keys that unprocessed envelopes in the inbox still need.
    fn find_audiences_of_unprocessed_envelopes(
        &self,
        consortium: &ConsortiumId,
        log: &LogId,
    ) -> Result<BTreeSet<AudienceId>> {
        let waiting = inbox::scan(&self.db, self.logs.log_number(log)?).map(|row| row.map(|(index, _)| index));
        let mut awaited = BTreeSet::new();
        for indexes in waiting.collect::<Result<Vec<_>>>()?.chunks(LEAVES_PER_READ) {
            for entry in self.logs.entries_at(log, indexes)? {
                if let Some(Addressing::Audience { audience }) = parse_addressing(consortium, log, &entry) {
                    awaited.insert(audience);
                }
            }
        }
        Ok(awaited)
    }
}

fn parse_addressing(consortium: &ConsortiumId, log: &LogId, entry: &Entry) -> Option<Addressing> {
    Some(EnvelopeHeader::from_wire(entry.header.as_ref()?, consortium, log).ok()?.terms().addressing.clone())
}

fn expiry_cursor_name(log: &LogId, audience: &AudienceId) -> String {
    format!("audience/expired/{log}/{audience}")
}

fn serial_cursor_name(log: &LogId) -> String {
    format!("audience/serial/{log}")
}
