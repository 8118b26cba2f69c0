//! The README of a bundle archive, for an auditor who has never seen one.

use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::membership::roster::HubEntry;

use super::confirmation::LogConfirmation;
use super::types::TitleSelection;

pub(super) const PATH: &str = "README.txt";

pub(super) struct BundleReadme<'r> {
    pub(super) file_name: &'r str,
    pub(super) exporter: &'r str,
    pub(super) created: UnixSeconds,
    pub(super) period: Period,
    pub(super) hubs: &'r [HubEntry],
    pub(super) is_signed: bool,
    pub(super) confirmation: Option<&'r LogConfirmation>,
    pub(super) titles: Option<TitleSelection>,
}

impl BundleReadme<'_> {
    /// Renders the README of an audit bundle (an export of the hubs' logs), for an auditor who has never seen one.
    /// It says who made the export and what it holds, and gives the commands that verify it.
    pub(super) fn render(&self) -> String {
        let Self { file_name, exporter, .. } = self;

        // Say in words which records the export was limited to, if any.
        let mut filters = Vec::new();
        if let Some(since) = self.period.since {
            filters.push(("since", format_utc_time(since.0)));
        }
        if let Some(until) = self.period.until {
            filters.push(("until", format_utc_time(until.0)));
        }
        filters.extend(self.hubs.iter().map(|hub| ("concerning", hub.domain.clone())));

        let phrases: Vec<String> = filters.iter().map(|(flag, value)| format!("{flag} {value}")).collect();
        let records = if phrases.is_empty() { "all".to_owned() } else { format!("only those {}", phrases.join(", ")) };

        // The suggested commands repeat the export's filters, and quote the file name for a shell.
        let flags: String = filters.iter().map(|(flag, value)| format!(" --{flag} {value}")).collect();
        let arguments = format!("'{}' --consortium ID{flags}", file_name.replace('\'', r"'\''"));

        // Describe the content, and how much of the log other hubs have confirmed.
        let content = match self.titles {
            None => "It holds no event content.",
            Some(TitleSelection::WithoutRed) => {
                "It holds the titles of released objects, except TLP:RED ones, and no other content."
            }
            Some(TitleSelection::WithRed) => {
                "It holds the titles of released objects, TLP:RED ONES TOO, and no other content."
            }
        };
        let confirmation = self.confirmation.map_or_default(LogConfirmation::explain_status).join("\n");

        format!(
            "Cresset audit bundle

Exported by:      {exporter}, {created}, {signed}
Private records:  {records}

It holds the signed logs of the consortium's hubs, and this hub's records of what it gave and received.
{content} It does show who got what: protect it accordingly.

{confirmation}

Get the consortium id (ID) and the program cresset-audit from someone other than this hub, such as an
officer. There is no need to unpack the archive.

Verify it, and write a report to read in a browser:
  cresset-audit replay {arguments} --html report.html

List what was given to whom:
  cresset-audit releases {arguments}

Add other hubs' bundles to the same command to see their receipts. `cresset-audit --help` lists more
questions. This README is not signed; rely on what cresset-audit prints.
",
            created = format_utc_time(self.created.0),
            signed = if self.is_signed { "signed" } else { "NOT signed" },
        )
    }
}
