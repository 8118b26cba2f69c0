//! `cresset-pki continue`: runs the key holder's pending steps, with the same checks as the individual commands.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::SignedRoster;
use serde_json::json;

use super::officer_steps::OfficerSteps;
use super::pending::PendingExchangeFiles;
use super::status::{self, needs_certificate};
use super::{HOLDER_FILE, Workdir};
use crate::ceremony::{self, ISSUING, ROSTER_FILE};
use crate::error::{PkiError, Result};
use crate::issuing::{AuthorityArguments, IssuingAuthority};
use crate::keyholder::Keyholder;
use crate::packet::PACKET_BYTES_MAX;
use crate::report::CommandReport;
use crate::review::EvidenceDocument;
use crate::{clock, files, issue};

#[derive(Debug, Args)]
pub(crate) struct ContinueArguments {
    /// Designation acts that you got from the Member States. A request that names none of them is not approved.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    evidence: Vec<PathBuf>,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file. Needed once, by the issuing CA.
    #[arg(long, value_name = "ID")]
    consortium: Option<String>,
}

pub(crate) fn run(arguments: &ContinueArguments) -> Result<CommandReport> {
    let workdir = Workdir::require()?;
    let evidence = EvidenceDocument::read_all(&arguments.evidence)?;
    if let Some(text) = &arguments.consortium {
        super::confirm_consortium(&workdir.parse_trusted_id(text)?)?;
    }
    let holder = Keyholder::open(Path::new(HOLDER_FILE))?;
    let mut done = Vec::new();
    found(&workdir, &holder, &mut done)?;
    let Some(mut chain) = workdir.chain()? else { return report(&workdir, done) };

    if workdir.role == ISSUING {
        // Record the newest version: the issuing service reads the shared file, which a stale copy could replace.
        crate::newest::check(&holder, &chain)?;
    }
    let mut pending = PendingExchangeFiles::read(&workdir.exchange, &chain)?;
    let packet = workdir.exchange.join(format!("{}.packet", workdir.role));
    let before = files::read(&packet, PACKET_BYTES_MAX).ok();
    if chain.effective().body().officers.iter().any(|officer| officer.role == workdir.role) {
        let mut officer = OfficerSteps { holder: &holder, chain: &chain, packet: &packet, done: &mut done };
        officer.approve(&mut pending, &evidence)?;
        officer.sign(&mut pending)?;
    }
    if assemble(&mut chain, &pending)? {
        let version = chain.current().version();
        let shared = files::shown(&workdir.shared_roster());
        done.push(format!(
            "Version {version} is valid. Hand on {shared}; at any running hub: `cresset roster import`."
        ));
    } else if files::read(&packet, PACKET_BYTES_MAX).ok() != before {
        done.push(format!("Hand on {}.", files::shown(&packet)));
    }
    share(&workdir)?;
    if workdir.role == ISSUING {
        welcome(&workdir, &chain, &mut done)?;
    }
    report(&workdir, done)
}

/// Runs the holder's steps of the founding ceremony. Once a consortium id is confirmed, it only finishes that consortium's files.
pub(super) fn found(workdir: &Workdir, holder: &Keyholder, done: &mut Vec<String>) -> Result<()> {
    if super::consortium()?.is_none() {
        let added = ceremony::take_turn(&workdir.exchange, &workdir.role, holder)?;
        done.extend(added.iter().map(|path| format!("Hand on {}.", files::shown(path))));
    }
    let Some(id) = super::consortium()? else { return Ok(()) };
    // Save the shared chain first, because finishing overwrites it with version 0.
    workdir.chain()?;
    if ceremony::finish_if_complete(&workdir.exchange, &id)? {
        done.push(format!("Founded consortium {id}. Print summary.txt, and have everybody sign it by hand."));
    }
    Ok(())
}

/// Reports completed and pending steps.
pub(super) fn report(workdir: &Workdir, done: Vec<String>) -> Result<CommandReport> {
    let outlook = status::TaskOverview::of(workdir, workdir.chain()?.as_ref())?;
    let json = json!({ "done": done, "waiting": outlook.waiting, "warnings": outlook.warnings, "next": outlook.next });
    Ok(CommandReport::new([done, outlook.lines()].concat(), json))
}

/// Adds the proposal that a quorum has signed to the chain.
fn assemble(chain: &mut RosterChain, pending: &PendingExchangeFiles) -> Result<bool> {
    let roster = chain.effective();
    let mut signed = pending.proposals.iter().filter(|proposal| proposal.has_quorum(&roster));
    let Some(proposal) = signed.next() else { return Ok(false) };
    if let Some(twin) = signed.next() {
        return Err(PkiError::SignedTwins { first: proposal.digest, second: twin.digest });
    }
    let signatures = proposal.signatures.values().cloned().collect();
    chain.accept(&SignedRoster::new(proposal.bytes.clone(), signatures), clock::now(), &Verifier)?;
    super::remember(chain).map(|()| true)
}

/// Copies the saved roster chain to the exchange directory, if the one there is missing or older.
fn share(workdir: &Workdir) -> Result<()> {
    let Some(chain) = workdir.chain()? else { return Ok(()) };
    let path = workdir.exchange.join(ROSTER_FILE);
    let bytes = chain.to_file().to_bytes();
    let is_current = files::read(&path, bytes.len()).is_ok_and(|shared| shared == bytes);
    if is_current { Ok(()) } else { files::write(&path, &bytes) }
}

/// Issues the first certificate of each hub that the roster has admitted.
fn welcome(workdir: &Workdir, chain: &RosterChain, done: &mut Vec<String>) -> Result<()> {
    let mut waiting = Vec::new();
    for admitted in PendingExchangeFiles::read(&workdir.exchange, chain)?.admitted {
        if needs_certificate(&admitted.body.hub, admitted.body.created)? {
            waiting.push(admitted);
        }
    }
    if waiting.is_empty() {
        return Ok(());
    }
    let authority = AuthorityArguments { issuing: HOLDER_FILE.into(), ceremony: workdir.exchange.clone() };
    let authority = IssuingAuthority::open(&authority)?;
    for admitted in waiting {
        // Replacing any other extension could give two hubs the same file name.
        let is_usual = admitted.path.extension().is_some_and(|ending| ending == "request");
        let path = if is_usual {
            admitted.path.with_extension("welcome")
        } else {
            admitted.path.with_added_extension("welcome")
        };
        files::write(&path, &issue::welcome_file(&authority, chain, &admitted.bytes)?)?;
        done.push(format!("Issued a certificate for {}. Send it {}.", admitted.body.domain, files::shown(&path)));
    }
    Ok(())
}
