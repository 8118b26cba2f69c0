//! Components that pages share. Each is written into a template as `{{ component }}`; smaller ones are macros in `ui.html`.

mod chart;
mod map;
mod paging;

pub use self::paging::{PageTabs, Pager, Tab};
pub use chart::{BarChartTable, ColumnChart, Sparkline};
pub use map::{CountryShade, EuropeMap, StatusTone};
