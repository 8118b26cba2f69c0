//! What `init` or `continue` has done, and who needs the packet next.

use std::path::Path;

use serde_json::json;

use super::tasks::TaskOverview;
use crate::files;
use crate::report::CommandReport;

/// The reader who imports a new roster.
pub(super) const ANY_HUB: &str = "any hub";

#[derive(Default)]
pub(super) struct StepOutcome {
    pub(super) done: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Who needs the packet, in order.
    pub(super) readers: Vec<PacketReader>,
    /// What still waits.
    pub(super) overview: TaskOverview,
}

pub(super) struct PacketReader {
    name: String,
    command: String,
}

impl StepOutcome {
    pub(super) fn add_packet_recipient(&mut self, name: &str, command: &str) {
        if self.readers.iter().all(|reader| reader.name != name) {
            self.readers.push(PacketReader { name: name.to_owned(), command: command.to_owned() });
        }
    }

    /// Returns whether there was such a reader.
    pub(super) fn remove_packet_recipient(&mut self, name: &str) -> bool {
        let before = self.readers.len();
        self.readers.retain(|reader| reader.name != name);
        self.readers.len() < before
    }

    /// Adds a key holder who continues with the packet.
    pub(super) fn add_keyholder_as_recipient(&mut self, role: &str) {
        self.add_packet_recipient(role, "cresset-pki continue PACKET");
    }

    pub(super) fn into_report(self, packet: &Path) -> CommandReport {
        let Self { done, mut warnings, readers, mut overview } = self;
        overview.warnings.retain(|warning| !warnings.contains(warning));
        warnings.append(&mut overview.warnings);
        overview.warnings = warnings;

        let names: Vec<_> = readers.iter().map(|reader| &reader.name).collect();
        let json = json!({
            "done": done, "waiting": overview.waiting, "warnings": overview.warnings, "next": overview.next,
            "packet": packet.exists().then_some(packet), "readers": names,
        });

        let mut lines = [done, overview.format_lines()].concat();
        lines.extend(format_delivery_instructions(&readers, packet));
        if readers.is_empty() || overview.next.is_some() {
            lines.push(overview.format_next_step());
        }
        CommandReport::new(lines, json)
    }
}

/// Says who must be given the packet. Consecutive readers who run the same command share a line.
fn format_delivery_instructions(readers: &[PacketReader], packet: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for group in readers.chunk_by(|a, b| a.command == b.command) {
        let names: Vec<_> = group.iter().map(|reader| reader.name.as_str()).collect();
        let command = group.first().map_or("", |reader| reader.command.as_str());
        lines.push(format!("Next: give {} to {}: `{command}`", files::quote_path(packet), names.join(", ")));
    }
    lines
}
