//! The command line interface.
//!
//! Results go to stdout, diagnostics to stderr.

mod audit_args;
mod exhibits;
mod fetch;
mod output;
mod questions;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};
use cresset_audit::keys::policy_lines;
use cresset_audit::questions::AuditQuery;
use cresset_audit::replay::RetainedData;
use cresset_audit::source::DirectoryBundle;
use cresset_audit::timestamps::{self, TimestampsError};
use cresset_audit::verdict::Verdict;
use cresset_audit::watch::{WatchLimits, WatchStatus, Watcher, replace_file};
use cresset_audit::{evidence, page, static_log};
use cresset_cli::{FileKind, HelpLayout, period};
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use jiff::Timestamp;
use serde_json::json;

use crate::locate::{AuditUsageError, open_bundle_source};
use audit_args::{
    AuditArgs, DOES_NOT_VERIFY, RosterSourceArgs, parse_or_read_consortium_id, read_authorities,
    read_file_with_size_limit,
};
use exhibits::{ProveArgs, VerifyArgs};
use fetch::FetchArgs;
use output::{print, write_output_file};
use questions::{CheckArgs, CommonQueryArgs, JourneyArgs, MatchesArgs, PoliciesArgs, ReleasesArgs};

pub(crate) const HELP: HelpLayout = HelpLayout {
    groups: &[
        ("Audit a hub", &["fetch", "replay", "watch", "timestamps", "tiles", "keys"]),
        ("Ask a question", &["check", "releases", "journey", "transfers", "matches", "members", "policies"]),
        ("Prove one object", &["prove", "verify"]),
        ("Check an accusation", &["evidence"]),
    ],
    examples: &[
        "cresset-audit fetch records",
        "cresset-audit replay bundle-at bundle-ee --consortium $ID --hub AT",
        "cresset-audit replay at.tar ee.tar lu.tar --consortium $ID --html report.html",
        "cresset-audit replay inbox --consortium $ID --since 2026-03 --until 2026-03",
        "cresset-audit watch inbox --consortium $ID --state watch-state --metrics audit.prom",
        "cresset-audit check at.tar --consortium $ID --rule \"from=AT tlp=amber only-to=LU,DE\"",
        "cresset-audit check inbox --consortium $ID --sharing AT=sharing.toml --since 2026-03 --until 2026-03",
        "cresset-audit releases at.tar ee.tar lu.tar --consortium $ID --tlp red --unnamed",
        "cresset-audit releases at.tar --consortium $ID --from AT --to EE --since 2026-03 --until 2026-03 --csv",
        "cresset-audit journey 5f0c2a9e-7d41-4b8a-9c35-1e6f0b7a2d48 at.tar ee.tar lu.tar --consortium $ID",
        "cresset-audit transfers lu.tar --consortium $ID --partner-bundle north-fi.tar",
        "cresset-audit matches at.tar ee.tar --consortium $ID --holder AT --daily",
        "cresset-audit members at.tar --consortium $ID",
        "cresset-audit policies at.tar --consortium $ID --hub AT --rules",
        "cresset-audit prove 5f0c2a9e-7d41-4b8a-9c35-1e6f0b7a2d48 at.tar lu.tar --consortium $ID -o case.exhibit",
        "cresset-audit verify case.exhibit --consortium $ID --authority tsa-root.pem",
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
    /// Fetch every hub's new records, as an auditor that the roster lists.
    ///
    /// Run it in the working directory from `cresset-pki init`. That program does the work, with your token.
    /// Exit codes: 0 if every hub answered, 12 if not.
    Fetch(FetchArgs),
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
    /// Check that rules held, such as that TLP:AMBER went only to certain hubs.
    ///
    /// Covers deliveries to hubs, attachments, early warnings and transfers. Needs each sender's own bundle.
    /// Exit codes: 0 HOLDS, 12 UNKNOWN, 14 BROKEN; 20, 30 or 40, as for `replay`, if the records do not verify.
    Check(CheckArgs),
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
    /// Write an exhibit: one file that proves an object's releases, approvals, receipts and withdrawal.
    ///
    /// Needs its owner's bundle, and each recipient's for that hub's statements. The exhibit reveals no other object.
    /// Exit codes: 0 if it is written, 5 if no bundle shows the object; as for `replay` if the records do not verify.
    Prove(ProveArgs),
    /// Verify an exhibit, and list what it proves.
    ///
    /// Exit codes: 0 PROVEN, 9 NOT PROVEN, 2 if the file is damaged or no exhibit.
    Verify(VerifyArgs),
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

impl Cli {
    pub(crate) fn run_subcommand(self) -> Result<u8> {
        match self.command {
            Command::Fetch(args) => Err(args.replace_process(self.json).into()),
            Command::Replay(args) => args.replay_and_write_reports(self.json),
            Command::Watch(args) => args.watch_inboxes(self.json),
            Command::Check(args) => args.run_check(self.json),
            Command::Releases(args) => args.run_releases_query(self.json),
            Command::Journey(args) => args.run_journey_query(self.json),
            Command::Transfers(args) => args.run_query_for_period(AuditQuery::Transfers, self.json),
            Command::Matches(args) => args.run_matches_query(self.json),
            Command::Members(args) => args.run_query_for_period(AuditQuery::Members, self.json),
            Command::Policies(args) => args.run_policies_query(self.json),
            Command::Prove(args) => args.write_exhibit(self.json),
            Command::Verify(args) => args.verify_exhibit(self.json),
            Command::Timestamps(args) => args.verify_and_print_result(self.json),
            Command::Tiles(args) => args.verify_and_print_result(self.json),
            Command::Keys(args) => args.print_log_keys(self.json),
            Command::Evidence(ForkEvidenceCommand::Verify(args)) => args.verify_and_print_evidence(self.json),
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

#[derive(Args)]
struct ReplayArgs {
    #[command(flatten)]
    audit: AuditArgs,
    /// Print the full report: every log, each hub's operation, alerts and objects.
    #[arg(long)]
    verbose: bool,
    /// Write the full report to a file.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Write a summary for decision makers: one printable page that needs no network.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl ReplayArgs {
    /// Replays the bundles, writes the requested reports, and returns the exit code of the verdict.
    fn replay_and_write_reports(self, json: bool) -> Result<u8> {
        // Only the HTML page lists single releases.
        let retained = if self.html.is_some() { RetainedData::Releases } else { RetainedData::Nothing };
        let replay = self.audit.replay_bundles(retained)?;
        let report = &replay.report;

        if let Some(path) = &self.report {
            write_output_file(path, "report", report.to_text())?;
        }
        if let Some(path) = &self.html {
            write_output_file(path, "page", page::render(&replay, &[]))?;
        }

        let verdict_line = || format!("{} result sha256:{}\n", report.verdict, report.digest());
        if json {
            print(&report.to_json())?;
            eprint!("{}", verdict_line());
        } else if self.verbose {
            print(&report.to_text())?;
        } else if self.report.is_some() || self.html.is_some() {
            print(&verdict_line())?;
            if report.verdict == Verdict::SignedOnly {
                eprintln!("{}", report.confirmation_in_words().join("\n"));
            }
        } else {
            print(&report.to_summary())?;
        }

        Ok(report.verdict.exit_code_for(self.audit.require))
    }
}

#[derive(Args)]
struct VerifyTilesArgs {
    /// The directory with `checkpoint` and `tile`, from `cresset log export-tiles` or a copy of a bucket.
    directory: PathBuf,
    #[command(flatten)]
    rosters: RosterSourceArgs,
}

impl VerifyTilesArgs {
    fn verify_and_print_result(self, json: bool) -> Result<u8> {
        if !self.directory.join("checkpoint").is_file() {
            let cause = format!("`{}` contains no checkpoint", self.directory.display());
            let hint = "in a copy of a bucket, specify the directory DOMAIN/prov/GENERATION";
            return Err(AuditUsageError::usage(&cause, hint).into());
        }

        let result =
            static_log::verify(&DirectoryBundle::new(&self.directory), &self.rosters.load_verified_roster_chain()?);
        let output = match &result {
            _ if json => {
                let log = result.as_ref().ok();
                let reason = result.as_ref().err();
                format!("{:#}\n", json!({ "verified": result.is_ok(), "log": log, "reason": reason }))
            }
            Ok(log) => {
                let time = Timestamp::from_second(log.time.cast_signed()).unwrap_or(Timestamp::MAX);
                format!("VERIFIED: {}\n  {} leaves, root {}\n  signed {time}\n", log.origin, log.size, log.root)
            }
            Err(reason) => format!("NOT VERIFIED: {reason}\n"),
        };
        print(&output)?;
        Ok(if result.is_ok() { 0 } else { DOES_NOT_VERIFY })
    }
}

#[derive(Args)]
struct TimestampsArgs {
    /// Bundle archive or directory.
    bundle: PathBuf,
    /// Certificates of the time-stamp authority or its CA (PEM or DER), from a source that you trust.
    #[arg(long, value_name = "FILE")]
    authority: PathBuf,
    /// Report a gap if a leaf gets no time stamp within this duration.
    #[arg(long, value_name = "DURATION", default_value = "2h", value_parser = cresset_protocol::duration::parse_seconds)]
    within: u64,
}

impl TimestampsArgs {
    /// Verifies the bundle's time stamps, prints the result, and returns the exit code.
    fn verify_and_print_result(self, json: bool) -> Result<u8> {
        let authorities = read_authorities(&self.authority)?;
        let result = match timestamps::verify(&*open_bundle_source(&self.bundle)?, &authorities, self.within) {
            Err(TimestampsError::Bundle(fault)) => return Err(AuditUsageError::unreadable(&self.bundle, &fault).into()),
            other => other?,
        };

        let code = result.defect().map_or(0, Verdict::exit_code);
        if json {
            let output = serde_json::json!({
                "format": "cresset-audit-timestamps/1",
                "verdict": result.defect().map_or("STAMPED", Verdict::name),
                "exit_code": code,
                "within": result.within,
                "logs": result.logs,
            });
            print(&format!("{output:#}\n"))?;
        } else {
            print(&format!("{result}\n"))?;
        }
        Ok(code)
    }
}

const SCAN_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args)]
struct WatchArgs {
    /// Directories in which bundles arrive as `*.tar` files. Nothing in them is changed.
    #[arg(required = true, value_name = "DIRECTORY")]
    inboxes: Vec<PathBuf>,
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", value_parser = parse_or_read_consortium_id)]
    consortium: ConsortiumId,
    /// Directory for what has been verified and found. It is created if needed.
    #[arg(long, value_name = "DIRECTORY")]
    state: PathBuf,
    /// Verify what has arrived, print the status and exit.
    #[arg(long)]
    once: bool,
    /// Keep Prometheus metrics in this file, for the textfile collector of node_exporter.
    #[arg(long, value_name = "FILE")]
    metrics: Option<PathBuf>,
    /// Report a hub whose newest bundle is older than this.
    #[arg(long, value_name = "HOURS", default_value_t = 3)]
    max_age_hours: u32,
    /// Leave out what was found before this time, once you have dealt with it.
    #[arg(long, value_name = "TIME", value_parser = period::parse_start)]
    since: Option<UnixSeconds>,
    /// Use this time instead of the clock, to check bundles from an archive.
    #[arg(long, value_name = "TIME", value_parser = period::parse_end, requires = "once")]
    now: Option<UnixSeconds>,
}

impl WatchArgs {
    /// Scans the inboxes for new bundles in an endless loop. With `--once`, scans once and returns the exit code.
    fn watch_inboxes(self, json: bool) -> Result<u8> {
        let mut watcher = Watcher::open(&self.state, self.consortium)
            .with_context(|| format!("cannot use the state directory `{}`", self.state.display()))?;

        let mut previous_status: Option<WatchStatus> = None;
        loop {
            let now = self.now.unwrap_or(UnixSeconds(SystemTime::UNIX_EPOCH.elapsed()?.as_secs()));
            let new_leaves = watcher.scan(&self.inboxes, now)?;
            let max_age = u64::from(self.max_age_hours) * 3_600;
            let status = watcher.status(&WatchLimits { now, max_age, since: self.since });

            // Print only changes, so that an idle watcher stays silent.
            if previous_status.as_ref() != Some(&status) {
                print(&if json {
                    serde_json::to_string(&status)? + "\n"
                } else {
                    status.to_text(new_leaves, previous_status.as_ref())
                })?;
            }
            if let Some(path) = &self.metrics {
                replace_file(path, status.to_metrics(now).as_bytes())
                    .with_context(|| format!("cannot write `{}`", path.display()))?;
            }

            if self.once {
                return Ok(status.exit_code());
            }
            previous_status = Some(status);
            std::thread::sleep(SCAN_INTERVAL);
        }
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
