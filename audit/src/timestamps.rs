//! RFC 3161 time stamps in a bundle: which leaves an authority has seen in time, and the gaps (`protocol-spec/14-timestamps.md`).

use std::collections::BTreeSet;
use std::fmt;

use cresset_protocol::ids::TreeSize;
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_protocol::log::bundle::{BundledLog, LogPaths, decode_leaves, leaf_bundles};
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::merkle::Frontier;
pub use cresset_timestamp::TimestampAuthorities;
use cresset_timestamp::{RESPONSE_BYTES_MAX, TimestampError, TimestampToken};
use serde::Serialize;
use thiserror::Error;

use crate::bundle::{Bundle, BundleReadError};
use crate::formatting::format_rfc3339;
use crate::source::{BundleSource, SourceError};
use crate::verdict::Verdict;

/// Maximum number of gaps and of rejected tokens per log in the text output. The JSON output lists all.
const LINES_MAX: usize = 20;

/// The time stamps of a bundle.
#[derive(Clone, Debug, Serialize)]
pub struct TimestampAudit {
    /// Seconds within which a leaf had to be stamped.
    pub within: u64,
    /// The exporting hub's log, and every other log that has time-stamp tokens.
    pub logs: Vec<StampedLog>,
}

/// The time stamps of one log.
#[derive(Clone, Debug, Default, Serialize)]
pub struct StampedLog {
    pub origin: String,
    /// The number of its leaves in the bundle.
    pub size: u64,
    /// The valid time-stamp tokens, sorted by log size.
    pub stamps: Vec<VerifiedTimestamp>,
    /// The tokens that failed verification.
    pub rejected: Vec<RejectedTimestamp>,
    /// Ranges of leaves whose claimed time is not backed by a token.
    pub gaps: Vec<TimestampGap>,
}

/// The first `size` leaves existed at `time`.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct VerifiedTimestamp {
    /// Size of the checkpoint.
    pub size: u64,
    /// The authority's time.
    pub time: u64,
}

/// A time-stamp token that was rejected.
#[derive(Clone, Debug, Serialize)]
pub struct RejectedTimestamp {
    /// The path of the token file.
    pub path: String,
    /// Why the token was rejected.
    pub reason: String,
    /// False if the token may be genuine: it is from another authority, or covers leaves that the bundle lacks.
    pub invalid: bool,
}

/// Consecutive log leaves whose time stamps are missing, late or too early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct TimestampGap {
    /// What is wrong.
    pub kind: GapKind,
    /// Index of the first leaf.
    pub first: u64,
    /// Index of the last leaf.
    pub last: u64,
    /// The time that the first leaf claims.
    pub dated: u64,
    /// The earliest time stamp that covers these leaves.
    pub stamped: Option<u64>,
}

/// Why no time stamp backs the time that a leaf claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapKind {
    /// No token covers the leaf, although one is due.
    Unstamped,
    /// The leaf's first token was issued late: the authority was unavailable, or the leaf was backdated.
    Late,
    /// The leaf is dated later than a token that covers it.
    Postdated,
}

/// Verifies a bundle's time-stamp tokens against its leaves. Use [`crate::replay`] to authenticate the leaves themselves.
///
/// # Errors
/// Fails if the bundle cannot be read or does not match its manifest.
pub fn verify(
    source: &dyn BundleSource,
    authorities: &TimestampAuthorities,
    within: u64,
) -> Result<TimestampAudit, TimestampsError> {
    let bundle = Bundle::open(source)?;
    let stamps = bundle.list_time_stamps()?;

    let mut logs = Vec::new();
    for listed in &bundle.manifest().logs {
        let sizes = BTreeSet::from_iter(stamps.iter().filter(|(log, _)| *log == listed.log).map(|(_, size)| *size));
        if listed.own || !sizes.is_empty() {
            logs.push(verify_log_timestamps(source, &bundle, listed, sizes, authorities, within)?);
        }
    }
    Ok(TimestampAudit { within, logs })
}

/// Checks a log's dates against RFC 3161 time stamps (tokens), in which one of the trusted `authorities` attests
/// that the log's first so many entries existed at a certain time. The export has one token for each of
/// `stamped_sizes`. Returns the accepted and rejected tokens, and the entries that were not stamped `within` that
/// many seconds.
fn verify_log_timestamps(
    source: &dyn BundleSource,
    bundle: &Bundle<'_>,
    listed: &BundledLog,
    mut stamped_sizes: BTreeSet<TreeSize>,
    authorities: &TimestampAuthorities,
    within: u64,
) -> Result<StampedLog, TimestampsError> {
    let mut log = StampedLog { origin: listed.origin.to_string(), size: listed.size.0, ..StampedLog::default() };

    // A token covers the Merkle root that the log had at that size. So add the entries (leaves) one by one,
    // file by file; `frontier` keeps just enough hashes to compute the current root.
    let mut frontier = Frontier::new();
    let mut leaf_times = Vec::new();
    for (number, width) in leaf_bundles(listed.size) {
        let path = LogPaths(listed.log).leaves(number, width);
        let leaves = decode_leaves(&bundle.require(&path)?).map_err(|_| TimestampsError::Leaves(path))?;
        for leaf in leaves {
            frontier.append(leaf.hash());
            leaf_times.push(leaf.time.0);

            // If there is a token for this size, tick it off and verify it against the root that we computed.
            let size = TreeSize(leaf_times.len() as u64);
            if stamped_sizes.remove(&size) {
                let checkpoint = Checkpoint { origin: listed.origin.clone(), size, root: frontier.root() };
                log.verify_and_record_token(source, listed, &checkpoint, authorities);
            }
        }
    }

    // The log never reached the sizes that remain.
    for size in stamped_sizes {
        log.rejected.push(RejectedTimestamp {
            path: cresset_timestamp::response_path(&listed.log, size),
            reason: "it covers leaves that the bundle lacks".to_owned(),
            invalid: false,
        });
    }

    // Compare the time that each entry claims with the earliest stamp that covers it.
    log.gaps = find_timestamp_coverage_gaps(&leaf_times, &log.stamps, bundle.manifest().created.0, within);
    Ok(log)
}

impl StampedLog {
    /// Reads and verifies the token for `checkpoint`, and adds it to the valid or to the rejected ones.
    fn verify_and_record_token(
        &mut self,
        source: &dyn BundleSource,
        log: &BundledLog,
        checkpoint: &Checkpoint,
        trusted: &TimestampAuthorities,
    ) {
        let path = cresset_timestamp::response_path(&log.log, checkpoint.size);
        let response = match source.read(&path, RESPONSE_BYTES_MAX) {
            Ok(response) => response,
            Err(error) => {
                return self.rejected.push(RejectedTimestamp { path, reason: error.to_string(), invalid: true });
            }
        };

        match verify_token(&response, checkpoint, trusted) {
            Ok(time) => self.stamps.push(VerifiedTimestamp { size: checkpoint.size.0, time }),
            Err(error) => {
                // A token of an authority that the auditor did not name may still be genuine.
                let invalid = !matches!(error, TimestampError::Untrusted(_));
                self.rejected.push(RejectedTimestamp { path, reason: error.to_string(), invalid });
            }
        }
    }
}

/// Returns the time of a token that covers `checkpoint` and comes from a trusted authority.
fn verify_token(
    response: &[u8],
    checkpoint: &Checkpoint,
    trusted: &TimestampAuthorities,
) -> Result<u64, TimestampError> {
    let token = TimestampToken::from_response(response)?;
    token.check_covers_checkpoint(checkpoint)?;
    token.check_signer(trusted)?;
    Ok(token.time.0)
}

/// Finds the runs of log entries that an authority did not stamp `within` that many seconds of their own `times`.
fn find_timestamp_coverage_gaps(
    times: &[u64],
    stamps: &[VerifiedTimestamp],
    exported: u64,
    within: u64,
) -> Vec<TimestampGap> {
    // The export time is only a claim, so the newest entry's time is used if later.
    let end = times.iter().copied().fold(exported, u64::max);
    let mut gaps = Vec::<TimestampGap>::new();

    let stamp_times = list_earliest_stamp_times(times.len() as u64, stamps);
    for ((index, stamped), &dated) in stamp_times.zip(times.iter().rev()) {
        let kind = match stamped {
            None if stamps.is_empty() || end - dated > within => GapKind::Unstamped,
            Some(time) if time.saturating_sub(dated) > within => GapKind::Late,
            Some(time) if dated.saturating_sub(time) > CLOCK_SKEW_SECONDS_MAX => GapKind::Postdated,
            _ => continue,
        };

        // The list runs backwards. Adjacent gaps with the same cause are joined.
        match gaps.last_mut() {
            Some(next) if next.first == index + 1 && next.kind == kind && next.stamped == stamped => {
                next.first = index;
                next.dated = dated;
            }
            _ => gaps.push(TimestampGap { kind, first: index, last: index, dated, stamped }),
        }
    }

    gaps.reverse();
    gaps
}

/// Yields each leaf's index, last first, with the time of the earliest stamp that covers it.
fn list_earliest_stamp_times(log_size: u64, stamps: &[VerifiedTimestamp]) -> impl Iterator<Item = (u64, Option<u64>)> {
    let mut later_stamps = stamps.iter().rev().peekable();
    let mut earliest = None::<u64>;
    (0..log_size).rev().map(move |index| {
        // A stamp covers all leaves below its size.
        while let Some(stamp) = later_stamps.next_if(|stamp| stamp.size > index) {
            earliest = Some(earliest.map_or(stamp.time, |time| time.min(stamp.time)));
        }
        (index, earliest)
    })
}

impl TimestampAudit {
    /// `None` if every leaf was stamped in time; INVALID for a forged or damaged token; otherwise INCOMPLETE.
    pub fn defect(&self) -> Option<Verdict> {
        if self.logs.iter().flat_map(|log| &log.rejected).any(|token| token.invalid) {
            return Some(Verdict::Invalid);
        }
        let lacks_leaves = |log: &StampedLog| log.rejected.iter().any(|token| is_beyond_log_end(token, log.size));
        let has_gaps = self.logs.is_empty() || self.logs.iter().any(|log| !log.gaps.is_empty() || lacks_leaves(log));
        has_gaps.then_some(Verdict::Incomplete)
    }
}

fn is_beyond_log_end(token: &RejectedTimestamp, size: u64) -> bool {
    cresset_timestamp::parse_response_path(&token.path).is_some_and(|(_, stamped)| stamped.0 > size)
}

impl fmt::Display for TimestampAudit {
    /// Writes the verdict, and then for each log its stamps, gaps and rejected tokens.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.defect() {
            None => writeln!(out, "STAMPED: every leaf that is due has a time stamp within {} s", self.within)?,
            Some(Verdict::Invalid) => writeln!(out, "INVALID: a time stamp is damaged or does not match the leaves")?,
            Some(_) => writeln!(out, "INCOMPLETE: not every leaf has a time stamp within {} s", self.within)?,
        }

        for log in &self.logs {
            write_stamped_log(out, log)?;
        }

        write!(
            out,
            "\nThis checks only the times of the leaves. Use `cresset-audit replay` to verify that the hub signed them."
        )
    }
}

/// Writes a log's last stamp, and its first gaps and rejected tokens.
fn write_stamped_log(out: &mut fmt::Formatter<'_>, log: &StampedLog) -> fmt::Result {
    write!(out, "\nLog {}: {} leaves, {} valid time stamps", log.origin, log.size, log.stamps.len())?;
    match log.stamps.last() {
        Some(last) => writeln!(out, ", the last over {} leaves at {}", last.size, format_rfc3339(last.time))?,
        None => writeln!(out)?,
    }

    for gap in log.gaps.iter().take(LINES_MAX) {
        let stamped = match (gap.kind, gap.stamped) {
            (GapKind::Late, Some(time)) => format!("first stamped at {}", format_rfc3339(time)),
            (_, Some(time)) => format!("but already stamped at {}", format_rfc3339(time)),
            (_, None) => "never stamped".to_owned(),
        };
        writeln!(
            out,
            "  GAP leaves {} to {}: dated from {}, {stamped}",
            gap.first,
            gap.last,
            format_rfc3339(gap.dated)
        )?;
    }
    for token in log.rejected.iter().take(LINES_MAX) {
        writeln!(out, "  REJECTED {}: {}", token.path, token.reason)?;
    }
    if log.gaps.len().max(log.rejected.len()) > LINES_MAX {
        writeln!(out, "  and more: see --json")?;
    }
    Ok(())
}

/// An error that prevents checking a bundle's time stamps.
#[derive(Debug, Error)]
pub enum TimestampsError {
    /// The bundle is unreadable or altered.
    #[error(transparent)]
    Bundle(#[from] BundleReadError),
    /// Its files cannot be listed.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A file of leaves is malformed.
    #[error("`{0}` does not contain valid leaves")]
    Leaves(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaf_is_judged_by_the_earliest_stamp_over_it() {
        let stamps =
            [(2, 1_100), (5, 5_050), (6, 9_000), (7, 6_000)].map(|(size, time)| VerifiedTimestamp { size, time });
        let times = [1_000, 1_050, 2_000, 3_000, 5_000, 5_950, 7_000, 8_000, 9_950];
        let found: Vec<_> = find_timestamp_coverage_gaps(&times, &stamps, 0, 100)
            .iter()
            .map(|gap| (gap.kind, gap.first, gap.last))
            .collect();
        assert_eq!(found, [(GapKind::Late, 2, 3), (GapKind::Postdated, 6, 6), (GapKind::Unstamped, 7, 7)]);
        assert_eq!(find_timestamp_coverage_gaps(&times[..2], &stamps[..1], 99_999, 100), []);
        assert_eq!(
            find_timestamp_coverage_gaps(&times[..1], &[], 1_000, 100).len(),
            1,
            "a log without any token is a gap at once"
        );
    }
}
