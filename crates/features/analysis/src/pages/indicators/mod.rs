//! The one table of indicators that objects, actors and cases show, and the look-ups behind its actions.

mod filter;
mod list;
mod selection;
mod table;

pub use filter::IndicatorFilter;
pub use list::{IndicatorList, ListedIndicator, find_citations};
pub use selection::{TICKED_REPORT_PREFIX, find_indicators, find_indicators_by_object};
pub use table::{IndicatorTable, IndicatorTableRow, ROWS_PER_PAGE};
