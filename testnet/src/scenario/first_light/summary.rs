//! The table of measurements with which the demo ends.

use std::time::Duration;

use crate::story::StepReporter;

/// Measurements for the final summary.
#[derive(Debug, Default)]
pub(super) struct DemoSummary {
    pub(super) units: usize,
    pub(super) released: Vec<(String, usize, usize)>,
    pub(super) publish_time: Duration,
    pub(super) delivery_time: Duration,
    pub(super) catch_up_time: Duration,
    pub(super) acknowledged: usize,
    pub(super) unanswered: usize,
    pub(super) restart_time: Duration,
    pub(super) leaves: u64,
    pub(super) objects: u64,
    pub(super) sign_ms: Option<f64>,
    pub(super) verdict: String,
    pub(super) flipped_verdict: String,
    pub(super) rule: String,
}

impl DemoSummary {
    /// Prints the demo's measurements as a table.
    pub(super) fn print(&self, story: &StepReporter) {
        let rows = [
            ("released", self.format_releases()),
            ("speed", self.format_speed()),
            ("away", format!("Luxembourg caught up in {}", format_seconds(self.catch_up_time))),
            ("crash", self.format_crash()),
            ("signing", self.format_signing()),
            ("logs", format!("{} entries in three logs, {} objects", self.leaves, self.objects)),
            ("audit", format!("{} as exported, {} with one bit flipped", self.verdict, self.flipped_verdict)),
            ("rule", self.rule.clone()),
            ("total", format!("{:.0} s; nothing is left running", story.elapsed_seconds())),
        ];
        story.print_table(&rows.map(|(label, text)| vec![label.to_owned(), text]));
    }

    fn format_releases(&self) -> String {
        let mut per_hub = Vec::new();
        for (name, released, held) in &self.released {
            per_hub.push(format!("{name} {released} (held back {held})"));
        }
        format!("of {} units: {}", self.units, per_hub.join(", "))
    }

    fn format_speed(&self) -> String {
        let publish_time = format!("{:.0} ms", self.publish_time.as_secs_f64() * 1_000.0);
        let delivery_time = format_seconds(self.delivery_time);
        format!("published and signed in {publish_time}, received by both other hubs after {delivery_time}")
    }

    fn format_crash(&self) -> String {
        format!(
            "{} acknowledged and all kept, {} unacknowledged; restarted in {}",
            self.acknowledged,
            self.unanswered,
            format_seconds(self.restart_time)
        )
    }

    fn format_signing(&self) -> String {
        match self.sign_ms {
            Some(ms) => format!("about {:.0} ms per checkpoint, for both signatures", ms.max(1.0)),
            None => "not measured".to_owned(),
        }
    }
}

fn format_seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}
