//! The commands that ask a question about replayed bundles.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result};
use clap::Args;
use cresset_audit::page;
use cresset_audit::questions::{AuditQuery, AuditQueryError, MatchFilter, QueryOutputFormat, ReleaseFilter, RuleCheck};
use cresset_audit::replay::RetainedData;
use cresset_audit::rule::SharingRule;
use cresset_audit::verdict::Verdict;
use cresset_policy::sharing::SharingTable;
use cresset_policy::source::SOURCE_BYTES_MAX;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;

use super::audit_args::{AuditArgs, read_file_with_size_limit};
use super::output::{write_output_file, write_to_buffered_stdout};
use crate::locate::AuditUsageError;

#[derive(Args)]
pub(super) struct CheckArgs {
    /// A rule, such as 'from=AT tlp=amber only-to=LU,DE'. `from=HUBS`, `tlp=LABEL` (or stricter) and `sector=NAMES` select; `only-to=HUBS` and `second-person` demand. Repeatable.
    #[arg(long, value_name = "RULE", required_unless_present = "sharing")]
    rule: Vec<SharingRule>,
    /// Check the limits of a hub's sharing table, as in AT=policy/sharing.toml. Repeatable.
    #[arg(long, value_name = "HUB=FILE")]
    sharing: Vec<String>,
    /// Also write the printable page of `replay --html`, with the answers at its top.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    #[command(flatten)]
    asked: CommonQueryArgs,
}

impl CheckArgs {
    pub(super) fn run_check(self, json: bool) -> Result<u8> {
        let Self { rule: mut rules, sharing, html, mut asked } = self;
        asked.page = html;
        for argument in &sharing {
            rules.extend(read_limits(argument)?);
        }

        // A rule without senders is about the audited hubs. If all have senders, other hubs' records cannot matter.
        let audited = &mut asked.audit.terms.hub;
        for rule in rules.iter_mut().filter(|rule| rule.from.is_empty()) {
            rule.from.clone_from(audited);
        }
        if rules.iter().all(|rule| !rule.from.is_empty()) {
            audited.extend(rules.iter().flat_map(|rule| &rule.from).cloned());
        }

        let now = UnixSeconds(SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
        let check = RuleCheck { rules, period: asked.audit.period(), now, required: asked.audit.require };
        asked.replay_and_print_answer(&AuditQuery::Check(check), json)
    }
}

/// Reads the limits of a sharing table that is named as `HUB=FILE`.
fn read_limits(argument: &str) -> Result<Vec<SharingRule>> {
    let Some((hub, path)) = argument.split_once('=') else {
        let cause = format!("`{argument}` does not say whose table it is");
        return Err(AuditUsageError::usage(&cause, "write HUB=FILE, as in AT=sharing.toml").into());
    };

    let bytes = read_file_with_size_limit(Path::new(path), SOURCE_BYTES_MAX)?;
    let text = String::from_utf8_lossy(&bytes);
    let table = SharingTable::parse(&text).with_context(|| format!("`{path}` has a mistake"))?;
    if table.limits.is_empty() {
        return Err(AuditUsageError::usage(&format!("`{path}` has no [[limit]]"), "state a rule with --rule").into());
    }
    Ok(table.limits.into_iter().map(|limit| SharingRule::from_limit(hub, limit)).collect())
}

#[derive(Args)]
pub(super) struct ReleasesArgs {
    #[command(flatten)]
    filter: ReleaseFilter,
    /// Only history for new members, with its grant and approval.
    #[arg(long)]
    history: bool,
    #[command(flatten)]
    asked: CommonQueryArgs,
}

#[derive(Args)]
pub(super) struct JourneyArgs {
    /// The object, such as the UUID of a MISP event.
    #[arg(value_name = "UUID", value_parser = ObjectUuid::parse_hyphenated)]
    object: ObjectUuid,
    #[command(flatten)]
    asked: CommonQueryArgs,
}

#[derive(Args)]
pub(super) struct MatchesArgs {
    #[command(flatten)]
    filter: MatchFilter,
    #[command(flatten)]
    asked: CommonQueryArgs,
}

#[derive(Args)]
pub(super) struct PoliciesArgs {
    /// List the rules of each policy with their descriptions.
    #[arg(long)]
    rules: bool,
    #[command(flatten)]
    asked: CommonQueryArgs,
}

// Options shared by all query commands.
#[derive(Args)]
pub(super) struct CommonQueryArgs {
    #[command(flatten)]
    audit: AuditArgs,
    /// Print every column as CSV; the summary and the evidence go to standard error.
    #[arg(long)]
    csv: bool,
    /// Show what the records claim even if the verdict is INVALID or DIVERGED.
    #[arg(long)]
    unverified: bool,
    /// Where to write the HTML page, if the command offers one.
    #[arg(skip)]
    page: Option<PathBuf>,
}

impl ReleasesArgs {
    pub(super) fn run_releases_query(self, json: bool) -> Result<u8> {
        let Self { mut filter, history, mut asked } = self;
        filter.period = asked.audit.period();
        let ReleaseFilter { from, to, .. } = &filter;

        // Require each sender's own bundle, so that a missing bundle is not mistaken for "nothing was released".
        asked.audit.terms.hub.extend(from.iter().cloned());

        // A bundle that was limited to one recipient must not be accepted for a query about another.
        let concerning = &mut asked.audit.concerning;
        if !concerning.is_empty() && (from.is_empty() || from.iter().any(|hub| !concerning.contains(hub))) {
            concerning.extend(to.iter().filter(|hub| !concerning.contains(hub)).cloned().collect::<Vec<_>>());
        }

        let query = if history { AuditQuery::History(filter) } else { AuditQuery::Releases(filter) };
        asked.replay_and_print_answer(&query, json)
    }
}

impl JourneyArgs {
    pub(super) fn run_journey_query(self, json: bool) -> Result<u8> {
        self.asked.replay_and_print_answer(&AuditQuery::Journey(self.object), json)
    }
}

impl MatchesArgs {
    pub(super) fn run_matches_query(self, json: bool) -> Result<u8> {
        let filter = MatchFilter { period: self.asked.audit.period(), ..self.filter };
        self.asked.replay_and_print_answer(&AuditQuery::Matches(filter), json)
    }
}

impl PoliciesArgs {
    pub(super) fn run_policies_query(self, json: bool) -> Result<u8> {
        let question = if self.rules { AuditQuery::Rules } else { AuditQuery::Policies };
        let question = question(self.asked.audit.period(), self.asked.audit.terms.hub.clone());
        self.asked.replay_and_print_answer(&question, json)
    }
}

impl CommonQueryArgs {
    pub(super) fn run_query_for_period(self, query: fn(Period) -> AuditQuery, json: bool) -> Result<u8> {
        let question = query(self.audit.period());
        self.replay_and_print_answer(&question, json)
    }

    /// Replays the bundles, prints the answer to `question`, and returns the exit code of the rules or the verdict.
    fn replay_and_print_answer(mut self, question: &AuditQuery, json: bool) -> Result<u8> {
        let format = match (json, self.csv) {
            (true, true) => {
                return Err(AuditUsageError::usage("--json and --csv cannot be used together", "choose one").into());
            }
            (true, false) => QueryOutputFormat::Json,
            (false, true) => QueryOutputFormat::Csv,
            (false, false) => QueryOutputFormat::Table,
        };

        // A question about the rosters alone can be answered without the hubs' private records.
        let is_public = question.needs() == RetainedData::Rosters;
        if self.audit.terms.public_only && !is_public {
            return Err(AuditUsageError::usage("this question needs private records", "leave out --public-only").into());
        }
        self.audit.terms.public_only = is_public;

        let replay = self.audit.replay_bundles(question.needs())?;
        let answer = question.answer(&replay, self.unverified).map_err(|error| convert_query_to_usage_error(&error))?;

        if let Some(path) = &self.page {
            write_output_file(path, "page", page::render(&replay, &answer.rules))?;
        }
        write_to_buffered_stdout(|out| answer.write(format, out))?;

        // CSV has no place for the summary and the evidence, so they go to stderr.
        if format == QueryOutputFormat::Csv {
            eprint!("{}", answer.remarks());
        }

        // Records that may be forged prove no rule, and no breach either.
        let verdict = replay.report.verdict;
        match answer.rules.iter().map(|rule| rule.answer).max() {
            Some(worst) if verdict <= Verdict::Incomplete => Ok(worst.exit_code()),
            _ => Ok(verdict.exit_code_for(self.audit.require)),
        }
    }
}

/// Adds a hint and an exit code to the error of a query.
fn convert_query_to_usage_error(error: &AuditQueryError) -> AuditUsageError {
    match error {
        AuditQueryError::UnknownObject(cause) => {
            AuditUsageError::not_found(cause, "check the UUID, and add its owner's bundle for the time of its release")
        }
        _ => AuditUsageError::usage(&error.to_string(), "name a hub by its country code or its domain"),
    }
}
