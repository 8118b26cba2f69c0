//! A row of the participation tables.

use cresset_ui::{Sparkline, text};

use crate::activity::indicators::ParticipationMetrics;

pub(super) struct ParticipationRow {
    pub(super) country: String,
    pub(super) domain: String,
    pub(super) contributor: Option<String>,
    /// The hub's contribution tier in the roster.
    pub(super) tier: u8,
    pub(super) figures: ParticipationMetrics,
}

impl ParticipationRow {
    pub(super) fn weekly_sparkline(&self) -> Sparkline {
        Sparkline::new(&self.figures.weeks)
    }

    /// The rates for context, sightings, warning list hits and withdrawals, each as a percentage and as "3 of 40".
    pub(super) fn format_quality_rates(&self) -> [(String, String); 4] {
        let ParticipationMetrics { objects, with_context, sighted, listed, indicators, withdrawn, .. } = self.figures;
        [(with_context, objects), (sighted, objects), (listed, indicators), (withdrawn, objects + withdrawn)].map(
            |(part, all)| match (part * 100 + all / 2).checked_div(all) {
                Some(percent) => {
                    (format!("{percent}%"), format!("{} of {}", text::format_number(part), text::format_number(all)))
                }
                None => ("–".to_owned(), String::new()),
            },
        )
    }

    /// The median and 95th percentile of time to release and time to warning.
    pub(super) fn format_delays(&self) -> [(String, String); 2] {
        [self.figures.to_release, self.figures.to_warning].map(|speed| match speed {
            Some(speed) => (text::format_duration(speed.median), format!("95%: {}", text::format_duration(speed.p95))),
            None => ("–".to_owned(), String::new()),
        })
    }
}
