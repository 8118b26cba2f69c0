//! Extracts the values of a restricted unit that must not leak through other units.
//!
//! Short and common values are left out: a restricted port 443 or the word `Victim` would hold back half an event.

use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind, ValueType};
use data_encoding::BASE64;

use super::field::{decode_scalar_text, decode_text};
use super::phrases::Phrase;
use super::text::{
    IdentifierMatch, decode_variants, find_host_names, has_known_file_extension, list_spellings, scan_identifiers,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueOccurrence {
    /// The unit's main value, to which its label applies.
    Subject,
    /// A value that is only mentioned. The label of an indicator with the same value takes precedence.
    Mention,
}

/// Calls `on_value` for each value of a unit that must not leak: its main value, the indicators in its prose, and
/// its name. `is_labelled` is false if only the identifier's role restricts the unit.
pub(super) fn for_each_value(
    schema: &dyn Schema,
    unit: &Unit,
    is_labelled: bool,
    on_value: &mut dyn FnMut(ValueOccurrence, &str, Phrase),
) {
    let occurrence = match schema.unit_role(unit) {
        UnitRole::Derived => return,
        // A deleted indicator counts as a mention, because its value may have been added again with a new label.
        UnitRole::Indicator if !schema.is_deleted(unit) => ValueOccurrence::Subject,
        _ => ValueOccurrence::Mention,
    };

    let mut collector = ValueCollector { on_value, chars_min: CHARS_MIN };
    if let Some(value) = schema.value(unit).and_then(decode_scalar_text) {
        let value_type = schema.value_type(unit).unwrap_or(ValueType::of(ValueKind::Other));
        collector.add_indicator(&value, value_type, occurrence, is_labelled);
    }
    collect_mentions(schema, unit, &mut collector);
}

/// Adds the indicators in a unit's prose, and then its name.
fn collect_mentions(schema: &dyn Schema, unit: &Unit, collector: &mut ValueCollector<'_>) {
    let mut name: Option<&Attribute> = None;
    for field in unit.attributes.iter().filter(|field| field.coarser_of().is_none()) {
        let roles = schema.roles(unit, field);
        // The outermost name is the unit's own. Deeper ones belong to its parts, such as a country that many units share.
        if roles.has(FieldRoles::NAME) && name.is_none_or(|name| field.path.len() < name.path.len()) {
            name = Some(field);
        }
        if roles.has(FieldRoles::PROSE)
            && let Some(prose) = decode_text(field)
        {
            collector.add_values_from_prose(&prose, roles.has(FieldRoles::BODY));
        }
    }

    if let Some(name) = name.and_then(decode_scalar_text) {
        collector.add_spellings(ValueOccurrence::Mention, &name);
    }
}

/// Calls `on_value` for the names of the organisation that created an object.
pub(super) fn for_each_creator_name(
    schema: &dyn Schema,
    container: &Unit,
    on_value: &mut dyn FnMut(ValueOccurrence, &str, Phrase),
) {
    let mut collector = ValueCollector { on_value, chars_min: NAME_CHARS_MIN };
    for field in &container.attributes {
        if schema.roles(container, field).has(FieldRoles::CREATOR_NAME | FieldRoles::CREATOR_ID) {
            collector.add_spellings(ValueOccurrence::Mention, &decode_text(field).unwrap_or_default());
        }
    }
}

struct ValueCollector<'f> {
    on_value: &'f mut dyn FnMut(ValueOccurrence, &str, Phrase),
    chars_min: usize,
}

impl ValueCollector<'_> {
    /// Adds an indicator's value to those that must not leak, with the parts and variants that would reveal it.
    fn add_indicator(&mut self, value: &str, value_type: ValueType, occurrence: ValueOccurrence, is_labelled: bool) {
        let kind = value_type.single().unwrap_or(ValueKind::Other);
        match kind {
            ValueKind::Generic => return,
            // A victim's country or nationality identifies nobody, so other fields may repeat it unless it has its own label.
            ValueKind::Demographic | ValueKind::TargetCountry if !is_labelled => return,
            ValueKind::Term => return self.add_values_from_prose(value, false),
            _ => {}
        }

        let is_composite = value_type.second.is_some();
        for reading in decode_variants(value) {
            // A composite value has the form `domain|ip`.
            for part in reading.split(|c| is_composite && c == '|').map(str::trim) {
                if value_type.is_name {
                    self.add_name(occurrence, part);
                } else {
                    self.add_spellings(occurrence, strip_scheme(part));
                }
                self.add_revealing_parts(part, occurrence, kind, is_labelled);
            }
        }
    }

    /// Adds a name, which may be shorter than other values. "Acme GmbH" also appears as "Acme".
    fn add_name(&mut self, occurrence: ValueOccurrence, name: &str) {
        self.chars_min = NAME_CHARS_MIN;
        self.add_spellings(occurrence, strip_scheme(name));
        if let Some(short_name) = strip_legal_form(name) {
            self.add_spellings(ValueOccurrence::Mention, short_name);
        }
        self.chars_min = CHARS_MIN;
    }

    /// Adds the parts and encodings of a confidential `value` that would give it away, so that the rest of the
    /// document is searched for them too. Withholding a URL is useless, for example, if a comment names its host.
    /// `is_labelled` is false if the value is confidential only because of whom it identifies. Parts are added as
    /// mentions, which yield to the label of an indicator with the same value.
    fn add_revealing_parts(&mut self, value: &str, occurrence: ValueOccurrence, kind: ValueKind, is_labelled: bool) {
        // Free text: pick out the indicators in it. `false` means that it is not also added as a whole.
        if value.contains(char::is_whitespace) {
            return self.add_values_from_prose(value, false);
        }

        if !value.contains('/')
            && let Some((_, domain)) = value.rsplit_once('@')
        {
            self.add_mailbox_variants(value, domain, occurrence, kind);
        } else if value.contains(['/', ':', '|']) {
            self.add_url_host(value, kind);
        } else {
            self.add_short_host_name(value, kind, is_labelled);
        }
    }

    /// Adds the forms that give away an email address at `domain`.
    fn add_mailbox_variants(&mut self, mailbox: &str, domain: &str, occurrence: ValueOccurrence, kind: ValueKind) {
        // Phishing links carry their recipient in Base64.
        self.add_spellings(occurrence, &BASE64.encode(mailbox.as_bytes()));

        // A target's domain names their organisation, unless it is a known public mail provider's.
        if kind == ValueKind::TargetMailbox && !is_mail_provider(domain) {
            self.add_spellings(ValueOccurrence::Mention, domain);
        }
    }

    /// Adds the host of a URL, except for a link to a report, which does not make the hosting site sensitive.
    fn add_url_host(&mut self, url: &str, kind: ValueKind) {
        if kind != ValueKind::Link {
            let host = strip_scheme(url).split(['/', '?', '#']).next().unwrap_or_default();
            self.add_values_from_word(host);
        }
    }

    /// Adds a host name without its `www`, or as the bare name of the machine.
    fn add_short_host_name(&mut self, host: &str, kind: ValueKind, is_labelled: bool) {
        let Some((first_label, parent_domain)) = host.split_once('.') else { return };
        if first_label.eq_ignore_ascii_case("www") {
            self.add_spellings(ValueOccurrence::Mention, parent_domain);
        } else if !is_labelled && kind == ValueKind::HostName && is_machine_name(first_label) {
            self.add_spellings(ValueOccurrence::Mention, first_label);
        }
    }

    /// Adds the indicators that a text mentions. A short report body is also added whole, to detect verbatim copies.
    fn add_values_from_prose(&mut self, prose: &str, is_body: bool) {
        if is_body
            && let Some(phrase) =
                Phrase::from_text(prose).filter(|all| !all.is_truncated && all.chars >= TOKEN_CHARS_MIN)
        {
            (self.on_value)(ValueOccurrence::Mention, prose, phrase);
        }

        for reading in decode_variants(prose) {
            let words = reading.split(|c: char| c.is_whitespace() || "\"'`<>(),;".contains(c));
            for word in words.map(|word| word.trim_matches(|c: char| !c.is_alphanumeric())) {
                if word.contains("://") {
                    self.add_spellings(ValueOccurrence::Mention, strip_scheme(word));
                } else if word.len() >= CHARS_MIN {
                    self.add_values_from_word(word);
                }
            }
        }
    }

    /// Adds the IP and email addresses, host names, hashes and similar tokens found in one word.
    fn add_values_from_word(&mut self, word: &str) {
        let has_personal_identifier = self.add_identifiers(word);

        // The domain of an email address is shared with others, so it is not added by itself.
        if !has_personal_identifier {
            for host in find_host_names(word).filter(|host| has_plausible_top_level_domain(host)) {
                self.add_spellings(ValueOccurrence::Mention, &host);
            }
        }

        if looks_like_opaque_identifier(word) {
            self.add_spellings(ValueOccurrence::Mention, word);
        }
    }

    /// Adds the addresses and numbers in `word`. Returns whether any of them is more than an IP address.
    fn add_identifiers(&mut self, word: &str) -> bool {
        let mut has_personal_identifier = false;
        scan_identifiers(word, &mut |identifier| {
            match identifier {
                IdentifierMatch::Address(address, _) => {
                    self.add_spellings(ValueOccurrence::Mention, &address.to_string())
                }
                IdentifierMatch::Mailbox(text)
                | IdentifierMatch::Phone(text)
                | IdentifierMatch::BankAccount(text)
                | IdentifierMatch::PaymentCard(text) => {
                    has_personal_identifier = true;
                    self.add_spellings(ValueOccurrence::Mention, text);
                }
            }
            // Keep searching.
            false
        });
        has_personal_identifier
    }

    fn add_spellings(&mut self, occurrence: ValueOccurrence, value: &str) {
        for spelling in list_spellings(&value.to_lowercase()) {
            if let Some(phrase) = Phrase::from_text(&spelling).filter(|phrase| self.is_distinctive(&spelling, phrase)) {
                (self.on_value)(occurrence, &spelling, phrase);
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

/// Minimum numbers of letters and digits for a value, an organisation's name and a plain number.
const CHARS_MIN: usize = 4;
const NAME_CHARS_MIN: usize = 3;
const DIGITS_MIN: usize = 7;
/// Minimum length at which a word in free text is treated as an identifier.
const TOKEN_CHARS_MIN: usize = 12;

/// Strips the URL scheme, so that defanged `hxxps://` matches `https://`.
fn strip_scheme(value: &str) -> &str {
    match value.split_once("://") {
        Some((scheme, rest)) if !scheme.contains([' ', '/', '.']) => rest,
        _ => value,
    }
}

fn strip_legal_form(name: &str) -> Option<&str> {
    const FORMS: [&str; 24] = [
        "ab", "ag", "aps", "as", "bv", "co", "corp", "ev", "gmbh", "inc", "kft", "kg", "llc", "ltd", "nv", "oy", "plc",
        "sa", "sarl", "sas", "se", "spa", "srl", "sro",
    ];
    let (rest, form) = name.rsplit_once(' ')?;
    FORMS.contains(&form.replace('.', "").to_ascii_lowercase().as_str()).then_some(rest)
}

fn has_plausible_top_level_domain(name: &str) -> bool {
    let top = name.rsplit('.').next().unwrap_or_default();
    let is_top_level = top.len() >= 2 && (top.starts_with("xn--") || top.bytes().all(|c| c.is_ascii_alphabetic()));
    is_top_level && !has_known_file_extension(name)
}

/// Whether a DNS label identifies one machine (`ws-0147`) instead of a common service (`mail`, `intranet`).
fn is_machine_name(label: &str) -> bool {
    label.len() >= 6 && label.contains(|c: char| c.is_ascii_digit()) && label.contains(char::is_alphabetic)
}

/// Whether a word looks like a hash, key or case number: long, with letters and digits. CVE ids are public and do not count.
fn looks_like_opaque_identifier(word: &str) -> bool {
    let count = |is_counted: fn(&u8) -> bool| word.bytes().filter(is_counted).count();
    let letters = count(u8::is_ascii_alphabetic);
    let digits = count(u8::is_ascii_digit);
    let is_cve = word.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("cve-"));
    letters > 2 && digits > 2 && letters + digits >= TOKEN_CHARS_MIN && !is_cve
}

fn is_mail_provider(domain: &str) -> bool {
    const PROVIDERS: [&str; 12] =
        ["aol", "gmail", "gmx", "hotmail", "icloud", "live", "mail", "outlook", "proton", "protonmail", "web", "yahoo"];
    PROVIDERS.iter().any(|provider| domain.split('.').next().is_some_and(|name| name.eq_ignore_ascii_case(provider)))
}

/// Values too common to search for. `deleted` is the placeholder of a deleted element.
#[rustfmt::skip] // A table.
const COMMON_WORDS: [&str; 25] = [
    "admin", "administrator", "attacker", "default", "deleted", "false", "guest", "identity", "linux", "localhost", "malware", "none",
    "null", "other", "password", "phishing", "root", "server", "system", "test", "true", "unknown", "user", "victim", "windows",
];
