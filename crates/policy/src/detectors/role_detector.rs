//! Determines whether an attribute identifies an attacker, a victim or an unknown person.
//!
//! Role addresses, placeholders, algorithm names and published text are not personal data.
//!
//! Text that mentions an identifier with a known role gets the same role.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole};
use cresset_protocol::object::units::Units;

use super::assets::{AssetIndex, Holder};
use super::field::{FileTexts, decode_text, find_indicator_or_proposal_value};
use super::findings::infer_personal_data_from_type;
use super::text::{IdentifierMatch, decode_variants, list_spellings, scan_identifiers, take_suffix};

pub(super) struct RoleDetector<'a> {
    pub(super) schema: &'a dyn Schema,
    pub(super) assets: &'a AssetIndex,
    pub(super) known: &'a KnownRoles<'a>,
    pub(super) files: &'a FileTexts,
}

/// What is known about the field in which identifiers are searched.
#[derive(Default)]
struct FieldContext<'a> {
    /// `None` for a file that no object carries.
    place: Option<(&'a Unit, &'a Attribute)>,
    /// The field is the unit's main value, whose role follows from the unit's type.
    is_judged_by_type: bool,
    /// The field is a version number, which can look like an IPv4 address.
    is_version: bool,
    /// The field was written for the public.
    is_published: bool,
}

impl RoleDetector<'_> {
    /// The most protected role among the identifiers in an attribute. `subject` is the unit's main value.
    ///
    /// `Attacker` is the least protected role, so it also stands for "nothing to protect".
    pub(super) fn detect_role(
        &self,
        unit: &Unit,
        attribute: &Attribute,
        subject: Option<&Attribute>,
    ) -> IdentifierRole {
        // An encoded file may count as public only because Base64 gives false matches. Its text does not.
        if let Some(text) = self.files.get(&attribute.path) {
            return self.detect_role_in_any_form(text, &self.build_field_context(unit, attribute, None, text));
        }

        let Some(text) = decode_text(attribute) else { return IdentifierRole::Attacker };
        if text.len() < TEXT_BYTES_MIN || is_only_words(&text) {
            return IdentifierRole::Attacker;
        }

        // Skip public knowledge bases, and the publisher's identity, which the attribution rules handle.
        // Searching a short text is cheaper than this lookup, so there it is made only after a match.
        let is_public = || self.schema.roles(unit, attribute).has(FieldRoles::PUBLIC);
        if text.len() > SHORT_TEXT_BYTES && is_public() {
            return IdentifierRole::Attacker;
        }

        let field = self.build_field_context(unit, attribute, subject, &text);
        let role = self.detect_role_in_any_form(&text, &field);
        if role > IdentifierRole::Attacker && !is_public() { role } else { IdentifierRole::Attacker }
    }

    pub(super) fn detect_role_in_lone_file(&self, text: &str) -> IdentifierRole {
        self.detect_role_in_any_form(text, &FieldContext::default())
    }

    fn detect_role_in_any_form(&self, text: &str, field: &FieldContext<'_>) -> IdentifierRole {
        decode_variants(text).map(|reading| self.detect_role_in_text(&reading, field)).max().unwrap_or_default()
    }

    /// Gathers what the unit says about an attribute, whose decoded value is `text`.
    fn build_field_context<'f>(
        &self,
        unit: &'f Unit,
        attribute: &'f Attribute,
        subject: Option<&Attribute>,
        text: &str,
    ) -> FieldContext<'f> {
        let is_subject = subject.is_some_and(|subject| std::ptr::eq(subject, attribute));
        let look_up_roles = || (self.schema.unit_role(unit), self.schema.roles(unit, attribute));
        FieldContext {
            place: Some((unit, attribute)),
            is_version: is_subject && is_dotted_number(text) && self.has_version_type(unit),
            is_judged_by_type: is_subject && infer_personal_data_from_type(self.schema, unit).is_some(),
            is_published: is_written_for_public(&unit.marking, look_up_roles),
        }
    }

    /// The most protected role among the identifiers in one decoded form of a field's text.
    fn detect_role_in_text(&self, text: &str, field: &FieldContext<'_>) -> IdentifierRole {
        let names = self.assets.find_names(text);
        let mut role = names.map(|(name, holder)| self.classify_asset(&name, holder)).max().unwrap_or_default();
        scan_identifiers(text, &mut |identifier| {
            role = role.max(self.classify_identifier(identifier, text, field));
            // No role is more protected, so the search can stop.
            role == IdentifierRole::Victim
        });
        role
    }

    /// Decides whether an address, phone number or similar identifier found in `text` may be shared freely.
    /// `Attacker` stands for anything that needs no protection, even a harmless help desk number. What merely looks
    /// personal is [`IdentifierRole::Unknown`], which a reviewer can resolve. Only our assets or the
    /// document itself can establish a victim.
    fn classify_identifier(
        &self,
        identifier: IdentifierMatch<'_>,
        text: &str,
        field: &FieldContext<'_>,
    ) -> IdentifierRole {
        use IdentifierRole::{Attacker, Unknown};

        // The answer when nothing else is known: text that was written for the public needs no review.
        let guess = if field.is_published { Attacker } else { Unknown };
        match identifier {
            // What looks like an IP address may be a version number, such as 10.0.0.1.
            IdentifierMatch::Address(address, follows_version) => {
                self.classify_address(address, field.is_version || follows_version, guess)
            }

            // The field's declared type already determines its protection, so this search adds none.
            _ if field.is_judged_by_type => Attacker,

            // A functional mailbox identifies no person.
            IdentifierMatch::Mailbox(mailbox) if is_impersonal_mailbox(mailbox) => Attacker,

            // For the rest, a role that the document states wins over the heuristics.
            IdentifierMatch::Mailbox(mailbox) => {
                // Authors of detection rules put their address there in order to be credited.
                let is_author =
                    self.is_detection_rule_source(field) && follows_author_credit(text_before(text, mailbox));
                self.known.find_role(mailbox).unwrap_or(if is_author { Attacker } else { guess })
            }
            IdentifierMatch::Phone(phone) => {
                let is_help_desk = is_toll_free_or_helpdesk(phone, text_before(text, phone));
                self.known.find_role(phone).unwrap_or(if is_help_desk { Attacker } else { guess })
            }

            // Unless the document states its role, payment data needs a review even in public text.
            IdentifierMatch::BankAccount(number) | IdentifierMatch::PaymentCard(number) => {
                self.known.find_role(number).unwrap_or(Unknown)
            }
        }
    }

    /// Decides whom an IP address belongs to. A private one outside the configured networks gets the role `guess`.
    fn classify_address(&self, address: IpAddr, may_be_version: bool, guess: IdentifierRole) -> IdentifierRole {
        // `10.1.2.3` may be a version number, and `10.0.0.0` names no machine.
        if is_private(address) && (may_be_version || is_range_bound(address)) {
            IdentifierRole::Attacker
        } else if let Some(holder) = self.assets.find_address(address) {
            self.classify_asset(&address.to_string(), holder)
        } else if is_private(address) {
            guess
        } else {
            IdentifierRole::Attacker
        }
    }

    /// One of our names or addresses identifies a victim, and an internal one does even when an attacker used it. But
    /// providers host attackers too, so a person must judge a constituent's value that the document marks for detection.
    fn classify_asset(&self, value: &str, holder: Holder) -> IdentifierRole {
        let is_suspect = !holder.is_internal && self.known.is_asset_for_detection(value);
        if is_suspect { IdentifierRole::Unknown } else { IdentifierRole::Victim }
    }

    fn has_version_type(&self, unit: &Unit) -> bool {
        self.schema.value_type(unit).is_some_and(|value_type| value_type.is_version)
    }

    /// Whether the field is the source text of a detection rule, which names its author.
    fn is_detection_rule_source(&self, field: &FieldContext<'_>) -> bool {
        let Some((unit, attribute)) = field.place else { return false };
        let roles = self.schema.roles(unit, attribute);
        roles.has(FieldRoles::BODY) && roles.has(FieldRoles::ATTRIBUTION) && !roles.has(FieldRoles::PROSE)
    }
}

/// The text that precedes `part`, which must be a slice of `text`.
fn text_before<'t>(text: &'t str, part: &str) -> &'t str {
    text.get(..part.as_ptr().addr() - text.as_ptr().addr()).unwrap_or_default()
}

/// Whether a text has only letters and word separators. It then needs no search: every identifier has a digit or punctuation.
fn is_only_words(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphabetic() || matches!(byte, b' ' | b'-' | b'_'))
}

fn is_dotted_number(value: &str) -> bool {
    value.trim().bytes().all(|c| c.is_ascii_digit() || c == b'.') && value.contains('.')
}

/// Shorter texts identify nobody.
const TEXT_BYTES_MIN: usize = 4;
/// Most fields are this short and contain no identifier, so their roles are looked up only after a match.
const SHORT_TEXT_BYTES: usize = 64;

/// Whether `name@domain` does not identify a person.
fn is_impersonal_mailbox(mailbox: &str) -> bool {
    let mailbox = mailbox.to_ascii_lowercase();
    let Some((name, domain)) = mailbox.rsplit_once('@') else { return false };
    is_role_address(name)
        || is_mailing_list(name, domain)
        || is_placeholder(name, domain)
        || is_ssh_algorithm_or_extension(name, domain)
}

/// Whether a local part is a role address, from RFC 2142 or common among vendors and response teams.
fn is_role_address(name: &str) -> bool {
    /// Suffixes that indicate a role address, because no personal name ends in them.
    const ENDINGS: [&str; 9] =
        ["cert", "helpdesk", "hotline", "secure", "security", "sirt", "support", "vulnerabilities", "vulnerability"];
    #[rustfmt::skip] // A table.
    const WORDS: [&str; 44] = [
        "abuse", "advisories", "bugs", "care", "central", "contact", "customer", "customercare", "customerservice", "cve", "cyber",
        "desk", "disclosure", "git", "help", "hostmaster", "ics", "incident", "info", "it", "kontakt", "legal", "licensing", "media",
        "no", "noc", "noreply", "postmaster", "pr", "press", "privacy", "product", "reply", "report", "response", "sales", "service",
        "services", "soc", "team", "tech", "technical", "us", "webmaster",
    ];

    let is_role_word = |word: &str| WORDS.contains(&word) || ENDINGS.iter().any(|ending| word.ends_with(ending));
    let words = || name.split(['.', '-', '_', '+']);
    // Allow one non-role word, as in `acme-security`. Two, as in `jane.doe.security`, may be a person's name.
    let others = words().filter(|word| !is_role_word(word)).count();
    others == 0 || (others == 1 && words().any(|word| ENDINGS.iter().any(|ending| word.ends_with(ending))))
}

/// Whether an address is a mailing list's. Such addresses often appear in links to list archives.
fn is_mailing_list(name: &str, domain: &str) -> bool {
    domain.starts_with("lists.") || name.ends_with("announce")
}

/// Mailboxes of examples and templates: at the domains that RFC 2606 reserves or that manuals use, or with a name to be filled in.
fn is_placeholder(name: &str, domain: &str) -> bool {
    const DOMAINS: [&str; 6] =
        ["example.com", "example.net", "example.org", "domain.com", "domain.tld", "yourdomain.com"];
    const NAMES: [&str; 7] = ["email", "firstname.lastname", "name", "redacted", "user", "username", "yourname"];
    DOMAINS.contains(&domain) || NAMES.contains(&name)
}

/// SSH names its algorithms and extensions `name@domain` (RFC 4251, section 6).
fn is_ssh_algorithm_or_extension(name: &str, domain: &str) -> bool {
    const DOMAINS: [&str; 5] = ["libssh.org", "lysator.liu.se", "openssh.com", "openssh.org", "ssh.com"];
    const EXTENSIONS: [&str; 7] = ["eow", "fsync", "hardlink", "keepalive", "ping", "statvfs", "zlib"];
    #[rustfmt::skip] // A table.
    const ALGORITHMS: [&str; 14] = [
        "aes128-", "aes192-", "aes256-", "chacha20-", "curve25519-", "diffie-hellman-", "ecdh-", "ecdsa-", "hmac-", "kex-", "mlkem768",
        "rsa-sha2-", "sntrup761", "ssh-",
    ];

    ALGORITHMS.iter().any(|start| name.starts_with(start))
        || (DOMAINS.contains(&domain) && (name.contains('-') || EXTENSIONS.contains(&name)))
}

/// Whether a telephone number is toll-free, or the preceding text describes it as a help desk.
fn is_toll_free_or_helpdesk(phone: &str, before: &str) -> bool {
    const FREE: [&str; 8] = ["800", "1800", "1833", "1844", "1855", "1866", "1877", "1888"];
    const DESKS: [&str; 6] = ["customer service", "help desk", "helpdesk", "hotline", "service desk", "support"];
    const CONTEXT_BYTES: usize = 48;

    let digits: String = phone.chars().filter(char::is_ascii_digit).collect();
    let context = take_suffix(before, CONTEXT_BYTES).to_ascii_lowercase();
    FREE.iter().any(|prefix| digits.starts_with(prefix)) || DESKS.iter().any(|desk| context.contains(desk))
}

/// Whether the detection rule text before an email address credits it as the author's. Licences require keeping the credit.
fn follows_author_credit(before: &str) -> bool {
    const CONTEXT_BYTES: usize = 200;
    let context = take_suffix(before, CONTEXT_BYTES).to_ascii_lowercase();
    let line = context.rsplit('\n').next().unwrap_or_default();

    let open_field = line.rsplit_once('=').filter(|(_, value)| value.matches('"').count() == 1);
    match open_field.and_then(|(key, _)| key.split_whitespace().next_back()) {
        Some("author" | "authors" | "contact" | "copyright" | "maintainer") => true,
        Some("email") => context.contains("author"),
        Some(_) => false,
        None => line.starts_with("author:") || line.contains("contact us"),
    }
}

/// Whether a field was written for the public: any field of MITRE's catalogues, and prose and credits under TLP:CLEAR. Titles,
/// indicators and their comments count as an analyst's working notes, whatever their label.
fn is_written_for_public(marking: &Marking, field: impl FnOnce() -> (UnitRole, FieldRoles)) -> bool {
    let is_open = marking.tlp <= Tlp::Green || marking.tlp_is_default;
    let is_catalogue = is_open && marking.licences.iter().any(|terms| terms.contains("The MITRE Corporation"));

    let is_prose = || {
        let (unit, roles) = field();
        let is_credit = roles.has(FieldRoles::ATTRIBUTION) && roles.has(FieldRoles::DESCRIPTION);
        (roles.has(FieldRoles::FREE_TEXT) || is_credit)
            && !roles.has(FieldRoles::TITLE)
            && !matches!(unit, UnitRole::Indicator | UnitRole::Proposal | UnitRole::Quotation)
    };

    is_catalogue || (marking.tlp == Tlp::Clear && is_prose())
}

/// Whether an address may be a machine inside somebody's network: private (RFC 1918) or unique local (RFC 4193).
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => v4.is_private(),
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

/// Whether a private address begins or ends a large range, as `10.0.0.0/8` does in the filter of a detection rule.
fn is_range_bound(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => matches!(v4.octets(), [.., 0, 0] | [.., 255, 255]),
        IpAddr::V6(v6) => matches!(v6.segments(), [_, 0, 0, 0, 0, 0, 0, 0]),
    }
}

/// Maximum identifier length, equal to that of a host name.
const IDENTIFIER_BYTES_MAX: usize = 253;

#[derive(Default)]
struct Roles {
    by_identifier: BTreeMap<String, IdentifierRole>,
    /// Our own names and addresses in the values that are marked for detection.
    assets_for_detection: BTreeSet<String>,
}

/// Maps each indicator value to its role (attacker, victim...). Built on first use, because most objects never need it.
pub(super) struct KnownRoles<'a> {
    source: Option<(&'a dyn Schema, &'a Units, &'a AssetIndex)>,
    roles: OnceCell<Roles>,
}

impl<'a> KnownRoles<'a> {
    pub(super) fn new(schema: &'a dyn Schema, units: &'a Units, assets: &'a AssetIndex) -> Self {
        Self { source: Some((schema, units, assets)), roles: OnceCell::new() }
    }

    /// Collects the roles now, so that the units may be changed.
    pub(super) fn into_owned(self) -> KnownRoles<'static> {
        self.get_or_collect_roles();
        KnownRoles { source: None, roles: self.roles }
    }

    fn get_or_collect_roles(&self) -> &Roles {
        self.roles
            .get_or_init(|| self.source.map_or_default(|(schema, units, assets)| collect_roles(schema, units, assets)))
    }

    fn is_asset_for_detection(&self, value: &str) -> bool {
        self.get_or_collect_roles().assets_for_detection.contains(value)
    }

    /// The role of an identifier, or else of an email address's domain. The attacker role is not inherited from a domain, which may
    /// have been hijacked from a victim.
    pub(super) fn find_role(&self, identifier: &str) -> Option<IdentifierRole> {
        let identifier = identifier.to_lowercase();
        if let Some(role) = self.get_or_collect_roles().by_identifier.get(&identifier) {
            return Some(*role);
        }

        let (_, domain) = identifier.rsplit_once('@')?;
        self.get_or_collect_roles().by_identifier.get(domain).copied().filter(|role| *role > IdentifierRole::Attacker)
    }
}

fn collect_roles(schema: &dyn Schema, units: &Units, assets: &AssetIndex) -> Roles {
    let mut roles = Roles::default();
    for unit in units.iter() {
        if !assets.is_empty() && schema.is_for_detection(&unit) {
            assets.for_each_match(schema, &unit, FieldRoles::VALUE, |value, _| {
                roles.assets_for_detection.insert(value);
            });
        }

        let role = unit.marking.identifier_role.unwrap_or_default();
        let Some(value) = find_indicator_or_proposal_value(schema, &unit).and_then(decode_text) else { continue };
        for part in value.split('|').map(str::trim).filter(|part| part.len() <= IDENTIFIER_BYTES_MAX) {
            for spelling in list_spellings(&part.to_lowercase()) {
                let known = roles.by_identifier.entry(spelling).or_insert(role);
                *known = merge_roles(role, *known);
            }
        }
    }
    roles
}

/// Merges two roles of one identifier: a stated role beats `Unknown`, and otherwise the more protected role wins.
fn merge_roles(a: IdentifierRole, b: IdentifierRole) -> IdentifierRole {
    match (a, b) {
        (IdentifierRole::Unknown, other) | (other, IdentifierRole::Unknown) => other,
        _ => a.max(b),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_may_give_its_authors_mailbox_and_no_other() {
        let credits = [
            "rule a { meta: author = \"Jane Doe <",
            "  Contact = \"",
            "author = \"Jane\"\n  email  = \"",
            "// For questions contact us at: ",
            "title: T\nauthor: Jane Doe, ",
        ];
        let others =
            ["author = \"Jane\" // sent to ", "$author = \"", "email = \"", "note = \"contact us: ", "\n    Author: "];
        assert_eq!((credits.map(follows_author_credit), others.map(follows_author_credit)), ([true; 5], [false; 5]));
    }

    #[test]
    fn desks_lists_and_algorithms_are_told_from_people() {
        for impersonal in [
            "productcert@vendor.example",
            "PSIRT@vendor.example",
            "product.security@vendor.example",
            "drives-support@vendor.example",
            "customer_service@vendor.example",
            "no-reply@vendor.example",
            "package-announce@lists.project.example",
            "chacha20-poly1305@openssh.com",
            "-etm@openssh.com",
            "zlib@openssh.com",
            "curve25519-sha256@vendor.example",
        ] {
            assert!(is_impersonal_mailbox(impersonal), "{impersonal}");
        }
        for personal in [
            "jane@vendor.example",
            "jane.sales@vendor.example",
            "jane.doe+support@vendor.example",
            "jane@support.vendor.example",
            "jane@openssh.com",
            "jean-luc@vendor.example",
        ] {
            assert!(!is_impersonal_mailbox(personal), "{personal}");
        }
    }

    #[test]
    fn private_hosts_are_told_from_the_bounds_of_their_ranges() {
        let is_private_host = |address| is_private(address) && !is_range_bound(address);
        for host in ["10.1.2.3", "172.31.0.1", "192.168.0.1", "10.20.30.0", "::ffff:10.1.2.3", "fd00::5"] {
            assert!(is_private_host(host.parse().unwrap()), "{host}");
        }
        for none in ["10.0.0.0", "172.16.0.0", "192.168.255.255", "fc00::", "172.32.0.1", "8.8.8.8", "fe80::1"] {
            assert!(!is_private_host(none.parse().unwrap()), "{none}");
        }
    }
}
