//! Reads columns and fields with handling instructions. Unrecognised instructions hold the values for review.

use cresset_protocol::object::marking::Tlp;

use super::category;
use super::cell::parse_flag;
use super::hint::{self, has_any_word, has_word, split_words};
use crate::formats::signs::{self, FieldKind, RestrictionSigns};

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
    is_qualified || !words.is_empty() && has_word(HEADERS, &words.concat())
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
        || category::parse_host_role(cell).is_some_and(|it| it != crate::values::classification::HostRole::Unknown);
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
    !joined.is_empty() && (has_word(UNLIMITED, &joined) || has_word(allowing, &joined))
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
