//! Renders the report as HTML: sections for the console, and a standalone file that wraps them.

use askama::Template;
use askama::filters::HtmlSafe;
use cresset_alerts::Severity;
use cresset_hub::error::ServiceError;
use cresset_hub::text::escape_untrusted;
use cresset_messages::Locale;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text;

use crate::draft::{EntryState, ReportEntry};
use crate::model::{CitedObject, CountRow, KeyPoint, Report, ReportedAlert, extract_cve_id};
use crate::selection::LinkedCount;

/// The console page that lists the objects behind a count.
pub const OBJECTS_PATH: &str = "/situation/objects";
const STYLES: &str = concat!(include_str!("../assets/file.css"), include_str!("../assets/report.css"));
/// The lines of text that fit on the first sheet of A4 besides its headings, and the characters of one in a wide font.
const FIRST_PAGE_LINES: usize = 27;
const LINE_CHARACTERS: usize = 80;
const ACTION_LINES_MAX: usize = 10;

/// The sections of a report, styled by `assets/report.css`.
#[derive(Template)]
#[template(path = "sections.html")]
pub struct ReportSections {
    report: Report,
    locale: Locale,
    /// The base URL of links, or `None` to omit links.
    base: Option<String>,
    /// Whether entries have the buttons of the console's form.
    is_editable: bool,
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
    pub fn render_html(&self) -> Result<String, ServiceError> {
        let base = self.console.as_ref().map(|url| url.trim_end_matches('/').to_owned());
        let sections = ReportSections { report: self.clone(), locale: self.locale.clone(), base, is_editable: false };
        StandaloneReport { report: self, sections, styles: STYLES }.render().map_err(ServiceError::internal)
    }

    /// Converts the report into sections for a console page.
    pub fn into_sections(self) -> ReportSections {
        ReportSections { locale: self.locale.clone(), report: self, base: Some(String::new()), is_editable: true }
    }
}

impl HtmlSafe for ReportSections {}

impl ReportSections {
    fn figure_url(&self, figure: &LinkedCount) -> Option<String> {
        if figure.count == 0 {
            return None;
        }
        self.base.as_ref().map(|base| format!("{base}{OBJECTS_PATH}?{}", figure.query))
    }

    fn object_url(&self, section: &str, object: &CitedObject) -> Option<String> {
        self.base.as_ref().map(|base| format!("{base}/{section}/{}", object.uuid))
    }

    /// The actions for the first page, and the others.
    fn split_actions_at_page_break(&self) -> (&[String], &[String]) {
        split_to_fit(&self.report.actions, ACTION_LINES_MAX, |action| count_printed_lines(action))
    }

    /// The key points that leave room on the first page for who is affected and what to do, and the others.
    fn paginate_key_points(&self) -> (&[KeyPoint], &[KeyPoint]) {
        let sectors = &self.report.affected.sectors;
        let comments = sectors.iter().filter_map(|sector| self.report.find_comment_unless_key_point(&sector.entry));
        let actions = self.split_actions_at_page_break().0.iter().map(String::as_str);
        let taken = 3 + sectors.len().div_ceil(2) + comments.chain(actions).map(count_printed_lines).sum::<usize>();
        split_to_fit(&self.report.key_points, FIRST_PAGE_LINES.saturating_sub(taken), |point| {
            [Some(&point.text), point.detail.as_ref(), point.comment.as_ref()]
                .into_iter()
                .flatten()
                .map(|text| count_printed_lines(text))
                .sum()
        })
    }

    /// The entry with an id, if it has buttons.
    fn find_editable_entry(&self, id: &str) -> Option<&ReportEntry> {
        if self.is_editable { self.report.find_entry(id) } else { None }
    }

    /// The buttons of a key point, each with its label, name and value.
    fn build_key_point_buttons(&self, point: &KeyPoint) -> Vec<(&'static str, &'static str, String)> {
        if !self.is_editable {
            return Vec::new();
        }
        let Some(id) = &point.entry else { return Vec::new() };
        let pins = Vec::from_iter(self.report.entries.iter().filter(|entry| Self::is_pinned(entry)));
        let Some(place) = pins.iter().position(|entry| entry.id == *id) else { return Vec::new() };

        // `place` starts at 0, but the positions in the buttons start at 1.
        let mut buttons = Vec::new();
        if place > 0 {
            buttons.push(("Up", "move", format!("{place} {id}")));
        }
        if place + 1 < pins.len() {
            buttons.push(("Down", "move", format!("{} {id}", place + 2)));
        }
        buttons.push(("Unpin", "reset", id.clone()));
        buttons
    }

    fn is_pinned(entry: &ReportEntry) -> bool {
        entry.state == EntryState::Pinned
    }

    /// The catalogues' new entries that no object names, each with its id.
    fn list_unmentioned_exploited_vulnerabilities(&self) -> Vec<(&str, &str)> {
        let is_named =
            |id: &str| self.report.vulnerabilities.iter().flat_map(|list| &list.entries).any(|entry| entry.id == id);
        let lines = self.report.newly_exploited.entries.iter().map(|line| (extract_cve_id(line), line.as_str()));
        lines.filter(|(id, _)| !is_named(id)).collect()
    }

    /// Whom an entry concerns.
    fn format_affected_constituent_count(&self, id: &str) -> Option<String> {
        self.report.find_entry(id)?.describe_constituents(&self.locale)
    }

    /// Who sent a warning and when, and whom it names.
    fn describe_warning(&self, warning: &ReportedAlert) -> String {
        let locale = &self.locale;
        let origin = format!("{}, {}", warning.object.source_country_name(locale), locale.format_day(&warning.day));
        let affected = warning.format_affected_countries_and_sectors(locale);
        if affected.is_empty() {
            return origin;
        }
        format!("{origin} · {}", locale.message("report-concerns").with("whom", affected))
    }

    fn describe_condition(&self, name: &str, value: &str) -> String {
        let value = if name == "destroy-by" { self.locale.format_stated_time(value) } else { value.to_owned() };
        self.locale.label(self.locale.term("condition", name), value)
    }

    fn assessment_paragraphs(&self) -> Vec<String> {
        let lines = |paragraph: &str| {
            paragraph.lines().map(|line| escape_untrusted(&line.replace('\t', " "))).collect::<Vec<_>>()
        };
        let paragraphs = self.report.assessment.split("\n\n").map(str::trim).filter(|text| !text.is_empty());
        paragraphs.map(|paragraph| lines(paragraph).join("\n")).collect()
    }

    /// A row's share of the largest one, in percent.
    fn percent_of_largest(rows: &[CountRow], row: &CountRow) -> String {
        let highest = rows.iter().map(|row| row.figure.count).max().unwrap_or(0).max(1);
        format!("{:.1}%", row.figure.count as f64 * 100.0 / highest as f64)
    }

    /// The heading, the first column's heading and the rows of each ranking.
    fn rankings(&self) -> [(String, String, &[CountRow]); 2] {
        let text = |id: &str| self.locale.text(id);
        [
            (text("report-sectors"), text("report-column-sector"), &self.report.sectors),
            (text("report-countries"), text("report-column-country"), &self.report.sources),
        ]
    }

    /// The left edge, the width and the height of each day's column, in percent.
    fn lay_out_daily_chart(&self) -> Vec<(&CountRow, String, String, String)> {
        let daily = &self.report.daily;
        let width = 100.0 / self.report.daily.len().max(1) as f64;
        let left = |number: usize| format!("{:.2}%", width * (number as f64 + 0.12));
        let column =
            |(number, row)| (row, left(number), format!("{:.2}%", width * 0.76), Self::percent_of_largest(daily, row));
        daily.iter().enumerate().map(column).collect()
    }

    fn highest_daily_count(&self) -> u64 {
        self.report.daily.iter().map(|row| row.figure.count).max().unwrap_or(0)
    }

    fn severity_css_class(warning: &ReportedAlert) -> &'static str {
        match warning.severity {
            Severity::Critical => "bad solid",
            Severity::High => "bad",
            Severity::Medium => "warn",
            Severity::Low => "idle",
        }
    }
}

fn count_printed_lines(text: &str) -> usize {
    text.lines().map(|line| line.chars().count().div_ceil(LINE_CHARACTERS)).sum()
}

/// Splits after the items that fit into `room` lines, but not before the first.
fn split_to_fit<T>(items: &[T], room: usize, lines: impl Fn(&T) -> usize) -> (&[T], &[T]) {
    let mut used = 0;
    let fitting = items.iter().take_while(|item| {
        used += lines(item);
        used <= room
    });
    items.split_at(fitting.count().max(1).min(items.len()))
}

impl StandaloneReport<'_> {
    /// What the label allows, for readers who do not know TLP.
    fn handling_instruction(&self) -> String {
        self.report.locale.text(match self.report.tlp {
            Tlp::Clear => "report-handling-clear",
            Tlp::Green => "report-handling-green",
            Tlp::Amber => "report-handling-amber",
            Tlp::AmberStrict | Tlp::Red => "report-handling-strict",
        })
    }
}
