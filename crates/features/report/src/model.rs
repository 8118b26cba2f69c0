//! The report as data. The JSON, the HTML file and the shared event are all written from it.
//!
//! No sentence of its summary draws a conclusion from a tie or from one object.

use std::collections::BTreeSet;

use cresset_alerts::Severity;
use cresset_hub::inputs::DerivationInputs;
use cresset_interop::alert::tlp_label;
use cresset_messages::Locale;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text;
use serde::{Deserialize, Serialize};

use crate::bursts::Bursts;
use crate::draft::ReportEntry;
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
    /// The language of the hub's texts, unless it is English.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub language: Option<String>,
    /// The time zone in which warnings and withdrawals are dated, if the reader has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The operator's catalogue for the language. Only the control route sends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) catalogue: Option<String>,
    #[serde(skip)]
    pub(crate) locale: Locale,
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
    /// The parts that have this label, unless it is TLP:CLEAR.
    pub label_origin: Option<LabelOrigin>,
    /// The strictest PAP label of all data used.
    pub pap: String,
    /// Handling conditions of the cited objects as (name, value), such as a purpose or the earliest destroy-by time.
    pub conditions: BTreeSet<(String, String)>,
    /// The analyst's key points, then the pinned entries.
    pub key_points: Vec<KeyPoint>,
    /// Whether the hub chose the key points, because the analyst has none.
    pub suggests_key_points: bool,
    /// Who is affected.
    pub affected: Affected,
    /// What to do.
    pub actions: Vec<String>,
    /// Whether the hub derived the actions from the entries, because the analyst has none.
    pub suggests_actions: bool,
    /// The analyst's assessment. May be empty.
    pub assessment: String,
    /// The objects that were reported in the period.
    pub objects: CountRow,
    /// The objects that arrived in the period, but were reported before it. No other figure of the period counts them.
    pub older: LinkedCount,
    /// The number of detection indicators in those objects.
    pub indicators: CountRow,
    /// The objects of each day.
    pub daily: Vec<CountRow>,
    /// The alerts that were open in the period and still are, most severe first.
    pub warnings: TruncatedList<ReportedAlert>,
    /// Those that were open in the period, and have their all-clear by now.
    pub ended_warnings: TruncatedList<ReportedAlert>,
    /// The pinned objects, and the period's leading reports and advisories.
    pub reports: TruncatedList<Development>,
    /// Bursts in the full weeks that end with the period.
    pub bursts: Bursts,
    /// Object counts per sector, in descending order.
    pub sectors: Vec<CountRow>,
    /// Object counts per country, in descending order.
    pub sources: Vec<CountRow>,
    /// Actors, malware and campaigns that independent sources in several countries name.
    pub campaigns: TruncatedList<Campaign>,
    /// Sets of objects from independent sources in several countries that have values in common.
    pub overlaps: TruncatedList<ValueOverlap>,
    /// Known exploited vulnerabilities in the period's objects, or `None` if the hub has no catalogue.
    pub vulnerabilities: Option<TruncatedList<Vulnerability>>,
    /// Vulnerabilities added to the catalogues in the period, whether or not an object mentions them.
    pub newly_exploited: TruncatedList<String>,
    /// The number of withdrawn objects.
    pub withdrawn: LinkedCount,
    /// The most recent withdrawals.
    pub withdrawals: Vec<ReportedWithdrawal>,
    /// The entries of all sections, with the analyst's comments: first the pinned ones.
    pub entries: Vec<ReportEntry>,
    /// Notes on incomplete data.
    pub notes: Vec<String>,
    /// The objects that the report cites or quotes, except withdrawn ones.
    pub inputs: DerivationInputs,
}

/// Why a report has its label.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LabelOrigin {
    /// The parts with the report's label.
    pub parts: Vec<LabelledPart>,
    /// The `max_tlp` that leaves them out. `None` if one is the request's own assessment.
    pub left_out_by: Option<String>,
}

/// A part of a report that has the report's label.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LabelledPart {
    /// What it is, such as `open warnings`.
    pub name: String,
    /// The counted objects that have the label.
    pub objects: Option<LinkedCount>,
    /// A few objects that have the label. Empty in a report for other hubs.
    pub examples: Vec<CitedObject>,
    /// Whether an embargo or a list of recipients makes something count as stricter than it is marked.
    pub is_limited: bool,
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

/// An alert of the period.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportedAlert {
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

/// A report or advisory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Development {
    pub object: CitedObject,
    /// When it was reported.
    pub day: String,
    /// Whether `day` is that of its arrival, because it has no date.
    pub is_undated: bool,
    /// A few of the actors, campaigns, malware families and exploited vulnerabilities that it names.
    pub subjects: Vec<String>,
    /// The sectors that it names.
    pub sectors: Vec<String>,
}

/// The countries and objects in which a campaign, value or vulnerability occurs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Occurrences {
    /// The countries whose hubs shared the objects.
    pub countries: Vec<String>,
    /// The number of independent sources among the newest 64 objects. Anonymous ones add none.
    pub independent_sources: usize,
    /// The number of hubs that hold those objects.
    pub hubs: usize,
    /// The number of objects.
    pub objects: LinkedCount,
    /// The newest object from each of a few countries.
    pub examples: Vec<CitedObject>,
}

/// An actor, malware family or campaign that several countries report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Campaign {
    /// Its id as an entry.
    pub entry: String,
    /// `actor`, `malware` or `campaign`.
    pub kind: String,
    /// The preferred name in the reference data, or else as spelled in one of the objects.
    pub name: String,
    /// The other actors, malware families and campaigns that exactly the same objects name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_names: Vec<String>,
    /// The countries and objects that mention the name.
    pub spread: Occurrences,
}

/// Values shared by one set of objects from several countries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValueOverlap {
    /// Its id as an entry.
    pub entry: String,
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
    /// Restores the language of a report that was read from the control route.
    pub(crate) fn restore_locale(&mut self) {
        self.locale = Locale::from_parts(self.language.as_deref(), self.time_zone.as_deref(), self.catalogue.take());
    }

    /// The title, such as `Situation report, 2027-03-01 to 2027-03-07`.
    pub fn title(&self) -> String {
        self.locale.message("report-title").with("period", self.format_period()).to_string()
    }

    pub(crate) fn format_period(&self) -> String {
        let period = self.locale.message("report-period").with("first", self.locale.format_day(&self.first_day));
        period.with("last", self.locale.format_day(&self.last_day)).to_string()
    }

    /// The author, such as `National cyber hub of Austria`.
    pub fn author(&self) -> String {
        self.locale.message("report-author").with("country", self.locale.term("country", &self.country)).to_string()
    }

    pub(crate) fn key_points_heading(&self) -> String {
        self.format_heading("report-key-points", self.suggests_key_points)
    }

    pub(crate) fn actions_heading(&self) -> String {
        self.format_heading("what-to-do", self.suggests_actions)
    }

    fn format_heading(&self, id: &str, is_automatic: bool) -> String {
        let heading = self.locale.text(id);
        if is_automatic {
            self.locale.message("report-automatic").with("heading", heading).to_string()
        } else {
            heading
        }
    }

    pub(crate) fn find_entry(&self, id: &str) -> Option<&ReportEntry> {
        self.entries.iter().find(|entry| entry.id == id)
    }

    /// The comment on an entry, unless the key points have it.
    pub(crate) fn find_comment_unless_key_point(&self, id: &str) -> Option<&str> {
        let is_key_point = self.key_points.iter().any(|point| point.entry.as_deref() == Some(id));
        if is_key_point {
            return None;
        }
        self.find_entry(id)?.comment.as_deref()
    }

    pub(crate) fn count_unlisted_withdrawals(&self) -> usize {
        (self.withdrawn.count as usize).saturating_sub(self.withdrawals.len())
    }

    /// Summarises the situation report in a few sentences. There is always one on the objects shared and
    /// one on the warnings. The others appear only if a sector, a week or a campaign stands out.
    pub fn summarise_in_sentences(&self) -> Vec<String> {
        let mut sentences = vec![self.summarise_objects()];

        // These arrived in the period, but are dated before it.
        if self.older.count > 0 {
            sentences.push(self.locale.message("report-brief-older").with_count(self.older.count).to_string());
        }
        sentences.push(self.summarise_warnings());

        sentences.extend(self.summarise_top_sector());
        sentences.extend(self.summarise_top_burst());
        sentences.extend(self.summarise_top_campaign());
        sentences
    }

    fn summarise_top_sector(&self) -> Option<String> {
        let sector = self.find_most_named_sector()?;
        Some(
            self.locale
                .message("report-brief-sector")
                .with("sector", &sector.name)
                .with_count(sector.figure.count)
                .to_string(),
        )
    }

    /// Describes the newest and largest burst, a week with far more objects than usual.
    fn summarise_top_burst(&self) -> Option<String> {
        let burst = self.bursts.found.first()?;
        let sentence = self.locale.message("report-brief-burst").with("label", burst.format_translated_label());
        Some(
            sentence.with_count(burst.objects.count).with("usual", self.locale.format_decimal(burst.usual)).to_string(),
        )
    }

    /// Describes the first campaign: a topic, such as a threat actor, that several countries report.
    fn summarise_top_campaign(&self) -> Option<String> {
        let campaign = self.campaigns.entries.first()?;
        let sentence = self.locale.message("report-brief-campaign").with("name", &campaign.name);
        let sentence = sentence.with_number("sources", campaign.spread.independent_sources);
        Some(sentence.with_count(campaign.spread.countries.len()).to_string())
    }

    fn summarise_objects(&self) -> String {
        let locale = &self.locale;
        if self.objects.figure.count == 0 {
            return locale.text("report-brief-no-objects");
        }

        let sentence = match self.objects.format_percent_change(locale) {
            Some(change) => {
                locale.message("report-brief-objects-compared").with("change", change).with_count(self.days)
            }
            None => locale.message("report-brief-objects"),
        };
        sentence
            .with("objects", locale.message("report-object-count").with_count(self.objects.figure.count))
            .to_string()
    }

    fn summarise_warnings(&self) -> String {
        let Some(worst) = self.warnings.entries.iter().map(|warning| warning.severity).max() else {
            return self.locale.text("report-brief-no-warnings");
        };
        let sentence = self.locale.message("report-brief-warnings").with_count(self.warnings.total);
        sentence.with("severity", self.locale.term("severity", worst)).to_string()
    }

    fn find_most_named_sector(&self) -> Option<&CountRow> {
        let (first, others) = self.sectors.split_first()?;
        let second = others.first().map_or(0, |row| row.figure.count);
        let is_kept = self.affected.sectors.iter().any(|sector| sector.name == first.name);
        (is_kept && first.figure.count > second.max(1)).then_some(first)
    }
}

/// The CVE id in a line of [`Report::newly_exploited`].
pub(crate) fn extract_cve_id(line: &str) -> &str {
    line.split_once(':').map_or(line, |(id, _)| id)
}

impl<T> TruncatedList<T> {
    /// The number of omitted entries.
    pub fn omitted_count(&self) -> usize {
        self.total.saturating_sub(self.entries.len())
    }
}

/// The name of the country that shared something.
pub(crate) fn format_source_country(code: Option<&str>, locale: &Locale) -> String {
    code.map_or_else(|| locale.text("report-unnamed"), |code| locale.term("country", code))
}

impl CitedObject {
    /// The name of the sharing hub's country.
    pub fn source_country_name(&self, locale: &Locale) -> String {
        format_source_country(self.country.as_deref(), locale)
    }
}

impl ReportedAlert {
    /// The affected countries and sectors, by name.
    pub fn format_affected_countries_and_sectors(&self, locale: &Locale) -> String {
        let countries = self.countries.iter().map(|code| locale.term("country", code));
        Vec::from_iter(countries.chain(self.sectors.iter().map(|name| locale.term("sector", name)))).join(", ")
    }
}

impl Development {
    /// Who shared it and when, and what it names.
    pub fn format_detail(&self, locale: &Locale) -> String {
        let mut day = locale.format_day(&self.day);
        if self.is_undated {
            day = locale.message("report-received").with("day", day).to_string();
        }
        let origin = format!("{}, {day}", self.object.source_country_name(locale));
        let parts = [origin, self.subjects.join(", "), self.sectors.join(", ")];
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" · ")
    }
}

impl Campaign {
    /// Its kind, and the other names of its objects.
    pub(crate) fn format_kind_and_other_names(&self, locale: &Locale) -> String {
        let kind = locale.term("topic", &self.kind);
        if self.other_names.is_empty() {
            return kind;
        }
        format!("{kind} · {}", locale.message("report-campaign-with").with("names", self.other_names.join(", ")))
    }
}

impl Occurrences {
    /// The countries, and how many sources their objects have.
    pub fn format_reporters(&self, locale: &Locale) -> String {
        if self.independent_sources == 0 {
            return self.format_countries(locale);
        }
        let mut sources = locale.message("report-sources").with_count(self.independent_sources).to_string();
        if self.hubs > self.independent_sources {
            sources = locale.message("report-sources-held").with("sources", sources).with_count(self.hubs).to_string();
        }
        locale.label(self.format_countries(locale), sources)
    }

    /// The comma-separated country names.
    pub fn format_countries(&self, locale: &Locale) -> String {
        let names = Vec::from_iter(self.countries.iter().map(|code| locale.term("country", code)));
        if names.is_empty() { format_source_country(None, locale) } else { names.join(", ") }
    }
}

/// What a reader must know.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyPoint {
    /// The analyst's sentence, or the headline of an entry.
    pub text: String,
    /// The id of the entry, if it is one.
    pub entry: Option<String>,
    /// Who reported the entry, and whom it concerns.
    pub detail: Option<String>,
    /// The analyst's comment on the entry.
    pub comment: Option<String>,
}

/// Who is affected.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Affected {
    /// The sectors that open warnings, pinned objects or the period's objects name, in this order of precedence.
    pub sectors: Vec<AffectedSector>,
    /// `None` in a report for other hubs, and in one that somebody other than the hub's staff has asked for.
    pub constituents: Option<ConstituentCount>,
}

/// A sector that is named.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AffectedSector {
    /// Its id as an entry.
    pub entry: String,
    /// The display name.
    pub name: String,
    /// The number of listed warnings that name it.
    pub warnings: usize,
    /// The objects of the period that name it.
    pub objects: LinkedCount,
    /// The number of constituents in it, if the report counts them.
    pub constituents: Option<usize>,
}

/// Numbers of constituent organisations.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConstituentCount {
    /// Those whose products, networks or domains are named by an object of the period, by the related objects of an
    /// open warning, or by an exploited vulnerability.
    pub concerned: usize,
    /// Those that have registered any.
    pub with_assets: usize,
    pub in_sectors: usize,
    /// Always `false`, because all objects are compared. Released clients expect the field.
    pub is_partial: bool,
}

impl AffectedSector {
    /// Why it is listed, such as `1 open warning, 3 objects`.
    pub fn format_mentions(&self, locale: &Locale) -> String {
        let counts = [(self.warnings as u64, "report-warning-count"), (self.objects.count, "report-object-count")];
        let named = counts.into_iter().filter(|(count, _)| *count > 0);
        let parts = Vec::from_iter(named.map(|(count, id)| locale.message(id).with_count(count).to_string()));
        if parts.is_empty() { locale.text("report-a-key-point") } else { parts.join(", ") }
    }
}

impl ConstituentCount {
    /// The numbers in one or two sentences.
    pub fn to_sentences(&self, locale: &Locale) -> String {
        let concerned = match self.with_assets {
            0 => locale.message("report-concerned-unknown"),
            all => locale.message("report-concerned").with_count(self.concerned).with_number("all", all),
        };
        match self.in_sectors {
            0 => concerned.to_string(),
            count => format!("{concerned} {}", locale.message("report-in-sectors").with_count(count)),
        }
    }
}

impl CountRow {
    /// The change from the preceding period, such as `+12%`, if that had enough objects.
    pub fn format_percent_change(&self, locale: &Locale) -> Option<String> {
        let before = self.before.filter(|before| *before >= text::COMPARED_MIN)?;
        Some(text::format_percent_change(self.figure.count, before).replace(',', &locale.group_separator().to_string()))
    }

    /// [`Self::format_percent_change`], or a dash.
    pub fn format_trend(&self, locale: &Locale) -> String {
        self.format_percent_change(locale).unwrap_or_else(|| "–".to_owned())
    }
}

impl LabelOrigin {
    /// Names the parts, as in `open warnings; objects of the period (2)`.
    pub fn describe_parts(&self, locale: &Locale) -> String {
        let parts = self.parts.iter().map(|part| match &part.objects {
            Some(objects) => format!("{} ({})", part.name, locale.format_number(objects.count)),
            None => part.name.clone(),
        });
        let parts = Vec::from_iter(parts).join("; ");
        match self.parts.iter().any(|part| part.is_limited) {
            true => locale.message("report-label-limited").with("parts", parts).to_string(),
            false => parts,
        }
    }
}
