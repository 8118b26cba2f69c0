//! Renders the report as human-readable text.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use cresset_protocol::ids::{LogId, ObjectUuid};

use super::{ConfirmationSummary, LogReport, Report, RosterReport, ScopeSource};
use crate::alerts::{AlertTimeline, format_elapsed};
use crate::formatting::{format_count, format_list, format_rfc3339};
use crate::journey::ObjectJourney;
use crate::records::RecordCounts;
use crate::suspensions::SuspensionReport;
use crate::verdict::Finding;

impl Report {
    /// Renders the verdict, what it covers, and the findings. Without findings, that takes at most ten lines.
    pub fn to_summary(&self) -> String {
        let mut out = String::new();
        let _ = self.write_summary(&mut out);
        out
    }

    fn write_summary(&self, out: &mut String) -> fmt::Result {
        writeln!(out, "{}: {}\nresult sha256:{}", self.verdict, self.verdict.words(), self.digest())?;

        if let Some(end) = self.end_of_records() {
            let hubs: BTreeSet<&String> =
                self.logs_in_scope().map(|log| log.country.as_ref().unwrap_or(&log.origin)).collect();
            let releases = self.logs_in_scope().map(|log| log.records.releases_confirmed).sum();
            writeln!(
                out,
                "Logs of {} up to {}{}. The decisions of {} were repeated.",
                format_list(hubs),
                format_rfc3339(end),
                self.format_scope_suffix(),
                format_count(releases, "release")
            )?;
        }
        if let Some(ConfirmationSummary { rule, remedy: Some(remedy), .. }) = &self.confirmation {
            writeln!(out, "{rule}\n{remedy}")?;
        }
        self.write_findings(out)?;

        let events = self.describe_unusual_events();
        if !events.is_empty() {
            writeln!(out, "Worth reading: {events}.")?;
        }
        writeln!(out, "`--verbose` shows every log and object, and what this evidence cannot prove.")
    }

    /// Counts what is no finding, but should not be lost in a summary.
    fn describe_unusual_events(&self) -> String {
        let rosters = self.rosters.as_ref();
        let counts = [
            (rosters.map_or(0, |rosters| rosters.rescued.len() + rosters.twins.len()), "irregular roster"),
            (rosters.map_or(0, |rosters| rosters.suspensions.len()), "suspension"),
            (self.logs.iter().filter(|log| log.departure.is_some()).count(), "departure"),
            (self.operations.iter().map(|hub| hub.events.len()).sum(), "operational event"),
        ];
        let occurred = counts.into_iter().filter(|(count, _)| *count > 0);
        format_list(occurred.map(|(count, noun)| format_count(count as u64, noun)))
    }

    /// Renders the full report as human-readable text.
    pub fn to_text(&self) -> String {
        let mut out = String::new();
        let _ = self.write_text(&mut out);
        out
    }

    /// Writes the whole report: first the verdict and what it rests on, then the findings and details.
    fn write_text(&self, out: &mut String) -> fmt::Result {
        writeln!(out, "{}: {}", self.verdict, self.verdict.words())?;
        writeln!(out, "result sha256:{}", self.digest())?;

        self.write_sources(out)?;
        self.write_scope(out)?;
        if self.confirmation.is_some() {
            writeln!(out, "\nConfirmation\n  {}", self.confirmation_in_words().join("\n  "))?;
        }
        self.write_findings(out)?;

        for log in &self.logs {
            log.write_text(out)?;
        }
        self.write_operations(out)?;

        if !self.transfers.is_empty() {
            writeln!(out, "\nTransfers (`cresset-audit transfers` lists them)")?;
            for partner in &self.transfers {
                writeln!(out, "  {}", partner.to_sentences())?;
            }
        }

        for timeline in &self.alerts.timelines {
            write_alert_timeline(out, timeline)?;
        }
        if self.alerts.steps_omitted > 0 {
            writeln!(out, "\n{} older or unreadable alert steps are not listed", self.alerts.steps_omitted)?;
        }

        for journey in &self.objects {
            self.write_journey(out, journey)?;
        }

        if self.objects_omitted > 0 {
            writeln!(out, "\n{} log entries about other objects are not listed", self.objects_omitted)?;
        }
        if !self.objects.is_empty() {
            writeln!(out, "\n{}", self.titles.list_reliability_notes().join("\n"))?;
        }

        writeln!(out, "\nLimits of this evidence")?;
        for limit in &self.limits {
            writeln!(out, "  * {limit}")?;
        }
        Ok(())
    }

    /// Writes what was audited: the consortium, its rosters and the bundles.
    fn write_sources(&self, out: &mut String) -> fmt::Result {
        if let Some(consortium) = &self.consortium {
            let source = if self.consortium_named {
                "named by the auditor"
            } else {
                "as the bundle says, NOT named by the auditor"
            };
            writeln!(out, "consortium {consortium} ({source})")?;
        }
        if let Some(rosters) = &self.rosters {
            rosters.write_text(out)?;
        }

        for bundle in &self.bundles {
            let signed = match &bundle.signed {
                Some(signature) => format!("signed by {}", signature.by),
                None => "not signed".to_owned(),
            };
            writeln!(out, "bundle {}: {} files, {} bytes, {signed}", bundle.digest, bundle.files, bundle.bytes)?;
        }
        Ok(())
    }

    /// Writes each hub's restores, key changes, clock jumps and administrative actions.
    fn write_operations(&self, out: &mut String) -> fmt::Result {
        for hub in &self.operations {
            writeln!(out, "\nOperation of {} (key changes from the rosters, the rest as the hub states it)", hub.hub)?;
            if hub.events_omitted > 0 {
                writeln!(out, "  {} earlier events are not listed: use --until", hub.events_omitted)?;
            }
            for event in &hub.events {
                writeln!(out, "  {}  {}", format_rfc3339(event.time), event.describe())?;
            }

            for (label, count) in hub.list_action_counts() {
                writeln!(out, "  {label}: {count}")?;
            }
            writeln!(out, "  {}", hub.describe_coverage())?;
        }
        Ok(())
    }

    fn write_scope(&self, out: &mut String) -> fmt::Result {
        let Some(chosen_by) = self.scope_chosen_by else { return Ok(()) };
        let how = match chosen_by {
            ScopeSource::Auditor => "named by the auditor",
            ScopeSource::Bundles => "the hubs that exported the bundles; if you expected another, name it with --hub",
            ScopeSource::Default => "every log, because a bundle does not prove which hub exported it",
        };

        writeln!(out, "\nScope ({how})")?;
        if let Some(scope) = self.describe_scope_limits() {
            writeln!(out, "  only {scope}")?;
        }
        for log in self.logs_in_scope() {
            let end =
                log.newest.map_or("not replayed".to_owned(), |newest| format!("up to {}", format_rfc3339(newest)));
            writeln!(out, "  {}, {} leaves, {end}", log.origin, log.size)?;
        }
        Ok(())
    }

    fn write_findings(&self, out: &mut String) -> fmt::Result {
        if self.findings.is_empty() && self.notices.is_empty() {
            return writeln!(out, "\nNo findings.");
        }

        writeln!(out, "\nFindings")?;
        for finding in &self.findings {
            writeln!(out, "  {}", self.format_finding(finding))?;
        }
        if self.findings_omitted > 0 {
            writeln!(out, "  and {} more", self.findings_omitted)?;
        }
        self.notices.iter().try_for_each(|notice| writeln!(out, "  NOTICE: {notice}"))
    }

    /// Writes one object's title and steps.
    fn write_journey(&self, out: &mut String, journey: &ObjectJourney) -> fmt::Result {
        writeln!(out, "\nObject {} version {} of {}", journey.object, journey.version, self.log_name(&journey.log))?;
        if let Ok(log) = LogId::from_hex(&journey.log)
            && let Ok(object) = ObjectUuid::parse_hyphenated(&journey.object)
            && let Some(title) = self.titles.get(&log, &object)
        {
            writeln!(out, "  unverified title: {title}")?;
        }

        for step in &journey.steps {
            writeln!(out, "  {}  {} leaf {}: {}", format_rfc3339(step.time), step.by, step.index, step.what)?;
        }
        if journey.steps_omitted > 0 {
            writeln!(out, "  and {} more steps", journey.steps_omitted)?;
        }
        Ok(())
    }

    /// The period and the hubs that the auditor limited the replay to, as text.
    pub(crate) fn describe_scope_limits(&self) -> Option<String> {
        let ends = [("from", self.since), ("until", self.until)];
        let mut parts: Vec<String> =
            ends.iter().filter_map(|(end, time)| Some(format!("{end} {}", format_rfc3339((*time)?)))).collect();
        parts.extend((!self.concerning.is_empty()).then(|| format!("concerning {}", self.concerning.join(", "))));
        (!parts.is_empty()).then(|| format!("records {}", parts.join(" ")))
    }

    /// The same in parentheses, to end a sentence with.
    pub(crate) fn format_scope_suffix(&self) -> String {
        self.describe_scope_limits().map_or_default(|scope| format!(" ({scope})"))
    }

    pub(crate) fn format_finding(&self, finding: &Finding) -> String {
        let log = finding.log.as_deref().map_or(String::new(), |log| format!(" {}", self.log_name(log)));
        let index = finding.index.map_or(String::new(), |index| format!(" leaf {index}"));
        format!("{}{log}{index}: {}", finding.verdict, finding.what)
    }

    fn log_name<'r>(&'r self, log: &'r str) -> &'r str {
        self.logs.iter().find(|known| known.log == log).map_or(log, |known| known.origin.as_str())
    }
}

/// Writes one alert's heading and steps.
fn write_alert_timeline(out: &mut String, timeline: &AlertTimeline) -> fmt::Result {
    writeln!(out, "\nAlert {}{}", timeline.alert, if timeline.exercise { " (exercise)" } else { "" })?;
    if let Some(aware) = timeline.aware {
        writeln!(out, "  {}  awareness, as the sender states it", format_rfc3339(aware))?;
    }

    for step in &timeline.steps {
        let after = step.elapsed_s.map_or_default(|seconds| format!("after {}: ", format_elapsed(seconds)));
        writeln!(out, "  {}  {after}{} ({} leaf {})", format_rfc3339(step.time), step.what, step.by, step.index)?;
    }
    Ok(())
}

impl RosterReport {
    /// Writes the audit report's lines on the roster, the consortium's member list: its current version, and then
    /// one line for each irregular event in its history. Normally there is exactly one roster of each version,
    /// signed by a quorum of the consortium's officers.
    fn write_text(&self, out: &mut String) -> fmt::Result {
        writeln!(out, "roster version {}, {} active hubs", self.version, self.active_hubs)?;

        // Versions made by the emergency procedure, which needs no quorum of the previous officers.
        for version in &self.rescued {
            writeln!(
                out,
                "roster version {version} was authorised by the hubs and the root key, without a quorum of officers"
            )?;
        }

        // Version numbers under which conflicting rosters were signed.
        for version in &self.twins {
            writeln!(
                out,
                "officers signed several rosters of version {version}: keys were misused, or a mistake was made"
            )?;
        }

        // Hubs that an officer shut out for a limited time.
        for SuspensionReport { hub, officer, from, until, reason } in &self.suspensions {
            writeln!(
                out,
                "`{officer}` suspended {hub} from {} until {}: {reason}",
                format_rfc3339(*from),
                format_rfc3339(*until)
            )?;
        }
        Ok(())
    }
}

impl LogReport {
    /// Writes the report's section on this log.
    fn write_text(&self, out: &mut String) -> fmt::Result {
        let country = self.country.as_deref().unwrap_or("??");
        let role = match (self.own, self.in_scope) {
            (true, true) => "own log, in scope",
            (true, false) => "own log",
            (false, true) => "in scope",
            (false, false) => "replica",
        };
        writeln!(out, "\nLog {} ({country}, {role}): {}", self.origin, self.verdict)?;
        writeln!(out, "  {} leaves, {} checkpoints with both signatures", self.size, self.checkpoints)?;
        if let (Some(root), Some(newest)) = (&self.root, self.newest) {
            writeln!(out, "  root {root}, newest checkpoint {}", format_rfc3339(newest))?;
        }

        let kinds: Vec<String> = self.records.leaves.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        writeln!(out, "  leaves: {}", kinds.join(", "))?;
        if !self.records.private_openings.is_empty() {
            let kinds: Vec<String> =
                self.records.private_openings.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
            writeln!(out, "  private openings: {}", kinds.join(", "))?;
        }

        // The bundle lacks the text of other hubs' policies. Their digests appear in the JSON report.
        if self.own {
            for policy in &self.policies {
                writeln!(out, "  policy from leaf {} on ({}): {policy}", policy.from, format_rfc3339(policy.time))?;
            }
        }

        self.write_release_counts(out)?;
        if let Some(departure) = &self.departure {
            writeln!(out, "  {}", departure.describe())?;
        }
        self.write_confirmations(out)
    }

    /// Writes the audit report's lines on one hub's releases, its logged decisions to share an object. A release is
    /// confirmed if running the sharing rules again gave the logged results. A hub without releases gets no lines.
    fn write_release_counts(&self, out: &mut String) -> fmt::Result {
        let RecordCounts { releases_confirmed, releases_not_confirmed, decisions, .. } = self.records;
        let total = releases_confirmed + releases_not_confirmed;
        if total > 0 {
            writeln!(
                out,
                "  decisions: {releases_confirmed} of {total} releases confirmed, {decisions} decisions re-evaluated"
            )?;

            // How often the addressees (audiences) and the recipients' own receipts agreed with those results.
            let RecordCounts { audiences_confirmed, receipts_confirmed, .. } = self.records;
            writeln!(
                out,
                "  consistent with the decisions: {audiences_confirmed} audiences, {receipts_confirmed} receipts of other hubs"
            )?;
        }

        // Two special kinds of sharing are only counted, with the command that shows the details. The first gives
        // older objects to hubs that joined later.
        if self.records.history_releases > 0 {
            let releases = self.records.history_releases;
            writeln!(
                out,
                "  history for new members: {releases} releases, which `cresset-audit releases --history` lists"
            )?;
        }

        // The second lets hubs find out which values they have in common without disclosing the others.
        if self.records.matching_views > 0 {
            let views = self.records.matching_views;
            writeln!(out, "  private matching: {views} views, which `cresset-audit matches` lists")?;
        }
        Ok(())
    }

    fn write_confirmations(&self, out: &mut String) -> fmt::Result {
        let Some(confirmed) = &self.confirmations else { return Ok(()) };
        let votes: Vec<String> =
            confirmed.votes.iter().map(|vote| format!("{} up to {}", vote.by, vote.size)).collect();
        let votes = if votes.is_empty() { "nobody".to_owned() } else { votes.join(", ") };
        writeln!(
            out,
            "  confirmed by {votes}; as required ({}) up to {} of the {} leaves in scope",
            confirmed.demand,
            confirmed.confirmed_size.min(self.scope_end),
            self.scope_end
        )
    }
}
