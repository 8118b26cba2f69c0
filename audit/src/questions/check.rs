//! The `check` query: whether rules held, with one row for each exit that breaks one or may do so.
//!
//! One signed record makes a rule BROKEN. It HOLDS only if nothing is missing that could hide such a record.

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::object::marking::Tlp;

use super::output::{AuditQueryError, QueryTable, Row, RowGenerator, RuleOutcome, to_time_cell};
use crate::events::STALE_SECONDS;
use crate::exits::{Exit, ExitList, Recipient, format_exit_counts};
use crate::formatting::{format_count, format_list, format_rfc3339, sanitise_for_terminal};
use crate::history::AuditHistory;
use crate::report::Report;
use crate::rule::{RuleAnswer, SharingRule};
use crate::verdict::{RequiredVerdict, Verdict};

/// The ways out of a hub that leave no record in its log.
pub(crate) const NOT_LOGGED: &str = "Not logged: what a hub serves to its own accounts and connectors, such as \
    constituents, MISP servers, TAXII, feeds, mail and assistants, and what its recipients pass on.";

const COLUMNS: &[&str] =
    &["rule", "answer", "time", "exit", "from", "to", "tlp", "tlp_at_most", "object", "version", "leaf"];
const MAIN_COLUMNS: &[&str] = &["rule", "answer", "time", "exit", "from", "to", "tlp", "object", "version"];

/// Rules, and the period in which they should have held.
#[derive(Clone, Debug)]
pub struct RuleCheck {
    pub rules: Vec<SharingRule>,
    pub period: Period,
    /// The auditor's clock. A period without an end lasts until shortly before it.
    pub now: UnixSeconds,
    /// The worst verdict under which a rule can hold, if it is not RECOVERED.
    pub required: Option<RequiredVerdict>,
}

/// A rule with the hubs that it names, and their exits.
struct AppliedRule<'h> {
    rule: &'h SharingRule,
    senders: Vec<HubId>,
    open_hubs: Vec<HubId>,
    exits: ExitList<'h>,
}

/// Returns the exits that break a rule or may do so, and the answer about each rule.
pub(super) fn build_table<'h>(
    history: &'h AuditHistory,
    check: &'h RuleCheck,
    report: &Report,
) -> Result<(QueryTable<'h>, Vec<RuleOutcome>), AuditQueryError> {
    let mut applied = Vec::new();
    for rule in &check.rules {
        let find = |names| history.names.resolve_names(names).map_err(AuditQueryError::UnknownHub);
        let senders = if rule.from.is_empty() { history.names.hub_ids() } else { find(&rule.from)? };
        let exits = ExitList::collect(history, &senders, &check.period);
        applied.push(AppliedRule { rule, senders, open_hubs: find(&rule.open_hubs)?, exits });
    }

    let rules: Vec<RuleOutcome> = applied.iter().map(|rule| rule.judge(history, check, report)).collect();
    let mut lines = Vec::new();
    for (number, outcome) in (1..).zip(&rules) {
        let name = if rules.len() > 1 { format!(" (rule {number})") } else { String::new() };
        lines.push(format!("{}{name}: {}", outcome.answer, outcome.statement));
        lines.extend(outcome.missing.iter().map(|missing| format!("  Missing: {missing}.")));
        lines.push(format!("  Checked: {}.", outcome.checked));
    }
    lines.push(NOT_LOGGED.to_owned());

    let rows: RowGenerator<'h> = Box::new(move |sink| {
        for (number, applied) in (1_u64..).zip(&applied) {
            for exit in applied.exits.iter() {
                let answer = applied.rule.judge_exit(&exit, &applied.open_hubs);
                if answer != RuleAnswer::Holds {
                    sink(&build_row(history, number, answer, &exit))?;
                }
            }
        }
        Ok(())
    });
    Ok((QueryTable { summary: lines.join("\n"), columns: COLUMNS, main_columns: MAIN_COLUMNS, rows }, rules))
}

/// Returns the cells in the order of [`COLUMNS`].
fn build_row(history: &AuditHistory, rule: u64, answer: RuleAnswer, exit: &Exit<'_>) -> Row {
    let to = match exit.to {
        Recipient::Hub(hub) => history.names.short_name(&hub),
        Recipient::Channel(channel) => channel,
        Recipient::Partner(export) => history.transfers.partner_name(&export.receiver.consortium),
    };

    vec![
        rule.into(),
        answer.name().into(),
        to_time_cell(exit.time),
        exit.kind.name().into(),
        history.names.short_name(&exit.from).into(),
        to.into(),
        exit.content.map(|content| content.tlp.label()).into(),
        exit.content.and_then(|content| content.labels.strictest()).map(Tlp::label).into(),
        exit.version.map(|(object, _)| object.hyphenated()).into(),
        exit.version.map(|(_, version)| version.0).into(),
        exit.leaf.into(),
    ]
}

impl AppliedRule<'_> {
    fn judge(&self, history: &AuditHistory, check: &RuleCheck, report: &Report) -> RuleOutcome {
        let mut breaches = 0;
        let mut undecided = 0;
        for exit in self.exits.iter() {
            match self.rule.judge_exit(&exit, &self.open_hubs) {
                RuleAnswer::Holds => {}
                RuleAnswer::Unknown => undecided += 1,
                RuleAnswer::Broken => breaches += 1,
            }
        }

        let mut missing = list_missing_evidence(check, report);
        missing.extend(self.senders.iter().filter_map(|hub| find_missing_records(history, check, report, hub)));
        if undecided > 0 {
            missing.push(format!(
                "the label, sector, source or group of {}: add the bundle of each object's owner. If it is there, the \
                 logs do not record this",
                format_count(undecided, "exit")
            ));
        }

        let senders = format_list(self.senders.iter().map(|hub| history.names.short_name(hub)));
        let breach = self.rule.describe_breach();
        let (answer, statement) = if breaches > 0 {
            (RuleAnswer::Broken, format!("{senders} logged {breach}, {}.", format_count(breaches, "time")))
        } else if missing.is_empty() {
            (RuleAnswer::Holds, format!("{senders} logged no {breach}."))
        } else {
            (RuleAnswer::Unknown, format!("{senders} may have logged {breach}."))
        };

        let checked = format_exit_counts(self.exits.iter());
        RuleOutcome { rule: sanitise_for_terminal(&self.rule.limit.id), answer, statement, breaches, missing, checked }
    }
}

/// What the replay as a whole lacks. Its verdict covers confirmations, openings, decisions and the ends of logs.
fn list_missing_evidence(check: &RuleCheck, report: &Report) -> Vec<String> {
    let mut missing = Vec::new();
    if report.verdict > Verdict::Recovered && report.verdict.exit_code_for(check.required) != 0 {
        missing.push(format!("complete and confirmed records: the verdict is {}", report.verdict));
    }
    if !report.concerning.is_empty() {
        missing.push("the records that concern other hubs: use whole bundles, without `--concerning`".to_owned());
    }
    missing
}

/// Says which of a sender's records are missing, if its logs are not all shown up to the end of the period.
fn find_missing_records(history: &AuditHistory, check: &RuleCheck, report: &Report, hub: &HubId) -> Option<String> {
    let rosters = history.chain.in_force();
    let logs = &rosters.iter().rev().find_map(|roster| roster.hub(hub))?.logs;
    let end = check.period.until.map_or(check.now.0.saturating_sub(STALE_SECONDS), |until| until.0);

    for (generation, entry) in logs.iter().enumerate() {
        let origin = &entry.origin;
        let Some(log) = history.logs.get(&entry.id).filter(|log| log.is_audited) else {
            return Some(format!("the private records of {origin}: add that hub's bundle"));
        };

        // A log that was replaced without a CLOSE may have lost its last leaves.
        if let Some(successor) = logs.get(generation + 1) {
            let start = successor.keys.first().map_or(UnixSeconds(u64::MAX), |period| period.from);
            if log.is_closed || end < log.newest || check.period.since.is_some_and(|since| start <= since) {
                continue;
            }
            let start = format_rfc3339(start.0);
            return Some(format!("the end of {origin}, which was not closed: ask about the time `--since {start}`"));
        }

        let has_left = report.logs.iter().any(|log| log.origin == *origin && log.departure.is_some());
        if !has_left && log.newest <= end {
            let until = format_rfc3339(log.newest.saturating_sub(1));
            return Some(format!("the latest records of {origin}: add a newer bundle, or ask `--until {until}`"));
        }
    }
    None
}
