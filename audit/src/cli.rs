//! Command line: what to replay, what to demand, where the result goes. stdout is data, stderr is talk.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use cresset_audit::demand::{Demand, Fraction, POLICY_FILE_BYTES_MAX, WitnessPolicy};
use cresset_audit::evidence;
use cresset_audit::flip::{POSITIONS_PER_FILE, Plan, flip_test};
use cresset_audit::keys::policy_lines;
use cresset_audit::replay::{Request, replay, try_replay};
use cresset_audit::report::Report;
use cresset_audit::source::{Directory, Source};
use cresset_audit::verdict::Required;
use cresset_cli::{FileKind, Help};
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::{ROSTER_CHAIN_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::membership::spoken::read_consortium_id;

use crate::locate::{Misuse, locate};

/// "Something does not verify" in the table of exit codes that all programs share.
const DOES_NOT_VERIFY: u8 = 9;

/// Longest file that is read as a consortium id.
const ID_FILE_BYTES_MAX: usize = 256;

pub(crate) const HELP: Help = Help {
    groups: &[("Audit a hub", &["replay", "keys"]), ("Check an accusation", &["evidence"])],
    examples: &[
        "cresset-audit replay bundle-at bundle-ee --consortium $ID --hub AT",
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
    Replay(Replay),
    /// Print the hubs' log keys, as lines for a witness policy file.
    Keys(Keys),
    /// Verify proof that a hub signed two different histories of its log.
    #[command(subcommand)]
    Evidence(Evidence),
    /// Turn single bits of a bundle and demand that each changes the verdict.
    #[command(hide = true)]
    FlipTest(FlipTest),
}

#[derive(Args)]
struct Replay {
    /// Directories that `cresset export` wrote.
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    #[command(flatten)]
    terms: Terms,
    /// Exit with 0 for this verdict or a better one.
    #[arg(long, value_name = "LEVEL")]
    require: Option<Required>,
    /// Write the readable report to a file.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

#[derive(Args)]
struct Terms {
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file. Without it the result is UNANCHORED.
    #[arg(long, value_name = "ID", value_parser = parse_consortium)]
    consortium: Option<ConsortiumId>,
    /// Witness policy (C2SP tlog-policy): which hubs must have confirmed a log.
    #[arg(long, value_name = "FILE", conflicts_with = "confirmed_by")]
    policy: Option<PathBuf>,
    /// Fraction of the other Member States that must have confirmed a log.
    #[arg(long, value_name = "FRACTION", default_value = "majority")]
    confirmed_by: Fraction,
    /// Audit only the public records; the bundle need not contain the hub's private ones.
    #[arg(long)]
    public_only: bool,
    /// End of the audited period (RFC 3339, or Unix time). Later log entries may be missing or unconfirmed.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<UnixSeconds>,
    /// The audited hub: domain, country or id. Its own bundle must be given [default: the hubs that exported the bundles].
    #[arg(long, value_name = "HUB")]
    hub: Vec<String>,
}

#[derive(Args)]
struct Keys {
    /// Bundle directory.
    bundle: PathBuf,
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", value_parser = parse_consortium)]
    consortium: ConsortiumId,
}

#[derive(Subcommand)]
enum Evidence {
    /// Verify a file from `cresset evidence --write`.
    ///
    /// Exit codes: 0 if it proves that the log signed two histories, 9 if it does not.
    Verify(EvidenceVerify),
}

#[derive(Args)]
struct EvidenceVerify {
    /// Evidence file.
    file: PathBuf,
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", value_parser = parse_consortium)]
    consortium: ConsortiumId,
    /// Take the roster from this bundle.
    #[arg(long, value_name = "BUNDLE", required_unless_present = "roster", conflicts_with = "roster")]
    bundle: Option<PathBuf>,
    /// Take the roster from this file.
    #[arg(long, value_name = "FILE")]
    roster: Option<PathBuf>,
}

#[derive(Args)]
struct FlipTest {
    /// Bundle directory.
    bundle: PathBuf,
    #[command(flatten)]
    terms: Terms,
    /// Bits to turn at least.
    #[arg(long, default_value_t = 2_000)]
    flips: u64,
    /// Positions of every file, besides its first and last octet.
    #[arg(long, default_value_t = POSITIONS_PER_FILE)]
    per_file: u64,
    /// Seed of the positions.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Digest the damaged file anew, so that only its content can give it away.
    #[arg(long)]
    resealed: bool,
}

impl Cli {
    /// Runs the command and returns its exit code.
    pub(crate) fn run(self) -> Result<u8> {
        match self.command {
            Command::Replay(args) => args.run(self.json),
            Command::Keys(args) => {
                let text = policy_lines(&locate(&args.bundle)?, &args.consortium).map_err(anyhow::Error::msg)?;
                print(&if self.json { format!("{:#}\n", serde_json::json!({ "policy": text })) } else { text })?;
                Ok(0)
            }
            Command::Evidence(Evidence::Verify(args)) => args.run(self.json),
            Command::FlipTest(args) => args.run(),
        }
    }
}

impl Replay {
    fn run(self, json: bool) -> Result<u8> {
        let directories: Vec<Directory> = self.bundles.iter().map(|path| locate(path)).collect::<Result<_, _>>()?;
        let sources = directories.iter().map(|directory| directory as &dyn Source).collect();
        let report = try_replay(&self.terms.request(sources)?).map_err(|unreadable| {
            let path = self.bundles.get(unreadable.position).map_or(Path::new(""), PathBuf::as_path);
            Misuse::unreadable(path, &unreadable.fault)
        })?;
        if !report.bundles.is_empty() && report.bundles.len() < self.bundles.len() {
            eprintln!("note: the same bundle was named more than once, and counts once");
        }
        if let Some(path) = &self.report {
            std::fs::write(path, report.to_text()).with_context(|| format!("cannot write `{}`", path.display()))?;
        }
        if json {
            print(&report.to_json())?;
            eprintln!("{} result sha256:{}", report.verdict(), report.digest());
        } else if self.report.is_some() {
            print(&format!("{} result sha256:{}\n", report.verdict(), report.digest()))?;
        } else {
            print(&report.to_text())?;
        }
        Ok(report.verdict().exit_code_for(self.require))
    }
}

impl EvidenceVerify {
    fn run(self, json: bool) -> Result<u8> {
        let chain = match (&self.bundle, &self.roster) {
            (Some(bundle), _) => evidence::chain_of_bundle(&locate(bundle)?, &self.consortium),
            (None, Some(file)) => {
                let bytes = read(file, ROSTER_CHAIN_BYTES_MAX)?;
                if let Some(kind) = FileKind::of(&bytes).filter(|kind| *kind != FileKind::Roster) {
                    bail!("`{}` is {}; --roster needs {}", file.display(), kind.name(), FileKind::Roster.name());
                }
                evidence::chain_of_file(&bytes, &self.consortium)
            }
            (None, None) => bail!("name the rosters with --bundle or --roster"),
        };
        let chain = chain.map_err(anyhow::Error::msg).context("the roster does not verify")?;
        let bytes = read(&self.file, SHARE_BYTES_MAX)?;
        let report = evidence::verify(&bytes, &chain);
        if let Some(kind) = FileKind::of(&bytes).filter(|_| !report.proven) {
            eprintln!("note: `{}` is {}, not an evidence file", self.file.display(), kind.name());
        }
        print(&if json { report.to_json() } else { report.to_text() })?;
        Ok(if report.proven { 0 } else { DOES_NOT_VERIFY })
    }
}

impl FlipTest {
    fn run(self) -> Result<u8> {
        let terms = self.terms.request(Vec::new())?;
        let mut once = |source: &dyn Source| -> Report {
            replay(&Request {
                sources: vec![source],
                consortium: terms.consortium,
                demand: terms.demand.clone(),
                public_only: terms.public_only,
                until: terms.until,
                hubs: terms.hubs.clone(),
            })
        };
        let plan = Plan { flips: self.flips, per_file: self.per_file, seed: self.seed, resealed: self.resealed };
        let report = flip_test(&locate(&self.bundle)?, plan, &mut once)?;
        print(&(serde_json::to_string_pretty(&report)? + "\n"))?;
        Ok(u8::from(!report.unnoticed.is_empty()))
    }
}

impl Terms {
    fn request<'s>(&self, sources: Vec<&'s dyn Source>) -> Result<Request<'s>> {
        let demand = match &self.policy {
            Some(path) => Demand::Policy(WitnessPolicy::parse(&read_policy(path)?)?),
            None => Demand::Fraction(self.confirmed_by),
        };
        Ok(Request {
            sources,
            consortium: self.consortium,
            demand,
            public_only: self.public_only,
            until: self.until,
            hubs: self.hub.clone(),
        })
    }
}

/// Reads a file, no further than its limit.
fn read(path: &Path, bytes_max: usize) -> Result<Vec<u8>> {
    let unreadable = || format!("cannot read `{}`", path.display());
    let file = std::fs::File::open(path).with_context(unreadable)?;
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 1).read_to_end(&mut bytes).with_context(unreadable)?;
    if bytes.len() > bytes_max {
        bail!("`{}` is longer than {bytes_max} bytes", path.display());
    }
    Ok(bytes)
}

fn read_policy(path: &Path) -> Result<String> {
    let bytes = read(path, POLICY_FILE_BYTES_MAX)?;
    // Octets beyond ASCII are opaque to the format; names that differ in them must go on differing.
    Ok(bytes.iter().map(|b| char::from(*b)).collect())
}

/// The text counts first: a file that is named like another id must not replace it.
fn parse_consortium(text: &str) -> Result<ConsortiumId, String> {
    let id = match read_consortium_id(text) {
        Err(_) if Path::new(text).is_file() => {
            let bytes = read(Path::new(text), ID_FILE_BYTES_MAX).map_err(|error| format!("{error:#}"))?;
            read_consortium_id(&String::from_utf8_lossy(&bytes))
        }
        id => id,
    };
    id.map_err(|error| error.to_string())
}

fn parse_time(text: &str) -> Result<UnixSeconds, String> {
    if let Ok(seconds) = text.parse() {
        return Ok(UnixSeconds(seconds));
    }
    let time: jiff::Timestamp = text.parse().map_err(|_| format!("`{text}` is neither RFC 3339 nor POSIX seconds"))?;
    u64::try_from(time.as_second()).map(UnixSeconds).map_err(|_| format!("`{text}` is before 1970"))
}

fn print(text: &str) -> Result<()> {
    match std::io::stdout().lock().write_all(text.as_bytes()) {
        // Whoever reads only the beginning has what they want; the exit code still counts.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        other => other.context("cannot write to stdout"),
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
        let help = Help { examples: examples.collect::<Vec<_>>().leak(), ..HELP };
        assert_eq!(help.problems(&Cli::command()), [""; 0]);
    }
}
