//! Determines whether an attribute identifies an attacker, a victim or an unknown person.

use std::net::IpAddr;

use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema};

use super::field::{FileTexts, decode_text};
use super::findings::infer_personal_data_from_type;
use super::impersonal::{
    follows_author_credit, is_impersonal_mailbox, is_toll_free_or_helpdesk, is_written_for_public,
};
use super::internal::{InternalAssets, is_private, is_range_bound};
use super::known_roles::KnownRoles;
use super::text::{IdentifierMatch, decode_variants, scan_identifiers};

pub(super) struct RoleDetector<'a> {
    pub(super) schema: &'a dyn Schema,
    pub(super) internal: &'a InternalAssets,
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
        // Checked first: an internal name identifies a victim even when an attacker used it.
        if self.internal.text_mentions_internal_domain(text) {
            return IdentifierRole::Victim;
        }

        let mut role = IdentifierRole::Attacker;
        scan_identifiers(text, &mut |identifier| {
            role = role.max(self.classify_identifier(identifier, text, field));
            // No role is more protected, so the search can stop.
            role == IdentifierRole::Victim
        });
        role
    }

    /// Decides whether an address, phone number or similar identifier found in `text` may be shared freely.
    /// `Attacker` stands for anything that needs no protection, even a harmless help desk number. What merely looks
    /// personal is [`IdentifierRole::Unknown`], which a reviewer can resolve. Only the configuration or the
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
        } else if self.internal.contains_address(address) {
            IdentifierRole::Victim
        } else if is_private(address) {
            guess
        } else {
            IdentifierRole::Attacker
        }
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
