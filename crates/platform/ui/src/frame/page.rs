//! What `base.html` needs (navigation, static files and the notice of an action), and how a template becomes a response.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use cresset_gateway::{HubFeature, NavEntry, NavGroup};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::http::PageError;
use super::pivot::{Pivot, PivotLinkCodec};
use super::sessions::Role;

/// The label under which a session's CSRF token is derived.
pub(super) const FORM_TOKEN: &str = "form";

/// The data for the page layout. Templates that extend `base.html` keep it in a field named `page`.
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
    /// The viewer's name.
    pub person: String,
    /// The viewer's role.
    pub role: Role,
    /// The navigation and the static files.
    pub layout: Arc<Layout>,
    /// The outcome of the action that led to this page.
    pub notice: Option<Arc<Notice>>,
    pub(crate) nav: Option<NavEntry>,
    pub(crate) pivots: PivotLinkCodec,
}

/// A link in the menu, or a tab of a menu entry.
pub struct NavLink {
    /// Its text.
    pub label: &'static str,
    /// The path that it opens.
    pub path: &'static str,
    /// The name of its icon.
    pub icon: &'static str,
    /// Whether the page belongs to it.
    pub is_current: bool,
}

impl Page {
    /// The menu: one link for each group that has a page. An auditor gets only the log.
    pub fn list_menu_links(&self) -> Vec<NavLink> {
        let entries = || self.layout.navigation.iter();
        if self.is_auditor() {
            return entries().filter(|entry| entry.path == "/log").map(|entry| self.link_to(entry)).collect();
        }

        let link = |(group, label): (NavGroup, &'static str)| {
            let first = entries().find(|entry| entry.group == group)?;
            Some(NavLink { label, is_current: self.nav.is_some_and(|nav| nav.group == group), ..self.link_to(first) })
        };
        NavGroup::MENU.into_iter().filter_map(link).collect()
    }

    /// The pages of this page's menu entry; empty if it has no others.
    pub fn list_section_links(&self) -> Vec<NavLink> {
        let is_sibling = |entry: &&NavEntry| self.nav.is_some_and(|nav| nav.group == entry.group);
        let links = Vec::from_iter(self.layout.navigation.iter().filter(is_sibling).map(|entry| self.link_to(entry)));
        if self.is_auditor() || links.len() < 2 { Vec::new() } else { links }
    }

    fn link_to(&self, entry: &NavEntry) -> NavLink {
        let is_current = self.nav.is_some_and(|nav| nav.path == entry.path);
        NavLink { label: entry.label, path: entry.path, icon: entry.icon, is_current }
    }

    /// A new token for one use, by which a form's repeats are recognised.
    pub fn create_form_id(&self) -> String {
        cresset_crypto::random_bytes::<12>().map_or_default(|random| HEXLOWER.encode(&random))
    }

    /// Whether the viewer is an auditor.
    pub fn is_auditor(&self) -> bool {
        self.role == Role::Auditor
    }

    /// The path of the page of a value.
    pub fn value_url(&self, value: impl AsRef<str>) -> String {
        self.pivots.encode_url(&Pivot::Value(value.as_ref().to_owned()))
    }

    /// The path of the page of a tag.
    pub fn tag_url(&self, tag: impl AsRef<str>) -> String {
        self.pivots.encode_url(&Pivot::Tag(tag.as_ref().to_owned()))
    }

    /// The path of the page of a name that objects mention.
    pub fn name_url(&self, name: impl AsRef<str>) -> String {
        self.pivots.encode_url(&Pivot::Name(name.as_ref().to_owned()))
    }

    /// The path of the page of a topic. `kind` is the name of its kind, such as `actor`.
    pub fn topic_url(&self, kind: impl AsRef<str>, name: impl AsRef<str>) -> String {
        self.pivots.encode_url(&Pivot::Topic(format!("{}:{}", kind.as_ref(), name.as_ref())))
    }
}

/// A page with status 200.
pub fn render(template: &impl Template) -> Result<Response, PageError> {
    render_with_status(StatusCode::OK, template)
}

/// A page with another status, such as [`FormFields::status`](crate::FormFields::status).
pub fn render_with_status(status: StatusCode, template: &impl Template) -> Result<Response, PageError> {
    let html = template.render().map_err(|error| PageError::internal(&error))?;
    Ok((status, Html(escape_bidi_controls(html))).into_response())
}

/// Escapes bidi control characters, with which untrusted text could disguise a name such as `gpj.exe`. Form fields are left
/// unchanged, because their content will be submitted again.
fn escape_bidi_controls(html: String) -> String {
    let is_override = |character: char| matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !html.contains(is_override) {
        return html;
    }

    let mut escaped = String::with_capacity(html.len());
    // Escaped text has no `<`, so each part but the first begins with the name of a tag.
    for part in html.split_inclusive('<') {
        let (form_field, text) = part.split_at(form_field_prefix_len(part));
        escaped.push_str(form_field);
        for character in text.chars() {
            if is_override(character) {
                escaped.extend(character.escape_unicode());
            } else {
                escaped.push(character);
            }
        }
    }
    escaped
}

/// Returns how many leading bytes of `part`, which begins with a tag's name, belong to a form field.
fn form_field_prefix_len(part: &str) -> usize {
    if part.starts_with("input") {
        // An input has no content, so the text after its tag is ordinary, such as a checkbox's label.
        part.find('>').unwrap_or(part.len())
    } else if part.starts_with("textarea") {
        part.len()
    } else {
        0
    }
}

const STYLES: &str = concat!(include_str!("../../assets/console.css"), include_str!("../../assets/pages.css"));
const SCRIPT: &str = include_str!("../../assets/console.js");
const LOGO: &str = include_str!("../../assets/logo.svg");

/// The navigation and the stylesheet of a console.
#[derive(Debug, Default)]
pub struct Layout {
    /// A digest of the static files. Their URLs include it, so that browsers can cache them indefinitely.
    pub assets_version: String,
    navigation: Vec<NavEntry>,
    styles: Bytes,
}

impl Layout {
    /// Combines the console's own navigation entries with the entries and styles of the features.
    pub fn new(entries: &[NavEntry], features: &[Arc<dyn HubFeature>]) -> Self {
        let mut navigation = entries.to_vec();
        let mut styles = STYLES.to_owned();
        for feature in features {
            navigation.extend_from_slice(feature.navigation());
            styles.push_str(feature.styles());
        }
        navigation.sort_by_key(|entry| entry.position);
        let digest = Sha256::new().chain_update(&styles).chain_update(SCRIPT).chain_update(LOGO).finalize();
        Self { assets_version: HEXLOWER.encode(digest.get(..6).unwrap_or_default()), navigation, styles: styles.into() }
    }

    /// The static files hold nothing secret, so they need no session.
    pub(super) fn build_asset_routes(&self) -> Router {
        let assets = [
            ("/assets/console.css", "text/css; charset=utf-8", self.styles.clone()),
            ("/assets/console.js", "text/javascript; charset=utf-8", Bytes::from(SCRIPT)),
            ("/assets/logo.svg", "image/svg+xml", Bytes::from(LOGO)),
        ];
        assets.into_iter().fold(Router::new(), |router, (path, media_type, content)| {
            let headers = [(CONTENT_TYPE, media_type), (CACHE_CONTROL, "max-age=31536000, immutable")];
            router.route(path, get(move || std::future::ready((headers.clone(), content.clone()))))
        })
    }
}

/// What an action did. Every page can show one, so no action needs a result page that Back or Reload would break.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notice {
    /// The outcome in a few words.
    pub heading: String,
    /// Sentences with details. Text in backticks appears as code.
    pub lines: Vec<String>,
    /// Whether some of the action did not happen, or has not yet.
    pub is_warning: bool,
}

impl Notice {
    /// Confirms an action that needs no details.
    pub fn done(heading: impl Into<String>) -> Self {
        Self { heading: heading.into(), ..Self::default() }
    }

    /// The CSS class of its banner.
    pub fn tone(&self) -> &'static str {
        if self.is_warning { "warn" } else { "ok" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direction_overrides_are_spelled_out_except_in_fields() {
        let html = "<p>a\u{202e}gpj.exe</p><textarea>\u{202e}</textarea>".to_owned();
        assert_eq!(escape_bidi_controls(html), "<p>a\\u{202e}gpj.exe</p><textarea>\u{202e}</textarea>");

        let html = "<input value=\"\u{202e}\"> a\u{202e}gpj.exe".to_owned();
        assert_eq!(escape_bidi_controls(html), "<input value=\"\u{202e}\"> a\\u{202e}gpj.exe");
    }
}
