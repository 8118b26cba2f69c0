//! The values of the scenario, and the ways in which people write them.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::Result;
use cresset_test_support::files_under;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::skip;

const PLAYBOOKS: &str = "corpus/stix/unit42-playbooks";
/// Values of each kind, at most.
const PER_KIND: usize = 200;
/// A shorter value could be in any large file by chance.
const CHARS_MIN: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Domain,
    Address,
    Hash,
    Url,
}

/// How a STIX pattern begins that compares with one value.
const PATTERNS: [(Kind, &str); 4] = [
    (Kind::Domain, "[domain-name:value = '"),
    (Kind::Address, "[ipv4-addr:value = '"),
    (Kind::Hash, "[file:hashes.'SHA-256' = '"),
    (Kind::Url, "[url:value = '"),
];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Indicator {
    kind: Kind,
    /// In lower case and not defanged, so that equal values have equal texts.
    pub(super) plain: String,
}

impl Indicator {
    fn from_stix_pattern(pattern: &str) -> Option<Self> {
        let (kind, rest) = PATTERNS.iter().find_map(|(kind, start)| Some((*kind, pattern.strip_prefix(start)?)))?;
        let plain = rest.strip_suffix("']")?;

        let is_simple = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-".contains(c);
        let is_name =
            |name: &str| name.contains('.') && name.chars().all(is_simple) && name.ends_with(char::is_alphabetic);
        let is_plain = match kind {
            Kind::Domain => is_name(plain),
            Kind::Address => plain.parse::<Ipv4Addr>().is_ok_and(|address| !address.is_private()),
            Kind::Hash => plain.len() == 64 && plain.chars().all(is_simple),
            Kind::Url => {
                let (host, path) = split_url(plain)?;
                is_name(host) && !path.is_empty() && path.chars().all(|c| c == '/' || is_simple(c))
            }
        };

        (is_plain && plain.len() >= CHARS_MIN).then(|| Self { kind, plain: plain.to_owned() })
    }

    /// One of three spellings.
    pub(super) fn format_spelling_variant(&self, variant: usize) -> String {
        let plain = &self.plain;
        match (self.kind, variant % 3) {
            (Kind::Hash, 1) | (Kind::Domain, 2) => plain.to_uppercase(),
            (Kind::Hash, 2) => plain[..32].to_uppercase() + &plain[32..],
            (Kind::Domain | Kind::Address, 1) => plain.replace('.', "[.]"),
            (Kind::Address, 2) => plain.replacen('.', "(.)", 1),
            (Kind::Url, 1) => plain.replacen("http", "hxxp", 1).replacen('.', "[.]", 1),
            (Kind::Url, 2) => {
                self.host().map_or_else(String::new, |host| plain.replacen(host, &host.to_uppercase(), 1))
            }
            _ => plain.clone(),
        }
    }

    /// The host of a URL, which a holder offers too.
    pub(super) fn host(&self) -> Option<&str> {
        split_url(&self.plain).map(|(host, _)| host)
    }
}

fn split_url(url: &str) -> Option<(&str, &str)> {
    url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?.split_once('/')
}

/// Distinct values of all kinds: from a vendor's reports if the corpus is there.
pub(super) fn load_or_generate_indicators() -> Result<Vec<Indicator>> {
    let folder = std::env::var_os("CRESSET_TEST_DATA").map(PathBuf::from).unwrap_or_default().join(PLAYBOOKS);
    if !folder.is_dir() {
        skip::report_skip_or_fail("matching real indicators", &format!("the test data `{PLAYBOOKS}`"), "data")?;
        return Ok((0..PER_KIND).flat_map(generate_indicators).collect());
    }

    let mut all = BTreeSet::new();
    for file in files_under(&folder).iter().filter(|file| file.extension().is_some_and(|it| it == "json")) {
        let bundle: Value = serde_json::from_slice(&std::fs::read(file)?)?;
        let objects = bundle["objects"].as_array().into_iter().flatten();
        all.extend(objects.filter_map(|object| Indicator::from_stix_pattern(object["pattern"].as_str()?)));
    }

    let of_kind = |kind: Kind| all.iter().filter(move |it| it.kind == kind).take(PER_KIND).cloned();
    Ok(PATTERNS.iter().flat_map(|(kind, _)| of_kind(*kind)).collect())
}

fn generate_indicators(n: usize) -> [Indicator; 3] {
    let hash = data_encoding::HEXLOWER.encode(&Sha256::digest(n.to_be_bytes()));
    let (kind, plain) = match n % 2 {
        0 => (Kind::Address, format!("198.51.100.{n}")),
        _ => (Kind::Url, format!("https://{}.example.net/gate", &hash[8..16])),
    };
    [(Kind::Domain, format!("{}.example.org", &hash[..8])), (kind, plain), (Kind::Hash, hash)]
        .map(|(kind, plain)| Indicator { kind, plain })
}
