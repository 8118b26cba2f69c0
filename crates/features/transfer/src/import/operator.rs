//! What an operator can do to an import: resume it after a fork, or supply a roster or suspension.

use cresset_hub::error::ServiceError;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::membership::{RosterChain, RosterFile};

use super::job::ImportJob;
use super::state::{ImportChanges, PartnerStore};
use super::status::ResumeDecision;

impl ImportJob {
    /// Resumes the import after a fork, trusting the forked log's next checkpoint. Blocking.
    pub(crate) fn resume_after_fork(&self, user: u32, reason: &str) -> Result<(), ServiceError> {
        let work = self.work.lock();
        let store = PartnerStore::new(&self.storage, self.find_agreement()?.partner.consortium);
        let mut state = store.load_state()?;
        let mut heads = store.load_heads()?;
        let Some(fork) = state.forks.last_mut().filter(|fork| fork.resumed.is_none()) else {
            return Err(ServiceError::usage_error(format!("the import from `{}` is not stopped", self.config.partner)));
        };

        heads.forget(&fork.log.parse().map_err(ServiceError::integrity_error)?);
        fork.resumed = Some(ResumeDecision { user, time: self.hub.now().0, reason: reason.to_owned() });
        store.save_state_and_changes(&state, ImportChanges { heads: Some(&heads), ..ImportChanges::default() })?;
        tracing::warn!(partner = self.config.partner, user, reason, "an operator resumed an import after a fork");

        self.update_status(&store, &state, &work)?;
        self.handle.wake();
        Ok(())
    }

    /// Imports a partner consortium's roster (signed member list), or its suspension of one hub, that an operator
    /// supplies by hand. These normally come in transfer files, but a hub cannot be relied on to pass on its own
    /// suspension or removal. Blocks the thread.
    pub(crate) fn import_roster_or_suspension(&self, bytes: &[u8]) -> Result<(), ServiceError> {
        let mut work = self.work.lock();
        let store = PartnerStore::new(&self.storage, self.find_agreement()?.partner.consortium);
        let now = self.hub.now();

        // The chain is the partner's rosters so far. A suspension is verified against it, and anything else must be a
        // roster file that extends it.
        let suspension = SignedSuspension::from_bytes(bytes).ok();
        let stored_chain = store.load_chain()?;
        let chain = if suspension.is_some() {
            stored_chain.ok_or_else(|| self.invalid_roster_error(&"the partner's roster has not arrived"))?
        } else {
            self.verify_and_append_rosters(stored_chain, &store.partner, bytes, now)?
        };

        // Work out which of the partner's hubs are now excluded, and store that with the chain.
        let mut members = store.load_members()?;
        members
            .apply_rosters_and_suspensions(&chain, suspension.as_slice(), now)
            .map_err(|error| self.invalid_roster_error(&error))?;
        store.set_members(&members)?;
        let state = store.load_state()?;
        store.save_state_and_changes(&state, ImportChanges { chain: Some(&chain), ..ImportChanges::default() })?;
        tracing::info!(partner = self.config.partner, "an operator imported a partner's roster or suspension");

        // Files may be waiting for this roster, or for a suspension to end.
        work.chain = Some(chain);
        work.directory.mark_blocked_files_due();
        self.handle.wake();
        self.update_status(&store, &state, &work)
    }

    /// Verifies a roster file and adds its rosters to `chain`. Without a chain, the file must hold all of `partner`'s.
    fn verify_and_append_rosters(
        &self,
        chain: Option<RosterChain>,
        partner: &ConsortiumId,
        bytes: &[u8],
        now: UnixSeconds,
    ) -> Result<RosterChain, ServiceError> {
        let file = RosterFile::from_bytes(bytes).map_err(|error| self.invalid_roster_error(&error))?;
        let Some(mut chain) = chain else {
            return RosterChain::verify_file(partner, &file, now, &self.verifier)
                .map_err(|error| self.invalid_roster_error(&error));
        };

        for roster in file.rosters {
            chain.accept(&roster, now, &self.verifier).map_err(|error| self.invalid_roster_error(&error))?;
        }
        Ok(chain)
    }

    fn invalid_roster_error(&self, error: &dyn std::fmt::Display) -> ServiceError {
        ServiceError::integrity_error(format!("not a valid roster or suspension of `{}`: {error}", self.config.partner))
            .with_hint("get the partner's newest roster file from its officers, and import that before a suspension")
    }
}
