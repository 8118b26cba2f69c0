//! Charts as SVG. Horizontal positions are percentages, so that text keeps its size at every width.

use askama::Template;
use askama::filters::HtmlSafe;

/// Height of the plot area of [`ColumnChart`], in pixels.
const PLOT_HEIGHT: f64 = 140.0;
const PLOT_TOP: f64 = 18.0;
/// Maximum number of x-axis labels; more would overlap at a width of 320 pixels.
const AXIS_LABELS_MAX: usize = 5;

/// Values over time as stacked columns, with a legend and the same figures as a table.
#[derive(Clone, Debug, Template)]
#[template(path = "ui/columns.html")]
pub struct ColumnChart {
    title: String,
    labels: Vec<String>,
    /// The link target of each column; empty if there are no links.
    links: Vec<String>,
    series: Vec<Series>,
}

#[derive(Clone, Debug)]
struct Series {
    name: String,
    class: String,
    values: Vec<u64>,
    suffix: String,
}

struct ColumnSegment<'a> {
    x: String,
    y: String,
    height: String,
    class: &'a str,
    title: String,
    link: Option<String>,
}

type ChartTableCell = (u64, Option<String>);

impl ColumnChart {
    pub fn new(title: impl Into<String>, labels: impl IntoIterator<Item = String>) -> Self {
        Self { title: title.into(), labels: labels.into_iter().collect(), links: Vec::new(), series: Vec::new() }
    }

    /// Makes each column a link.
    pub fn with_links(self, links: impl IntoIterator<Item = String>) -> Self {
        Self { links: links.into_iter().collect(), ..self }
    }

    /// Sets a suffix, such as a query filter, that is appended to the column links for the last added series.
    pub fn with_link_suffix(mut self, suffix: impl Into<String>) -> Self {
        if let Some(series) = self.series.last_mut() {
            series.suffix = suffix.into();
        }
        self
    }

    /// Adds a series in the next of six colours.
    pub fn with_series(mut self, name: impl Into<String>, values: impl IntoIterator<Item = u64>) -> Self {
        let class = format!("s{}", self.series.len() % 6 + 1);
        let values = values.into_iter().chain(std::iter::repeat(0)).take(self.labels.len()).collect();
        self.series.push(Series { name: name.into(), class, values, suffix: String::new() });
        self
    }

    fn column_values(&self, column: usize) -> Vec<u64> {
        self.series.iter().map(|series| series.values.get(column).copied().unwrap_or(0)).collect()
    }

    /// The top of the y-axis: a round, even number that no column exceeds.
    fn compute_y_axis_max(&self) -> u64 {
        let highest =
            (0..self.labels.len()).map(|column| self.column_values(column).iter().sum()).max().unwrap_or(0u64).max(2);
        let unit = 10u64.pow(highest.ilog10());
        let steps = [1, 2, 3, 4, 6, 8, 10].into_iter().map(|step| unit.saturating_mul(step));
        steps.filter(|top| top % 2 == 0).find(|top| *top >= highest).unwrap_or(highest)
    }

    fn grid_lines(&self) -> [(f64, u64); 2] {
        [(PLOT_TOP, self.compute_y_axis_max()), (PLOT_TOP + PLOT_HEIGHT / 2.0, self.compute_y_axis_max() / 2)]
    }

    /// A column's left edge and width, in percent. The leftmost 7 % is reserved for the y-axis.
    fn column_bounds(&self, column: usize) -> (f64, f64) {
        let width = 93.0 / self.labels.len().max(1) as f64;
        (7.0 + width * column as f64, width)
    }

    fn format_bar_width(&self) -> String {
        format!("{:.2}%", self.column_bounds(0).1 * 0.72)
    }

    fn build_segments(&self) -> Vec<ColumnSegment<'_>> {
        let mut segments = Vec::new();
        let scale = PLOT_HEIGHT / self.compute_y_axis_max() as f64;
        for (column, label) in self.labels.iter().enumerate() {
            let (left, width) = self.column_bounds(column);
            let mut y = PLOT_TOP + PLOT_HEIGHT;
            for (series, value) in self.series.iter().zip(self.column_values(column)).filter(|(_, value)| *value > 0) {
                let height = value as f64 * scale;
                y -= height;
                segments.push(ColumnSegment {
                    x: format!("{:.2}%", left + width * 0.14),
                    y: format!("{y:.1}"),
                    height: format!("{height:.1}"),
                    class: &series.class,
                    title: format!("{label}, {}: {}", series.name, crate::text::format_number(value)),
                    link: self.segment_link(column, series),
                });
            }
        }
        segments
    }

    fn x_axis_labels(&self) -> Vec<(String, &str)> {
        let step = self.labels.len().div_ceil(AXIS_LABELS_MAX).max(1);
        let shown = self.labels.iter().enumerate().skip(step / 2).step_by(step);
        let centre = |(left, width): (f64, f64)| format!("{:.2}%", left + width / 2.0);
        shown.map(|(column, label)| (centre(self.column_bounds(column)), label.as_str())).collect()
    }

    fn segment_link(&self, column: usize, series: &Series) -> Option<String> {
        self.links.get(column).map(|link| format!("{link}{}", series.suffix))
    }

    fn build_table_rows(&self) -> Vec<(&str, Option<&String>, Vec<ChartTableCell>)> {
        let cells = |column: usize| {
            let values = self.series.iter().zip(self.column_values(column));
            values
                .map(|(series, value)| (value, if value > 0 { self.segment_link(column, series) } else { None }))
                .collect()
        };
        let labels = self.labels.iter().enumerate();
        labels.map(|(column, label)| (label.as_str(), self.links.get(column), cells(column))).collect()
    }
}

/// Named values as a table with a bar in each row.
#[derive(Clone, Debug, Template)]
#[template(path = "ui/bars.html")]
pub struct BarChartTable {
    name: String,
    unit: String,
    rows: Vec<Bar>,
}

#[derive(Clone, Debug)]
struct Bar {
    label: String,
    value: u64,
    before: Option<u64>,
    link: Option<String>,
}

impl BarChartTable {
    /// Creates a table with two column headings, such as "Sector" and "Objects".
    pub fn new(name: impl Into<String>, unit: impl Into<String>) -> Self {
        Self { name: name.into(), unit: unit.into(), rows: Vec::new() }
    }

    /// Adds a row; with the value of the previous period, it also shows the change.
    pub fn add_row(&mut self, label: String, value: u64, before: Option<u64>, link: Option<String>) {
        self.rows.push(Bar { label, value, before, link });
    }

    /// Whether it has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn has_previous_values(&self) -> bool {
        self.rows.iter().any(|row| row.before.is_some_and(|before| before > 0))
    }

    fn format_bar_width(&self, row: &Bar) -> String {
        let highest = self.rows.iter().map(|row| row.value).max().unwrap_or(0).max(1);
        format!("{:.1}%", row.value as f64 * 100.0 / highest as f64)
    }
}

/// A small trend line without axes. It is decorative, so show the number beside it.
#[derive(Clone, Debug, Template)]
#[template(
    ext = "html",
    source = r#"<svg class="spark" viewBox="0 0 100 24" preserveAspectRatio="none" aria-hidden="true"><polyline points="{{ points }}"/></svg>"#
)]
pub struct Sparkline {
    points: String,
}

impl Sparkline {
    /// Plots evenly spaced values.
    pub fn new(values: &[u64]) -> Self {
        let highest = values.iter().copied().max().unwrap_or(0).max(1);
        let last = values.len().max(2) - 1;
        let point = |(index, value): (usize, &u64)| {
            format!("{:.1},{:.1} ", index as f64 * 100.0 / last as f64, 23.0 - *value as f64 * 22.0 / highest as f64)
        };
        Self { points: values.iter().enumerate().map(point).collect() }
    }
}

impl HtmlSafe for ColumnChart {}
impl HtmlSafe for BarChartTable {}
impl HtmlSafe for Sparkline {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scale_is_round_and_holds_the_highest_stack() {
        let top = |a, b| {
            ColumnChart::new("", ["x".to_owned()]).with_series("a", [a]).with_series("b", [b]).compute_y_axis_max()
        };
        assert_eq!([top(0, 0), top(1, 2), top(20, 9), top(500, 401)], [2, 4, 30, 1_000]);
    }

    #[test]
    fn labels_stay_text() {
        let html = ColumnChart::new("<t>", ["<l>".to_owned()]).with_series("<s>", [1]).to_string();
        assert!(["<t>", "<l>", "<s>"].iter().all(|markup| !html.contains(markup)), "{html}");
    }
}
