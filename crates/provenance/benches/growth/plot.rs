//! An SVG plot with one panel per metric, a logarithmic size axis, and the baseline as a dashed line.

const WIDTH: f64 = 640.0;
const PANEL: f64 = 150.0;
const LEFT: f64 = 40.0;
const RIGHT: f64 = 90.0;
const TOP: f64 = 34.0;
const BOTTOM: f64 = 26.0;

pub(crate) struct Series {
    pub(crate) name: &'static str,
    pub(crate) limit: Option<f64>,
    /// Leaves and value, ascending.
    pub(crate) points: Vec<(f64, f64)>,
}

pub(crate) fn svg(series: &[Series]) -> String {
    let height = PANEL * series.len() as f64;
    let panels: String = (0..).zip(series).map(|(row, series)| panel(f64::from(row) * PANEL, series)).collect();
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
         font-size=\"12\">\n<rect width=\"{WIDTH}\" height=\"{height}\" fill=\"white\"/>\n{panels}</svg>\n"
    )
}

fn panel(top: f64, series: &Series) -> String {
    let sizes = series.points.iter().map(|(size, _)| size.log10());
    let (first, last) = sizes.fold((f64::MAX, f64::MIN), |(low, high), size| (low.min(size), high.max(size)));
    let highest = series.points.iter().map(|(_, value)| *value).chain(series.limit).fold(0.0, f64::max) * 1.1;
    let x = |size: f64| LEFT + (size.log10() - first) / (last - first).max(0.1) * (WIDTH - LEFT - RIGHT);
    let y = |value: f64| top + PANEL - BOTTOM - value / highest * (PANEL - TOP - BOTTOM);
    let mut out = format!("<text x=\"{LEFT}\" y=\"{}\" font-weight=\"bold\">{}</text>\n", top + 18.0, series.name);
    out += &format!("<path d=\"M{LEFT} {0}H{1}\" stroke=\"#888\"/>\n", y(0.0), WIDTH - RIGHT);
    if let Some(limit) = series.limit {
        out += &format!(
            "<path d=\"M{LEFT} {0}H{1}\" stroke=\"#b00\" stroke-dasharray=\"5 4\"/>\n",
            y(limit),
            WIDTH - RIGHT
        );
        out += &format!(
            "<text x=\"{}\" y=\"{}\" fill=\"#b00\">limit {limit}</text>\n",
            WIDTH - RIGHT + 6.0,
            y(limit) + 4.0
        );
    }
    let line: Vec<String> =
        series.points.iter().map(|(size, value)| format!("{:.1},{:.1}", x(*size), y(*value))).collect();
    out += &format!("<polyline points=\"{}\" fill=\"none\" stroke=\"#036\" stroke-width=\"2\"/>\n", line.join(" "));
    for (size, value) in &series.points {
        let digits = usize::from(*value < 10.0);
        let (x, y, axis) = (x(*size), y(*value), y(0.0) + 16.0);
        out += &format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"#036\"/>\n");
        out += &format!("<text x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{value:.digits$}</text>\n", y - 7.0);
        out += &format!("<text x=\"{x:.1}\" y=\"{axis:.1}\" text-anchor=\"middle\" fill=\"#555\">{size:e}</text>\n");
    }
    out
}
