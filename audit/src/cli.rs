//! The command line interface. Results go to stdout, diagnostics to stderr.

mod audit_args;
mod questions;
mod replay;
mod rosters;
mod static_log;
mod streams;
mod timestamps;
mod watch;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Parser, Subcommand};
use cresset_audit::evidence;
use cresset_audit::flip::{FlipTestPlan, POSITIONS_PER_FILE, flip_test};
use cresset_audit::keys::policy_lines;
use cresset_audit::questions::AuditQuery;
use cresset_audit::replay::{ReplayRequest, replay};
use cresset_audit::report::Report;
use cresset_audit::source::BundleSource;
use cresset_cli::{FileKind, HelpLayout};
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::SHARE_BYTES_MAX;

use self::audit_args::{RequirementArgs, parse_or_read_consortium_id};
use self::questions::{CommonQueryArgs, JourneyArgs, MatchesArgs, PoliciesArgs, ReleasesArgs};
use self::replay::ReplayArgs;
use self::rosters::{DOES_NOT_VERIFY, RosterSourceArgs};
use self::static_log::VerifyTilesArgs;
use self::streams::{print, read_file_with_size_limit};
use self::timestamps::TimestampsArgs;
use self::watch::WatchArgs;
use crate::locate::open_bundle_source;

pub(crate) const HELP: HelpLayout = HelpLayout {
    groups: &[
        ("Audit a hub", &["replay", "watch", "timestamps", "tiles", "keys"]),
        ("Ask a question", &["releases", "journey", "transfers", "matches", "members", "policies"]),
        ("Check an accusation", &["evidence"]),
    ],
    examples: &[
        "cresset-audit replay bundle-at bundle-ee --consortium $ID --hub AT",
        "cresset-audit replay at.tar ee.tar lu.tar --consortium $ID --html report.html",
        "cresset-audit replay inbox --consortium $ID --since 2026-03 --until 2026-03",
        "cresset-audit watch inbox --consortium $ID --state watch-state --metrics audit.prom",
        "cresset-audit releases at.tar ee.tar lu.tar --consortium $ID --tlp red --unnamed",
        "cresset-audit releases at.tar --consortium $ID --from AT --to EE --since 2026-03 --until 2026-03 --csv",
        "cresset-audit journey 5f0c2a9e-7d41-4b8a-9c35-1e6f0b7a2d48 at.tar ee.tar lu.tar --consortium $ID",
        "cresset-audit transfers lu.tar --consortium $ID --partner-bundle north-fi.tar",
        "cresset-audit matches at.tar ee.tar --consortium $ID --holder AT --daily",
        "cresset-audit members at.tar --consortium $ID",
        "cresset-audit policies at.tar --consortium $ID --hub AT --rules",
        "cresset-audit timestamps at.tar --authority tsa-root.pem",
        "cresset-audit tiles copy/hub-at.example/prov/1 --consortium $ID --roster roster.cbor",
        "cresset-audit keys bundle-at --consortium $ID > witnesses.policy",
        "cresset-audit evidence verify fork.evidence --consortium $ID --roster roster.cbor",
    ],
};

/// Verify the bundles that hubs export, offline: signatures, logs and release decisions.
#[derive(Parser)]
#[command(name = "cresset-audit", version, arg_required_else_help = true)]
pub(crate) struct Cli {
    /// Print results and errors as JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Verify one or more bundles, and give a verdict.
    ///
    /// Exit codes: 0 WITNESSED, 10 SIGNED-ONLY, 11 STALE, 12 INCOMPLETE, 13 RECOVERED, 20 UNANCHORED, 30 DIVERGED,
    /// 40 INVALID; 1 if the replay itself fails, 2 for wrong usage, such as a path that is not a readable bundle.
    Replay(ReplayArgs),
    /// Verify bundles as they arrive, and report forks, rollbacks and silence.
    ///
    /// Checks signatures, new leaves and release decisions. Audiences, receipts and transfers need `replay`.
    /// Exit codes with `--once`: 0 CONSISTENT, 11 STALE, 12 INCOMPLETE, 30 DIVERGED, 40 INVALID; 1 if the watcher itself fails.
    Watch(WatchArgs),
    /// List the objects that hubs released to each other, and the state of each copy.
    ///
    /// Releases are in the sender's bundle, receipts in the recipient's. The exit code is the verdict, as for `replay`.
    Releases(ReleasesArgs),
    /// Show where an object went, and who has destroyed it.
    ///
    /// Needs its owner's bundle, and each recipient's for that hub's statements; with `--partner-bundle` it follows the
    /// object into another consortium. The exit code is the verdict, as for `replay`, or 5 if no bundle shows the object.
    Journey(JourneyArgs),
    /// List exports to and imports from other consortia and isolated networks.
    ///
    /// Needs a bundle exported by each hub that sends or imports. The exit code is the verdict, as for `replay`.
    Transfers(CommonQueryArgs),
    /// List the messages of private matching, with their hubs, times and sizes.
    ///
    /// Queries are in the querying hub's bundle; offers, responses and rejections are in the queried hub's. No bundle contains
    /// values or results. The exit code is the verdict, as for `replay`.
    Matches(MatchesArgs),
    /// List the hubs, associates and officers, and when their status changed.
    Members(CommonQueryArgs),
    /// List the policies that each hub had in force.
    Policies(PoliciesArgs),
    /// Verify a bundle's RFC 3161 time stamps, and list the gaps.
    ///
    /// Exit codes: 0 if every leaf was stamped in time, 12 for gaps, 40 for a time stamp that is damaged or does not match the
    /// leaves.
    Timestamps(TimestampsArgs),
    /// Verify a log exported as static files: its checkpoint signatures, leaves and Merkle tiles.
    ///
    /// Exit codes: 0 if it verifies, 9 if it does not.
    Tiles(VerifyTilesArgs),
    /// Print the hubs' log keys, as lines for a witness policy file.
    Keys(LogKeysArgs),
    /// Verify proof that a hub signed two different histories of its log.
    #[command(subcommand)]
    Evidence(ForkEvidenceCommand),
    /// Flip single bits of a bundle, and check that each flip changes the verdict.
    #[command(hide = true)]
    FlipTest(FlipTestArgs),
}

#[derive(Args)]
struct LogKeysArgs {
    /// Bundle archive or directory.
    bundle: PathBuf,
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", value_parser = parse_or_read_consortium_id)]
    consortium: ConsortiumId,
}

#[derive(Subcommand)]
enum ForkEvidenceCommand {
    /// Verify a file from `cresset audit evidence --out`.
    ///
    /// Exit codes: 0 if it proves that the log signed two histories, 9 if it does not.
    Verify(EvidenceVerifyArgs),
}

#[derive(Args)]
struct EvidenceVerifyArgs {
    /// Evidence file.
    file: PathBuf,
    #[command(flatten)]
    rosters: RosterSourceArgs,
}

#[derive(Args)]
struct FlipTestArgs {
    /// Bundle archive or directory.
    bundle: PathBuf,
    #[command(flatten)]
    terms: RequirementArgs,
    /// Minimum number of bits to flip.
    #[arg(long, default_value_t = 2_000)]
    flips: u64,
    /// Positions to flip in each file, in addition to its first and last byte.
    #[arg(long, default_value_t = POSITIONS_PER_FILE)]
    per_file: u64,
    /// Seed for the random positions.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Update the manifest after each flip, so that only content checks can detect it.
    #[arg(long)]
    resealed: bool,
}

impl Cli {
    pub(crate) fn run_subcommand(self) -> Result<u8> {
        match self.command {
            Command::Replay(args) => args.replay_and_write_reports(self.json),
            Command::Watch(args) => args.watch_inboxes(self.json),
            Command::Releases(args) => args.run_releases_query(self.json),
            Command::Journey(args) => args.run_journey_query(self.json),
            Command::Transfers(args) => args.run_query_for_period(AuditQuery::Transfers, self.json),
            Command::Matches(args) => args.run_matches_query(self.json),
            Command::Members(args) => args.run_query_for_period(AuditQuery::Members, self.json),
            Command::Policies(args) => args.run_policies_query(self.json),
            Command::Timestamps(args) => args.verify_and_print_result(self.json),
            Command::Tiles(args) => args.verify_and_print_result(self.json),
            Command::Keys(args) => args.print_log_keys(self.json),
            Command::Evidence(ForkEvidenceCommand::Verify(args)) => args.verify_and_print_evidence(self.json),
            Command::FlipTest(args) => args.run_flip_test(),
        }
    }
}

impl LogKeysArgs {
    /// Prints the hubs' log keys as lines for a witness policy file, and returns the exit code.
    fn print_log_keys(self, json: bool) -> Result<u8> {
        let text = policy_lines(&*open_bundle_source(&self.bundle)?, &self.consortium).map_err(anyhow::Error::msg)?;
        print(&if json { format!("{:#}\n", serde_json::json!({ "policy": text })) } else { text })?;
        Ok(0)
    }
}

impl EvidenceVerifyArgs {
    fn verify_and_print_evidence(self, json: bool) -> Result<u8> {
        let chain = self.rosters.load_verified_roster_chain()?;
        let bytes = read_file_with_size_limit(&self.file, SHARE_BYTES_MAX)?;
        let report = evidence::verify(&bytes, &chain);
        if let Some(kind) = FileKind::detect(&bytes)
            && !report.proven
        {
            eprintln!("note: `{}` is {}, not an evidence file", self.file.display(), kind.name_with_article());
        }

        print(&if json { report.to_json() } else { report.to_text() })?;
        Ok(if report.proven { 0 } else { DOES_NOT_VERIFY })
    }
}

impl FlipTestArgs {
    fn run_flip_test(self) -> Result<u8> {
        let request = self.terms.build_request(Vec::new())?;
        let mut once = |source: &dyn BundleSource| -> Report {
            replay(&ReplayRequest {
                sources: vec![source],
                consortium: request.consortium,
                demand: request.demand.clone(),
                public_only: request.public_only,
                until: request.until,
                hubs: request.hubs.clone(),
            })
        };

        let plan =
            FlipTestPlan { flips: self.flips, per_file: self.per_file, seed: self.seed, resealed: self.resealed };
        let report = flip_test(&*open_bundle_source(&self.bundle)?, plan, &mut once)?;
        print(&(serde_json::to_string_pretty(&report)? + "\n"))?;
        Ok(u8::from(!report.unnoticed.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn every_command_has_a_group_and_an_example_that_parses() {
        let id = "ab".repeat(32);
        let examples = HELP.examples.iter().map(|example| &*example.replace("$ID", &id).leak());
        let help = HelpLayout { examples: examples.collect::<Vec<_>>().leak(), ..HELP };
        assert_eq!(help.find_problems(&Cli::command()), [""; 0]);
    }
}
