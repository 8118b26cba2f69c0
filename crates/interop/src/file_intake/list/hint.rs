//! Infers value types and roles from the words of a header, heading, prefix or category.
//!
//! Restrictions are handled in `signs`.

use unicode_normalization::UnicodeNormalization;

use crate::formats::misp::find_known_type_name;
use crate::values::classification::HostRole;

/// Only this much of a text is examined.
const NAME_BYTES_MAX: usize = 300;
/// Maximum words in a remark that can mark a value as benign. In a longer one, "legitimate" describes something else.
const VERDICT_WORDS_MAX: usize = 12;

/// The expected type of a value, inferred from its context.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TypeHint {
    /// An indicator of any type.
    #[default]
    Any,
    Address,
    Host,
    Url,
    Mailbox,
    Digest,
    Certificate,
    File,
    /// A link to a report.
    Reference,
    /// The name of a malware family or a tool, or another description.
    Name,
    /// This MISP type.
    Type(&'static str),
}

/// The keywords for each hint. The first matching entry wins.
const TYPES: [(TypeHint, &str); 23] = [
    (TypeHint::Type("ja3-fingerprint-md5"), "ja3 ja3s ja3hash"),
    (TypeHint::Type("jarm-fingerprint"), "jarm"),
    (TypeHint::Type("hassh-md5"), "hassh"),
    (TypeHint::Type("imphash"), "imphash imphashes"),
    (TypeHint::Type("authentihash"), "authentihash"),
    (TypeHint::Type("tlsh"), "tlsh"),
    (TypeHint::Type("mutex"), "mutex mutexes mutant"),
    (TypeHint::Type("regkey"), "registry regkey"),
    (TypeHint::Type("user-agent"), "useragent"),
    (TypeHint::Type("pdb"), "pdb pdbs"),
    (TypeHint::Type("vulnerability"), "cve cves"),
    (TypeHint::Type("AS"), "asn"),
    (TypeHint::Type("mobile-application-id"), "playstore packagename"),
    (TypeHint::Certificate, "certificate certificates x509 thumbprint thumbprints ssl tls zertifikat certificat"),
    (TypeHint::Digest, "hash hashes filehash md5 sha1 sha224 sha256 sha384 sha512 ssdeep checksum hashwert sha"),
    (TypeHint::Url, "url urls uri uris"),
    (TypeHint::Mailbox, "email emails emailaddress sender senders emailsrc absender"),
    (
        TypeHint::Host,
        "domain domains domainname hostname hostnames host hosts fqdn fqdns subdomain subdomains website websites site \
         sites nameserver nameservers domäne domaine dominio domein domena",
    ),
    (TypeHint::Address, "ip ips ipv4 ipv6 ipaddress ipadresse cidr subnet subnets netblock srcip ipsrc dstip ipdst"),
    (TypeHint::File, "file files filename filenames filepath path paths dateiname datei fichier"),
    (TypeHint::Reference, "reference references referenz referenzen quellen références sources tweet tweets"),
    (TypeHint::Name, "detection detections family tool tools command commands commandline signature actor"),
    (
        TypeHint::Any,
        "value values indicatorvalue iocvalue data observable observables artifact artefact wert valeur valor",
    ),
];
/// Words that ascribe a value to the attacker, whatever else the text says.
const HOSTILE: &str = "indicator indicators ioc iocs indikator indikatoren indicateur indicateurs indicador indicatore \
                       c2 c2s cnc attacker attackers angreifer attaquant malicious malware phishing payload payloads \
                       dropper trojanized backdoor";
/// Words that name the attacker's machine directly after `C2`. In `C2 via proxy`, it is the reporter's own.
const C2_HOSTS: &str = "gate gates panel panels proxy proxies relay relays redirector redirectors";
/// Words that go with a type and say nothing about whose value it is.
const NEUTRAL: &str = "address addresses adresse adressen addr name names port ports range ranges start first from key keys \
                       fingerprint fingerprints id src source dst dest destination location download network sample \
                       samples defanged full final initial landing redirect resolved related associated example \
                       server servers and or of s";
/// Words for a party other than the attacker, whose values are never indicators.
const THIRD_PARTY: &str = "recipient recipients empfänger destinataire rcpt reporter analyst author authors contact kontakt \
                           customer customers kunde kunden internal intern our sensor honeypot owner employee pgp gpg openpgp";
const MACHINES: &str = "host hosts machine machines system systems systeme client clients endpoint endpoints workstation \
                        workstations device devices computers rechner accounts users";
const STATES: &str = "infected compromised vulnerable exposed scanned infizierte kompromittierte verwundbare";
const OWNERS: &str = "our customer customers constituent constituents internal interne kunden unsere";
/// The owners that are certainly not the attacker, who has customers and internal servers too.
const OWN: &str = "our unsere";
const BENIGN: &str = "benign legitimate legit harmless clean goodware whitelist whitelisted allowlist allowlisted \
                      allowed falsepositive falsepositives fp knowngood nonmalicious notmalicious donotblock \
                      harmlos gutartig legitim unbedenklich fehlalarm légitime bénin legítimo legittimo";
/// Words that mean harmless only on their own, and not in "Safe Surfing".
const BENIGN_ALONE: &str = "allow safe trusted";
/// Words that turn a word of [`BENIGN`] into a description of the attack.
const DECEPTIVE: &str = "not no non fake impersonating impersonates mimics mimicking masquerading masquerades posing \
                         disguised spoofing spoofed nicht";
/// Terms of several words, which [`split_words`] joins.
const COMPOUNDS: [&str; 22] = [
    "sha 1",
    "sha 224",
    "sha 256",
    "sha 384",
    "sha 512",
    "c c",
    "c cs",
    "e mail",
    "user agent",
    "play store",
    "package name",
    "import hash",
    "false positive",
    "false positives",
    "known good",
    "non malicious",
    "not malicious",
    "do not",
    "donot block",
    "allow list",
    "white list",
    "command line",
];

/// Splits a name into lower-case words: `FileHash-SHA256` has three.
pub(super) fn split_words(text: &str) -> Vec<String> {
    split_and_join_compounds(&lowercase_and_separate_words(text))
}

/// Converts a name to lower case, with spaces for its punctuation and at its camel-case boundaries.
fn lowercase_and_separate_words(text: &str) -> String {
    let mut spaced = String::new();
    let mut lowercase_run = 0;
    for c in text.nfkc().take(NAME_BYTES_MAX) {
        // Split camel case only after two lower-case letters, so that `IoCs` stays one word.
        if !c.is_alphanumeric() || c.is_uppercase() && (lowercase_run > 1 || ends_with_numbered_keyword(&spaced)) {
            spaced.push(' ');
        }
        lowercase_run = if c.is_lowercase() { lowercase_run + 1 } else { 0 };
        spaced.extend(c.to_lowercase().filter(|c| c.is_alphanumeric()));
    }
    spaced
}

/// Whether the last word is one like `c2` or `sha256`. That splits `C2Domains`, and not `Log4Shell`.
fn ends_with_numbered_keyword(spaced: &str) -> bool {
    spaced.ends_with(|c: char| c.is_ascii_digit()) && spaced.rsplit(' ').next().is_some_and(indicates_type_or_owner)
}

/// Splits at spaces, but joins terms of several words. "Import hash" and "C&C" get their usual short forms.
fn split_and_join_compounds(spaced: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for word in spaced.split_whitespace() {
        match words.last_mut() {
            Some(last) if form_known_compound_term(last, word) => match last.as_str() {
                "import" => "imphash".clone_into(last),
                "c" => last.push('2'),
                _ => last.push_str(word),
            },
            _ => words.push(word.to_owned()),
        }
    }
    words
}

fn form_known_compound_term(first: &str, second: &str) -> bool {
    COMPOUNDS.iter().any(|term| term.strip_prefix(first).and_then(|rest| rest.strip_prefix(' ')) == Some(second))
}

pub(super) fn has_word(list: &str, word: &str) -> bool {
    // Most words are in no list, and `contains` finds that out much faster.
    !word.is_empty()
        && list.contains(word)
        && list.match_indices(word).any(|(at, _)| {
            let is_boundary = |byte: Option<&u8>| byte.is_none_or(|byte| *byte == b' ');
            is_boundary(list.as_bytes().get(at.wrapping_sub(1))) && is_boundary(list.as_bytes().get(at + word.len()))
        })
}

pub(super) fn has_any_word(words: &[String], list: &str) -> bool {
    words.iter().any(|word| has_word(list, word))
}

pub(super) fn has_hostile_word(words: &[String]) -> bool {
    has_any_word(words, HOSTILE)
}

/// Whether a word indicates the type or owner of values.
pub(super) fn indicates_type_or_owner(word: &str) -> bool {
    [HOSTILE, BENIGN, MACHINES].into_iter().chain(TYPES.map(|(_, list)| list)).any(|list| has_word(list, word))
}

pub(super) fn is_neutral_header_word(word: &str) -> bool {
    has_word(NEUTRAL, word)
}

pub(super) fn has_third_party_word(words: &[String]) -> bool {
    has_any_word(words, THIRD_PARTY)
}

/// Whether a heading names victims' machines: `Infected hosts`, `Systems of our customer`. Compromised sites and servers do not
/// count, because vendors list them as attacker infrastructure.
pub(super) fn mentions_victim_machines(words: &[String]) -> bool {
    let is_state = words.first().is_some_and(|first| has_word(STATES, first)) && has_any_word(words, MACHINES);
    let is_owned = has_any_word(words, OWNERS)
        && (has_any_word(words, MACHINES) || has_any_word(words, "ip ips addresses servers"));
    (is_state || is_owned) && !has_hostile_word(words)
}

/// Whether a word names an owner of machines who may be on either side.
pub(super) fn is_uncertain_owner(word: &str) -> bool {
    has_word(OWNERS, word) && !has_word(OWN, word)
}

/// Whether a verdict, a remark or a heading calls its values harmless.
pub(super) fn states_benign_verdict(words: &[String]) -> bool {
    let verdict =
        words.iter().position(|word| has_word(BENIGN, word) || words.len() == 1 && has_word(BENIGN_ALONE, word));
    verdict.is_some_and(|at| {
        let before = words.get(..at).unwrap_or_default();
        let is_short = words.len() <= VERDICT_WORDS_MAX && !has_hostile_word(words);
        (at == 0 || is_short) && !has_any_word(before, DECEPTIVE)
    })
}

impl TypeHint {
    /// The type that a text mentions among any other words.
    pub(super) fn from_keywords(words: &[String]) -> Option<Self> {
        let has = |list: &str| has_any_word(words, list);
        let fits = |hint: Self| match hint {
            // "Samples signed with a stolen certificate" lists files, not certificates.
            Self::Certificate => !has("file files sample samples signed"),
            Self::Reference | Self::Name => !has_hostile_word(words),
            _ => true,
        };
        Some(match TYPES.iter().find(|(hint, list)| has(list) && fits(*hint)) {
            Some((Self::Url, _)) if has("reference references source") => Self::Reference,
            Some((Self::Url, _)) if has("path paths") => Self::Type("uri"),
            Some((Self::Address, _)) if has("src source srcip ipsrc") => Self::Type("ip-src"),
            Some((Self::Mailbox, _)) if has("subject") => Self::Type("email-subject"),
            Some((hint, _)) => *hint,
            None if has("malware") && has("name names") => Self::Name,
            None => return has_hostile_word(words).then_some(Self::Any),
        })
    }

    /// The type that a header or prefix names. `None` if it has an unknown word (`Branch IP`), since the owner is then unclear.
    pub(super) fn from_header_words(words: &[String]) -> Option<Self> {
        let is_known = |word: &String| has_word(NEUTRAL, word) || TYPES.iter().any(|(_, list)| has_word(list, word));
        let hint = Self::from_keywords(words)?;
        if has_third_party_word(words) {
            return None;
        }

        // `Emotet C2` and `C2 domain (old)` name values; `Attacker country` does not.
        let is_attackers =
            has_hostile_word(words) && (hint != Self::Any || words.last().is_some_and(|it| has_word(HOSTILE, it)));
        let is_c2_host = matches!(words, [first, last] if first == "c2" && has_word(C2_HOSTS, last));
        let is_plain = words.iter().all(|word| is_known(word) || has_word(HOSTILE, word));
        (is_attackers || is_c2_host || is_plain).then_some(hint)
    }

    /// The type in a cell of the type column, or in `--column`.
    pub(super) fn from_type_name(text: &str) -> Option<Self> {
        let words = split_words(text);
        let lowercase = text.trim().to_lowercase();
        Some(match find_known_type_name(&lowercase) {
            Some("link") => Self::Reference,
            // Common types are read as words: in a list, `email` means the attacker's address, unlike MISP's type `email`.
            Some("domain" | "hostname" | "url" | "email" | "filename" | "md5" | "sha1" | "sha256" | "sha512")
            | None => match words.concat().as_str() {
                "description" | "information" | "info" | "source" | "report" | "blog" => Self::Reference,
                "malware" | "threat" | "ja4" | "service" | "process" => Self::Name,
                "as" => Self::Type("AS"),
                _ => Self::from_header_words(&words)?,
            },
            Some(name) => Self::Type(name),
        })
    }

    /// Whether its values name a machine or a mailbox, which can be a victim's.
    pub(super) fn names_machine_or_mailbox(self) -> bool {
        matches!(self, Self::Address | Self::Host | Self::Url | Self::Mailbox | Self::Type("ip-src" | "ip-dst"))
    }

    pub(super) const fn type_name(self) -> &'static str {
        match self {
            Self::Any => "indicator",
            Self::Address => "ip",
            Self::Host => "domain",
            Self::Url => "url",
            Self::Mailbox => "email",
            Self::Digest => "hash",
            Self::Certificate => "certificate",
            Self::File => "filename",
            Self::Reference => "reference",
            Self::Name => "text",
            Self::Type(name) => name,
        }
    }
}

/// Longer cells are not categories.
const CATEGORY_BYTES_MAX: usize = 60;
/// Words that indicate a victim in an abuse report, but that vendors use for malware or for sites that serve it.
pub(super) const AMBIGUOUS: &str = "backdoor bot compromised hacked leak ransomware";
const VICTIM_WORDS: &str = "accessible amplification amplifier amplifiers bots defaced drone drones exposed infected \
                            infections misconfigured unpatched victim victims vulnerable infiziert infizierte verwundbar \
                            verwundbare";
/// Services that are reported as `open-NAME` or `scan_NAME`.
const SERVICES: &str = "chargen dns elasticsearch ftp ipmi ldap mdns memcached mongodb mssql mysql netbios ntp portmapper \
                        rdp redis relay resolver resolvers smb snmp ssdp telnet tftp vnc";
const ATTACKER_WORDS: &str = "attacker attackers attacking bruteforce c2 c2s cnc controller controllers ioc iocs indicators \
                              malicious payload phishing scanners";

/// Parses a category, including phrases such as `Accessible RDP` or `Emotet C2`.
pub(super) fn parse_host_role(cell: &str) -> Option<HostRole> {
    if cell.len() > CATEGORY_BYTES_MAX || !cell.starts_with(char::is_alphabetic) || cell.contains(['/', '@']) {
        return None;
    }
    HostRole::from_feed_category(cell).or_else(|| host_role_from_words(&split_words(cell)))
}

fn host_role_from_words(words: &[String]) -> Option<HostRole> {
    let is_open_service =
        matches!(words, [state, service, ..] if has_word("open scan", state) && has_word(SERVICES, service));
    match (is_open_service || has_any_word(words, VICTIM_WORDS), has_any_word(words, ATTACKER_WORDS)) {
        (true, true) => Some(HostRole::Unknown),
        (true, false) => Some(HostRole::Victim),
        (false, true) => Some(HostRole::Infrastructure),
        (false, false) => None,
    }
}

/// Whether a heading says that its values are the attacker's. "Malware" does not: it also heads lists of infected hosts.
pub(super) fn is_attacker_heading(words: &[String]) -> bool {
    host_role_from_words(words) == Some(HostRole::Infrastructure)
}

/// Whether a heading is that of an abuse report: "Bots", "Open resolvers in your network".
pub(super) fn is_victim_heading(words: &[String]) -> bool {
    let is_category = has_word("amplifiers bots drones openresolvers", &words.concat());
    is_category || has_any_word(words, "your ihrem") && host_role_from_words(words) == Some(HostRole::Victim)
}

/// Whether a text is a category that always indicates a victim.
pub(super) fn is_victim_category(text: &str) -> bool {
    text.len() <= CATEGORY_BYTES_MAX
        && HostRole::from_feed_category(text) == Some(HostRole::Victim)
        && !has_word(AMBIGUOUS, &text.to_lowercase())
}
