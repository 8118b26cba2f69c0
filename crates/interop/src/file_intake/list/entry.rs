//! Recognises the type of one value of a list, and spots those that may not be indicators.

use std::collections::HashSet;
use std::sync::LazyLock;

use cresset_suffixes::PublicSuffixes;
use ipnet::Ipv4Net;
use psl::Psl;

use super::hint::{TypeHint, has_any_word, has_word, split_words};
use crate::formats::misp::freetext::parse_indicator;
use crate::values::observable::{DomainName, clean_and_refang, plain_value, strip_surrounding_marks};

const VALUE_BYTES_MAX: usize = 8 << 10;
/// Minimum length of an ssdeep hash, so that a time such as `12:30:45` is not mistaken for one.
const SSDEEP_BYTES_MIN: usize = 20;
/// File extensions that are not top-level domains.
const FILE_ENDINGS: &str = "7z a3x apk appx arm arm5 arm6 arm7 ashx asp aspx au3 bak bat bin cer cfg chm class cmd conf cpl \
                            crt crx csv dat db deb dex dll dmg doc docm docx dot dotm drv dylib elf eml exe gif gz hta htm \
                            html hwp ico img inf ini ipa iso jar jpeg jpg js jse json jsp ko lnk log lua m68k mips mpsl \
                            msc msg msi msix ocx odt pdb pdf pem php pif pkg plist png ppam ppc ppt pptm pptx ps1 psm1 pyc \
                            pyd rar rb reg rpm rtf scr sct sh4 sql svg swf sys tar tgz tmp txt url vba vbe vbs vhd vhdx war \
                            wsf x64 x86 x86_64 xla xlam xll xls xlsb xlsm xlsx xml xsl xz yaml yml";
/// File extensions that are also top-level domains.
const AMBIGUOUS_ENDINGS: &str = "cab java md mov one py sh so zip";
/// Top-level domains that are read as file extensions only among other file names.
const RARE_ENDINGS: &str =
    "ac ai am app as bz cat cc data do in inc la map mk ml mm mo ms pf pl pm ps pub rs run sc tf ws";
/// Top-level names that the public suffix list does not have.
const SPECIAL_DOMAINS: &str = "bazar bit example i2p invalid onion test";
/// How antivirus products begin their names for malware.
const MALWARE_CLASSES: &str = "adware backdoor downloader dropper exploit hacktool heur mal msil osx ransom riskware rootkit \
                               spyware troj trojan virus w32 win win32 win64 worm";
/// Types that only give context, or whose values also occur on clean systems.
const NOT_FOR_DETECTION: [&str; 9] =
    ["AS", "vulnerability", "link", "comment", "text", "other", "filename", "datetime", "port"];

/// Why a value's inferred type is uncertain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TypeAmbiguity {
    FileOrDomain,
    PackageOrDomain,
    LinkOrIndicator,
    ContactOrIndicator,
    InSignature,
    NotDefanged,
    ConditionalRule,
    HasException,
    Shortened,
}

impl TypeAmbiguity {
    pub(super) const fn explain(self) -> &'static str {
        match self {
            Self::FileOrDomain => "was read as a file name, but could be a domain",
            Self::PackageOrDomain => "was read as the id of an app, but could be a domain",
            Self::LinkOrIndicator => "was read as a link to a report, but could be an indicator",
            Self::ContactOrIndicator => "was read as a contact address, but could be an indicator",
            Self::InSignature => "was read as part of a mail's signature",
            Self::NotDefanged => "is not defanged like the other values, so it may be harmless",
            Self::ConditionalRule => "blocks its host only under a condition",
            Self::HasException => "covers a name that the list allows",
            Self::Shortened => "ends in an ellipsis, so it is probably incomplete",
        }
    }

    /// How the publisher can mark the value as an indicator.
    pub(super) const fn remedy(self) -> &'static str {
        match self {
            Self::InSignature => "put it under a heading such as `Indicators:`",
            Self::ConditionalRule => "remove the rule's options",
            Self::HasException => "remove the exception",
            Self::Shortened => "give the whole URL",
            _ => "defang it or name its type",
        }
    }
}

/// A value with its MISP type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ListValue {
    pub(super) type_name: &'static str,
    pub(super) value: String,
    pub(super) is_defanged: bool,
    /// Whether a header, a heading or a prefix says that it is an indicator.
    pub(super) is_announced: bool,
    pub(super) ambiguity: Option<TypeAmbiguity>,
    /// Whether the type (host or app id) was inferred from syntax alone, so that it could also be a file name.
    pub(super) could_be_file: bool,
    /// Whether a heading such as `C2 servers` attributes the value to the attacker without naming a type.
    pub(super) has_hostile_heading: bool,
    /// Whether a reviewer has to say if it is an attacker's or a victim's.
    pub(super) has_unknown_role: bool,
    /// Whether it only says where the indicator of its row is hosted.
    pub(super) is_hosting: bool,
}

fn is_file_ending(ending: &str) -> bool {
    static ENDINGS: LazyLock<HashSet<&str>> = LazyLock::new(|| FILE_ENDINGS.split(' ').collect());
    ENDINGS.contains(ending)
}

impl ListValue {
    pub(super) fn new(type_name: &'static str, value: String) -> Self {
        Self { type_name, value, ..Self::default() }
    }

    /// Infers a word's type from its syntax. `hint` chooses among the possible types.
    pub(super) fn from_word(word: &str, hint: TypeHint) -> Option<Self> {
        let has_ellipsis = word.ends_with("...") || word.ends_with('…');
        let word = strip_surrounding_marks(word);
        if word.len() < 3 || word.len() > VALUE_BYTES_MAX {
            return None;
        }
        if let Some(type_name) = detect_token_type(word, hint) {
            return Some(Self::new(type_name, word.to_owned()));
        }

        let plain = clean_and_refang(word);
        let is_defanged = plain != word;
        let (wildcard, name) = plain.strip_prefix("*.").map_or(("", &*plain), |name| ("*.", name));
        let entry = match DomainName::read(name) {
            Some(domain) if !wildcard.is_empty() => {
                // Only among files is `*.backup.zip` a pattern for their names.
                let hint = if hint == TypeHint::File { hint } else { TypeHint::Host };
                Self::from_dotted_name(name, &domain, hint, is_defanged).filter(Self::is_host)?;
                Self::new("hostname", format!("*.{domain}"))
            }
            Some(domain) => Self::from_dotted_name(name, &domain, hint, is_defanged)?,
            None => Self::parse_non_domain_indicator(&plain, hint, is_defanged)?,
        };

        let is_shortened = has_ellipsis && entry.type_name == "url";
        let ambiguity = if is_shortened { Some(TypeAmbiguity::Shortened) } else { entry.ambiguity };
        Some(Self { is_defanged, ambiguity, ..entry })
    }

    /// Reads text whose type only `hint` can supply, such as a mutex, a path or a malware name.
    pub(super) fn from_typed_text(text: &str, hint: TypeHint) -> Option<Self> {
        let text = text.trim().trim_matches('`').trim();
        let (type_name, value) = match hint {
            _ if text.is_empty() || text.len() > VALUE_BYTES_MAX => return None,
            TypeHint::File if text.contains(['.', '/', '\\']) || !text.contains(' ') => ("filename", text.to_owned()),
            TypeHint::Name => ("text", text.to_owned()),
            TypeHint::Url if text.starts_with('/') => ("uri", text.to_owned()),
            TypeHint::Type(name) if is_free_text_type(name) => (name, plain_value(name, text)?),
            TypeHint::Host if !text.contains(' ') => {
                let name = DomainName::read(&clean_and_refang(text))?;
                // No top-level domain has one letter, so such a name was cut off.
                name.as_str().rsplit('.').next().filter(|ending| ending.len() > 1)?;
                ("hostname", name.to_string())
            }
            _ => return None,
        };
        Some(Self::new(type_name, value))
    }

    /// Decides whether a dotted name is a host, a file, an app's id or a malware name. `written` is its original
    /// spelling.
    fn from_dotted_name(written: &str, name: &DomainName, hint: TypeHint, is_defanged: bool) -> Option<Self> {
        let name = DottedName::parse(written, name, is_defanged)?;

        // An unmistakable extension decides first, then the context, and then the form.
        if is_file_ending(name.ending) {
            return Some(name.to_value("filename"));
        }
        name.classify_by_context(hint).or_else(|| name.classify_by_form())
    }

    /// Recognises a value that is not a dotted name, such as an address, a URL, a mailbox or a hash.
    fn parse_non_domain_indicator(text: &str, hint: TypeHint, is_defanged: bool) -> Option<Self> {
        let titled_link = if is_defanged || hint == TypeHint::Url { None } else { strip_link_title(text) };
        let found = parse_indicator(titled_link.unwrap_or(text))?;

        if only_resembles_indicator_type(found.type_name, &found.value, text, is_defanged || hint == TypeHint::Url) {
            return None;
        }

        // The context makes the type more specific.
        let type_name = match (found.type_name, hint) {
            ("url", _) if !is_defanged && (hint == TypeHint::Reference || titled_link.is_some()) => "link",
            ("ip-dst", TypeHint::Type("ip-src")) => "ip-src",
            ("ip-dst|port", TypeHint::Type("ip-src" | "ip-src|port")) => "ip-src|port",
            ("email-src", TypeHint::Type(name)) if name.contains("email") => name,
            ("md5", TypeHint::Certificate) => "x509-fingerprint-md5",
            ("sha1", TypeHint::Certificate) => "x509-fingerprint-sha1",
            ("sha256", TypeHint::Certificate) => "x509-fingerprint-sha256",
            ("md5", TypeHint::Type(name)) if name.ends_with("-md5") || name == "imphash" => name,
            ("sha256", TypeHint::Type("authentihash")) => "authentihash",
            (name, _) => name,
        };
        Some(Self::new(type_name, found.value))
    }

    /// Whether the value is an indicator in any context: a hash, or a value that its author defanged.
    pub(super) fn is_hash_or_defanged(&self) -> bool {
        self.is_defanged || self.is_digest()
    }

    pub(super) fn is_digest(&self) -> bool {
        self.value.len() >= 32 && self.value.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    pub(super) fn is_host(&self) -> bool {
        matches!(self.type_name, "domain" | "hostname")
    }

    pub(super) fn is_address(&self) -> bool {
        self.type_name.starts_with("ip-")
    }

    /// Whether it names a machine, a page or a mailbox.
    pub(super) fn is_host_url_or_mailbox(&self) -> bool {
        self.is_host() || self.is_address() || matches!(self.type_name, "url" | "email-src")
    }

    pub(super) fn is_for_detection(&self) -> bool {
        self.ambiguity.is_none() && !NOT_FOR_DETECTION.contains(&self.type_name) && !self.is_victim()
    }

    pub(super) fn is_victim(&self) -> bool {
        self.type_name.starts_with("target-")
    }

    /// Retypes the value as victim data. Hashes identify nobody, and are unchanged.
    pub(super) fn into_victim(self) -> Self {
        let type_name = match self.type_name {
            _ if self.is_victim() || self.is_digest() => return self,
            "vulnerability" => return self,
            name if name.contains("email") => "target-email",
            "url" | "link" => "target-external",
            "text" | "AS" => "target-org",
            _ => "target-machine",
        };
        Self { type_name, ambiguity: None, could_be_file: false, has_unknown_role: false, ..self }
    }
}

/// Whether a `text` only resembles an indicator of the type that it was parsed as.
fn only_resembles_indicator_type(type_name: &str, value: &str, text: &str, expects_host: bool) -> bool {
    match type_name {
        // Host and file names count only if they parse as dotted names.
        "filename" | "domain" | "hostname" => true,
        // Scammers hide a link's host behind escaped user information, as in `40%40@evil.example`.
        "email-src" => value.contains('%'),
        "ssdeep" => text.len() < SSDEEP_BYTES_MIN,
        "ip-dst" => value.parse().is_ok_and(is_sink_address) || is_address_with_numeric_path(text),
        // Windows writes `https://+/path` for where a server listens.
        "url" if text.contains("://") => text.contains("://+") || text.contains("://*"),
        "url" => !begins_with_host(text, expects_host),
        _ => false,
    }
}

/// `192.0.2.1/1` is more likely a page on that server than half of the internet.
fn is_address_with_numeric_path(text: &str) -> bool {
    text.contains('/')
        && text.parse::<Ipv4Net>().is_ok_and(|network| network.prefix_len() < 8 && network != network.trunc())
}

/// A name with dots whose type is not yet decided.
struct DottedName<'n> {
    written: &'n str,
    name: &'n DomainName,
    first: &'n str,
    ending: &'n str,
    labels: usize,
    is_defanged: bool,
    /// It ends in a public suffix or a special-use domain.
    is_public: bool,
    /// It is a registered domain, and not a host below one.
    is_registered: bool,
    has_file_shape: bool,
}

impl<'n> DottedName<'n> {
    fn parse(written: &'n str, name: &'n DomainName, is_defanged: bool) -> Option<Self> {
        let labels = name.as_str().split('.').count();
        let first = name.as_str().split('.').next()?;
        let ending = name.as_str().rsplit('.').next()?;

        let suffix = PublicSuffixes.suffix(name.as_str().as_bytes()).filter(psl::Suffix::is_known);
        let suffix_labels = suffix.map_or(1, |suffix| suffix.as_bytes().split(|byte| *byte == b'.').count());
        let has_icann_suffix = suffix.is_some_and(|suffix| suffix.typ() == Some(psl::Type::Icann));

        let is_public = suffix.is_some() || has_word(SPECIAL_DOMAINS, ending);
        let is_registered = labels == 2 || (labels == suffix_labels + 1 && has_icann_suffix);
        let has_file_shape = suffix_labels == 1 && first != "www" && !is_defanged;
        Some(Self { written, name, first, ending, labels, is_defanged, is_public, is_registered, has_file_shape })
    }

    /// Gives the name the type that its heading or defanging suggests, if it can have that type.
    fn classify_by_context(&self, hint: TypeHint) -> Option<ListValue> {
        let expects_host =
            (self.is_defanged && hint != TypeHint::File) || matches!(hint, TypeHint::Host | TypeHint::Url);
        if self.is_public && expects_host {
            return Some(self.to_host());
        }

        let may_be_file = !self.is_public || self.has_rare_file_extension() || has_word(AMBIGUOUS_ENDINGS, self.ending);
        match hint {
            TypeHint::File if may_be_file => Some(self.to_value("filename")),
            TypeHint::Type("mobile-application-id") => Some(self.to_value("mobile-application-id")),
            _ => None,
        }
    }

    /// Tells `com.example.app`, `Trojan.Agent` and `invoice.zip` from a host.
    fn classify_by_form(&self) -> Option<ListValue> {
        let is_package = self.labels > 2 && ["com", "org", "net"].contains(&self.first);
        if is_package && !self.is_defanged {
            let ambiguity = self.is_public.then_some(TypeAmbiguity::PackageOrDomain);
            Some(ListValue { could_be_file: true, ambiguity, ..self.to_value("mobile-application-id") })
        } else if self.written.starts_with(char::is_uppercase) && has_word(MALWARE_CLASSES, self.first) {
            Some(self.to_value("text"))
        } else if !self.is_public {
            None
        } else if self.has_file_shape && has_word(AMBIGUOUS_ENDINGS, self.ending) {
            Some(ListValue { ambiguity: Some(TypeAmbiguity::FileOrDomain), ..self.to_value("filename") })
        } else {
            Some(ListValue { could_be_file: self.has_rare_file_extension(), ..self.to_host() })
        }
    }

    /// Whether it could be a file whose extension is more often a top-level domain, like `.pl`.
    fn has_rare_file_extension(&self) -> bool {
        has_word(RARE_ENDINGS, self.ending) && self.has_file_shape
    }

    fn to_host(&self) -> ListValue {
        ListValue::new(if self.is_registered { "domain" } else { "hostname" }, self.name.to_string())
    }

    fn to_value(&self, type_name: &'static str) -> ListValue {
        ListValue::new(type_name, self.written.to_owned())
    }
}

/// The URL of an AsciiDoc link, which is written `https://host/path[title]`.
fn strip_link_title(text: &str) -> Option<&str> {
    let (url, title) = text.split_once('[')?;
    let is_plain_url = url.contains("://") && url.contains('.') && !url.contains('?');
    let ends_with_title = title.find(']').is_none_or(|end| end + 1 == title.len());
    (is_plain_url && ends_with_title).then_some(url)
}

/// Whether a hosts file would use this address to block a name.
pub(super) fn is_sink_address(address: std::net::IpAddr) -> bool {
    address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || address == std::net::Ipv4Addr::BROADCAST
}

/// Whether the values of a MISP type are free text, or several values in one.
pub(super) fn is_free_text_type(type_name: &str) -> bool {
    let is_checked = ["ip-src", "ip-dst", "email", "email-src", "email-dst", "vulnerability", "AS", "imphash"];
    !is_checked.contains(&type_name) && !type_name.ends_with("-md5")
}

/// `evil.example/a` is a URL, and `Trojan.Agent/Gen` is not.
fn begins_with_host(text: &str, expects_host: bool) -> bool {
    let host = text.split(['/', '?']).next().unwrap_or_default();
    let hint = if expects_host { TypeHint::Host } else { TypeHint::Any };
    DomainName::read(host)
        .is_none_or(|name| ListValue::from_dotted_name(host, &name, hint, false).is_some_and(|it| it.is_host()))
}

/// Recognises single-token values: JARM fingerprints, wallet addresses and browser extension ids.
fn detect_token_type(word: &str, hint: TypeHint) -> Option<&'static str> {
    let all = |is: fn(u8) -> bool| word.bytes().all(is);
    let is_base58 = || all(|c| c.is_ascii_alphanumeric() && !b"0OIl".contains(&c));
    let is_hex = all(|c| c.is_ascii_hexdigit());
    Some(match (word.len(), word.as_bytes()) {
        (62, _) if is_hex && hint == TypeHint::Type("jarm-fingerprint") => "jarm-fingerprint",
        _ if is_hex => return None,
        (33..=34, [b'1' | b'3', ..]) if is_base58() => "btc",
        (42 | 62, [b'b', b'c', b'1', ..]) if all(|c| c.is_ascii_lowercase() || c.is_ascii_digit()) => "btc",
        (95, [b'4' | b'8', ..]) if is_base58() => "xmr",
        (32, _) if all(|c| (b'a'..=b'p').contains(&c)) => "chrome-extension-id",
        _ => return None,
    })
}

/// With more plain URLs or mailboxes than this, they are taken to be indicators and not links or contacts.
const FEW: usize = 3;
/// Sites that only describe threats.
const RESEARCH_SITES: &str = "abuse.ch alienvault.com any.run cisa.gov cve.org first.org fraunhofer.de hybrid-analysis.com \
                              mitre.org nist.gov tria.ge urlscan.io virustotal.com wikipedia.org";
const REPORT_WORDS: &str = "advisories advisory analysis article articles blog blogs bulletin labs news publications report \
                            reports research threat threats whitepaper wiki";
const PAYLOAD_WORDS: &str = "apk aspx bat bin dat dll elf exe hta js msi php ps1 sh zip";
const CONTACTS: &str = "abuse cert cirt contact csirt cti incident incidents intel ncsc research soc threatintel";

pub(super) fn could_be_contact(entry: &ListValue) -> bool {
    let is_site =
        entry.is_host() && (entry.value.starts_with("www.") || has_any_word(&split_words(&entry.value), CONTACTS));
    !entry.is_defanged && (is_site || matches!(entry.type_name, "url" | "link" | "email-src"))
}

/// Whether a mailbox is one at which a provider takes complaints.
pub(super) fn is_abuse_contact(mailbox: &str) -> bool {
    mailbox.split_once('@').is_some_and(|(name, _)| has_any_word(&split_words(name), "abuse hostmaster ipadmin noc"))
}

/// The host and the text after the scheme, for a URL that is not defanged.
fn split_undefanged_url(entry: &ListValue) -> Option<(&str, &str)> {
    let rest = entry.value.strip_prefix("https://").or_else(|| entry.value.strip_prefix("http://"))?;
    let host = rest.split('/').next().filter(|host| host.ends_with(|c: char| c.is_ascii_alphabetic()))?;
    (entry.type_name == "url" && !entry.is_defanged).then_some((host, rest))
}

/// Statistics over a list's values, used to classify unlabelled URLs and mailboxes.
pub(super) struct LinkStatistics {
    /// Whether the list has so few plain URLs, or defangs so many values, that a plain URL stands out.
    are_urls_rare: bool,
    are_mailboxes_rare: bool,
    defangs_urls: bool,
    /// The position of the first indicator that cannot be a link.
    first_indicator: usize,
    hosts: HashSet<String>,
}

impl LinkStatistics {
    pub(super) fn from_values<'e>(entries: impl Iterator<Item = &'e ListValue> + Clone) -> Self {
        let count = |is: fn(&ListValue) -> bool| entries.clone().filter(|entry| is(entry)).count();
        let urls = count(|entry| !entry.is_announced && split_undefanged_url(entry).is_some());
        let mailboxes = count(|entry| entry.type_name == "email-src");
        let first_indicator =
            entries.clone().position(|entry| entry.is_for_detection() && (entry.is_host() || !could_be_contact(entry)));
        let defangs_urls = count(|entry| entry.is_defanged && entry.type_name == "url") >= urls;
        let hosts = entries.clone().filter(|entry| urls > 0 && entry.is_host()).map(|entry| entry.value.clone());

        Self {
            are_urls_rare: defangs_urls
                || first_indicator.is_some() && (urls <= FEW || count(|it| it.is_defanged) > urls),
            are_mailboxes_rare: mailboxes <= FEW && first_indicator.is_some(),
            defangs_urls,
            first_indicator: first_indicator.unwrap_or(0),
            hosts: hosts.collect(),
        }
    }

    /// Why the value at this position is more likely context.
    pub(super) fn find_ambiguity(&self, position: usize, entry: &ListValue) -> Option<TypeAmbiguity> {
        let is_unmarked = !entry.is_announced && !entry.is_defanged;
        if entry.type_name == "email-src" {
            let is_contact = is_unmarked && (self.are_mailboxes_rare || is_abuse_contact(&entry.value));
            return is_contact.then_some(TypeAmbiguity::ContactOrIndicator);
        }

        let (host, url) = split_undefanged_url(entry)?;
        let is_link = is_research_site(host) || (is_unmarked && self.is_likely_report_link(position, host, url));
        is_link.then_some(TypeAmbiguity::LinkOrIndicator)
    }

    /// Whether a plain URL stands out from the indicators by its position, spelling or words.
    fn is_likely_report_link(&self, position: usize, host: &str, url: &str) -> bool {
        if !self.are_urls_rare {
            return false;
        }

        let words = split_words(url);
        let is_payload = words.last().is_some_and(|last| has_word(PAYLOAD_WORDS, last)) || self.hosts.contains(host);
        !is_payload && (position < self.first_indicator || self.defangs_urls || has_any_word(&words, REPORT_WORDS))
    }
}

/// Whether the last two labels of a host name a site that only describes threats.
fn is_research_site(host: &str) -> bool {
    let site = host.rmatch_indices('.').nth(1).and_then(|(at, _)| host.get(at + 1..)).unwrap_or(host);
    has_word(RESEARCH_SITES, site)
}

/// Maximum number of non-defanged values in a mail that are treated as passing mentions.
const MENTIONS_MAX: usize = 3;

/// The kind of text that surrounds the values.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TextKind {
    /// Only headings. Such lists are often joined from several sources, of which only some defang.
    #[default]
    List,
    Prose,
    Mail,
}

#[derive(Clone, Copy, Default)]
struct DefangCounts {
    defanged: usize,
    plain: usize,
}

/// Counts defanged and plain values. Many authors defang names but not addresses.
#[derive(Default)]
pub(super) struct DefangStatistics {
    names: DefangCounts,
    addresses: DefangCounts,
}

impl DefangStatistics {
    pub(super) fn from_values<'e>(entries: impl Iterator<Item = &'e ListValue>) -> Self {
        let mut all = Self::default();
        for entry in entries.filter(|entry| entry.is_host_url_or_mailbox()) {
            let counts = if entry.is_address() { &mut all.addresses } else { &mut all.names };
            counts.defanged += usize::from(entry.is_defanged);
            counts.plain += usize::from(is_left_undefanged(entry));
        }
        all
    }

    /// Whether the author would have defanged this value if it were an indicator.
    pub(super) fn is_unexpectedly_undefanged(&self, entry: &ListValue, kind: TextKind) -> bool {
        let alike = if entry.is_address() { self.addresses } else { self.names };
        let is_exception = alike.plain <= alike.defanged;
        let defanged = self.names.defanged + self.addresses.defanged;
        is_left_undefanged(entry)
            && match kind {
                TextKind::List => is_exception && entry.is_host() && could_be_contact(entry),
                TextKind::Prose => is_exception,
                TextKind::Mail => is_exception || defanged > 0 && alike.plain <= MENTIONS_MAX,
            }
    }
}

/// Whether a value could have been defanged but is not. Networks and IPv6 addresses are exempt: few authors defang them.
fn is_left_undefanged(entry: &ListValue) -> bool {
    let is_exempt = entry.has_hostile_heading || entry.is_address() && entry.value.contains([':', '/']);
    entry.is_host_url_or_mailbox()
        && entry.ambiguity.is_none()
        && !entry.is_defanged
        && !entry.is_announced
        && !is_exempt
}

/// Whether a paragraph lists files, so that `dropper.pl` is one too.
pub(super) fn is_file_listing<'e>(entries: impl Iterator<Item = &'e ListValue> + Clone) -> bool {
    let count = |is: fn(&ListValue) -> bool| entries.clone().filter(|entry| is(entry)).count();
    let files = count(|entry| entry.type_name == "filename");
    let hosts = count(|entry| entry.is_host_url_or_mailbox() && !entry.could_be_file);
    files >= 2 && files > 2 * hosts && 2 * files >= count(|entry| entry.could_be_file)
}
