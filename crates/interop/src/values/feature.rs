//! Features: the values and topics by which objects of any format are related to each other.
//!
//! Values and programs that unrelated attacks have in common point to no actor. Such values are recognised by their
//! type, their form or their author's comment. Names of programs are spelled as in a topic's key: in lower case, with
//! only letters and digits.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;

use super::background::is_background;
use super::fields::{text, texts};
use super::observable::{DomainName, Mailbox, Observable, mentioned_in, of_typed_value, values_in};
use super::topic::{Topic, TopicKind, topics};

const CITING_LABELS: [&str; 2] = [r#"misp:category="External analysis""#, r#"misp:type="link""#];
/// MISP's objects for a section of a program. Unrelated programs have equal sections.
const SECTION_OBJECTS: [&str; 3] = ["elf-section", "macho-section", "pe-section"];

/// How strongly an occurrence of a feature relates its object to others. The strongest sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OccurrenceEffect {
    /// The occurrence links its object to others.
    Relates,
    /// The occurrence is in passing: the host of a URL, or a value in prose. It needs further evidence to link its object.
    Supports,
    /// The occurrence only counts towards frequency: it is deleted, exempt from correlation, a citation, a name in prose (usually a
    /// source), or something that unrelated attacks share, such as a public tool or a registrar's mailbox.
    Counts,
}

/// What objects can have in common: a value, or an actor, malware, campaign or technique.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectFeature {
    /// A value other than free text.
    Value(Observable),
    /// An actor, malware, campaign or technique.
    Topic(Topic),
}

/// Calls `visit` for each occurrence of a feature in an object.
pub fn each_feature(schema: &dyn Schema, units: &Units, mut visit: impl FnMut(ObjectFeature, OccurrenceEffect)) {
    let cited = citations(schema, units);
    let common_files = CommonFiles::from_units(units);

    for (position, unit) in units.iter().enumerate() {
        let is_cited = cited.contains(&position);
        for (feature, effect) in collect_unit_features(schema, &unit) {
            let is_hash = matches!(feature, ObjectFeature::Value(Observable::Digest(_) | Observable::FuzzyHash(_)));
            let only_counts = is_cited || (is_hash && common_files.contains_unit(&unit));
            visit(feature, if only_counts { OccurrenceEffect::Counts } else { effect });
        }
    }
}

/// The elements of an object whose hashes unrelated attacks share.
struct CommonFiles {
    /// STIX objects that describe a public tool. Their values are units of their own, without that description.
    tools: BTreeSet<PathStep>,
    /// MISP objects for a section of a program.
    sections: BTreeSet<PathStep>,
}

impl CommonFiles {
    fn from_units(units: &Units) -> Self {
        let mut files = Self { tools: BTreeSet::new(), sections: BTreeSet::new() };
        for unit in units.of_kind(UnitKind::Object) {
            if describes_publicly_available_file(&unit, "description") {
                files.tools.extend(find_enclosing_stix_object(&unit).cloned());
            }
            if SECTION_OBJECTS.contains(&unit.type_name.as_str()) {
                files.sections.extend(find_enclosing_member(&unit, "Object").cloned());
            }
        }
        files
    }

    /// Whether a unit is about a common file, by its own comment or by the element around it.
    fn contains_unit(&self, unit: &Unit) -> bool {
        describes_publicly_available_file(unit, "comment")
            || find_enclosing_stix_object(unit).is_some_and(|object| self.tools.contains(object))
            || find_enclosing_member(unit, "Object").is_some_and(|object| self.sections.contains(object))
    }
}

/// The positions of the units whose value is a link to an article, and not an indicator.
pub fn citations(schema: &dyn Schema, units: &Units) -> BTreeSet<usize> {
    // In STIX, converters keep MISP's type and category as labels, which are units of their own.
    let is_citing = |unit: &Unit| texts(schema, unit, FieldRoles::LABEL).any(|label| CITING_LABELS.contains(&&*label));
    let labels = units.of_kind(UnitKind::Tag).filter(|unit| is_citing(unit));
    let labelled = BTreeSet::from_iter(labels.filter_map(|unit| find_enclosing_stix_object(&unit).cloned()));
    let is_citation = |unit: &Unit| match unit.type_name.as_str() {
        "link" => true,
        "url" | "uri" => {
            unit.find_field("category").and_then(text).is_some_and(|category| category == "External analysis")
                || find_enclosing_stix_object(unit).is_some_and(|object| labelled.contains(object))
        }
        _ => false,
    };
    units.iter().enumerate().filter(|(_, unit)| is_citation(unit)).map(|(position, _)| position).collect()
}

fn find_enclosing_stix_object(unit: &Unit) -> Option<&PathStep> {
    match unit.attributes.first()?.path.as_slice() {
        [PathStep::Key(list), object, ..] if list == "objects" => Some(object),
        _ => None,
    }
}

/// Lists the features in one part (unit) of a document: the values and topics, such as an address or a threat
/// actor, by which related documents are found. Each comes with its weight. `Relates` links two documents by
/// itself, `Supports` needs further evidence, and `Counts` only adds to how common the feature is.
fn collect_unit_features(schema: &dyn Schema, unit: &Unit) -> Vec<(ObjectFeature, OccurrenceEffect)> {
    let mut features = collect_stated_features(schema, unit);

    // A value that is merely mentioned in prose is weak evidence, and a domain there is usually a cited source.
    for value in mentioned_in(schema, unit) {
        let effect = match value {
            Observable::Address(_) | Observable::Digest(_) | Observable::Vulnerability(_) => OccurrenceEffect::Supports,
            _ => OccurrenceEffect::Counts,
        };
        features.push((ObjectFeature::Value(value), effect));
    }

    for topic in topics(schema, unit) {
        if let Some(effect) = classify_topic_effect(&topic, unit) {
            features.push((ObjectFeature::Topic(topic), effect));
        }
    }

    // A unit that is deleted or exempt from correlation links nothing, but still shows how common its features are.
    if schema.is_deleted(unit) || is_exempt(unit) {
        for (_, effect) in &mut features {
            *effect = OccurrenceEffect::Counts;
        }
    }
    features
}

/// Says how strongly a topic relates the unit's object to others. `None` for vulnerabilities and products.
fn classify_topic_effect(topic: &Topic, unit: &Unit) -> Option<OccurrenceEffect> {
    let relates = match topic.kind {
        TopicKind::Vulnerability | TopicKind::Product => return None,
        // STIX's `tool` is legitimate software, but ATT&CK and MISP's galaxies also list malware under that type.
        TopicKind::Malware => !is_public_tool(topic) && (unit.type_name != "tool" || is_background(unit)),
        TopicKind::Actor | TopicKind::Campaign | TopicKind::Technique => true,
    };
    Some(if relates { OccurrenceEffect::Relates } else { OccurrenceEffect::Counts })
}

/// Lists an indicator's value and its parts, each with how strongly it relates the unit's object to others.
fn collect_stated_features(schema: &dyn Schema, unit: &Unit) -> Vec<(ObjectFeature, OccurrenceEffect)> {
    let values = Vec::from_iter(stated_values(schema, unit));

    let has_foreign_host = values.iter().any(|value| has_third_party_host(schema, unit, value));
    let has_url = values.iter().any(|value| matches!(value, Observable::Url(_)));

    let mut features = Vec::new();
    for value in values {
        let is_domain = matches!(value, Observable::Domain(_));
        let effect = if (is_domain && has_foreign_host) || is_value_unrelated_to_attacker(schema, unit, &value) {
            OccurrenceEffect::Counts
        } else if is_domain && has_url {
            // The host of a URL needs further evidence to link two objects.
            OccurrenceEffect::Supports
        } else {
            OccurrenceEffect::Relates
        };
        features.push((ObjectFeature::Value(value), effect));
    }
    features
}

/// Whether a value's host is probably a third party's: a mail provider, or the site of a URL that STIX merely observes.
fn has_third_party_host(schema: &dyn Schema, unit: &Unit, value: &Observable) -> bool {
    match value {
        Observable::Mailbox(_) => true,
        Observable::Url(_) => find_enclosing_stix_object(unit).is_some() && !schema.is_for_detection(unit),
        _ => false,
    }
}

/// An indicator's value and its parts, such as the host of a URL. Omits free text and generalised values.
pub fn stated_values(schema: &dyn Schema, unit: &Unit) -> impl Iterator<Item = Observable> + use<> {
    let values = values_in(schema, unit).next().map(|value| of_typed_value(schema.value_type(unit), &value));
    values.into_iter().flatten().filter(|value| !matches!(value, Observable::Text(_)))
}

/// Whether the unit has MISP's `disable_correlation` flag. On the container, the flag applies to the whole object.
pub fn is_exempt(unit: &Unit) -> bool {
    let mut flags = unit.attributes.iter().filter(|field| matches!(field.value.as_str(), "true" | "1" | "\"1\""));
    flags.any(|field| field.last_key() == "disable_correlation")
}

/// The event that contains the unit, in a batch of unrelated events such as IntelMQ sends.
pub fn event_in_batch(unit: &Unit) -> Option<&PathStep> {
    find_enclosing_member(unit, "events")
}

/// The member of the list with this key that contains the unit.
pub(crate) fn find_enclosing_member<'u>(unit: &'u Unit, list: &str) -> Option<&'u PathStep> {
    let is_list = |step: &PathStep| matches!(step, PathStep::Key(key) if key.as_str() == list);
    unit.attributes.first()?.path.iter().skip_while(|step| !is_list(step)).nth(1)
}

impl ObjectFeature {
    /// A human-readable name for the kind of feature.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Value(value) => value.kind(),
            Self::Topic(topic) => topic.kind.name(),
        }
    }
}

impl Display for ObjectFeature {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => value.fmt(out),
            Self::Topic(topic) => out.write_str(&topic.name),
        }
    }
}

/// MISP's types of the hashes that identify a compiler, a packer or a network library.
#[rustfmt::skip] // A table.
const TOOLCHAIN_HASHES: [&str; 8] = [
    "hassh-md5", "hasshserver-md5", "imphash", "ja3-fingerprint-md5", "jarm-fingerprint", "pehash", "telfhash", "vhash",
];
/// In these types, a word with a dot is mostly a file name or the verdict of a virus scanner.
const TEXT_TYPES: [&str; 3] = ["comment", "other", "text"];
/// None of these is a top-level domain.
const PROGRAM_EXTENSIONS: [&str; 12] =
    ["bat", "cmd", "dll", "exe", "hta", "js", "lnk", "msi", "ps1", "scr", "sys", "vbs"];
/// The mailboxes that every provider has (RFC 2142).
const ROLE_MAILBOXES: [&str; 3] = ["abuse", "hostmaster", "postmaster"];
/// Parts of the addresses behind which registrars hide their customers.
const PRIVACY_WORDS: [&str; 7] = ["abuse", "priva", "protect", "proxy", "redacted", "regist", "whois"];
/// A comment that begins with one of these describes a file that the attacker did not make.
const HARMLESS_WORDS: [&str; 4] = ["benign", "clean", "legit", "legitimate"];
/// A longer comment tells more than which tool a file is.
const TOOL_COMMENT_BYTES_MAX: usize = 32;

/// Whether a value that a unit states says nothing about who attacked.
fn is_value_unrelated_to_attacker(schema: &dyn Schema, unit: &Unit, value: &Observable) -> bool {
    let type_name = unit.type_name.as_str();
    match value {
        Observable::Address(_) => {
            unit.find_field("comment").and_then(text).is_some_and(|comment| comment.to_lowercase().contains("sinkhole"))
        }
        Observable::Digest(_) => type_name.split('|').any(|part| TOOLCHAIN_HASHES.contains(&part)),
        Observable::Domain(name) => {
            TEXT_TYPES.contains(&type_name)
                || is_program_name(name)
                || (is_name_server(name) && !schema.is_for_detection(unit))
        }
        Observable::FileName(path) => is_well_known_program_file(path),
        Observable::Mailbox(mailbox) => is_provider_mailbox(mailbox, type_name),
        _ => false,
    }
}

/// Whether a unit's field describes a file that anybody can get, such as `Mimikatz x64` or `Legitimate signed driver`.
fn describes_publicly_available_file(unit: &Unit, key: &str) -> bool {
    unit.find_field(key).and_then(text).is_some_and(|comment| {
        let first = comment.trim_start().split(|character: char| !character.is_alphabetic()).next().unwrap_or_default();
        HARMLESS_WORDS.iter().any(|word| word.eq_ignore_ascii_case(first))
            || (comment.len() <= TOOL_COMMENT_BYTES_MAX && is_tool_with_shared_hashes(first))
    })
}

/// Whether a name is that of a program. In a field without a type, such as a command line, `cmd.exe` is read as a domain.
fn is_program_name(name: &DomainName) -> bool {
    name.as_str().rsplit_once('.').is_some_and(|(_, extension)| PROGRAM_EXTENSIONS.contains(&extension))
}

/// Recognises `ns1.provider.example` and `dns.provider.example`.
fn is_name_server(name: &DomainName) -> bool {
    let is_number = |character: char| character.is_ascii_digit() || character == '-';
    name.as_str().split_once('.').is_some_and(|(first, parent)| {
        parent.contains('.') && matches!(first.trim_end_matches(is_number), "ns" | "dns")
    })
}

/// Whether a mailbox belongs to a provider, a registrar or a privacy service.
fn is_provider_mailbox(mailbox: &Mailbox, type_name: &str) -> bool {
    let address = mailbox.to_string();
    let is_registered = matches!(type_name, "whois-registrant-email" | "dns-soa-email");
    address.split_once('@').is_some_and(|(local, _)| ROLE_MAILBOXES.contains(&local))
        || (is_registered && PRIVACY_WORDS.iter().any(|word| address.contains(word)))
}

/// Parts of the operating system, and applications that most computers have.
#[rustfmt::skip] // A table.
const SYSTEM_PROGRAMS: &[&str] = &[
    "arp", "at", "attrib", "bash", "bcdedit", "bitsadmin", "brave", "certutil", "chrome", "cipher", "cmd", "cmstp", "conhost",
    "cron", "csc", "cscript", "csrss", "curl", "diskpart", "dllhost", "dsquery", "esentutl", "excel", "explorer", "findstr",
    "finger", "firefox", "fodhelper", "forfiles", "fsutil", "ftp", "git", "httpd", "icacls", "iexplore", "ifconfig", "installutil",
    "ipconfig", "java", "javaw", "lsass", "msbuild", "msedge", "mshta", "msiexec", "msmpeng", "mstsc", "nbtstat", "net", "net1",
    "netsh", "netstat", "nginx", "nltest", "node", "notepad", "npm", "nslookup", "ntdsutil", "onedrive", "osascript", "outlook",
    "php", "ping", "powerpnt", "powershell", "pwsh", "python", "python3", "pythonw", "quickassist", "quser", "reg", "regasm",
    "regedit", "regsvcs", "regsvr32", "robocopy", "route", "rundll32", "runtimebroker", "sc", "schtasks", "scp", "services", "sh",
    "spoolsv", "sqlservr", "ssh", "sshd", "sudo", "svchost", "systeminfo", "takeown", "tar", "taskkill", "tasklist", "taskmgr",
    "teams", "vssadmin", "w3wp", "wbadmin", "werfault", "wevtutil", "wget", "whoami", "winlogon", "winrm", "winword", "wmi", "wmic",
    "wmiprvse", "wscript", "wsmprovhost", "xcopy",
];
/// Tools that anybody can get and many actors use. Each use has files of its own, or none.
#[rustfmt::skip] // A table.
const PUBLIC_TOOLS: &[&str] = &[
    "7z", "7zip", "antsword", "aspxspy", "atera", "behinder", "bruteratel", "bruteratelc4", "chinachopper", "cloudflared",
    "cobaltstrike", "cobaltstrikebeacon", "connectwise", "covenant", "donut", "empire", "godzilla", "havoc", "impacket", "koadic",
    "megasync", "meshagent", "metasploit", "meterpreter", "mythic", "poshc2", "powershellempire", "pupy", "putty", "rar", "regeorg",
    "screenconnect", "simplehelp", "sliver", "splashtop", "tor", "winrar", "winscp",
];
/// Public tools that are used as they are downloaded, so that unrelated attacks also share their hashes.
#[rustfmt::skip] // A table.
const STOCK_TOOLS: &[&str] = &[
    "adfind", "anydesk", "bloodhound", "chisel", "crackmapexec", "earthworm", "frp", "fscan", "gmer", "godpotato", "gsecdump",
    "htran", "juicypotato", "lazagne", "ligolo", "masscan", "mimikatz", "nbtscan", "netcat", "netscan", "ngrok", "nmap", "plink",
    "powersploit", "printspoofer", "procdump", "psexec", "pwdump", "rclone", "responder", "rubeus", "rustdesk", "sdelete",
    "seatbelt", "sharphound", "socat", "sqlmap", "teamviewer", "winexe", "winpeas", "xmrig",
];

/// Whether a topic is a tool that anybody can get, and that therefore points to no actor.
pub fn is_public_tool(topic: &Topic) -> bool {
    topic.key().strip_prefix("malware:").is_some_and(|name| is_known_program(name.strip_suffix("exe").unwrap_or(name)))
}

/// Whether a file name in lower case is that of such a program. With a directory, it may be a disguised copy, which tells more.
fn is_well_known_program_file(file_name: &str) -> bool {
    is_known_program(file_name.strip_suffix(".exe").unwrap_or(file_name))
}

/// Whether unrelated attacks share the hashes of the tool with this name.
fn is_tool_with_shared_hashes(name: &str) -> bool {
    STOCK_TOOLS.iter().any(|tool| tool.eq_ignore_ascii_case(name))
}

fn is_known_program(name: &str) -> bool {
    [SYSTEM_PROGRAMS, PUBLIC_TOOLS, STOCK_TOOLS].iter().any(|names| names.contains(&name))
}
