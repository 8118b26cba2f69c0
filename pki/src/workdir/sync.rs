//! Keeps an officer's working directory in step with the issuing service, and says how old its state is.

use std::path::{Path, PathBuf};

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::proposals::pass_signing_bytes;
use cresset_protocol::membership::roster::{Endpoint, RosterSignature};
use cresset_token::KeyStoreError;

use super::Workdir;
use super::inbox::Inbox;
use super::state::{ConsortiumState, MergedInput, load_saved_packet};
use crate::ceremony::{self, ISSUING};
use crate::error::{PkiError, Result};
use crate::fetched::Fetched;
use crate::issuing_service::client::ServiceClient;
use crate::keyholder::{self, Keyholder};
use crate::{clock, files, report};

/// Whoever has this file can read the roster and what is open. If it is lost, `continue` signs another.
const PASS_FILE: &str = "service.pass";

/// How an exchange with the issuing service went.
#[derive(Default)]
pub(super) struct Contact {
    pub(super) is_reached: bool,
    pub(super) warnings: Vec<String>,
}

impl Contact {
    /// Whether the service has everything that it was sent.
    pub(super) fn is_accepted(&self) -> bool {
        self.is_reached && self.warnings.is_empty()
    }
}

impl Workdir {
    /// Signs the officer's pass, unless there is one. From then on, fetching needs no PIN.
    pub(super) fn ensure_pass(&self, holder: &Keyholder) -> Result<()> {
        if Path::new(PASS_FILE).exists() {
            return Ok(());
        }
        let Some((id, ..)) = self.find_service()? else { return Ok(()) };

        let signatures = match keyholder::sign_as_officer(holder, &pass_signing_bytes(&id)) {
            // An associate has a working directory, but no signing keys.
            Err(PkiError::Token(KeyStoreError::NotFound { .. })) => return Ok(()),
            signatures => signatures?,
        };
        let pass = RosterSignature { role: self.role.clone(), signatures };
        files::write_secret(Path::new(PASS_FILE), &codec::encode(&pass))
    }

    /// Fetches, then verifies that together with the exchange folder and the named `files`, and says how old the result is.
    pub(super) fn fetch_and_verify(&self, files: &[PathBuf], id_argument: Option<&str>) -> Result<MergedInput> {
        let contact = self.exchange_with_service(&Packet::default())?;
        let mut input = MergedInput::verify_and_merge_inbox(self, Inbox::read(self, files)?, id_argument)?;

        input.as_of = input.state.as_ref().and_then(|state| self.print_age(&state.chain, &contact));
        input.is_fetched = contact.is_reached;
        input.warnings.extend(contact.warnings);
        Ok(input)
    }

    /// Posts the holder's saved packet.
    pub(super) fn post_packet(&self, state: &ConsortiumState) -> Result<Contact> {
        // Renewals that ask for no new keys are for the issuing CA's holder.
        let is_for_officers = |part: &&PacketPart| {
            part.kind != PartKind::RENEWAL
                || state.pending.renewals.iter().any(|one| one.new_keys.is_some() && one.bytes == part.bytes)
        };
        self.exchange_with_service(&load_saved_packet(self).parts().filter(is_for_officers).cloned().collect())
    }

    /// Sends the service what it lacks, and saves what it has. A failure is only a warning, because files still work.
    pub(super) fn exchange_with_service(&self, own_parts: &Packet) -> Result<Contact> {
        let Some((id, chain, address)) = self.find_service()? else { return Ok(Contact::default()) };

        let Some(pass) = files::read_if_present(Path::new(PASS_FILE), STATEMENT_BYTES_MAX)? else {
            let is_officer = chain.is_none_or(|chain| chain.effective().body().officer(&self.role).is_some());
            let warning = is_officer.then(|| "run `cresset-pki continue` once; then every command fetches".to_owned());
            return Ok(Contact { is_reached: false, warnings: Vec::from_iter(warning) });
        };

        let pass = codec::decode(&pass, STATEMENT_BYTES_MAX).ok();
        let client = ServiceClient { address: &address, proxy: self.proxy.as_deref(), pass };
        match client.exchange(&id, chain, own_parts) {
            Ok(answer) => {
                super::save_chain(&answer.chain)?;
                answer.fetched.save()?;
                Ok(Contact { is_reached: true, warnings: answer.refusals })
            }
            Err(warning) => Ok(Contact { is_reached: false, warnings: vec![warning] }),
        }
    }

    /// Prints and returns the last time at which `chain` is known to have been the newest. The issuing CA's directory is the
    /// service's own, so it has no such time.
    pub(super) fn print_age(&self, chain: &RosterChain, contact: &Contact) -> Option<UnixSeconds> {
        let roster = chain.current();
        if self.role == ISSUING && roster.extensions().desk().is_some() {
            return None;
        }

        let issued = roster.body().issued;
        let as_of = Fetched::load().map_or(issued, |fetched| fetched.at.max(issued));
        let age = format_age(clock::now().0.saturating_sub(as_of.0));
        let when = if contact.is_reached { "fetched just now".to_owned() } else { format!("as of {age} ago") };
        report::tell_person(&format!("Roster {}, {when}.", roster.version()));
        Some(as_of)
    }

    /// The service that this holder calls, if any, with what the call needs. Founders who have no signed roster yet take it from
    /// their plan.
    fn find_service(&self) -> Result<Option<(ConsortiumId, Option<RosterChain>, Endpoint)>> {
        if self.offline || self.is_authority() {
            return Ok(None);
        }
        let Some(id) = super::load_consortium_id()? else { return Ok(None) };

        // The command reports an unusable roster when it verifies its input.
        let Ok(chain) = self.load_stored_chain(&id) else { return Ok(None) };
        let address = match &chain {
            Some(chain) => chain.effective().extensions().desk().cloned(),
            None => ceremony::find_planned_service(&self.exchange)?,
        };
        Ok(address.map(|address| (id, chain, address)))
    }
}

fn format_age(seconds: u64) -> String {
    let (count, unit) = match seconds {
        ..3600 => (seconds / 60, "minute"),
        3600..SECONDS_PER_DAY => (seconds / 3600, "hour"),
        _ => (seconds / SECONDS_PER_DAY, "day"),
    };
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}
