//! What all pages of the web console share: sessions, the layout, forms, errors, charts and text formatting.
//!
//! A page is a handler that takes a [`Viewer`], and a template that extends `base.html` and has a [`Page`] in a field named `page`.
//! Templates share the macros of `ui.html` and the classes of `assets/console.css`. A crate with pages lists this crate's `templates`
//! directory in its `askama.toml`.
//!
//! The crate is internal to the node: its API may change in any release.

// The shared templates are compiled both here and in other crates, and must use the same paths in both.
extern crate self as cresset_ui;

mod components;
#[cfg(feature = "test-util")]
#[allow(clippy::unwrap_used)]
pub mod fixture;
mod frame;
pub mod text;

pub use components::{
    BarChartTable, ColumnChart, CountryShade, EuropeMap, PageTabs, Pager, Sparkline, StatusTone, Tab,
};
pub use frame::{
    CSV, ConsoleSite, DraftStore, ExpiringValues, Form, FormFields, Layout, NavLink, Notice, Page, PageError,
    PageResult, Pivot, PivotLinkCodec, Role, SecretPurpose, SessionSecret, Sessions, SignIn, Upload, ViewRequest,
    Viewer, build_download_response, build_session_protected_router, keep_for_repeats, parse_local_path,
    parse_object_id, redirect_to, render, render_with_status,
};
