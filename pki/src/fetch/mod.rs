//! `cresset-pki associate fetch`: an auditor gets every hub's new records (`protocol-spec/26-audit-fetch.md`).
//!
//! Nothing here decides whether the records are true. `cresset-audit` verifies them, offline.

mod exchange;
mod records;
mod tls;

use std::collections::BTreeMap;
use std::error::Error;
use std::iter::successors;
use std::path::{Path, PathBuf};

use clap::Args;
use cresset_audit::verdict::Verdict;
use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::AUDIT_ARCHIVES_PER_HOUR_MAX;
use cresset_protocol::log::audit_fetch::AuditRefusal;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::membership::roster::HubEntry;
use futures::future::join_all;
use serde_json::json;

use self::exchange::FetchError;
use self::records::RecordsDirectory;
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::{clock, files};

/// A running hub writes every ten minutes, so an older end of its records does not shorten the audited period.
const LAG_SECONDS_MAX: u64 = 30 * 60;

#[derive(Args)]
pub(crate) struct FetchArguments {
    /// Where the records are kept. It is created if needed, and each run continues the last.
    directory: PathBuf,
    /// Configuration of the auditor's key store.
    #[arg(long, value_name = "CONFIG")]
    member: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
}

/// The new entries of a hub's own log, and the period that it advises.
type HubOutcome = Result<(u64, Period), FetchError>;

pub(crate) fn fetch_from_all_hubs(arguments: &FetchArguments) -> Result<CommandReport> {
    let records = RecordsDirectory::open(&arguments.directory, membership::load_verified_chain(&arguments.chain)?)?;
    if records.roster().body().hubs.is_empty() {
        return Err(PkiError::Needs("a newer roster from an officer, which lists the hubs,"));
    }
    let key = keyholder::load_encryption_key(&Keyholder::open(&arguments.member)?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(files::write_error(&arguments.directory))?;

    // The archives bring newer rosters, which may list further hubs, or new keys and addresses of those that failed.
    let mut outcomes = BTreeMap::<String, HubOutcome>::new();
    loop {
        let roster = records.roster();
        let members = || roster.body().hubs.iter().filter(|hub| hub.status.in_standing());
        outcomes.retain(|_, outcome| outcome.is_ok());

        let missing = members().filter(|hub| !outcomes.contains_key(&hub.domain));
        let fetches = missing.map(async |hub| (hub.domain.clone(), fetch_from_hub(&records, hub, &key).await));
        let fetched = runtime.block_on(join_all(fetches));
        outcomes.extend(fetched);

        if records.roster().version() <= roster.version() {
            return Ok(build_report(&outcomes, records.find_listing_time(&key), &arguments.directory));
        }
    }
}

async fn fetch_from_hub(records: &RecordsDirectory, hub: &HubEntry, key: &EncryptionKeyPair) -> HubOutcome {
    let consortium = records.roster().consortium();
    let mut new_entries = 0_u64;

    // The bound ends the fetch from a hub that never sends its last archive.
    for _ in 0..AUDIT_ARCHIVES_PER_HOUR_MAX {
        let mut next = records.begin_archive(hub)?;
        let head = exchange::fetch_archive(hub, &consortium, key, &next.previous, &mut next.file).await?;
        new_entries = new_entries.saturating_add(records.finish_archive(hub, &next)?);
        if head.is_last {
            return Ok((new_entries, head.period));
        }
    }
    Err(AuditRefusal::Busy.into())
}

fn build_report(
    outcomes: &BTreeMap<String, HubOutcome>,
    listed: Option<UnixSeconds>,
    directory: &Path,
) -> CommandReport {
    let mut lines = Vec::new();
    let mut hubs = Vec::new();
    for (domain, outcome) in outcomes {
        match outcome {
            Ok((entries, _)) => {
                lines.push(format!("{domain}: {entries} new {}", if *entries == 1 { "entry" } else { "entries" }));
                hubs.push(json!({ "hub": domain, "new_entries": entries }));
            }
            Err(error) => {
                let causes = successors(Some::<&dyn Error>(error), |cause| (*cause).source());
                let cause = Vec::from_iter(causes.map(ToString::to_string)).join(": ");
                lines.push(format!("{domain}: NOT FETCHED: {cause}"));
                hubs.push(json!({ "hub": domain, "error": cause }));
            }
        }
    }

    let periods = Vec::from_iter(
        outcomes.iter().filter_map(|(domain, outcome)| Some((domain.as_str(), outcome.as_ref().ok()?.1))),
    );
    let Period { since, until } = choose_period(&periods, listed, clock::now(), &mut lines);
    if !periods.is_empty() {
        let options = [("since", since), ("until", until)]
            .map(|(option, time)| time.map_or_default(|time| format!(" --{option} {}", clock::format_time(time))));
        lines.push(format!(
            "Next: cresset-audit check {}{} --rule RULE",
            files::quote_path(directory),
            options.concat()
        ));
    }

    let code = if periods.len() == outcomes.len() { 0 } else { Verdict::Incomplete.exit_code() };
    let json = json!({ "hubs": hubs, "since": since.map(|time| time.0), "until": until.map(|time| time.0) });
    CommandReport::new(lines, json).with_exit_code(code)
}

/// The period to audit. The audited hubs' advice cannot move its start past `listed`, and `lines` name who ends it.
fn choose_period(
    advice: &[(&str, Period)],
    listed: Option<UnixSeconds>,
    now: UnixSeconds,
    lines: &mut Vec<String>,
) -> Period {
    let since = advice.iter().filter_map(|(_, period)| period.since).max().min(listed);
    let earliest_end = Some(UnixSeconds(now.0.saturating_sub(LAG_SECONDS_MAX))).max(since);

    let mut ends = Vec::new();
    for (domain, period) in advice {
        match period.until {
            Some(until) if period.until >= earliest_end => ends.push((until, domain)),
            _ => lines.push(format!(
                "{domain}: its latest records are not confirmed; fetch again later, or ask its operator"
            )),
        }
    }

    let Some((until, domain)) = ends.into_iter().min() else { return Period { since, until: None } };
    lines.push(format!(
        "The period ends {} s ago, with the confirmed records of {domain}.",
        now.0.saturating_sub(until.0)
    ));
    Period { since, until: Some(until) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_hub_shrinks_the_period_unnoticed() {
        let period = |since, until| Period { since: Some(UnixSeconds(since)), until: Some(UnixSeconds(until)) };
        let advice = [("late", period(8_000, 9_990)), ("lagging", period(100, 200)), ("last", period(100, 9_900))];

        let mut lines = Vec::new();
        let chosen = choose_period(&advice, Some(UnixSeconds(100)), UnixSeconds(10_000), &mut lines);
        assert_eq!(chosen, period(100, 9_900));

        let text = lines.concat();
        assert!(text.starts_with("lagging: ") && text.ends_with("100 s ago, with the confirmed records of last."));
    }
}
