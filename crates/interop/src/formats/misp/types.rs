//! The attribute types and categories of MISP 2.5. MISP and its clients reject all others.

use std::collections::HashMap;
use std::sync::LazyLock;

/// Each category, with the types whose default it is.
const CATEGORIES: [(&str, &str); 16] = [
    ("Internal reference", "git-commit-id"),
    ("Targeting data", "target-email target-external target-location target-machine target-org target-user"),
    ("Antivirus detection", ""),
    (
        "Payload delivery",
        "authentihash azure-application-id cdhash chrome-extension-id edge-extension-id email-attachment \
         email-body email-dst-display-name email-header email-message-id email-mime-boundary email-reply-to \
         email-src email-src-display-name email-subject email-thread-index email-x-mailer filename \
         filename|authentihash filename|impfuzzy filename|imphash filename|md5 filename|pehash filename|sha1 \
         filename|sha224 filename|sha256 filename|sha3-224 filename|sha3-256 filename|sha3-384 filename|sha3-512 \
         filename|sha384 filename|sha512 filename|sha512/224 filename|sha512/256 filename|ssdeep filename|tlsh \
         filename|vhash impfuzzy imphash malware-sample malware-type md5 mobile-application-id pehash sha1 sha224 \
         sha256 sha3-224 sha3-256 sha3-384 sha3-512 sha384 sha512 sha512/224 sha512/256 ssdeep telfhash tlsh \
         vhash",
    ),
    (
        "Artifacts dropped",
        "gene kusto-query mime-type mutex pdb process-state windows-scheduled-task \
         windows-service-displayname windows-service-name",
    ),
    ("Payload installation", "filename-pattern pattern-in-file pattern-in-memory sigma stix2-pattern yara"),
    ("Persistence mechanism", "regkey regkey|value"),
    (
        "Network activity",
        "AS bro community-id cookie dkim dkim-signature dom-hash domain domain|ip email-dst eppn favicon-mmh3 \
         hassh-md5 hasshserver-md5 hostname hostname|port http-method ip-dst ip-dst|port ip-src ip-src|port \
         ja3-fingerprint-md5 jarm-fingerprint mac-address mac-eui-64 onion-address pattern-in-traffic port snort \
         ssh-fingerprint suricata uri url user-agent x509-fingerprint-md5 x509-fingerprint-sha1 \
         x509-fingerprint-sha256 zeek",
    ),
    ("Payload type", ""),
    (
        "Attribution",
        "campaign-id campaign-name dns-soa-email threat-actor whois-creation-date whois-registrant-email \
         whois-registrant-name whois-registrant-org whois-registrant-phone whois-registrar",
    ),
    ("External analysis", "attachment cortex cpe link vulnerability weakness"),
    ("Financial fraud", "aba-rtn bank-account-nr bic bin btc cc-number dash iban prtn xmr"),
    ("Support Tool", ""),
    ("Social network", "email github-organisation github-repository github-username jabber-id twitter-id"),
    (
        "Person",
        "country-of-residence date-of-birth first-name frequent-flyer-number full-name gender \
         identity-card-number issue-date-of-the-visa last-name middle-name nationality \
         passenger-name-record-locator-number passport-country passport-expiration passport-number \
         payment-details pgp-private-key pgp-public-key phone-number place-of-birth place-port-of-clearance \
         place-port-of-onward-foreign-destination place-port-of-original-embarkation primary-residence \
         redress-number special-service-request travel-details visa-number",
    ),
    ("Other", "anonymised boolean comment counter datetime float hex integer other size-in-bytes text uuid"),
];

static DEFAULT_CATEGORIES: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
    let pairs =
        |(category, types): (&'static str, &'static str)| types.split_whitespace().map(move |name| (name, category));
    // The only type with a space in its name.
    CATEGORIES.into_iter().flat_map(pairs).chain([("named pipe", "Artifacts dropped")]).collect()
});

/// The category that MISP gives to an attribute of this type; `None` for a type that MISP does not know.
pub fn default_category(type_name: &str) -> Option<&'static str> {
    DEFAULT_CATEGORIES.get(type_name).copied()
}

pub(crate) fn find_known_type_name(type_name: &str) -> Option<&'static str> {
    DEFAULT_CATEGORIES.get_key_value(type_name).map(|(name, _)| *name)
}

pub(crate) fn is_category(name: &str) -> bool {
    CATEGORIES.iter().any(|(category, _)| *category == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_pipe_is_one_type() {
        assert_eq!(["named pipe", "named", "pipe"].map(default_category), [Some("Artifacts dropped"), None, None]);
    }
}
