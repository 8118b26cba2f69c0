//! The values of a unit that must not be repeated where the unit itself may not go.
//!
//! Short and common values are left out: a restricted port 443 or the word `Victim` would hold back half an event.

use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use data_encoding::BASE64;

use super::field::{PROPOSAL, field_text, name, text};
use super::names::{host_names, is_file_name, spellings};
use super::phrases::Phrase;
use super::text::{Found, any_identifier, readings};

/// How a unit holds a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holding {
    /// The unit is about it: its label is the label of the value.
    Subject,
    /// The unit mentions it. An attribute that lists the same value says better how that is restricted.
    Mention,
}

/// Calls `found` for each value of a unit. `is_labelled` tells a restriction by label from one by the role of the identifier alone.
pub(super) fn each_value(unit: &Unit, is_labelled: bool, found: &mut dyn FnMut(Holding, &str, Phrase)) {
    let mut values = Values { found, chars_min: CHARS_MIN };
    let is_deleted = field_text(unit, "deleted").is_some_and(|flag| matches!(flag.as_ref(), "true" | "1"));
    // Whoever deletes an attribute and adds its value again has labelled it anew.
    let holding = if is_deleted { Holding::Mention } else { Holding::Subject };
    match (unit.kind, unit.type_name.as_str()) {
        (UnitKind::Attribute, _) => values.of_attribute(unit, holding, is_labelled),
        // A proposal, an attribute beside its event as in MISP's ZeroMQ messages, or the copy in a reference.
        (UnitKind::Other, PROPOSAL | "Attribute") => values.of_attribute(unit, Holding::Mention, is_labelled),
        // A cluster that ships with MISP is public, wherever it is attached.
        (UnitKind::Other, "GalaxyCluster") if field_text(unit, "default").is_some_and(|flag| flag == "true") => return,
        (UnitKind::Other, "GalaxyCluster") => {
            values.add(Holding::Mention, &field_text(unit, "value").unwrap_or_default());
        }
        (UnitKind::Other, "EventReport" | "Note" | "Opinion") | (UnitKind::Object, _) => {}
        // Correlations and references repeat other units by their nature.
        _ => return,
    }
    for attribute in &unit.attributes {
        let is_body = matches!(name(attribute), "content" | "note");
        let is_prose =
            is_body || name(attribute) == "comment" || unit.kind == UnitKind::Other && name(attribute) == "name";
        if let Some(prose) = text(attribute).filter(|_| is_prose) {
            values.of_prose(&prose, is_body);
        }
    }
}

/// Calls `found` for the names of the organisation that created an event.
pub(super) fn each_creator_name(container: &Unit, found: &mut dyn FnMut(Holding, &str, Phrase)) {
    let mut values = Values { found, chars_min: NAME_CHARS_MIN };
    for attribute in &container.attributes {
        if let [.., PathStep::Key(organisation), PathStep::Key(field)] = attribute.path.as_slice()
            && organisation == "Orgc"
            && (field == "name" || field == "uuid")
        {
            values.add(Holding::Mention, &text(attribute).unwrap_or_default());
        }
    }
}

struct Values<'f> {
    found: &'f mut dyn FnMut(Holding, &str, Phrase),
    chars_min: usize,
}

impl Values<'_> {
    fn of_attribute(&mut self, unit: &Unit, holding: Holding, is_labelled: bool) {
        let Some(value) = field_text(unit, "value") else { return };
        let stated_type = (unit.kind != UnitKind::Attribute).then(|| field_text(unit, "type")).flatten();
        let type_name = stated_type.as_deref().unwrap_or(&unit.type_name);
        let relation = field_text(unit, "object_relation").unwrap_or_default().to_ascii_lowercase();
        if GENERIC_TYPES.contains(&type_name) || !is_labelled && SHARED_TYPES.contains(&type_name) {
            return;
        }
        if type_name == "text" && VOCABULARY_RELATIONS.contains(&relation.as_str()) {
            return self.of_prose(&value, false);
        }
        let is_name = type_name == "target-org" || matches!(relation.as_str(), "name" | "alias" | "entity-name");
        let is_composite = type_name.contains('|') || type_name == "malware-sample";
        for reading in readings(&value) {
            for part in reading.split(|c| is_composite && c == '|').map(str::trim) {
                self.chars_min = if is_name { NAME_CHARS_MIN } else { CHARS_MIN };
                self.add(holding, without_scheme(part));
                if is_name && let Some(name) = without_legal_form(part) {
                    self.add(Holding::Mention, name);
                }
                self.chars_min = CHARS_MIN;
                self.of_parts(part, holding, type_name, is_labelled);
            }
        }
    }

    /// What gives a value away without being all of it.
    fn of_parts(&mut self, value: &str, holding: Holding, type_name: &str, is_labelled: bool) {
        if value.contains(char::is_whitespace) {
            return self.of_prose(value, false);
        }
        if let Some((_, domain)) = value.rsplit_once('@').filter(|_| !value.contains('/')) {
            // Phishing links carry their recipient in Base64.
            self.add(holding, &BASE64.encode(value.as_bytes()));
            if type_name == "target-email" && !is_mail_provider(domain) {
                self.add(Holding::Mention, domain);
            }
        } else if value.contains(['/', ':', '|']) {
            // A link to a report says nothing about the site that has it.
            if type_name != "link" {
                self.of_word(without_scheme(value).split(['/', '?', '#']).next().unwrap_or_default());
            }
        } else if let Some((first, rest)) = value.split_once('.') {
            if first.eq_ignore_ascii_case("www") {
                self.add(Holding::Mention, rest);
            } else if !is_labelled && matches!(type_name, "hostname" | "target-machine") && is_machine_name(first) {
                self.add(Holding::Mention, first);
            }
        }
    }

    /// The indicators in free text, and a short body as a whole.
    fn of_prose(&mut self, prose: &str, is_body: bool) {
        if is_body && let Some(phrase) = Phrase::of(prose).filter(|all| !all.is_cut && all.chars >= TOKEN_CHARS_MIN) {
            (self.found)(Holding::Mention, prose, phrase);
        }
        for reading in readings(prose) {
            let words = reading.split(|c: char| c.is_whitespace() || "\"'`<>(),;".contains(c));
            for word in words.map(|word| word.trim_matches(|c: char| !c.is_alphanumeric())) {
                if word.contains("://") {
                    self.add(Holding::Mention, without_scheme(word));
                } else if word.len() >= CHARS_MIN {
                    self.of_word(word);
                }
            }
        }
    }

    /// Addresses, mailboxes, host names, hashes and similar tokens in a text without spaces.
    fn of_word(&mut self, word: &str) {
        let mut is_mailbox = false;
        any_identifier(word, &mut |found| {
            match found {
                Found::Address(address, _) => self.add(Holding::Mention, &address.to_string()),
                Found::Mailbox(text) | Found::Phone(text) | Found::BankAccount(text) | Found::PaymentCard(text) => {
                    is_mailbox = true;
                    self.add(Holding::Mention, text);
                }
            }
            false
        });
        for host in host_names(word).filter(|host| !is_mailbox && is_host(host)) {
            self.add(Holding::Mention, &host);
        }
        if is_token(word) {
            self.add(Holding::Mention, word);
        }
    }

    fn add(&mut self, holding: Holding, value: &str) {
        for spelling in spellings(&value.to_lowercase()) {
            if let Some(phrase) = Phrase::of(&spelling).filter(|phrase| self.is_distinctive(&spelling, phrase)) {
                (self.found)(holding, &spelling, phrase);
            }
        }
    }

    fn is_distinctive(&self, value: &str, phrase: &Phrase) -> bool {
        let is_ipv4 = phrase.words >= 4;
        let is_long_enough =
            if phrase.has_letters { phrase.chars >= self.chars_min } else { is_ipv4 || phrase.chars >= DIGITS_MIN };
        is_long_enough && !COMMON_WORDS.contains(&value)
    }
}

/// Letters and digits of the shortest value, of the shortest name of an organisation, and of the shortest number.
const CHARS_MIN: usize = 4;
const NAME_CHARS_MIN: usize = 3;
const DIGITS_MIN: usize = 7;
/// Letters and digits from which a word in free text is taken for an identifier.
const TOKEN_CHARS_MIN: usize = 12;

/// `hxxps://` and `https://` lead to the same place.
fn without_scheme(value: &str) -> &str {
    match value.split_once("://") {
        Some((scheme, rest)) if !scheme.contains([' ', '/', '.']) => rest,
        _ => value,
    }
}

fn without_legal_form(name: &str) -> Option<&str> {
    const FORMS: [&str; 24] = [
        "ab", "ag", "aps", "as", "bv", "co", "corp", "ev", "gmbh", "inc", "kft", "kg", "llc", "ltd", "nv", "oy", "plc",
        "sa", "sarl", "sas", "se", "spa", "srl", "sro",
    ];
    let (rest, form) = name.rsplit_once(' ')?;
    FORMS.contains(&form.replace('.', "").to_ascii_lowercase().as_str()).then_some(rest)
}

fn is_host(name: &str) -> bool {
    let top = name.rsplit('.').next().unwrap_or_default();
    let is_top_level = top.len() >= 2 && (top.starts_with("xn--") || top.bytes().all(|c| c.is_ascii_alphabetic()));
    is_top_level && !is_file_name(name)
}

/// `ws-0147`, unlike `mail` or `intranet`.
fn is_machine_name(label: &str) -> bool {
    label.len() >= 6 && label.contains(|c: char| c.is_ascii_digit()) && label.contains(char::is_alphabetic)
}

/// A hash, a key or a case number: long, with letters and digits. Vulnerability ids and times are public.
fn is_token(word: &str) -> bool {
    let count = |is_counted: fn(&u8) -> bool| word.bytes().filter(is_counted).count();
    let (letters, digits) = (count(u8::is_ascii_alphabetic), count(u8::is_ascii_digit));
    let is_cve = word.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("cve-"));
    letters > 2 && digits > 2 && letters + digits >= TOKEN_CHARS_MIN && !is_cve
}

fn is_mail_provider(domain: &str) -> bool {
    const PROVIDERS: [&str; 12] =
        ["aol", "gmail", "gmx", "hotmail", "icloud", "live", "mail", "outlook", "proton", "protonmail", "web", "yahoo"];
    PROVIDERS.iter().any(|provider| domain.split('.').next().is_some_and(|name| name.eq_ignore_ascii_case(provider)))
}

/// Types whose values identify nothing.
const GENERIC_TYPES: [&str; 10] = [
    "boolean",
    "counter",
    "datetime",
    "float",
    "gender",
    "http-method",
    "integer",
    "mime-type",
    "port",
    "size-in-bytes",
];

/// Types whose values many people share: a title may name the country of a victim.
const SHARED_TYPES: [&str; 6] =
    ["country-of-residence", "date-of-birth", "nationality", "passport-country", "target-location", "user-agent"];

/// Relations in MISP's object templates whose text is picked from a list.
#[rustfmt::skip] // A table.
const VOCABULARY_RELATIONS: [&str; 27] = [
    "classification", "country", "countries", "format", "identity_class", "language", "layer3-protocol", "layer4-protocol",
    "layer7-protocol", "legal-form", "method", "origin", "os", "perspective", "protocol", "regions", "role", "roles", "rrtype",
    "scheme", "sector", "sectors", "state", "status", "title", "type", "type-of-organization",
];

/// Values that stand in any event. `deleted` is what remains of a deleted element.
#[rustfmt::skip] // A table.
const COMMON_WORDS: [&str; 24] = [
    "admin", "administrator", "attacker", "default", "deleted", "false", "guest", "linux", "localhost", "malware", "none", "null",
    "other", "password", "phishing", "root", "server", "system", "test", "true", "unknown", "user", "victim", "windows",
];
