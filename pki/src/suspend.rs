//! One officer's suspension of a hub, for at most 48 hours, and its early end.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use serde_json::json;

use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::membership::ChainArguments;
use crate::report::CommandReport;
use crate::{clock, files, keyholder, membership};

#[derive(Args)]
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

#[derive(Args)]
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

/// Shuts a hub out at short notice, for example when it may be compromised. Changing the member list (roster) needs
/// a quorum of the consortium's officers, but a single one can suspend a hub for up to 48 hours. This signs such a
/// suspension, and writes it to a file that any hub can import.
pub(crate) fn issue_suspension(arguments: &SuspendArguments) -> Result<CommandReport> {
    // Never overwrite: an earlier suspension's file is needed to lift it.
    if arguments.out.exists() {
        return Err(PkiError::Exists { path: arguments.out.clone() });
    }

    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.current();
    let hub = roster.find(&arguments.hub)?;
    let holder = Keyholder::open(&arguments.officer)?;

    // The suspension starts now and ends by itself. It names the roster under which the officer acts.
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

    let headline =
        format!("`{}` suspends {} ({}) until {}.", body.role, hub.domain, hub.country, clock::format_time(body.until));
    sign_and_write_suspension(&holder, &chain, body, &arguments.out, headline)
}

/// Lifts a suspension by signing it again with the current time as its end.
pub(crate) fn reinstate(arguments: &ReinstateArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let bytes = files::read_expected_kind(&arguments.suspension, STATEMENT_BYTES_MAX, &[FileKind::Suspension])?;
    let before = SignedSuspension::from_bytes(&bytes)?;
    let holder = Keyholder::open(&arguments.officer)?;
    let body = before.verify(&chain, clock::now(), &Verifier)?.body().clone();
    if holder.role()? != body.role {
        return Err(PkiError::OthersSuspension { role: body.role });
    }

    let body = body.ending(clock::now());
    let hub = chain.current().hub(&body.hub).map_or_else(|| body.hub.to_string(), |hub| hub.domain.clone());
    let line = format!("`{}` lifts the suspension of {hub}.", body.role);
    sign_and_write_suspension(&holder, &chain, body, &arguments.out, line)
}

fn sign_and_write_suspension(
    holder: &Keyholder,
    chain: &RosterChain,
    body: SuspensionBody,
    out: &Path,
    headline: String,
) -> Result<CommandReport> {
    keyholder::check_is_officer(holder, &chain.current())?;
    let signatures = keyholder::sign_as_officer(holder, &body.signing_bytes())?;
    let signed = body.clone().sign_with(signatures);
    signed.verify(chain, clock::now(), &Verifier)?;
    files::write(out, &codec::encode(&signed))?;

    let path = out.display();
    let next = format!("  written to {path}; import it at any hub (`cresset roster import`), and it reaches all hubs");
    let json = json!({ "hub": body.hub.to_string(), "until": body.until.0, "file": out });
    Ok(CommandReport::new(vec![headline, next], json))
}
