//! Reads a link as where it leads. A phishing mail shows the bank's address, which must not be blocked.

use std::collections::HashSet;

use url::Url;

use crate::file_intake::list::cell::sanitise_and_shorten_name;
use crate::file_intake::list::entry::ListValue;
use crate::file_intake::list::hint::TypeHint;
use crate::values::observable::Observable;

/// Maximum links with a value as their text that are compared in one text. Further ones are left out, and hold the list.
const LINKS_MAX: usize = 10_000;

/// A link whose text names another host than its target.
struct MisleadingLink {
    shown: String,
    target: String,
    /// Whether the target has the shown host in its path, as the page of a look-up service does.
    may_be_lookup: bool,
}

/// Compares the links of one text with what they show.
#[derive(Default)]
pub(super) struct LinkChecker {
    misleading: Vec<MisleadingLink>,
    compared: usize,
    /// The first target of a link that shows no value, such as a button.
    unread_target: Option<String>,
}

impl LinkChecker {
    /// Returns the text of a link, with its target in place of any value on another host.
    pub(super) fn rewrite_link(&mut self, text: &str, href: &str) -> String {
        let compared_before = self.compared;
        let mut rewritten = String::new();
        for piece in text.split_inclusive(char::is_whitespace) {
            let (word, space) = piece.split_at(piece.trim_end().len());
            rewritten.extend([self.find_replacement(word, href).as_deref().unwrap_or(word), space]);
        }

        if self.compared == compared_before && href.starts_with("http") {
            self.unread_target.get_or_insert_with(|| sanitise_and_shorten_name(href));
        }
        rewritten
    }

    /// Rewrites the links of a mail that was converted to plain text, where they have the form `text <target>`.
    pub(super) fn rewrite_plain_text(&mut self, text: &str) -> String {
        let mut rewritten = String::with_capacity(text.len());
        for piece in text.split_inclusive('>') {
            let link = piece.strip_suffix('>').and_then(|piece| piece.rsplit_once('<'));
            let Some((before, href)) =
                link.filter(|(_, href)| href.starts_with("http") && !href.contains(char::is_whitespace))
            else {
                rewritten.push_str(piece);
                continue;
            };

            // A long link is wrapped between its text and its target.
            let before = before.strip_suffix([' ', '\n']).unwrap_or(before);
            let (head, shown) = before.split_at(before.trim_end_matches(|c: char| !c.is_whitespace()).len());
            match self.find_replacement(shown, href) {
                Some(target) => rewritten.extend([head, &target]),
                None if shown.contains("://") => rewritten.push_str(before),
                None => rewritten.push_str(piece),
            }
        }
        rewritten
    }

    fn find_replacement(&mut self, word: &str, href: &str) -> Option<String> {
        // A defanged value deceives nobody: its author reports it, and links to an analysis.
        let parse = |part| {
            ListValue::from_word(part, TypeHint::Any).filter(|value| value.is_for_detection() && !value.is_defanged)
        };
        let shown = parse(word).or_else(|| word.split([',', ';', '|', ':']).find_map(parse))?;
        let shown_host = find_host(&shown.value)?;

        self.compared += 1;
        if self.compared > LINKS_MAX {
            return Some(String::new());
        }
        let url = parse_target(href)?;
        let target = if url.scheme() == "mailto" { url.path() } else { url.as_str() };
        if find_host(target).as_ref() == Some(&shown_host) {
            return None;
        }

        let may_be_lookup =
            url.path().contains(&shown_host) || url.query().is_some_and(|query| query.contains(&shown_host));
        self.misleading.push(MisleadingLink { shown: word.to_owned(), target: target.to_owned(), may_be_lookup });
        Some(target.to_owned())
    }

    /// Warns of each misleading link, and asks for a review unless its target has a line of the rewritten `text` to itself.
    /// Returns what the links showed, which can have a label.
    pub(super) fn report(self, text: &str, notes: &mut Vec<String>, holds: &mut Vec<String>) -> String {
        if self.compared > LINKS_MAX {
            holds.push(format!("it has more than {LINKS_MAX} links, of which the last are left out"));
        }
        if let Some(target) = self.unread_target {
            notes.push(format!("the targets of links that show no address are not shared, such as `{target}`"));
        }
        if self.misleading.is_empty() {
            return String::new();
        }

        let lines: HashSet<&str> = text.lines().map(|line| line.trim_start_matches('>').trim()).collect();
        let mut replaced = String::new();
        for link in &self.misleading {
            let shown = sanitise_and_shorten_name(&link.shown);
            let finding = format!("a link shows `{shown}` and leads to `{}`", sanitise_and_shorten_name(&link.target));
            if lines.contains(link.target.as_str()) && !link.may_be_lookup {
                notes.push(format!("{finding}, so only its target is read"));
            } else {
                holds.push(finding);
            }
            replaced.extend([&link.shown, "\n"]);
        }
        replaced
    }
}

/// Where a link leads, without the redirect that a mail filter has put around it. `None` for a link within a site.
fn parse_target(href: &str) -> Option<Url> {
    let url = if href.starts_with("//") { Url::parse(&format!("https:{href}")) } else { Url::parse(href) }.ok()?;
    let parameter = |name: &str| url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned());
    let inner = match url.host_str().unwrap_or_default() {
        host if host.ends_with(".safelinks.protection.outlook.com") => parameter("url"),
        "www.google.com" if url.path() == "/url" => parameter("q"),
        "urldefense.com" => href.split_once("/v3/__").and_then(|(_, rest)| Some(rest.split_once("__;")?.0.to_owned())),
        _ => None,
    };
    Some(inner.and_then(|inner| Url::parse(&inner).ok()).unwrap_or(url))
}

/// The host of a value, without `www.`.
fn find_host(value: &str) -> Option<String> {
    let value = Observable::read(value);
    match value.parts().pop().unwrap_or(value) {
        host @ (Observable::Domain(_) | Observable::Address(_)) => {
            Some(host.to_string().trim_start_matches("www.").to_owned())
        }
        _ => None,
    }
}
