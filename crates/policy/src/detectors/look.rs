//! Determines whether an attribute identifies an attacker, a victim or an unknown person.

use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema};

use super::field::text;
use super::findings::class_of_type;
use super::impersonal::{is_authors_mailbox, is_desk_phone, is_impersonal_mailbox, is_published};
use super::internal::{InternalAssets, is_private, is_range_bound};
use super::known::KnownRoles;
use super::text::{IdentifierMatch, any_identifier, readings};

pub(super) struct RoleDetector<'a> {
    pub(super) schema: &'a dyn Schema,
    pub(super) internal: &'a InternalAssets,
    pub(super) known: &'a KnownRoles<'a>,
}

impl RoleDetector<'_> {
    /// The most protected role among the identifiers in an attribute. `subject` is the unit's main value.
    pub(super) fn at(&self, unit: &Unit, attribute: &Attribute, subject: Option<&Attribute>) -> IdentifierRole {
        let Some(text) = text(attribute).filter(|text| text.len() >= TEXT_BYTES_MIN && !is_only_words(text)) else {
            return IdentifierRole::Attacker;
        };
        let is_subject = subject.is_some_and(|subject| std::ptr::eq(subject, attribute));
        let is_version =
            is_subject && is_dotted_number(&text) && self.schema.value_type(unit).is_some_and(|it| it.is_version);
        // The unit's type determines the role of its main value, but not of its other fields.
        let judged_by_type = is_subject && class_of_type(self.schema, unit).is_some();
        // Skip public knowledge bases, and the publisher's identity, which the attribution rules handle.
        let is_public = || self.schema.roles(unit, attribute).has(FieldRoles::PUBLIC);
        if text.len() > SHORT_TEXT_BYTES && is_public() {
            return IdentifierRole::Attacker;
        }
        let is_published =
            is_published(&unit.marking, || (self.schema.unit_role(unit), self.schema.roles(unit, attribute)));
        // The source text of a detection rule, which names its author.
        let has_credits = || {
            let roles = self.schema.roles(unit, attribute);
            roles.has(FieldRoles::BODY) && roles.has(FieldRoles::ATTRIBUTION) && !roles.has(FieldRoles::PROSE)
        };
        let role_in = |text: &str| self.in_text(text, judged_by_type, is_version, is_published, &has_credits);
        let seen = readings(&text).map(|text| role_in(&text)).max();
        seen.filter(|role| *role > IdentifierRole::Attacker && !is_public()).unwrap_or_default()
    }

    /// Only the configuration or the document can establish a victim. Heuristic matches yield [`IdentifierRole::Unknown`], which a
    /// reviewer can resolve. In published text, heuristics apply only to payment data.
    fn in_text(
        &self,
        text: &str,
        judged_by_type: bool,
        is_version: bool,
        is_published: bool,
        has_credits: &dyn Fn() -> bool,
    ) -> IdentifierRole {
        let guess = if is_published { IdentifierRole::Attacker } else { IdentifierRole::Unknown };
        let before = |part: &str| text.get(..part.as_ptr().addr() - text.as_ptr().addr()).unwrap_or_default();
        // Checked first: an internal name identifies a victim even when an attacker used it.
        if self.internal.is_named_in(text) {
            return IdentifierRole::Victim;
        }
        let mut role = IdentifierRole::Attacker;
        any_identifier(text, &mut |found| {
            role = role.max(match found {
                IdentifierMatch::Address(address, follows_version)
                    if is_private(address) && (is_version || follows_version || is_range_bound(address)) =>
                {
                    IdentifierRole::Attacker
                }
                IdentifierMatch::Address(address, _) if self.internal.holds(address) => IdentifierRole::Victim,
                IdentifierMatch::Address(address, _) if is_private(address) => guess,
                IdentifierMatch::Address(..) => IdentifierRole::Attacker,
                _ if judged_by_type => IdentifierRole::Attacker,
                IdentifierMatch::Mailbox(mailbox) if is_impersonal_mailbox(mailbox) => IdentifierRole::Attacker,
                IdentifierMatch::Mailbox(mailbox) if has_credits() && is_authors_mailbox(before(mailbox)) => {
                    self.known.role_of(mailbox).unwrap_or(IdentifierRole::Attacker)
                }
                IdentifierMatch::Phone(phone) if is_desk_phone(phone, before(phone)) => {
                    self.known.role_of(phone).unwrap_or(IdentifierRole::Attacker)
                }
                IdentifierMatch::Mailbox(text) | IdentifierMatch::Phone(text) => {
                    self.known.role_of(text).unwrap_or(guess)
                }
                IdentifierMatch::BankAccount(text) | IdentifierMatch::PaymentCard(text) => {
                    self.known.role_of(text).unwrap_or(IdentifierRole::Unknown)
                }
            });
            role == IdentifierRole::Victim
        });
        role
    }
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
