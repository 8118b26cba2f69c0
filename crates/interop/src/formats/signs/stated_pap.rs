//! Finds a PAP:AMBER that an author wrote. A marking cannot show that, because PAP:AMBER is also the default.

use std::sync::LazyLock;

use aho_corasick::AhoCorasick;
use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::marking::Pap;

use super::text::in_field;
use crate::values::fields::text;
use crate::values::json::keys;
use crate::values::labelling::StatedHandling;

/// Texts up to this length are also read as tags. A longer one without a space is encoded data, such as an attachment.
const TAG_BYTES_MAX: usize = 1024;

/// The beginnings of `PAP`, of "Permissible Actions Protocol" and of IEP's `permitted_actions`.
static KEYWORDS: LazyLock<Option<AhoCorasick>> =
    LazyLock::new(|| AhoCorasick::builder().ascii_case_insensitive(true).build(["pap", "permi"]).ok());

/// Whether any field of a unit states PAP:AMBER: as a tag, in running text, or as the colour in a field named after PAP.
pub fn unit_states_pap_amber(unit: &Unit) -> bool {
    unit.attributes.iter().any(field_states_pap_amber)
}

fn field_states_pap_amber(field: &Attribute) -> bool {
    let token = field.value.as_str();
    let is_short = token.len() <= TAG_BYTES_MAX;
    if !is_short && !token.contains(' ') {
        return false;
    }

    // Every hub reads every field this way, so only those with a keyword get the costly checks.
    let key = keys(field).next_back().unwrap_or_default();
    if KEYWORDS.as_ref().is_some_and(|keywords| !keywords.is_match(token) && !keywords.is_match(key)) {
        return false;
    }

    let Some(text) = text(field) else { return false };
    in_field(key, &text).pap == Some(Pap::Amber) || is_short && StatedHandling::from_tag(&text).pap == Some(Pap::Amber)
}
