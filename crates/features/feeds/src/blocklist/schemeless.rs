//! URL entries without a scheme, as PAN-OS reads them.

use cresset_interop::benign::Guard;
use cresset_interop::observable::Observable;

const WILDCARDS: [char; 2] = ['*', '^'];
/// PAN-OS compares the tokens between these characters.
const SEPARATORS: [char; 7] = ['.', '/', '?', '&', '=', ';', '+'];

/// Removes the scheme and any user name and password from a canonical URL.
pub(super) fn strip_scheme_and_credentials(url: &str) -> &str {
    let Some((_, rest)) = url.split_once("://") else { return url };
    let authority = rest.split(['/', '?']).next().unwrap_or(rest);
    authority.rfind('@').and_then(|at| rest.get(at + 1..)).unwrap_or(rest)
}

/// Whether a firewall could read the entry as a pattern or a comment, or block a benign URL or host with it.
pub(super) fn is_unsafe_firewall_entry(entry: &str, guard: &Guard) -> bool {
    // Without a slash, `a.example` can also match `a.example.org`.
    let Some((host, path)) = entry.split_once('/') else { return true };
    let starts_plainly = entry.starts_with(|first: char| first.is_ascii_alphanumeric() || matches!(first, '_' | '['));
    let path = if path.trim_matches(SEPARATORS).is_empty() { "" } else { path };
    let is_benign = |scheme: &str| guard.check(&Observable::read(&format!("{scheme}://{host}/{path}"))).is_some();
    !starts_plainly || entry.contains(WILDCARDS) || is_benign("http") || is_benign("https")
}
