//! The options with which commands name their bundles and rosters, and the replay that these options describe.

use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use cresset_audit::demand::{ConfirmationRequirement, POLICY_FILE_BYTES_MAX, QuorumFraction, WitnessPolicy};
use cresset_audit::evidence::{self, chain_of_any_file};
use cresset_audit::replay::{PartnerEvidence, ReplayOptions, ReplayOutput, ReplayRequest, RetainedData, examine};
use cresset_audit::request::ReplayStage;
use cresset_audit::source::BundleSource;
use cresset_audit::timestamps::TimestampAuthorities;
use cresset_audit::verdict::RequiredVerdict;
use cresset_cli::{FileKind, period};
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::ROSTER_FILE_BYTES_MAX;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::spoken::read_consortium_id;
use indicatif::{ProgressBar, ProgressStyle};

use crate::locate::{AuditUsageError, open_bundle_source, open_replay_source, parse_scheduled_name};

/// Maximum size of a file that contains a consortium id.
const ID_FILE_BYTES_MAX: usize = 256;

/// The bundles to audit, and the requirements that they must meet.
#[derive(Args)]
pub(super) struct AuditArgs {
    /// Archives or directories that `cresset audit export` wrote, or directories of archives, such as scheduled bundles.
    #[arg(required = true, value_name = "BUNDLE")]
    pub(super) bundles: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) terms: RequirementArgs,
    /// Start of the audited period: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC. Earlier private records may be missing.
    #[arg(long, value_name = "TIME", value_parser = period::parse_start)]
    since: Option<UnixSeconds>,
    /// Accept bundles that were exported with `--hub HUB`, and so have only the records that concern this hub.
    #[arg(long, value_name = "HUB")]
    pub(super) concerning: Vec<String>,
    /// Roster file of a partner, to verify the origins of imports. Its consortium id must be one that the roster lists. Repeatable.
    #[arg(long, value_name = "FILE")]
    partner_roster: Vec<PathBuf>,
    /// Bundle of a partner's hub, to compare both sides' transfers. It is verified from the partner's id in the roster. Repeatable.
    #[arg(long, value_name = "BUNDLE")]
    partner_bundle: Vec<PathBuf>,
    /// Consortium id for a `--partner-bundle` that the roster does not list, such as an isolated network's. Repeatable.
    #[arg(long, value_name = "ID", value_parser = parse_or_read_consortium_id, requires = "partner_bundle")]
    partner_consortium: Vec<ConsortiumId>,
    /// Exit with 0 for this verdict or a better one.
    #[arg(long, value_name = "LEVEL")]
    pub(super) require: Option<RequiredVerdict>,
}

#[derive(Args)]
pub(super) struct RequirementArgs {
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file. An auditor's working directory supplies it; otherwise the result without it is UNANCHORED.
    #[arg(long, value_name = "ID", value_parser = parse_or_read_consortium_id)]
    pub(super) consortium: Option<ConsortiumId>,
    /// Witness policy (C2SP tlog-policy): which hubs must have confirmed a log.
    #[arg(long, value_name = "FILE", conflicts_with = "confirmed_by")]
    policy: Option<PathBuf>,
    /// Fraction of the other Member States that must have confirmed a log.
    #[arg(long, value_name = "FRACTION", default_value = "majority")]
    confirmed_by: QuorumFraction,
    /// Audit only the public records; the bundle need not contain the hub's private ones.
    #[arg(long)]
    pub(super) public_only: bool,
    /// End of the audited period; a year, month or day counts in full. Later log entries may be missing or unconfirmed.
    #[arg(long, value_name = "TIME", value_parser = period::parse_end)]
    until: Option<UnixSeconds>,
    /// The audited hub: domain, country or id. Its own bundle must be given [default: the hubs that exported the bundles].
    #[arg(long, value_name = "HUB")]
    pub(super) hub: Vec<String>,
}

impl AuditArgs {
    pub(super) fn period(&self) -> Period {
        Period { since: self.since, until: self.terms.until }
    }

    /// Replays the bundles, with a progress bar if stderr is a terminal.
    pub(super) fn replay_bundles(&self, keep: RetainedData) -> Result<ReplayOutput> {
        if let (Some(since), Some(until)) = (self.since, self.terms.until)
            && since > until
        {
            return Err(AuditUsageError::usage("the period ends before it begins", "swap --since and --until").into());
        }

        let sources = open_bundle_sources(&self.bundles)?;
        let request = self.terms.build_request(sources.iter().map(|source| &**source).collect())?;

        // Transfers to and from other consortia are compared with the partners' own records.
        let partner_sources = open_bundle_sources(&self.partner_bundle)?;
        let partners = PartnerEvidence {
            sources: partner_sources.iter().map(|source| &**source).collect(),
            consortia: self.partner_consortium.clone(),
            rosters: self
                .partner_roster
                .iter()
                .map(|path| read_and_verify_roster_chain(path))
                .collect::<Result<_>>()?,
        };

        let style = ProgressStyle::with_template("{prefix:17} {wide_bar} {human_pos}/{human_len}, {eta} left")?;
        let bar = ProgressBar::no_length().with_style(style);
        let observer = |stage, done, total| update_progress_bar(&bar, stage, done, total);
        let concerning = self.concerning.clone();
        let result = examine(
            &request,
            &ReplayOptions { since: self.since, concerning, keep, observer: Some(&observer), partners, threads: None },
        );
        bar.finish_and_clear();

        let output = result.map_err(|error| {
            let path = self.bundles.iter().chain(&self.partner_bundle).nth(error.position);
            AuditUsageError::unreadable(path.map_or(Path::new(""), PathBuf::as_path), &error.fault)
        })?;

        let distinct_bundles = output.report.bundles.len();
        if distinct_bundles > 0 && distinct_bundles < self.bundles.len() {
            eprintln!("note: the same bundle was named more than once, and counts once");
        }
        if self.bundles.iter().any(|path| parse_scheduled_name(path).is_some()) {
            eprintln!("note: a scheduled bundle is not complete by itself: name the directory that has all of them");
        }
        Ok(output)
    }
}

/// Opens each path as a bundle, and stops at the first failure.
pub(super) fn open_bundle_sources(paths: &[PathBuf]) -> Result<Vec<Box<dyn BundleSource>>, AuditUsageError> {
    paths.iter().map(|path| open_replay_source(path)).collect()
}

fn update_progress_bar(bar: &ProgressBar, stage: ReplayStage, done: u64, total: u64) {
    let is_new_stage = bar.length() != Some(total) || done < bar.position();
    if is_new_stage {
        bar.reset();
        bar.set_length(total);
        bar.set_prefix(if stage == ReplayStage::Files { "Checking files" } else { "Replaying leaves" });
    }
    bar.set_position(done);
}

impl RequirementArgs {
    fn build_request<'s>(&self, sources: Vec<&'s dyn BundleSource>) -> Result<ReplayRequest<'s>> {
        let demand = match &self.policy {
            Some(path) => ConfirmationRequirement::Policy(WitnessPolicy::parse(&read_policy(path)?)?),
            None => ConfirmationRequirement::Fraction(self.confirmed_by),
        };
        let Self { consortium, public_only, until, .. } = *self;
        Ok(ReplayRequest { sources, consortium, demand, public_only, until, hubs: self.hub.clone() })
    }
}

fn read_and_verify_roster_chain(path: &Path) -> Result<RosterChain> {
    let chain = chain_of_any_file(&read_file_with_size_limit(path, ROSTER_FILE_BYTES_MAX)?).map_err(anyhow::Error::msg);
    chain.with_context(|| format!("`{}` is not a valid roster file", path.display()))
}

fn read_policy(path: &Path) -> Result<String> {
    let bytes = read_file_with_size_limit(path, POLICY_FILE_BYTES_MAX)?;
    // Map each byte to one character: witness policy files treat non-ASCII bytes as opaque, so distinct names must stay distinct.
    Ok(bytes.iter().map(|b| char::from(*b)).collect())
}

/// Parses `text` as a consortium id, or else reads the id from that file. In this order, a file cannot shadow a literal id.
pub(super) fn parse_or_read_consortium_id(text: &str) -> Result<ConsortiumId, String> {
    let id = match read_consortium_id(text) {
        Err(_) if Path::new(text).is_file() => {
            let bytes =
                read_file_with_size_limit(Path::new(text), ID_FILE_BYTES_MAX).map_err(|error| format!("{error:#}"))?;
            read_consortium_id(&String::from_utf8_lossy(&bytes))
        }
        id => id,
    };
    id.map_err(|error| error.to_string())
}

/// The exit code that all Cresset programs use for a failed verification.
pub(super) const DOES_NOT_VERIFY: u8 = 9;

#[derive(Args)]
pub(super) struct RosterSourceArgs {
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", value_parser = parse_or_read_consortium_id)]
    consortium: ConsortiumId,
    /// Read the roster from this bundle.
    #[arg(long, value_name = "BUNDLE", required_unless_present = "roster", conflicts_with = "roster")]
    bundle: Option<PathBuf>,
    /// Read the roster from this file.
    #[arg(long, value_name = "FILE")]
    roster: Option<PathBuf>,
}

impl RosterSourceArgs {
    pub(super) fn load_verified_roster_chain(&self) -> Result<RosterChain> {
        let chain = match (&self.bundle, &self.roster) {
            (Some(bundle), _) => evidence::chain_of_bundle(&*open_bundle_source(bundle)?, &self.consortium),
            (None, Some(file)) => {
                let bytes = read_file_with_size_limit(file, ROSTER_FILE_BYTES_MAX)?;
                if let Some(kind) = FileKind::detect(&bytes).filter(|kind| *kind != FileKind::Roster) {
                    bail!(
                        "`{}` is {}; --roster needs {}",
                        file.display(),
                        kind.name_with_article(),
                        FileKind::Roster.name_with_article()
                    );
                }
                evidence::chain_of_file(&bytes, &self.consortium)
            }
            (None, None) => bail!("name the rosters with --bundle or --roster"),
        };
        chain.map_err(anyhow::Error::msg).context("the roster does not verify")
    }
}

/// Maximum size of the certificate file. A system's whole trust store has about 250 kB.
const AUTHORITIES_BYTES_MAX: usize = 4 << 20;

pub(super) fn read_authorities(path: &Path) -> Result<TimestampAuthorities> {
    TimestampAuthorities::parse(&read_file_with_size_limit(path, AUTHORITIES_BYTES_MAX)?).ok_or_else(|| {
        let cause = format!("`{}` contains no valid certificate", path.display());
        AuditUsageError::usage(&cause, "get the time-stamp authority's certificate, or its CA's, in PEM or DER").into()
    })
}

/// Reads a file, and fails if it is larger than `bytes_max`.
pub(super) fn read_file_with_size_limit(path: &Path, bytes_max: usize) -> Result<Vec<u8>> {
    let unreadable = || format!("cannot read `{}`", path.display());
    let file = std::fs::File::open(path).with_context(unreadable)?;
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 1).read_to_end(&mut bytes).with_context(unreadable)?;
    if bytes.len() > bytes_max {
        bail!("`{}` is longer than {bytes_max} bytes", path.display());
    }
    Ok(bytes)
}
