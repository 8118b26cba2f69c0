//! Finds restriction hints ("signs") in any text or field, in the EU's 24 official languages (`docs/reference/labels.md`).
//!
//! A sign is a label, a request not to share, a classification mark or the naming of a victim. Text that explains TLP, and
//! ordinary uses of the same words, are not signs. The cost is linear in the text: each word is looked up once, and only a
//! bounded context around a known word is read.
//!
//! A format reads its own label fields. [`restrict`] reads everything else, in every format.

mod attached;
mod context;
mod findings;
mod labels;
mod names;
mod pass;
#[cfg(test)]
mod tests;
mod text;
mod vocabulary;

use cresset_protocol::object::marking::{Pap, Tlp};

use crate::values::labelling::Label;

pub(crate) use self::attached::find_signs_in_file;
pub(crate) use self::context::is_lure_text_column_header;
pub use self::text::{by_line, in_cell, in_field, in_text, unit_states_pap_amber};
pub use attached::{AttachmentScanner, FileTexts, ScannedFile};
pub use names::{FieldKind, colour, field_kind, names_victim};
pub(crate) use pass::FIELD;
pub use pass::{Fingerprint, SignVerdict, fingerprint, restrict, restrict_and_read_files};
pub(crate) use text::{
    find_signs_in_list_cell, find_signs_in_list_lines, has_only_restriction_words, remove_restriction_and_filler_words,
};

/// The restriction hints found in a text or field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestrictionSigns {
    /// A TLP label that stands alone or fills a TLP field. It may label an element that has no label.
    pub label: Option<Tlp>,
    /// The strictest clearly stated TLP level. It can only tighten a marking.
    pub tlp: Option<Tlp>,
    /// What an unclear sign may mean: a colour in running text, "do not share" (TLP:AMBER), "not for publication" (TLP:GREEN),
    /// an unreadable label or a classification mark (TLP:RED).
    pub suspected: Option<Tlp>,
    /// The strictest PAP label.
    pub pap: Option<Pap>,
    /// Whether the Chatham House Rule (`tlp:ex:chr`) applies.
    pub chatham_house: bool,
    /// Whether the text names a victim.
    pub victim: bool,
    /// Whether a restriction refers to the whole document.
    pub is_about_document: bool,
    /// Whether an attached file cannot be read, which is why TLP:RED is suspected.
    pub has_unread_file: bool,
}

impl RestrictionSigns {
    /// Whether there is no restriction hint.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Merges two results, keeping the stricter value of each field.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            label: self.label.max(other.label),
            tlp: self.tlp.max(other.tlp),
            suspected: self.suspected.max(other.suspected),
            pap: self.pap.max(other.pap),
            chatham_house: self.chatham_house || other.chatham_house,
            victim: self.victim || other.victim,
            is_about_document: self.is_about_document || other.is_about_document,
            has_unread_file: self.has_unread_file || other.has_unread_file,
        }
    }

    /// Whether review is needed, because an ambiguous sign is stricter than the `known` label and all clear signs.
    pub fn holds(self, known: Option<Tlp>) -> bool {
        self.suspected > known.max(self.tlp).max(Some(Tlp::Clear))
    }

    /// The clear restriction hints as labels.
    pub(crate) fn to_labels(self) -> Vec<Label<'static>> {
        let floor = if self.tlp > self.label { self.tlp.map(Label::AtLeast) } else { None };
        let chatham_house = self.chatham_house.then_some(Label::ChathamHouse);
        [self.label.map(Label::Tlp), floor, self.pap.map(Label::Pap), chatham_house].into_iter().flatten().collect()
    }

    /// The clear restriction hints as labels that only restrict.
    pub(crate) fn to_restricting_labels(self) -> Vec<Label<'static>> {
        Self { label: None, pap: self.pap.filter(|pap| *pap >= Pap::Amber), ..self }.to_labels()
    }

    fn from_label(tlp: Tlp) -> Self {
        Self { label: Some(tlp), ..Self::from_stated_tlp(tlp) }
    }

    fn from_stated_tlp(tlp: Tlp) -> Self {
        Self { tlp: Some(tlp), ..Self::default() }
    }

    fn from_suspected_tlp(tlp: Tlp) -> Self {
        Self { suspected: Some(tlp).filter(|tlp| *tlp > Tlp::Clear), ..Self::default() }
    }

    /// PAP has the colours of TLP, without AMBER+STRICT.
    fn from_pap_colour(colour: Tlp) -> Self {
        let pap = match colour {
            Tlp::Clear => Pap::Clear,
            Tlp::Green => Pap::Green,
            Tlp::Amber | Tlp::AmberStrict => Pap::Amber,
            Tlp::Red => Pap::Red,
        };
        Self { pap: Some(pap), ..Self::default() }
    }
}
