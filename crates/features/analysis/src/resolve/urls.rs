//! Says what a known URL answers for, since logs often lack a request's scheme, port or query, or have only its host.

use cresset_interop::observable::{Observable, WebAddress};

/// Whether `value` is the host of which `known` is the root, or has its host and path and no other query.
pub(super) fn answers_for(known: &WebAddress, value: &Observable) -> bool {
    let Some((path, query)) = split_path_and_query(known) else { return false };
    let known_host = || known.host().map(Observable::from);

    // As in Suricata's rules, a URL without a path stands for its whole host.
    let Observable::Url(url) = value else {
        return (path, query) == ("", "") && known_host().as_ref() == Some(value);
    };

    let Some((own_path, own_query)) = split_path_and_query(url) else { return false };
    let has_other_query = own_query != query && !own_query.is_empty() && !query.is_empty();
    own_path == path && !has_other_query && url.host() == known.host()
}

/// The URL with either scheme, and with and without its query.
pub(super) fn list_url_variants(url: &WebAddress) -> Vec<Observable> {
    let Some(rest) = strip_web_scheme(url) else { return Vec::new() };
    let forms = [rest].into_iter().chain(rest.split_once('?').map(|(path, _)| path));
    forms.flat_map(|rest| ["https", "http"].map(|scheme| Observable::read(&format!("{scheme}://{rest}")))).collect()
}

fn split_path_and_query(url: &WebAddress) -> Option<(&str, &str)> {
    let (_, target) = strip_web_scheme(url)?.split_once('/')?;
    Some(target.split_once('?').unwrap_or((target, "")))
}

fn strip_web_scheme(url: &WebAddress) -> Option<&str> {
    url.as_str().strip_prefix("http://").or(url.as_str().strip_prefix("https://"))
}
