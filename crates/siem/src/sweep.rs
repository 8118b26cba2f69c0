//! Passes over all objects, for what the change feed does not report: a new policy, roster or account, an embargo that ends, an
//! indicator that expires, an index that was deleted.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cresset_hub::access::{ALL_OBJECTS, Access, Checkpoint, Reader};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use crate::ledger::Ledger;

/// Objects that are compared at a time.
const PAGE: usize = 512;
/// A rule that reads the clock asks for one pass after another. The pause between two is a multiple of the time that the last one took.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// Decides when to pass over all objects, and how far a pass has got. It is not durable: every start begins with a pass.
pub(crate) struct Sweep {
    is_wanted: bool,
    /// The next object and the start of a pass under way.
    running: Option<(ObjectUuid, Instant)>,
    not_before: Instant,
    has_observed: bool,
    /// `None` without an account.
    checkpoint: Option<Checkpoint>,
    target: String,
    /// When the next indicator at the target stops being valid.
    expires: Option<u64>,
}

impl Sweep {
    pub(crate) fn new() -> Self {
        Self {
            is_wanted: true,
            running: None,
            not_before: Instant::now(),
            has_observed: false,
            checkpoint: None,
            target: String::new(),
            expires: None,
        }
    }

    /// Requests a pass if the target is another one than before.
    pub(crate) fn observe_target(&mut self, id: &str) {
        self.is_wanted |= self.target != id;
        id.clone_into(&mut self.target);
    }

    /// Requests a pass at a time.
    pub(crate) fn request_at(&mut self, time: Option<u64>) {
        self.expires = self.expires.into_iter().chain(time).min();
    }

    /// Requests a pass if any object may look different now. Call it with each reader before that reads: the checkpoint then learns of
    /// the embargoes and retention limits that the reader meets.
    pub(crate) fn observe(&mut self, reader: Option<&Reader<'_>>, now: u64) -> Result<(), StoreError> {
        self.is_wanted |= self.expires.take_if(|time| *time <= now).is_some();
        // The first pass has read nothing yet.
        let has_observed = std::mem::replace(&mut self.has_observed, true);
        let Some(reader) = reader else {
            self.is_wanted |= self.checkpoint.take().is_some();
            return Ok(());
        };
        let (checkpoint, changed) = reader.changed_since(self.checkpoint.as_ref())?;
        self.is_wanted |= changed.is_none() && has_observed;
        self.checkpoint = Some(checkpoint);
        Ok(())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.is_wanted || self.is_running()
    }

    /// The next objects that are stored or that the target has; none between passes. Follow with [`Self::advance`] once they are delivered.
    pub(crate) fn page(&mut self, access: &Access, ledger: &Ledger) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        if self.is_wanted && !self.is_running() && self.not_before <= Instant::now() {
            (self.is_wanted, self.running) = (false, Some((*ALL_OBJECTS.start(), Instant::now())));
        }
        let mut page = BTreeSet::new();
        let Some((from, _)) = &self.running else { return Ok(page) };
        let mut stored = access.stored_ids(from);
        while page.len() < PAGE
            && let Some(object) = stored.next()
        {
            page.insert(object?);
        }
        page.extend(ledger.objects(from, PAGE)?);
        Ok(page.into_iter().take(PAGE).collect())
    }

    pub(crate) fn advance(&mut self, page: &BTreeSet<ObjectUuid>) {
        let Some((_, began)) = self.running else { return };
        let next =
            page.last().filter(|_| page.len() == PAGE).and_then(|last| u128::from_be_bytes(last.0).checked_add(1));
        self.running = next.map(|next| (ObjectUuid(next.to_be_bytes()), began));
        if next.is_none() {
            self.not_before = Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
        }
    }
}
