//! Renders the report as HTML: sections for the console, and a standalone file that wraps them.

use askama::Template;
use askama::filters::HtmlSafe;
use cresset_alerts::Severity;
use cresset_hub::error::ServiceError;
use cresset_hub::text::clean;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text;

use crate::model::{CitedObject, CountRow, Report, ReportedAlert};
use crate::selection::LinkedCount;

/// The console page that lists the objects behind a count.
pub const OBJECTS_PATH: &str = "/situation/objects";
const STYLES: &str = concat!(include_str!("../assets/file.css"), include_str!("../assets/report.css"));

/// The sections of a report, styled by `assets/report.css`.
#[derive(Template)]
#[template(path = "sections.html")]
pub struct ReportSections {
    report: Report,
    /// The base URL of links, or `None` to omit links.
    base: Option<String>,
}

#[derive(Template)]
#[template(path = "file.html")]
struct StandaloneReport<'r> {
    report: &'r Report,
    sections: ReportSections,
    styles: &'static str,
}

impl Report {
    /// Renders a self-contained HTML file without scripts.
    pub fn html(&self) -> Result<String, ServiceError> {
        let base = self.console.as_ref().map(|url| url.trim_end_matches('/').to_owned());
        let sections = ReportSections { report: self.clone(), base };
        StandaloneReport { report: self, sections, styles: STYLES }.render().map_err(ServiceError::internal)
    }

    /// Converts the report into sections for a console page.
    pub fn into_sections(self) -> ReportSections {
        ReportSections { report: self, base: Some(String::new()) }
    }
}

impl HtmlSafe for ReportSections {}

impl ReportSections {
    fn figure_url(&self, figure: &LinkedCount) -> Option<String> {
        self.base.as_ref().filter(|_| figure.count > 0).map(|base| format!("{base}{OBJECTS_PATH}?{}", figure.query))
    }

    fn object_url(&self, section: &str, object: &CitedObject) -> Option<String> {
        self.base.as_ref().map(|base| format!("{base}/{section}/{}", object.uuid))
    }

    fn paragraphs(&self) -> Vec<String> {
        let lines = |paragraph: &str| paragraph.lines().map(|line| clean(&line.replace('\t', " "))).collect::<Vec<_>>();
        let paragraphs = self.report.assessment.split("\n\n").map(str::trim).filter(|text| !text.is_empty());
        paragraphs.map(|paragraph| lines(paragraph).join("\n")).collect()
    }

    /// A row's share of the largest one, in percent.
    fn share(rows: &[CountRow], row: &CountRow) -> String {
        let highest = rows.iter().map(|row| row.figure.count).max().unwrap_or(0).max(1);
        format!("{:.1}%", row.figure.count as f64 * 100.0 / highest as f64)
    }

    fn rankings(&self) -> [(&'static str, &'static str, &[CountRow]); 2] {
        [("Sectors", "Sector", &self.report.sectors), ("Sources", "Country", &self.report.sources)]
    }

    /// The left edge, the width and the height of each day's column, in percent.
    fn columns(&self) -> Vec<(&CountRow, String, String, String)> {
        let daily = &self.report.daily;
        let width = 100.0 / self.report.daily.len().max(1) as f64;
        let left = |number: usize| format!("{:.2}%", width * (number as f64 + 0.12));
        let column = |(number, row)| (row, left(number), format!("{:.2}%", width * 0.76), Self::share(daily, row));
        daily.iter().enumerate().map(column).collect()
    }

    fn busiest(&self) -> u64 {
        self.report.daily.iter().map(|row| row.figure.count).max().unwrap_or(0)
    }

    fn tone(warning: &ReportedAlert) -> &'static str {
        match warning.severity {
            Severity::Critical => "bad solid",
            Severity::High => "bad",
            Severity::Medium => "warn",
            Severity::Low => "idle",
        }
    }
}

impl StandaloneReport<'_> {
    /// What the label allows, for readers who do not know TLP.
    fn handling(&self) -> &'static str {
        match self.report.tlp {
            Tlp::Clear => "May be passed on without limit.",
            Tlp::Green => "May be passed on within the community, but not published.",
            Tlp::Amber => "Only for your organisation and its clients, as far as they need to know.",
            Tlp::AmberStrict | Tlp::Red => "Only for your organisation, as far as it needs to know.",
        }
    }
}
