//! Finds indicators in a text, as MISP's free-text import does.

use std::collections::HashSet;

use crate::values::observable::{Host, Observable};

/// Suffixes treated as file extensions, although they have two letters or are top-level domains.
const FILE_ENDINGS: [&str; 14] = ["zip", "mov", "js", "py", "sh", "so", "gz", "xz", "7z", "db", "md", "ps", "vb", "rs"];
/// Common top-level domains longer than two letters. Any other such suffix means a file name, unless it is defanged.
const GENERIC_DOMAINS: [&str; 40] = [
    "com", "net", "org", "info", "biz", "gov", "edu", "mil", "int", "name", "pro", "mobi", "asia", "top", "xyz",
    "site", "online", "club", "shop", "store", "live", "life", "link", "click", "cloud", "tech", "space", "website",
    "app", "dev", "icu", "vip", "work", "buzz", "fun", "world", "today", "onion", "example", "test",
];

const NETWORK: &str = "Network activity";
const PAYLOAD: &str = "Payload delivery";

/// An indicator found in free text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Indicator {
    /// Its value, with defanging undone.
    pub value: String,
    /// The original spelling in the text.
    pub original: String,
    /// The MISP attribute type.
    pub type_name: &'static str,
    /// Other types that it could have.
    pub alternatives: &'static [&'static str],
    /// MISP's default category for its type.
    pub category: &'static str,
    /// MISP's default for its type.
    pub to_ids: bool,
}

/// The distinct indicators in a text, in order of appearance.
pub fn indicators(text: &str) -> impl Iterator<Item = Indicator> {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control() || ",;<>\"".contains(c));
    let words = words.map(|word| word.trim_matches(['\'', '.', '(', ')', ':', '!', '?']));
    let mut seen = HashSet::new();
    words.filter_map(parse_indicator).filter(move |found| seen.insert(found.value.clone()))
}

/// Parses one word of a pasted text as an indicator, as MISP's free-text import does, or returns `None` for an
/// ordinary word. The form of a value does not always settle its type: an address can be a destination or a source.
/// So the result has a best guess for the MISP type and category, and alternatives for the user to choose from.
pub(crate) fn parse_indicator(word: &str) -> Option<Indicator> {
    // Recognise the kind of value and normalise it, so that `evil[.]com` becomes `evil.com`.
    let observable = Observable::read(word);
    let mut value = observable.to_string();

    let (type_name, alternatives, category): (_, &[&str], _) = match &observable {
        Observable::Address(_) | Observable::Network(_) => ("ip-dst", &["ip-src"], NETWORK),

        // MISP writes a host with a port as `host|port`.
        Observable::Service(Host::Address(address), port) => {
            value = format!("{address}|{port}");
            ("ip-dst|port", &["ip-src|port"], NETWORK)
        }
        Observable::Service(Host::Domain(name), port) => {
            value = format!("{}|{port}", name.as_str());
            ("hostname|port", &[], NETWORK)
        }

        // `invoice.pdf` has the form of a domain too.
        Observable::Domain(name) if is_file_rather_than_host(name.as_str(), word)? => {
            word.clone_into(&mut value);
            ("filename", &[], PAYLOAD)
        }

        // More than one dot, as in `www.example.com`, suggests a single host.
        Observable::Domain(name) if name.as_str().matches('.').count() > 1 => ("hostname", &["domain"], NETWORK),
        Observable::Domain(_) => ("domain", &["hostname"], NETWORK),

        Observable::Url(_) => ("url", &["link"], NETWORK),
        Observable::Digest(digest) => (digest.misp_type(), &[], PAYLOAD),
        Observable::FuzzyHash(_) => ("ssdeep", &[], PAYLOAD),
        Observable::Mailbox(_) => ("email-src", &["email", "email-dst", "target-email"], PAYLOAD),
        Observable::AutonomousSystem(_) => ("AS", &[], NETWORK),
        Observable::Vulnerability(_) => ("vulnerability", &[], "External analysis"),
        Observable::FileName(_) | Observable::Text(_) => return None,
    };

    // These two types give context, and are not for detection.
    let to_ids = !["AS", "vulnerability"].contains(&type_name);
    Some(Indicator { value, original: word.to_owned(), type_name, alternatives, category, to_ids })
}

/// Tells a file from a host by its ending, or by defanging such as `[.]`. `None` if the name can be neither.
fn is_file_rather_than_host(name: &str, written: &str) -> Option<bool> {
    let (_, ending) = name.rsplit_once('.').filter(|(_, ending)| ending.len() > 1)?;
    let is_known_tld = !FILE_ENDINGS.contains(&ending) && (ending.len() == 2 || GENERIC_DOMAINS.contains(&ending));
    let is_defanged = written.contains(['[', '{', '(']);
    Some(!is_known_tld && !is_defanged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indicators_are_found_in_prose_and_refanged() {
        let text = "The loader (Setup.exe, e.g. d41d8cd98f00b204e9800998ecf8427e) calls hxxps://bad[.]example/a.php, then \
                    192.0.2.7:8443 and 192.0.2.8. Also: cdn.bad.example; bad[.]museum <ops@bad.example> CVE-2026-12345 \
                    AS64500 version 1.2 at 12:30, again 192.0.2.8";
        let found: Vec<String> = indicators(text).map(|one| format!("{} {}", one.type_name, one.value)).collect();
        let expected = [
            "filename Setup.exe",
            "md5 d41d8cd98f00b204e9800998ecf8427e",
            "url https://bad.example/a.php",
            "ip-dst|port 192.0.2.7|8443",
            "ip-dst 192.0.2.8",
            "hostname cdn.bad.example",
            "domain bad.museum",
            "email-src ops@bad.example",
            "vulnerability CVE-2026-12345",
            "AS AS64500",
        ];
        assert_eq!(found, expected);
    }
}
