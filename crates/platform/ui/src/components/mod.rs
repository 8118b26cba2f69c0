//! Components that pages share. Each is written into a template as `{{ component }}`; smaller ones are macros in `ui.html`.

mod chart;
mod map;
mod pager;
mod projection;

pub use chart::{Bars, Columns, Sparkline};
pub use map::{Map, Shade, Tone};
pub use pager::Pager;
