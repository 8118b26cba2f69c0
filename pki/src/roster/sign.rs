//! One officer signs the body of the next version.

use std::path::PathBuf;

use clap::Args;
use cresset_protocol::codec;
use cresset_protocol::ids::RosterDigest;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::recovery::is_takeover;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::verify::passed_changeover;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde_json::json;

use super::groups::{self, GroupChangeReview};
use super::{changes, recovery};
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::{clock, consent, files, officer, packet};

#[derive(Args)]
pub(crate) struct SignArguments {
    /// The proposal: an unsigned body, or a packet that holds one.
    body: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: PathBuf,
    /// Too few officers are left: sign as an officer of the proposed version.
    #[arg(long)]
    rescue: bool,
    /// The digest that the operator of a hub with a new token read to you. With --yes, each takeover needs one.
    #[arg(long, value_name = "HEX")]
    recovery_digest: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Where to write the signature [default: beside the body].
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// A proposal as it was shown to the officer.
pub(crate) struct ReviewedProposal {
    body: RosterBody,
    digest: RosterDigest,
    changes: Vec<String>,
    groups: Vec<GroupChangeReview>,
}

/// Prepares an officer to sign a new version of the consortium's member list (roster). Checks the proposal in
/// `bytes` and the right of `holder` to sign it, and prints everything that it changes to stderr. The changes are
/// computed here, so the proposal's author need not be trusted. Signs nothing, and returns what was shown.
pub(crate) fn check_and_print_proposal(
    chain: &RosterChain,
    holder: &Keyholder,
    bytes: &[u8],
    is_rescue: bool,
) -> Result<ReviewedProposal> {
    // While a roster conflict is unresolved, the officers of the preceding version decide.
    let prev = chain.effective();

    // Our rosters must not be older than those used before, and the proposal must be a valid successor, including
    // any change of root CA.
    keyholder::reject_rollback_and_record_version(holder, chain)?;
    let body = chain.check_unsigned(bytes, clock::now())?;
    crate::root::check_proposed_root(chain, &body, bytes)?;
    let digest = roster_digest(bytes);

    // Normally the present officers sign. In a rescue, too few of them still can, so all the proposed ones must.
    let signers = if is_rescue { &body.officers } else { &prev.body().officers };
    officer::check_is_among_officers(holder, signers)?;

    // Sharing groups are encrypted, so their changes are decrypted and listed separately.
    let changes = changes::list_proposed_changes(chain, &body, bytes);
    let groups = if body.groups == prev.body().groups {
        Vec::new()
    } else {
        groups::decrypt_changed_groups(&prev, &body, holder.role()?, &keyholder::load_encryption_key(holder)?)?
    };
    print_proposal(&body, digest, &changes);
    for line in groups.iter().flat_map(GroupChangeReview::format_lines) {
        eprintln!("  {line}");
    }

    warn_of_passed_changeover(&prev, &body);
    recovery::fetch_and_print_last_signatures(chain, &body)?;

    Ok(ReviewedProposal { body, digest, changes, groups })
}

/// Warns if the proposal changes a hub's log keys at a time that has already passed.
fn warn_of_passed_changeover(previous: &VerifiedRoster, proposed: &RosterBody) {
    // A hub that has lost its token signs nothing meanwhile, so its changeover is immediate on purpose.
    let mut renewed = proposed.clone();
    renewed.hubs.retain(|new| previous.hub(&new.id).is_some_and(|old| !is_takeover(old, new)));

    if let Some((hub, from)) = passed_changeover(previous.body(), &renewed, clock::now()) {
        eprintln!(
            "  warning: the log keys of hub {hub} change at {}, which has passed; its checkpoints are invalid until it receives this version",
            clock::format_time(from)
        );
    }
}

/// Runs `cresset-pki roster sign`: shows an officer what a proposed member list (roster) changes, and after their
/// confirmation writes their signature to a file. Each officer does this on their own machine; the roster becomes
/// valid when enough of these signatures are assembled.
pub(super) fn review_and_sign_proposal(arguments: &SignArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let holder = Keyholder::open(&arguments.officer)?;
    let bytes = packet::read_proposed_roster_body(&arguments.body)?;
    let ReviewedProposal { body, digest, changes, groups } =
        check_and_print_proposal(&chain, &holder, &bytes, arguments.rescue)?;

    // `--yes` skips the question about the digest, which is all that shows who takes over a hub.
    if arguments.yes || !arguments.recovery_digest.is_empty() {
        recovery::check_takeover_digests(&arguments.recovery_digest, &chain.effective(), &body)?;
    }
    let question = recovery::extend_signing_question("Sign this version?", &chain.effective(), &body);
    consent::require_confirmation(&question, arguments.yes)?;

    // Signing is recorded in a journal, which refuses a second, different roster of the same version.
    let signature = officer::record_and_sign_roster(&holder, &chain.effective().consortium(), body.version, digest)
        .map_err(|error| match error {
            // The usual advice, to make the next version, does not work in a rescue.
            PkiError::SecondDigest { version, signed } if arguments.rescue => {
                PkiError::SignedBeforeRescue { version, signed }
            }
            other => other,
        })?;

    // By default, write next to the proposal, with the officer's role in the name so that the files do not collide.
    let out = match &arguments.out {
        Some(path) => path.clone(),
        None => arguments.body.with_extension(format!("{}.signature", signature.role)),
    };
    files::write(&out, &codec::encode(&signature))?;

    let line = format!("`{}` signed version {} ({digest}).", signature.role, body.version);
    let json = json!({
        "role": signature.role, "version": body.version.0, "digest": digest.to_string(), "issued": body.issued.0,
        "expires": body.expires.0, "changes": changes,
        "groups": groups.iter().map(GroupChangeReview::to_json).collect::<Vec<_>>(), "file": out,
    });
    Ok(CommandReport::new(vec![line, format!("  written to {}", out.display())], json))
}

/// Shows on stderr what is about to be signed.
pub(super) fn print_proposal(body: &RosterBody, digest: RosterDigest, changes: &[String]) {
    eprintln!("Version {} of `{}`, digest {digest}", body.version, body.name);
    eprintln!("  issued {}, expires {}", clock::format_time(body.issued), clock::format_time(body.expires));
    changes.iter().for_each(|change| eprintln!("  {change}"));
}
