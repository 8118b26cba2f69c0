//! Components that pages share. Each is written into a template as `{{ component }}`; smaller ones are macros in `ui.html`.

mod chart;
mod map;
mod pager;
mod projection;
mod tabs;

pub use chart::{BarChartTable, ColumnChart, Sparkline};
pub use map::{CountryShade, EuropeMap, StatusTone};
pub use pager::Pager;
pub use tabs::{PageTabs, Tab};
