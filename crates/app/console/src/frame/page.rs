//! What `base.html` needs, and how a template becomes a response.

use askama::Template;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};

use super::assets;
use super::error::PageError;
use super::nav::{GROUPS, Nav};
use super::pivot::Pivots;
use super::viewer::{Role, Viewer};

/// The label under which a session's form token is derived.
pub(super) const FORM_TOKEN: &str = "form";

/// The frame of a page. Templates that extend `base.html` have it in a field named `page`.
#[derive(Clone, Debug)]
pub struct Page {
    /// The heading.
    pub title: String,
    /// The time of the request, in POSIX seconds.
    pub now: u64,
    /// The token that every POST form carries; the macro `ui::token()` writes it.
    pub token: String,
    /// Whether to offer actions.
    pub may_act: bool,
    /// Whether to offer acknowledging and relaying alerts.
    pub handles_alerts: bool,
    /// Country and domain of this hub.
    pub hub: String,
    pub(crate) nav: Option<Nav>,
    pub(crate) person: String,
    pub(crate) role: Role,
    pub(crate) pivots: Pivots,
}

impl Page {
    pub(super) fn new(viewer: &Viewer, nav: Option<Nav>, title: String) -> Self {
        let hub = &viewer.context().hub;
        Self {
            title,
            now: hub.now().0,
            token: viewer.session.derive(FORM_TOKEN),
            may_act: viewer.may_act(),
            handles_alerts: viewer.may_act() && viewer.account.handles_alerts(),
            hub: hub.name(),
            nav,
            person: viewer.account.name.clone(),
            role: viewer.role,
            pivots: viewer.pivots().clone(),
        }
    }

    pub(crate) fn groups(&self) -> Vec<(&'static str, &'static [Nav])> {
        if self.is_auditor() { vec![("Audit", &[Nav::Log])] } else { GROUPS.to_vec() }
    }

    pub(crate) fn is_auditor(&self) -> bool {
        self.role == Role::Auditor
    }

    pub(crate) fn is_at(&self, path: &str) -> bool {
        self.nav.is_some_and(|nav| nav.path() == path)
    }

    pub(crate) fn assets_version() -> &'static str {
        assets::version()
    }
}

/// A page with status 200.
pub fn render(template: &impl Template) -> Result<Response, PageError> {
    render_with(StatusCode::OK, template)
}

/// A page with another status, such as [`Fields::status`](super::Fields::status).
pub fn render_with(status: StatusCode, template: &impl Template) -> Result<Response, PageError> {
    let html = template.render().map_err(|error| PageError::internal(&error))?;
    Ok((status, Html(reveal_overrides(html))).into_response())
}

/// Spells out the characters with which others' text could reverse what is shown, as in `gpj.exe`. What somebody typed into a text area
/// stays as it is, because it will be submitted again.
fn reveal_overrides(html: String) -> String {
    let is_override = |character: char| matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !html.contains(is_override) {
        return html;
    }
    let mut shown = String::with_capacity(html.len());
    // Escaped text has no `<`, so each part but the first begins with the name of a tag.
    for part in html.split_inclusive('<') {
        let is_typed = part.starts_with("textarea") || part.starts_with("input");
        for character in part.chars() {
            if is_override(character) && !is_typed {
                shown.extend(character.escape_unicode());
            } else {
                shown.push(character);
            }
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direction_overrides_are_spelled_out_except_in_fields() {
        let html = "<p>a\u{202e}gpj.exe</p><textarea>\u{202e}</textarea>".to_owned();
        assert_eq!(reveal_overrides(html), "<p>a\\u{202e}gpj.exe</p><textarea>\u{202e}</textarea>");
    }
}
