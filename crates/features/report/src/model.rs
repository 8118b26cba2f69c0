//! The report as data. The JSON, the HTML file and the shared event are all written from it.

use std::collections::BTreeSet;

use cresset_alerts::Severity;
use cresset_hub::inputs::Inputs;
use cresset_interop::alert::tlp_label;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text;
use serde::{Deserialize, Serialize};

use crate::bursts::Bursts;
use crate::selection::Figure;

/// The situation in a period. Days are dates in UTC, countries are two letters, and texts of others are cleaned for display.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The country of the hub that made it.
    pub country: String,
    /// The domain of that hub.
    pub hub: String,
    /// The address of its console, under which the objects of each figure are listed.
    pub console: Option<String>,
    /// The first day of the period.
    pub first_day: String,
    /// The last one.
    pub last_day: String,
    /// Their number.
    pub days: u64,
    /// Whether it draws only on what every hub was given.
    pub shared: bool,
    /// The strictest of all that it draws on.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// The same for PAP.
    pub pap: String,
    /// The conditions of the objects that it names, such as a purpose or the earliest destroy-by time: each a name and a value.
    pub conditions: BTreeSet<(String, String)>,
    /// What a person wrote; it may be empty.
    pub assessment: String,
    /// The objects that arrived.
    pub objects: Row,
    /// Their indicators for detection.
    pub indicators: Row,
    /// The objects of each day.
    pub daily: Vec<Row>,
    /// Those that are open when the report is made, the most severe first.
    pub warnings: Section<Warning>,
    /// In the whole weeks that end with the period.
    pub bursts: Bursts,
    /// The objects that name each sector, the most first.
    pub sectors: Vec<Row>,
    /// The objects from each country, the most first.
    pub sources: Vec<Row>,
    /// Actors, malware and campaigns that the hubs of several countries name.
    pub campaigns: Section<Campaign>,
    /// Sets of objects from several countries that have values in common.
    pub overlaps: Section<Overlap>,
    /// The vulnerabilities in the period's objects that are known to be exploited; `None` if the hub has no catalogue of those.
    pub vulnerabilities: Option<Section<Vulnerability>>,
    /// What the catalogues added in the period, whether or not an object names it.
    pub newly_exploited: Section<String>,
    /// The number of withdrawn objects.
    pub withdrawn: Figure,
    /// The latest of them.
    pub withdrawals: Vec<Withdrawal>,
    /// Where it is incomplete.
    pub notes: Vec<String>,
    /// The objects that it names or quotes, other than withdrawn ones.
    pub inputs: Inputs,
}

/// The beginning of a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Section<T> {
    /// The first entries.
    pub entries: Vec<T>,
    /// How many there are.
    pub total: usize,
}

/// A named figure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    /// As people write it.
    pub name: String,
    /// In the period.
    pub figure: Figure,
    /// In as many days before it; `None` if those are not counted.
    pub before: Option<u64>,
}

/// An object that the report names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Named {
    /// Hyphenated.
    pub uuid: String,
    /// A placeholder if it has none that the report may show.
    pub title: String,
    /// Of its hub; `None` if that is not named.
    pub country: Option<String>,
}

/// An open alert.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Warning {
    /// The alert.
    pub object: Named,
    /// As its sender rates it.
    pub severity: Severity,
    /// When its current version arrived.
    pub day: String,
    /// The affected countries.
    pub countries: Vec<String>,
    /// The affected sectors.
    pub sectors: Vec<String>,
}

/// The objects of the period that have something in common.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Spread {
    /// Whose hubs shared them.
    pub countries: Vec<String>,
    /// How many they are.
    pub objects: Figure,
    /// The newest of a few countries.
    pub examples: Vec<Named>,
}

/// A name that crosses borders.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Campaign {
    /// `actor`, `malware` or `campaign`.
    pub kind: String,
    /// As one of the objects spells it.
    pub name: String,
    /// Who names it.
    pub spread: Spread,
}

/// Values that cross borders in the same objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Overlap {
    /// Not defanged. Benign ones are left out.
    pub values: Section<String>,
    /// Who reports them.
    pub spread: Spread,
}

/// A vulnerability that is known to be exploited.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Vulnerability {
    /// Its CVE id.
    pub id: String,
    /// What the catalogues say about it.
    pub remark: String,
    /// Who names it.
    pub spread: Spread,
}

/// An object that its owner withdrew.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Withdrawal {
    /// It has its title only if it was withdrawn as an error, and the report is not for other hubs.
    pub object: Named,
    /// When.
    pub day: String,
    /// Why: the class of the withdrawal.
    pub class: String,
}

impl Report {
    /// `Situation report, 2027-03-01 to 2027-03-07`.
    pub fn title(&self) -> String {
        format!("Situation report, {} to {}", self.first_day, self.last_day)
    }

    /// `National cyber hub of Austria`.
    pub fn author(&self) -> String {
        format!("National cyber hub of {}", text::country(&self.country))
    }

    /// Its findings in a few sentences.
    pub fn summary(&self) -> Vec<String> {
        let objects = self.objects.figure.count;
        let countries = self.sources.len();
        let change = self.objects.before.filter(|before| *before > 0).map_or_else(String::new, |before| {
            format!(" ({} on the {} before)", text::change(objects, before), text::counted(self.days, "day"))
        });
        let mut sentences = vec![match objects {
            0 => "No object that this report may draw on arrived in the period.".to_owned(),
            _ => format!(
                "{} came from {}{change}.",
                text::counted(objects, "object"),
                text::counted(countries, "source")
            ),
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

impl<T> Section<T> {
    /// Entries that are not listed.
    pub fn rest(&self) -> usize {
        self.total.saturating_sub(self.entries.len())
    }
}

impl Row {
    /// `+12%`; a dash if there is nothing to compare with.
    pub fn change(&self) -> String {
        text::change(self.figure.count, self.before.unwrap_or(0))
    }
}

impl Named {
    /// The name of its hub's country.
    pub fn source(&self) -> String {
        text::source(self.country.as_deref())
    }
}

impl Warning {
    /// The affected countries and sectors, by name.
    pub fn affects(&self) -> String {
        let names = self.countries.iter().map(text::country).chain(self.sectors.iter().map(text::sector_name));
        names.collect::<Vec<_>>().join(", ")
    }
}

impl Spread {
    /// Its countries by name.
    pub fn sources(&self) -> String {
        let names: Vec<String> = self.countries.iter().map(text::country).collect();
        if names.is_empty() { text::source(None) } else { names.join(", ") }
    }
}
