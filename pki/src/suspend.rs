//! One officer's suspension of a hub, for at most 48 hours, and its early end.

use std::path::PathBuf;

use clap::Args;
use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use serde_json::json;

use crate::error::PkiError;
use crate::keyholder::Keyholder;
use crate::membership::ChainArguments;
use crate::report::CommandReport;
use crate::{clock, files, membership, officer};

#[derive(Debug, Args)]
pub(crate) struct SuspendArguments {
    /// Hub: country, domain or hub id.
    pub(crate) hub: String,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) officer: PathBuf,
    /// For how many hours, at most 48.
    #[arg(long, default_value_t = 48)]
    pub(crate) hours: u64,
    /// The reason. Every hub sees it, so include no personal data.
    #[arg(long)]
    pub(crate) reason: String,
    /// Where to write the statement.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ReinstateArguments {
    /// The suspension, as `suspend` wrote it.
    pub(crate) suspension: PathBuf,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) officer: PathBuf,
    /// Where to write the statement.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

pub(crate) fn run(arguments: &SuspendArguments) -> Result<CommandReport, PkiError> {
    // Never overwrite: an earlier suspension's file is needed to lift it.
    if arguments.out.exists() {
        return Err(PkiError::Exists { path: arguments.out.clone() });
    }
    let chain = membership::load(&arguments.chain)?;
    let roster = chain.current();
    let hub = roster.find(&arguments.hub)?;
    let holder = Keyholder::open(&arguments.officer)?;
    let now = clock::now();
    let body = SuspensionBody {
        consortium: roster.consortium(),
        roster: roster.digest(),
        hub: hub.id,
        issued: now,
        until: UnixSeconds(now.0.saturating_add(arguments.hours.saturating_mul(3_600))),
        reason: arguments.reason.clone(),
        role: holder.role()?.to_owned(),
    };
    let signed = sign(&holder, &chain, body.clone())?;
    files::write(&arguments.out, &codec::encode(&signed))?;
    let until = clock::words(body.until);
    let lines = vec![
        format!("`{}` suspends {} ({}) until {until}.", body.role, hub.domain, hub.country),
        format!(
            "  written to {}; import it at any hub (`cresset roster import`), and it reaches all hubs",
            arguments.out.display()
        ),
    ];
    Ok(CommandReport::new(lines, json!({ "hub": hub.id.to_string(), "until": body.until.0, "file": arguments.out })))
}

/// Lifts a suspension by signing it again with the current time as its end.
pub(crate) fn reinstate(arguments: &ReinstateArguments) -> Result<CommandReport, PkiError> {
    let chain = membership::load(&arguments.chain)?;
    let before = SignedSuspension::from_bytes(&files::read_as(
        &arguments.suspension,
        STATEMENT_BYTES_MAX,
        &[FileKind::Suspension],
    )?)?;
    let holder = Keyholder::open(&arguments.officer)?;
    let body = before.verify(&chain, clock::now(), &Verifier)?.body().clone();
    if holder.role()? != body.role {
        return Err(PkiError::OthersSuspension { role: body.role });
    }
    let body = body.ending(clock::now());
    let signed = sign(&holder, &chain, body.clone())?;
    files::write(&arguments.out, &codec::encode(&signed))?;
    let hub = chain.current().hub(&body.hub).map_or_else(|| body.hub.to_string(), |hub| hub.domain.clone());
    let lines = vec![
        format!("`{}` lifts the suspension of {hub}.", body.role),
        format!(
            "  written to {}; import it at any hub (`cresset roster import`), and it reaches all hubs",
            arguments.out.display()
        ),
    ];
    Ok(CommandReport::new(lines, json!({ "hub": body.hub.to_string(), "until": body.until.0, "file": arguments.out })))
}

fn sign(holder: &Keyholder, chain: &RosterChain, body: SuspensionBody) -> Result<SignedSuspension, PkiError> {
    officer::check_is_officer(holder, &chain.current())?;
    let signatures = officer::sign(holder, &body.signing_bytes())?;
    let signed = body.sign_with(signatures);
    signed.verify(chain, clock::now(), &Verifier)?;
    Ok(signed)
}
