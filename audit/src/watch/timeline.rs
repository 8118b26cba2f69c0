//! Turns the silences and clock jumps of a watched log into findings.

use super::logs::NewFindings;
use super::state::{FindingKind, WatchFinding};
use crate::finding::FINDINGS_MAX;
use crate::formatting::{format_duration, format_jump, format_rfc3339};
use crate::silence::{LogTimeline, STALE_SECONDS};

/// Reports how the leaves of one bundle have changed a log's timeline.
pub(super) struct TimelineReporter<'a> {
    pub(super) origin: &'a str,
    /// The auditor's time.
    pub(super) now: u64,
    /// The timeline's silences before that bundle.
    pub(super) reported_silences: Vec<(u64, u64)>,
}

impl TimelineReporter<'_> {
    /// Removes the findings about silences that the return of the hub's clock has shortened or disproved.
    pub(super) fn remove_corrected_findings(&self, timeline: &LogTimeline, stored: &mut Vec<WatchFinding>) {
        for &(from, until) in self.reported_silences.iter().skip(self.count_unchanged_silences(timeline)) {
            let messages = [describe_silence(from, until), describe_jump_ahead(from, until)];
            stored.retain(|finding| finding.subject != self.origin || !messages.contains(&finding.what));
        }
    }

    /// Reports the new silences and jumps. The timeline keeps only the newest silences, which a later jump may correct.
    pub(super) fn report_changes_and_trim(&self, timeline: &mut LogTimeline, findings: &mut NewFindings) {
        let mut report = |kind: FindingKind, message: String| findings.push((kind, self.origin.to_owned(), message));

        for &(from, until) in timeline.silences.iter().skip(self.count_unchanged_silences(timeline)) {
            // A period that ends in the future has not passed.
            if until.saturating_sub(self.now) > STALE_SECONDS {
                report(FindingKind::ClockJump, describe_jump_ahead(from, until));
            } else {
                report(FindingKind::PastSilence, describe_silence(from, until));
            }
        }
        for (back_to, reached) in std::mem::take(&mut timeline.clock_jumps) {
            report(FindingKind::ClockJump, describe_jump_back(reached, back_to));
        }

        let surplus = timeline.silences.len().saturating_sub(FINDINGS_MAX);
        timeline.silences.drain(..surplus);
    }

    fn count_unchanged_silences(&self, timeline: &LogTimeline) -> usize {
        self.reported_silences.iter().zip(&timeline.silences).take_while(|(old, new)| old == new).count()
    }
}

fn describe_silence(from: u64, until: u64) -> String {
    let length = format_duration(until - from);
    format!("it logged nothing from {} until {} ({length})", format_rfc3339(from), format_rfc3339(until))
}

fn describe_jump_ahead(from: u64, until: u64) -> String {
    let length = format_jump(until - from);
    format!("its dates jump ahead from {} to {} ({length})", format_rfc3339(from), format_rfc3339(until))
}

fn describe_jump_back(reached: u64, back_to: u64) -> String {
    let length = format_jump(reached - back_to);
    format!("its dates reach {}, and then go back to {} ({length})", format_rfc3339(reached), format_rfc3339(back_to))
}
