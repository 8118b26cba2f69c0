//! The map of Europe, with shaded countries, positions and areas. Pages put the same facts in a table beside it.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use askama::filters::HtmlSafe;
use cresset_gateway::TargetStatus;
use cresset_interop::alert::Geometry;

/// One country a line: code, centre, whether it needs a marker to be seen, outline.
const COUNTRIES: &str = include_str!("../../assets/europe.txt");
/// Size of the zoomed view, about 2,000 by 1,200 kilometres. The outlines are too coarse to zoom in further.
const ZOOMED_SIZE: (f64, f64) = (400.0, 250.0);

cresset_hub::states! {
    /// A status colour. It displays as the CSS class used by the stylesheet and `ui::status`.
    #[derive(PartialOrd, Ord)]
    StatusTone {
        /// Finished or unknown.
        Idle = "idle",
        /// Healthy.
        Ok = "ok",
        /// Neither good nor bad.
        Info = "info",
        /// Needs attention.
        Warn = "warn",
        /// Needs action.
        Bad = "bad",
    }
}

impl StatusTone {
    /// The tone and the words for the state of a connector or a channel.
    pub fn describe_target(target: &TargetStatus) -> (Self, &'static str) {
        match (&target.error, target.last_success) {
            (Some(_), _) => (Self::Bad, "Failing"),
            (None, Some(_)) => (Self::Ok, "Working"),
            (None, None) => (Self::Idle, "Not used yet"),
        }
    }
}

/// The colour of a country.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountryShade {
    /// An amount, from 1 (little) to 4 (most).
    Level(u8),
    /// A status colour.
    Tone(StatusTone),
}

impl CountryShade {
    /// The level of a value among values up to `highest`.
    pub fn from_value(value: u64, highest: u64) -> Self {
        Self::Level(value.saturating_mul(4).div_ceil(highest.max(1)).clamp(1, 4) as u8)
    }

    fn css_class(self) -> String {
        match self {
            Self::Level(level) => format!("level{level}"),
            Self::Tone(tone) => tone.to_string(),
        }
    }
}

/// An SVG map of Europe.
#[derive(Clone, Debug, Default, Template)]
#[template(path = "ui/map.html")]
pub struct EuropeMap {
    title: String,
    /// The last position that was marked.
    focus: (f64, f64),
    is_zoomed: bool,
    shades: BTreeMap<String, (CountryShade, String)>,
    links: BTreeMap<String, String>,
    areas: Vec<MapMarker>,
    /// Markers, each with an optional link as `(name, target)`.
    points: Vec<(MapMarker, Option<(String, String)>)>,
    badges: Vec<(MapMarker, usize, String)>,
    /// The countries whose label makes room for a badge.
    badged: BTreeSet<String>,
    legend: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
struct MapMarker {
    /// An SVG attribute value: path data for an area, `x,y` for a point, or `translate(..)` for a badge.
    geometry: String,
    tone: StatusTone,
    title: String,
}

struct CountryShape<'a> {
    code: &'static str,
    centre: &'static str,
    is_small: bool,
    has_badge: bool,
    outline: &'static str,
    class: String,
    title: Option<&'a str>,
    link: Option<&'a str>,
}

impl EuropeMap {
    /// An empty map; the title is for screen readers.
    pub fn new(title: impl Into<String>) -> Self {
        Self { title: title.into(), ..Self::default() }
    }

    /// Colours a country, by its ISO 3166 code, and labels it. The title shows on hover.
    pub fn shade_country(&mut self, code: &str, shade: CountryShade, title: impl Into<String>) {
        self.shades.insert(code.to_owned(), (shade, title.into()));
    }

    /// Makes a shaded country a link.
    pub fn link_country(&mut self, code: &str, link: String) {
        self.links.insert(code.to_owned(), link);
    }

    pub fn add_legend_entry(&mut self, shade: CountryShade, meaning: impl Into<String>) {
        self.legend.push((shade.css_class(), meaning.into()));
    }

    /// Adds a linked count in the middle of a country. Beside its label, it would lie on a small country's neighbour.
    pub fn add_badge(&mut self, code: &str, count: usize, tone: StatusTone, title: impl Into<String>, link: String) {
        let centre =
            self.build_country_shapes().iter().find(|country| country.code == code).map(|country| country.centre);
        let mark = |centre| MapMarker { geometry: format!("translate({centre})"), tone, title: title.into() };
        self.badges.extend(centre.map(|centre| (mark(centre), count, link)));
        self.badged.insert(code.to_owned());
    }

    /// Marks a position, given as longitude and latitude; `false` if it is outside the map.
    fn add_point(&mut self, [longitude, latitude]: [f64; 2], tone: StatusTone, title: impl Into<String>) -> bool {
        let (x, y) = project_onto_map(longitude, latitude);
        if is_on_map((x, y)) {
            self.focus = (x, y);
            self.points.push((MapMarker { geometry: format!("{x:.0},{y:.0}"), tone, title: title.into() }, None));
        }
        is_on_map((x, y))
    }

    /// Makes the last position that was marked a link.
    pub fn link_last_point(&mut self, name: String, path: String) {
        if let Some((_, link)) = self.points.last_mut() {
            *link = Some((name, path));
        }
    }

    /// Draws a position, line or area with a marker in its middle; `false` if that is outside the map.
    pub fn draw_geometry(&mut self, geometry: &Geometry, tone: StatusTone, title: &str) -> bool {
        let outline = geometry.outline();
        if outline.len() > 1 {
            let positions = Vec::from_iter(outline.into_iter().map(<[f64; 2]>::from));
            let projected = positions.iter().map(|[longitude, latitude]| project_onto_map(*longitude, *latitude));
            let path: String = projected.map(|(x, y)| format!("{x:.1},{y:.1} ")).collect();
            // A line that ends where it begins is an area.
            let end = if positions.first() == positions.last() { "z" } else { "" };
            self.areas.push(MapMarker { geometry: format!("M{path}{end}"), tone, title: title.to_owned() });
        }
        geometry.centre().is_some_and(|centre| self.add_point(centre.into(), tone, title))
    }

    /// Zooms in on the last marked position.
    pub fn zoom_to_last_point(self) -> Self {
        Self { is_zoomed: true, ..self }
    }

    fn has_links(&self) -> bool {
        !self.links.is_empty() || !self.badges.is_empty() || self.has_linked_point()
    }

    fn has_linked_point(&self) -> bool {
        self.points.iter().any(|(_, link)| link.is_some())
    }

    fn view_box(&self) -> String {
        let (width, height) = if self.is_zoomed { ZOOMED_SIZE } else { (WIDTH, HEIGHT) };
        let left = (self.focus.0 - width / 2.0).clamp(0.0, WIDTH - width);
        let top = (self.focus.1 - height / 2.0).clamp(0.0, HEIGHT - height);
        format!("{left:.0} {top:.0} {width} {height}")
    }

    fn build_country_shapes(&self) -> Vec<CountryShape<'_>> {
        let country = |line: &'static str| {
            let mut columns = line.splitn(4, ' ');
            let code = columns.next()?;
            let centre = columns.next()?;
            let size = columns.next()?;
            let outline = columns.next()?;
            let shade = self.shades.get(code);
            let plain = if cresset_cli::country::is_member_state(code) { "member" } else { "" };
            let class = shade.map_or_else(|| plain.to_owned(), |(shade, _)| shade.css_class());
            let title = shade.map(|(_, title)| title.as_str());
            let link = self.links.get(code).map(String::as_str);
            let has_badge = self.badged.contains(code);
            Some(CountryShape { code, centre, is_small: size == "small", has_badge, outline, class, title, link })
        };
        COUNTRIES.lines().filter(|line| !line.starts_with('#')).filter_map(country).collect()
    }
}

impl HtmlSafe for EuropeMap {}

const WIDTH: f64 = 1_000.0;
const HEIGHT: f64 = 860.0;
const CENTRE_DEGREES: (f64, f64) = (10.0, 52.0);
const SCALE: f64 = 1_300.0;
const CENTRE_ON_MAP: (f64, f64) = (465.0, 450.0);

/// The position on the map, which may lie outside it, by Lambert's azimuthal equal-area projection around 10°E 52°N.
///
/// `map/project.mjs` draws the countries with the same constants.
fn project_onto_map(longitude: f64, latitude: f64) -> (f64, f64) {
    let (sin_lon, cos_lon) = (longitude - CENTRE_DEGREES.0).to_radians().sin_cos();
    let (sin_lat, cos_lat) = latitude.to_radians().sin_cos();
    let (sin_0, cos_0) = CENTRE_DEGREES.1.to_radians().sin_cos();
    // Avoid dividing by zero at the antipode, where the projection is undefined.
    let k = SCALE * (2.0 / (1.0 + sin_0 * sin_lat + cos_0 * cos_lat * cos_lon).max(1e-9)).sqrt();
    (CENTRE_ON_MAP.0 + k * cos_lat * sin_lon, CENTRE_ON_MAP.1 - k * (cos_0 * sin_lat - sin_0 * cos_lat * cos_lon))
}

fn is_on_map((x, y): (f64, f64)) -> bool {
    (0.0..=WIDTH).contains(&x) && (0.0..=HEIGHT).contains(&y)
}
