//! Parsing of an organisation's domains.

use cresset_suffixes::PublicSuffixes;
use psl::Psl;

use crate::formats::benign::public_suffix_len;
use crate::values::observable::{DomainName, Observable, strip_quotes};

/// The domain in A-labels. It may be written as `*.grid.example`, as `@grid.example`, or as the URL of its home page.
pub(super) fn parse_domain(text: &str) -> Result<String, String> {
    let text = strip_quotes(text);
    let bare = ["https://", "http://", "*.", "@", "."].iter().find_map(|start| text.strip_prefix(*start));
    let Observable::Domain(name) = Observable::read(bare.unwrap_or(text).trim_end_matches('/')) else {
        return Err("is not a domain: write it like grid.example, which covers its subdomains".to_owned());
    };
    if !has_public_tld(&name) {
        return Err("has no public top-level domain, so others may use the same name".to_owned());
    }
    if public_suffix_len(name.as_str()) >= name.as_str().len() {
        return Err("is a public suffix: give the organisation's own domain below it".to_owned());
    }
    Ok(name.to_string())
}

/// Whether a name has a public top-level domain, unlike `pc7.corp.local`. `.example` and `.test` count as public.
pub(super) fn has_public_tld(name: &DomainName) -> bool {
    let name = name.as_str();
    name.ends_with(".example")
        || name.ends_with(".test")
        || PublicSuffixes.find(name.rsplit('.').map(str::as_bytes)).typ.is_some()
}
