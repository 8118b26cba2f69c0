//! The one table of indicators that objects, actors and cases show, and the look-ups behind its actions.

mod list;
mod table;

pub use self::list::{
    IndicatorList, ListedIndicator, TICKED_REPORT_PREFIX, find_citations, find_indicators, find_indicators_by_object,
};
pub use self::table::{IndicatorFilter, IndicatorTable, IndicatorTableRow, ROWS_PER_PAGE};
