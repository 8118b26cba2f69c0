//! The README of a bundle archive, for an auditor who has never seen one.

use cresset_hub::text::time;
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
    pub(super) fn text(&self) -> String {
        let Self { file_name, exporter, .. } = self;
        let ends = [("since", self.period.since), ("until", self.period.until)];
        let ends = ends.into_iter().filter_map(|(flag, end)| Some((flag, time(end?.0))));
        let scope: Vec<_> = ends.chain(self.hubs.iter().map(|hub| ("concerning", hub.domain.clone()))).collect();
        let words: Vec<String> = scope.iter().map(|(flag, value)| format!("{flag} {value}")).collect();
        let records = if words.is_empty() { "all".to_owned() } else { format!("only those {}", words.join(", ")) };
        let flags: String = scope.iter().map(|(flag, value)| format!(" --{flag} {value}")).collect();
        let arguments = format!("'{}' --consortium ID{flags}", file_name.replace('\'', r"'\''"));
        let content = match self.titles {
            None => "It holds no event content.",
            Some(TitleSelection::WithoutRed) => {
                "It holds the titles of released objects, except TLP:RED ones, and no other content."
            }
            Some(TitleSelection::WithRed) => {
                "It holds the titles of released objects, TLP:RED ONES TOO, and no other content."
            }
        };
        let confirmation = self.confirmation.map(LogConfirmation::explanation).unwrap_or_default().join("\n");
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
            created = time(self.created.0),
            signed = if self.is_signed { "signed" } else { "NOT signed" },
        )
    }
}
