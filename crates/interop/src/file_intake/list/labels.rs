//! What a line, a row or a whole list says about handling, and how that is written into a MISP event.
//!
//! Unrecognised instructions in a column or field hold the values for review.

use cresset_protocol::object::marking::{Pap, Tlp};
use serde::Serialize;

use super::cell::parse_flag;
use super::hint::{self, has_any_word, has_word, split_words};
use crate::formats::signs::{self, FieldKind, RestrictionSigns};
use crate::values::labelling::HELD;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ListLabels {
    signs: RestrictionSigns,
    /// The narrowest MISP distribution, if it is below 3.
    pub(super) distribution: Option<u8>,
}

#[derive(Serialize)]
pub(super) struct Tag {
    pub(super) name: String,
}

impl From<RestrictionSigns> for ListLabels {
    fn from(signs: RestrictionSigns) -> Self {
        // Victims are tracked per value, and the caller decides a restriction hint's scope.
        Self { signs: RestrictionSigns { victim: false, is_about_document: false, ..signs }, distribution: None }
    }
}

impl ListLabels {
    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }

    pub(super) fn merge(&mut self, other: impl Into<Self>) {
        let other = other.into();
        self.signs = self.signs.and(other.signs);
        self.distribution = self.distribution.into_iter().chain(other.distribution).min();
    }

    /// The TLP that is stated as a label. TLP:RED always counts as one, since nothing is stricter.
    pub(super) fn labelled_tlp(self) -> Option<Tlp> {
        self.signs.tlp.filter(|tlp| self.signs.label.is_some() || *tlp == Tlp::Red)
    }

    /// Keeps only the restrictions, for values to which the labels may or may not apply.
    pub(super) fn keep_restrictions(self) -> Self {
        let tlp = self.signs.tlp.filter(|tlp| *tlp > Tlp::Clear);
        let pap = self.signs.pap.filter(|pap| matches!(pap, Pap::Amber | Pap::Red));
        Self { signs: RestrictionSigns { label: None, tlp, pap, ..self.signs }, ..self }
    }

    /// Sets the PAP, unless one is stated.
    pub(super) fn with_default_pap(self, pap: Option<Pap>) -> Self {
        Self { signs: RestrictionSigns { pap: self.signs.pap.or(pap), ..self.signs }, ..self }
    }

    /// Keeps only the explicit TLP and PAP labels, which permit sharing and use.
    pub(super) fn keep_explicit_labels(self) -> Self {
        RestrictionSigns {
            label: self.labelled_tlp(),
            tlp: self.labelled_tlp(),
            pap: self.signs.pap,
            ..RestrictionSigns::default()
        }
        .into()
    }

    /// Whether the stated or suspected level is TLP:AMBER or stricter.
    pub(super) fn is_amber_or_stricter(self) -> bool {
        self.signs.tlp.max(self.signs.suspected) >= Some(Tlp::Amber)
    }

    /// Whether a phrase such as "do not share" needs review, because it may be stricter than the enclosing labels `outer`.
    pub(super) fn needs_review(self, outer: Self) -> bool {
        self.signs.suspected >= Some(Tlp::Amber) && self.signs.holds(outer.signs.tlp)
    }

    /// The MISP tags for an element within `outer`. A level that is only mentioned gets a tag that restricts but does not label.
    pub(super) fn to_misp_tags(self, outer: Option<Self>) -> Vec<Tag> {
        let around = outer.unwrap_or_default();
        let is_strict_row = outer.is_some() && self.signs.tlp >= Some(Tlp::Amber);
        let label = if is_strict_row { self.signs.tlp } else { self.labelled_tlp() };
        let floor = self.signs.tlp.max(self.signs.suspected.filter(|tlp| *tlp == Tlp::Green));
        let floor = floor.filter(|tlp| *tlp > Tlp::Clear && Some(*tlp) > label.max(around.signs.tlp));

        let name = |tlp: Tlp| tlp.label().to_lowercase();
        let names = [
            label.filter(|tlp| Some(*tlp) > around.labelled_tlp()).map(name),
            floor.map(|tlp| format!("source:{}\"", name(tlp).replace(':', "=\""))),
            self.signs.pap.map(|pap| pap.label().to_owned()),
            self.signs.chatham_house.then(|| "tlp:ex:chr".to_owned()),
            self.needs_review(around).then(|| HELD.to_owned()),
        ];
        names.into_iter().flatten().map(|name| Tag { name }).collect()
    }

    /// A summary for the publish plan.
    pub(super) fn describe(self) -> Option<String> {
        let parts = [
            self.signs.tlp.map(|tlp| tlp.label().to_owned()),
            self.signs.pap.map(|pap| pap.label().to_owned()),
            self.distribution.map(|level| format!("distribution {level}")),
            self.needs_review(Self::default()).then(|| "unclear restriction".to_owned()),
        ];
        Some(parts.into_iter().flatten().collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
    }
}

/// The restrictions in the prose around a list, where "confidential" counts even in the middle of a sentence.
pub(super) fn find_restrictions_in_prose(text: &str) -> RestrictionSigns {
    signs::find_signs_in_list_lines(text).into_values().fold(RestrictionSigns::default(), RestrictionSigns::and)
}

/// Keeps only the restrictions, and drops any label.
pub(super) fn keep_only_restrictions(signs: RestrictionSigns) -> RestrictionSigns {
    RestrictionSigns { is_about_document: signs.is_about_document, ..ListLabels::from(signs).keep_restrictions().signs }
}

/// The restrictions in a remark or cell. A bare colour counts as a TLP level, as in `C2, red` or `C2 RED`.
pub(super) fn find_restrictions_in_remark(text: &str) -> RestrictionSigns {
    let last = text.rsplit(' ').next().filter(|word| !word.contains(char::is_lowercase));
    let parts = text.split([',', ';', '|', '\t', '\n']).flat_map(|part| part.split(" - ")).chain(last);
    // Whether a colour after `TLP` is a label depends on the whole text.
    let is_bare = |part: &&str| signs::colour(part).is_some() && !part.to_ascii_lowercase().contains("tlp");
    let colours = parts.map(str::trim).filter(|part| part.len() < text.len()).filter(is_bare);
    colours
        .map(|part| keep_only_restrictions(signs::in_cell(part)))
        .fold(signs::find_signs_in_list_cell(text), RestrictionSigns::and)
}

/// Headers that are about handling in a list, although fields of other formats with these names are not.
const HEADERS: &str = "accesslevel audience caveat caveats embargo embargountil empfängerkreis intendedaudience needtoknow \
                       releasable releasableto releaseto relto sharedwith verteiler";
/// Words that can follow `Sharing` or `Handling` in a header.
const QUALIFIERS: &str = "allowed an caveat caveats conditions erlaubt group guidance instruction instructions list note notes \
                          permission permitted rule rules scope terms to with";
/// Headers under which "no" and "none" allow sharing, and "yes" does not.
const LIMITS: &str = "caveat caveats classification confidentiality einstufung embargo handling marking markings need \
                      restriction restrictions sensitivity vertraulichkeit";
/// Cell values that impose no restriction, with spaces removed.
const UNLIMITED: &str = "all alle anyone everyone frei na norestriction norestrictions offen open openbaar public publiczne \
                         publique pubblico público shareable unclassified unlimited unrestricted öffentlich";
/// Values that show a `Classification` column to be about the threat and not about confidentiality.
const VERDICTS: &str = "adware apt botnet loader rat spyware stealer suspicious trojan worm";

/// Whether a header is about handling although [`signs::field_kind`] does not know it.
pub(super) fn is_handling_header(words: &[String]) -> bool {
    let is_qualified = matches!(words, [first, second]
        if has_word(QUALIFIERS, second) && signs::field_kind(first) == Some(FieldKind::Handling));
    is_qualified || has_word(HEADERS, &words.concat())
}

/// Whether a header such as `Classification` can also be about the kind of threat.
pub(super) fn may_classify_threats(header: &[String]) -> bool {
    header.iter().any(|word| word.starts_with("clas") || word.starts_with("klas") || word == "einstufung")
}

/// Whether a cell names a kind of threat. `C2` is also a level of confidentiality.
pub(super) fn names_threat_kind(cell: &str) -> bool {
    let words = split_words(cell);
    let is_verdict =
        || has_any_word(&words, VERDICTS) || hint::has_hostile_word(&words) || hint::states_benign_verdict(&words);
    let is_category =
        || hint::parse_host_role(cell).is_some_and(|it| it != crate::values::classification::HostRole::Unknown);
    words.len() <= 3 && words != ["c2"] && !super::prose::has_restriction_word(cell) && (is_category() || is_verdict())
}

/// The restrictions in a cell of a column such as `Sharing`. Unrecognised text is suspected to mean TLP:RED.
pub(super) fn find_restrictions_in_handling_cell(header: &str, cell: &str) -> RestrictionSigns {
    let kind = signs::field_kind(header);
    let found = signs::in_field(if kind.is_some() { header } else { "handling" }, cell).and(signs::in_cell(cell));
    let is_understood = match kind {
        _ if found.tlp.max(found.suspected) >= Some(Tlp::Amber) => true,
        Some(FieldKind::Pap) => true,
        // Extra words beside a colour, as in `Green (AT only)`, may be a further restriction.
        _ if !found.is_empty() => signs::remove_restriction_and_filler_words(cell)
            .split_whitespace()
            .all(|word| word.eq_ignore_ascii_case("community") || has_word(UNLIMITED, &word.to_lowercase())),
        Some(FieldKind::Tlp) => cell.contains(|c: char| c.is_ascii_alphabetic()),
        _ => is_unrestricted(&split_words(header), cell),
    };
    if is_understood { found } else { RestrictionSigns { suspected: Some(Tlp::Red), ..found } }
}

/// The restrictions in a JSON field: each of its labels if `is_label_field`, or a flag such as `"public": false`.
pub(super) fn find_restrictions_in_json_field(key: &str, text: &str, is_label_field: bool) -> RestrictionSigns {
    if is_label_field {
        let labels = text.split(", ").filter(|label| !label.is_empty());
        return labels
            .map(|label| find_restrictions_in_handling_cell(key, label))
            .fold(RestrictionSigns::default(), RestrictionSigns::and);
    }

    let restricts = find_restricting_flag_value(key).is_some_and(|value| parse_flag(text) == Some(value));
    let suspected = restricts.then_some(Tlp::Amber);
    signs::in_field(key, text).and(RestrictionSigns { suspected, ..RestrictionSigns::default() })
}

/// The value with which a flag such as `private` holds its record; `None` for any other key.
pub(super) fn find_restricting_flag_value(key: &str) -> Option<bool> {
    match split_words(key.rsplit('.').next().unwrap_or(key)).concat().as_str() {
        "private" | "isprivate" | "compromised" | "infected" | "isinfected" => Some(true),
        "public" | "ispublic" => Some(false),
        _ => None,
    }
}

fn is_unrestricted(header: &[String], cell: &str) -> bool {
    let joined = split_words(cell).concat();
    let allowing =
        if has_any_word(header, LIMITS) { "false keine nein no non none" } else { "allowed ja ok oui true y yes" };
    has_word(UNLIMITED, &joined)
        || has_word(allowing, &joined)
        || may_classify_threats(header) && names_threat_kind(cell)
}

/// The restriction hints in a line such as `Sharing: members only`; `None` if it is about something else.
pub(super) fn find_restrictions_in_handling_line(key: &str, value: &str) -> Option<RestrictionSigns> {
    let words = split_words(key);
    // Reports say under `Distribution:` how malware spreads, and quote `visibility:` from style sheets.
    let is_field = words.len() == 1
        && !has_any_word(&words, "distribution visibility")
        && signs::field_kind(key) == Some(FieldKind::Handling);
    if !is_field && !is_handling_header(&words) {
        return None;
    }
    Some(RestrictionSigns {
        suspected: find_restrictions_in_handling_cell(key, value).suspected,
        ..RestrictionSigns::default()
    })
}
