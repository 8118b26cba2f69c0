//! An auditor's questions, answered from the records of a replay.
//!
//! Every answer includes the verdict and the logs on which it is based. INVALID or DIVERGED bundles yield no answer unless the
//! auditor passes `--unverified`; the output is then marked as unverified.

mod check;
mod journey;
mod matches;
mod members;
mod output;
mod policies;
mod releases;
mod transfers;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::log::bundle_signature::Period;

use crate::history::AuditHistory;
use crate::replay::{ReplayOutput, RetainedData};
use crate::report::Report;
use crate::verdict::Verdict;
use output::{QueryEvidence, QueryTable};

pub(crate) use self::check::NOT_LOGGED;
pub use self::check::RuleCheck;
pub use self::matches::MatchFilter;
pub use self::output::{AuditQueryError, AuditQueryResult, QueryOutputFormat, RuleOutcome};
pub use self::releases::ReleaseFilter;

/// A query over the replayed records.
#[derive(Clone, Debug)]
pub enum AuditQuery {
    /// Which hub released which object to whom.
    Releases(ReleaseFilter),
    /// Where an object went, and what became of each copy.
    Journey(ObjectUuid),
    /// Who was a member in a period.
    Members(Period),
    /// Which policy each of these hubs had in a period; all hubs if none is named.
    Policies(Period, Vec<String>),
    /// The rules of the policies that these hubs had in a period.
    Rules(Period, Vec<String>),
    /// Which hubs queried each other in private matching.
    Matches(MatchFilter),
    /// The exports and imports of a period.
    Transfers(Period),
    /// The releases that are history for a new member.
    History(ReleaseFilter),
    /// Whether rules held.
    Check(RuleCheck),
}

impl AuditQuery {
    /// Returns the data that a replay must retain to answer this question.
    pub fn needs(&self) -> RetainedData {
        match self {
            Self::Releases(_) | Self::History(_) | Self::Check(_) | Self::Matches(_) | Self::Transfers(_) => {
                RetainedData::Releases
            }
            Self::Journey(object) => RetainedData::Object(*object),
            Self::Members(_) | Self::Policies(..) | Self::Rules(..) => RetainedData::Rosters,
        }
    }

    /// Answers an auditor's question, such as "where did this object go?", with a table and a statement of the
    /// evidence behind it. `examined` is the result of verifying the hubs' logs, and must have retained the [needed
    /// data](Self::needs). If the overall verdict is `Diverged` or worse, there are no rows at all, unless
    /// `unverified` is set.
    ///
    /// # Errors
    /// Returns an [`AuditQueryError`] for an unknown hub or object.
    pub fn answer<'e>(
        &'e self,
        examined: &'e ReplayOutput,
        unverified: bool,
    ) -> Result<AuditQueryResult<'e>, AuditQueryError> {
        let ReplayOutput { report, history } = examined;
        let verdict = report.verdict;

        // Questions about objects rest on private records, so their evidence must say whose are missing.
        let object_history = history.as_ref().filter(|_| self.needs() != RetainedData::Rosters);
        let evidence = QueryEvidence::from_report(report, object_history);

        // Verdicts are ordered from best to worst. From `Diverged` (a hub signed two histories) onwards,
        // the records may be forged, so they are shown only on request.
        let may_answer = verdict < Verdict::Diverged || unverified;
        let Some(history) = history.as_ref().filter(|_| may_answer) else {
            // Suggest the option only if there are records for it to show.
            let remedy = if history.is_some() { " `--unverified` shows what the records claim." } else { "" };
            let summary = format!("No answer: the verdict on these bundles is {verdict}.{remedy}");
            let table = QueryTable { summary, columns: &[], main_columns: &[], rows: Box::new(|_| Ok(())) };
            return Ok(AuditQueryResult {
                question: self.name(),
                is_answered: false,
                table,
                evidence,
                rules: Vec::new(),
            });
        };

        // Put any warning about the verdict first, so that it is read before the answer. A rule says what it lacks.
        let (mut table, rules) = self.build_table(history, report)?;
        if rules.is_empty() || verdict > Verdict::Incomplete {
            table.summary.insert_str(0, warning_for_verdict(verdict));
        }
        Ok(AuditQueryResult { question: self.name(), is_answered: true, table, evidence, rules })
    }

    /// Builds the rows and the summary that answer this question, and the answers about its rules.
    fn build_table<'e>(
        &'e self,
        history: &'e AuditHistory,
        report: &'e Report,
    ) -> Result<(QueryTable<'e>, Vec<RuleOutcome>), AuditQueryError> {
        let table = match self {
            Self::Releases(filter) => releases::build_table(history, filter, report)?,
            Self::History(filter) => releases::build_history_table(history, filter, report)?,
            Self::Check(check) => return check::build_table(history, check, report),
            Self::Journey(object) => journey::build_table(history, object, report)?,
            Self::Members(period) => members::build_table(history, report, period),
            Self::Policies(period, hubs) => policies::build_table(history, report, period, hubs)?,
            Self::Rules(period, hubs) => policies::build_rules_table(history, report, period, hubs)?,
            Self::Matches(filter) => matches::build_table(history, filter, report)?,
            Self::Transfers(period) => transfers::build_table(history, period, report),
        };
        Ok((table, Vec::new()))
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Releases(_) | Self::History(_) => "releases",
            Self::Check(_) => "check",
            Self::Journey(_) => "journey",
            Self::Members(_) => "members",
            Self::Policies(..) => "policies",
            Self::Rules(..) => "rules",
            Self::Matches(_) => "matches",
            Self::Transfers(_) => "transfers",
        }
    }
}

/// Returns the warning that precedes an answer from bundles with this verdict.
const fn warning_for_verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Invalid | Verdict::Diverged => "NOT VERIFIED, the records may be forged. ",
        Verdict::Unanchored => "UNANCHORED, the bundles may not be the consortium's. ",
        Verdict::Incomplete => "INCOMPLETE, there may be more than this. ",
        _ => "",
    }
}
