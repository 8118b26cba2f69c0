//! The report as data. The JSON, the HTML file and the shared event are all written from it.

use std::collections::BTreeSet;

use cresset_alerts::Severity;
use cresset_hub::inputs::DerivationInputs;
use cresset_interop::alert::tlp_label;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text;
use serde::{Deserialize, Serialize};

use crate::bursts::Bursts;
use crate::selection::LinkedCount;

/// A situation report for a period. Days are UTC dates, countries are two-letter codes, and untrusted text is sanitised.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The country of the reporting hub.
    pub country: String,
    /// The domain of the reporting hub.
    pub hub: String,
    /// The console's base URL, for links from counts to their objects.
    pub console: Option<String>,
    /// The first day of the period.
    pub first_day: String,
    /// The last day of the period.
    pub last_day: String,
    /// The length of the period in days.
    pub days: u64,
    /// Whether the report uses only objects that every hub received.
    pub shared: bool,
    /// The strictest TLP label of all data used.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// The strictest PAP label of all data used.
    pub pap: String,
    /// Handling conditions of the cited objects as (name, value), such as a purpose or the earliest destroy-by time.
    pub conditions: BTreeSet<(String, String)>,
    /// The analyst's assessment. May be empty.
    pub assessment: String,
    /// The objects that arrived.
    pub objects: CountRow,
    /// The number of detection indicators in those objects.
    pub indicators: CountRow,
    /// The objects of each day.
    pub daily: Vec<CountRow>,
    /// The alerts that are open when the report is made, most severe first.
    pub warnings: TruncatedList<ReportedAlert>,
    /// Bursts in the full weeks that end with the period.
    pub bursts: Bursts,
    /// Object counts per sector, in descending order.
    pub sectors: Vec<CountRow>,
    /// Object counts per country, in descending order.
    pub sources: Vec<CountRow>,
    /// Actors, malware and campaigns that the hubs of several countries name.
    pub campaigns: TruncatedList<Campaign>,
    /// Sets of objects from several countries that have values in common.
    pub overlaps: TruncatedList<ValueOverlap>,
    /// Known exploited vulnerabilities in the period's objects, or `None` if the hub has no catalogue.
    pub vulnerabilities: Option<TruncatedList<Vulnerability>>,
    /// Vulnerabilities added to the catalogues in the period, whether or not an object mentions them.
    pub newly_exploited: TruncatedList<String>,
    /// The number of withdrawn objects.
    pub withdrawn: LinkedCount,
    /// The most recent withdrawals.
    pub withdrawals: Vec<ReportedWithdrawal>,
    /// Notes on incomplete data.
    pub notes: Vec<String>,
    /// The objects that the report cites or quotes, except withdrawn ones.
    pub inputs: DerivationInputs,
}

/// A list that may be truncated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TruncatedList<T> {
    /// The first entries.
    pub entries: Vec<T>,
    /// The number of entries before truncation.
    pub total: usize,
}

/// A labelled count.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CountRow {
    /// The display name.
    pub name: String,
    /// The count for the period.
    pub figure: LinkedCount,
    /// The count for the preceding period of equal length, if available.
    pub before: Option<u64>,
}

/// An object that the report cites.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CitedObject {
    /// The hyphenated UUID.
    pub uuid: String,
    /// The title, or a placeholder if it is missing or withheld.
    pub title: String,
    /// The country of the sharing hub, or `None` if it is anonymous.
    pub country: Option<String>,
}

/// An open alert.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportedAlert {
    /// The alert.
    pub object: CitedObject,
    /// The severity assigned by the sender.
    pub severity: Severity,
    /// When its current version arrived.
    pub day: String,
    /// The affected countries.
    pub countries: Vec<String>,
    /// The affected sectors.
    pub sectors: Vec<String>,
}

/// The countries and objects in which a campaign, value or vulnerability occurs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Occurrences {
    /// The countries whose hubs shared the objects.
    pub countries: Vec<String>,
    /// The number of objects.
    pub objects: LinkedCount,
    /// The newest object from each of a few countries.
    pub examples: Vec<CitedObject>,
}

/// An actor, malware family or campaign that several countries report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Campaign {
    /// `actor`, `malware` or `campaign`.
    pub kind: String,
    /// The name as spelled in one of the objects.
    pub name: String,
    /// The countries and objects that mention the name.
    pub spread: Occurrences,
}

/// Values shared by one set of objects from several countries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValueOverlap {
    /// The values, not defanged. Benign values are excluded.
    pub values: TruncatedList<String>,
    /// The countries and objects that report the values.
    pub spread: Occurrences,
}

/// A vulnerability that is known to be exploited.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Vulnerability {
    /// Its CVE id.
    pub id: String,
    /// The description from the catalogues.
    pub remark: String,
    /// The countries and objects that mention the vulnerability.
    pub spread: Occurrences,
}

/// An object that its owner withdrew.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportedWithdrawal {
    /// The object. Its title is shown only if it was withdrawn as an error and the report is not for other hubs.
    pub object: CitedObject,
    /// The date of the withdrawal.
    pub day: String,
    /// The category of the reason for withdrawal, such as an error.
    pub class: String,
}

impl Report {
    /// The title, such as `Situation report, 2027-03-01 to 2027-03-07`.
    pub fn title(&self) -> String {
        format!("Situation report, {} to {}", self.first_day, self.last_day)
    }

    /// The author, such as `National cyber hub of Austria`.
    pub fn author(&self) -> String {
        format!("National cyber hub of {}", text::country(&self.country))
    }

    pub(crate) fn unlisted_withdrawals(&self) -> usize {
        (self.withdrawn.count as usize).saturating_sub(self.withdrawals.len())
    }

    /// Summarises the report in a few sentences.
    pub fn summary(&self) -> Vec<String> {
        let objects = self.objects.figure.count;
        let sources = text::counted(self.sources.len(), "source");
        let change = self.objects.before.filter(|before| *before > 0).map_or_else(String::new, |before| {
            format!(
                " ({} compared with the previous {})",
                text::change(objects, before),
                text::counted(self.days, "day")
            )
        });
        let mut sentences = vec![match objects {
            0 => "No object that this report may draw on arrived in the period.".to_owned(),
            _ => format!("{} came from {sources}{change}.", text::counted(objects, "object")),
        }];
        sentences.push(match self.warnings.entries.first() {
            None => "No warning that this report may draw on is open.".to_owned(),
            Some(worst) => {
                let verb = if self.warnings.total == 1 { "is" } else { "are" };
                let open = text::counted(self.warnings.total, "warning");
                format!("{open} {verb} open; the highest severity is {}.", worst.severity)
            }
        });
        if let Some(sector) = self.sectors.first() {
            let objects = text::counted(sector.figure.count, "object");
            sentences.push(format!("The sector named most often is {}, in {objects}.", sector.name));
        }
        if let Some(burst) = self.bursts.found.first() {
            let subject = burst.subject();
            let count = text::number(burst.objects.count);
            sentences.push(format!("A burst stands out. {subject}: {count} in a week, usually {}.", burst.usual));
        }
        if let Some(campaign) = self.campaigns.entries.first() {
            let countries = campaign.spread.countries.len();
            sentences.push(format!("The hubs of {countries} countries report {}.", campaign.name));
        }
        sentences
    }
}

impl<T> TruncatedList<T> {
    /// The number of omitted entries.
    pub fn rest(&self) -> usize {
        self.total.saturating_sub(self.entries.len())
    }
}

impl CountRow {
    /// The change from the preceding period, such as `+12%`, or a dash if there is none to compare with.
    pub fn change(&self) -> String {
        text::change(self.figure.count, self.before.unwrap_or(0))
    }
}

impl CitedObject {
    /// The name of the sharing hub's country.
    pub fn source(&self) -> String {
        text::source(self.country.as_deref())
    }
}

impl ReportedAlert {
    /// The affected countries and sectors, by name.
    pub fn affects(&self) -> String {
        let names = self.countries.iter().map(text::country).chain(self.sectors.iter().map(text::sector_name));
        names.collect::<Vec<_>>().join(", ")
    }
}

impl Occurrences {
    /// The comma-separated country names.
    pub fn sources(&self) -> String {
        let names: Vec<String> = self.countries.iter().map(text::country).collect();
        if names.is_empty() { text::source(None) } else { names.join(", ") }
    }
}
