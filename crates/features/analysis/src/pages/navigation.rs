//! The navigation entry that all analysis pages share.

use cresset_gateway::{NavEntry, NavGroup};

/// The search page. Pages about a single object or value also belong to it.
pub const SEARCH: NavEntry = NavEntry::new(NavGroup::Search, 50, "Search", "/search", "search");
