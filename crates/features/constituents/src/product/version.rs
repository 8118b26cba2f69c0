//! Parses and compares vendors' versions and version ranges. Comparisons return `None` when the result is ambiguous.

use std::cmp::Ordering;

use self::VersionOperator::{Above, AtLeast, Below, Is, IsNot, UpTo};

/// Pre-release markers, in ascending order.
const PRE_RELEASES: [&str; 5] = ["dev", "alpha", "beta", "pre", "rc"];
/// Phrases and their operators. A phrase must be listed before any of its prefixes.
const BEFORE_VERSION: [(&str, &str); 12] = [
    ("up to and including", "<="),
    ("up to", "<="),
    ("prior to", "<"),
    ("earlier than", "<"),
    ("before", "<"),
    ("later than", ">"),
    ("after", ">"),
    ("since", ">="),
    ("from", ">="),
    ("through", "<="),
    ("to", "<="),
    ("-", "<="),
];
const DOWNWARDS: [&str; 5] = ["earlier", "prior", "below", "older", "lower"];
const UPWARDS: [&str; 4] = ["later", "above", "newer", "higher"];
/// Words that precede the number of a later build of a version.
const POST_RELEASES: [&str; 8] = ["sp", "update", "upd", "hf", "hotfix", "patch", "build", "cu"];
/// Architecture suffixes that RPM appends to a package version.
const ARCHITECTURES: [&str; 9] = ["src", "noarch", "x86_64", "i686", "aarch64", "ppc64", "ppc64le", "s390", "s390x"];
const FILLERS: [&str; 6] = ["all", "version", "versions", "and", "or", "*"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VersionPart<'t> {
    Number(u64),
    Word(&'t str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VersionOperator {
    Below,
    UpTo,
    Is,
    IsNot,
    AtLeast,
    Above,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProductVersionSet {
    /// Bounds such as `>=1.0` and `<2.0`, in the order written. Empty means all versions, and `None` an unparsable range.
    constraints: Option<Vec<(VersionOperator, String)>>,
}

impl VersionOperator {
    fn split_prefix(word: &str) -> (Option<Self>, &str) {
        let signs = [("<=", UpTo), (">=", AtLeast), ("!=", IsNot), ("<", Below), (">", Above), ("=", Is)];
        let found = signs.into_iter().find_map(|(sign, operator)| Some((Some(operator), word.strip_prefix(sign)?)));
        found.unwrap_or((None, word))
    }

    fn is_satisfied_by(self, version: &str, bound: &str) -> Option<bool> {
        let order = compare_versions(version, bound)?;
        // A bound of `7.2` may mean all of 7.2.x.
        let may_be_inside = order.is_gt() && has_numeric_prefix(version, bound);
        match self {
            Self::Is | Self::UpTo if may_be_inside => None,
            Self::Below => Some(order.is_lt()),
            Self::UpTo => Some(order.is_le()),
            Self::Is => Some(order.is_eq()),
            Self::IsNot => Some(order.is_ne()),
            Self::AtLeast => Some(order.is_ge()),
            Self::Above => Some(order.is_gt()),
        }
    }
}

impl ProductVersionSet {
    pub(crate) const ALL: Self = Self { constraints: Some(Vec::new()) };

    /// One version, a `vers` range, or a range in words such as `All versions < V2.9` or `7.2.0 through 7.2.4`.
    pub(crate) fn parse(text: &str) -> Self {
        Self { constraints: parse_constraints(&text.to_lowercase()) }
    }

    /// Whether `version` is in the set. Returns `None` if the range is unparsable, or if the comparison is
    /// ambiguous.
    pub(crate) fn contains(&self, version: &str) -> Option<bool> {
        let constraints = self.constraints.as_ref()?;

        // `<7.2.8, <7.4.3` has one bound for each branch, and the nearest applies.
        if constraints.len() > 1 && constraints.iter().all(|(operator, _)| matches!(operator, Below | UpTo)) {
            return is_below_nearest_bound(constraints, version);
        }

        satisfies_constraints(constraints, version)
    }

    /// Like [`Self::contains`], for the version in a product's name: `V7.4` includes 7.4.1 and 7.4 SP1.
    pub(crate) fn contains_version_including_patch_releases(&self, version: &str) -> Option<bool> {
        match self.constraints.as_deref()? {
            [(Is | UpTo, series)] if has_numeric_prefix(version, series) => Some(true),
            _ => self.contains(version),
        }
    }

    /// Whether a bound begins with the same number as `version`.
    pub(crate) fn shares_major_version(&self, version: &str) -> bool {
        self.constraints.iter().flatten().any(|(_, bound)| count_common_leading_parts(version, bound) > 0)
    }

    /// For a range with only an upper bound, the number of leading parts that the bound shares with `version`.
    pub(crate) fn count_parts_shared_with_bound(&self, version: &str) -> Option<usize> {
        match self.constraints.as_deref()? {
            [(Below | UpTo, bound)] => Some(count_common_leading_parts(version, bound)),
            _ => None,
        }
    }

    /// Whether `version` is older than every version in the set.
    pub(crate) fn is_newer_than(&self, version: &str) -> Option<bool> {
        match self.constraints.as_ref()?.first()? {
            (Is | AtLeast, first) => compare_versions(version, first).map(Ordering::is_lt),
            (Above, last) => compare_versions(version, last).map(Ordering::is_le),
            _ => Some(false),
        }
    }
}

/// Each exact version is an alternative, and so is each interval from a lower bound to the next upper one.
fn satisfies_constraints(constraints: &[(VersionOperator, String)], version: &str) -> Option<bool> {
    let mut alternatives = Vec::new();
    let mut open_lower_bound = None;
    let mut is_allowed = Some(true);
    for (operator, bound) in constraints {
        let is_satisfied = operator.is_satisfied_by(version, bound);
        match operator {
            IsNot => is_allowed = three_valued_and(is_allowed, is_satisfied),
            Is => alternatives.push(is_satisfied),
            AtLeast | Above => alternatives.extend(open_lower_bound.replace(is_satisfied)),
            Below | UpTo => {
                alternatives.push(three_valued_and(open_lower_bound.take().unwrap_or(Some(true)), is_satisfied))
            }
        }
    }
    alternatives.extend(open_lower_bound);
    three_valued_and(is_allowed, is_any_true_or_empty(&alternatives))
}

/// Whether some alternative holds, or there is none. `None` if that depends on an unknown one.
fn is_any_true_or_empty(alternatives: &[Option<bool>]) -> Option<bool> {
    if alternatives.is_empty() || alternatives.contains(&Some(true)) {
        Some(true)
    } else if alternatives.contains(&None) {
        None
    } else {
        Some(false)
    }
}

/// Checks `version` against several upper bounds. The result is unknown if only the bound of another branch admits it.
fn is_below_nearest_bound(bounds: &[(VersionOperator, String)], version: &str) -> Option<bool> {
    if bounds.iter().all(|(operator, bound)| operator.is_satisfied_by(version, bound) == Some(false)) {
        return Some(false);
    }

    let (operator, nearest) = bounds.iter().max_by_key(|(_, bound)| count_common_leading_parts(version, bound))?;
    operator.is_satisfied_by(version, nearest).filter(|is_inside| *is_inside)
}

fn three_valued_and(one: Option<bool>, other: Option<bool>) -> Option<bool> {
    if one == Some(false) || other == Some(false) { Some(false) } else { one.and(other) }
}

/// Rewrites phrases such as `prior to` as operators, and puts spaces between all parts of a range.
///
/// In `1.0 to 2.0` the first version is a bound too, so a `~` marks the place: `1.0 ~ <= 2.0`.
fn normalise_range(text: &str) -> String {
    let spaced = text.replace(['|', ',', ';'], " ").replace('<', " <").replace('>', " >");
    let mut range = format!(" {} ", spaced.split_whitespace().collect::<Vec<_>>().join(" "));
    for (phrase, sign) in BEFORE_VERSION {
        let marker = if sign.starts_with('<') { "~ " } else { "" };
        range = range.replace(&format!(" {phrase} "), &format!(" {marker}{sign} "));
    }
    range
}

/// Parses a range in lower case, as `vers:` or in words, into operators and their versions. Returns `None` if it is
/// not understood.
fn parse_constraints(text: &str) -> Option<Vec<(VersionOperator, String)>> {
    let text = text.strip_prefix("vers:").and_then(|rest| rest.split_once('/')).map_or(text, |(_, range)| range);
    let is_list = text.contains(['|', ',', ';']);

    let mut bounds = Vec::<(VersionOperator, String)>::new();
    let mut pending_operator = None;
    let mut is_build_word = false;
    for word in normalise_range(text).split_whitespace().filter(|word| !FILLERS.contains(word)) {
        // `17 Update 5` is one version.
        let is_build_number = is_build_word && starts_like_version(word);
        is_build_word = POST_RELEASES.contains(&word);
        if is_build_word || is_build_number {
            bounds.last_mut()?.1.extend([" ", word]);
        } else {
            parse_word_into_bounds(&mut bounds, &mut pending_operator, word, is_list)?;
        }
    }

    put_lower_bound_first(&mut bounds);
    if pending_operator.is_some() { None } else { Some(bounds) }
}

/// Adds one word of a version range, such as `<=`, `8.2` or `earlier`, to `bounds`. `None` if it is not understood.
///
/// Advisories state ranges in free text, which is read from left to right. So `8.2` first becomes the exact bound
/// `(Is, "8.2")`, and a following `earlier` changes that to `(UpTo, "8.2")`.
fn parse_word_into_bounds(
    bounds: &mut Vec<(VersionOperator, String)>,
    pending_operator: &mut Option<VersionOperator>,
    word: &str,
    is_list: bool,
) -> Option<()> {
    // An operator may stand alone, and then waits for its version.
    let (operator, version) = VersionOperator::split_prefix(word);
    *pending_operator = operator.or(*pending_operator);

    if version.is_empty() {
        return Some(());
    }

    // A version takes the waiting operator, or else is exact.
    if starts_like_version(version) {
        return add_version_bound(bounds, pending_operator.take().unwrap_or(Is), version, is_list);
    }

    // `2.1 SP3` is one version.
    if version.contains(|c: char| c.is_ascii_digit()) {
        bounds.last_mut()?.1.extend([" ", version]);
        return Some(());
    }

    convert_last_version_to_bound(bounds, version)
}

/// Adds `version` with its operator. Returns `None` if it may itself be a range.
fn add_version_bound(
    bounds: &mut Vec<(VersionOperator, String)>,
    operator: VersionOperator,
    version: &str,
    is_list: bool,
) -> Option<()> {
    if may_be_range(version) {
        return None;
    }

    // In `8.x < 8.2`, the first version is a lower bound too, unless the text is a list of alternatives.
    let ends_interval = !is_list && matches!(operator, Below | UpTo);
    if ends_interval && let Some((last @ Is, _)) = bounds.last_mut() {
        *last = AtLeast;
    }
    bounds.push((operator, version.to_owned()));
    Some(())
}

/// Turns the preceding exact version into a bound, as `word` says: "earlier", "later", or `~`, which stands for "to".
/// Returns `None` for any other word. Only `~` may come without such a version.
fn convert_last_version_to_bound(bounds: &mut [(VersionOperator, String)], word: &str) -> Option<()> {
    let Some((last @ Is, _)) = bounds.last_mut() else { return (word == "~").then_some(()) };
    if word == "~" || UPWARDS.contains(&word) {
        *last = AtLeast;
    } else if DOWNWARDS.contains(&word) {
        *last = UpTo;
    } else {
        return None;
    }
    Some(())
}

/// `vers` ranges are sorted, but hand-written ones may not be: `<2.0, >=1.0`.
fn put_lower_bound_first(bounds: &mut [(VersionOperator, String)]) {
    if let [(Below | UpTo, upper), (AtLeast | Above, lower)] = &*bounds
        && compare_versions(lower, upper) == Some(Ordering::Less)
    {
        bounds.reverse();
    }
}

pub(crate) fn starts_like_version(word: &str) -> bool {
    word.trim_start_matches(['v', 'V']).starts_with(|first: char| first.is_ascii_digit())
}

/// Takes the version out of names such as `Example ABC <4.2`, `LOGO! V8.3 BM`, `Linux (v. 8)` and `telnet-1:0.17-65.el7_6.src`.
pub(crate) fn split_name_and_version(full: &str) -> (String, Option<String>) {
    if !full.contains(' ') {
        return split_package_name_and_version(full);
    }

    let full = full.replace("(v. ", "(v").replace("(v ", "(v");
    let words = Vec::from_iter(full.split_whitespace());
    let Some(start) = find_version_start(&words) else { return (full, None) };
    let end = start + 1 + words.iter().skip(start + 1).take_while(|word| is_version_continuation(word)).count();
    let version = Vec::from_iter(words.iter().take(end).skip(start).copied().map(normalise_word)).join(" ");

    // In `ABC prior to 4.2`, the words before the number belong to the version.
    let before = Vec::from_iter(words.iter().take(start).copied()).join(" ");
    let (before, sign) = split_trailing_range_phrase(&before).unwrap_or((&before, ""));
    let name = Vec::from_iter(std::iter::once(before).chain(words.iter().skip(end).copied())).join(" ");
    (name, Some(format!("{sign}{version}")))
}

/// Splits a phrase such as `prior to` off the end of `text`. Returns the rest, and the phrase's operator.
fn split_trailing_range_phrase(text: &str) -> Option<(&str, &'static str)> {
    let mut phrases = BEFORE_VERSION.iter().filter(|(phrase, _)| *phrase != "-");
    phrases.find_map(|(phrase, sign)| Some((text.strip_suffix(phrase)?.strip_suffix(' ')?, *sign)))
}

/// Finds the word with which the version in a name begins. The first word always belongs to the name.
fn find_version_start(words: &[&str]) -> Option<usize> {
    let find = |is_start: fn(&str) -> bool| words.iter().skip(1).position(|word| is_start(&normalise_word(word)));
    let position = find(is_version_start).or_else(|| find(is_major_version))?;
    Some(position + 1)
}

/// Whether a word after a version still belongs to it, like `SP1` or `earlier`. A remark in brackets does not.
fn is_version_continuation(word: &str) -> bool {
    if word.starts_with('(') {
        return false;
    }

    let word = normalise_word(word);
    let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
    let tables: [&[&str]; 5] = [&POST_RELEASES, &FILLERS, &DOWNWARDS, &UPWARDS, &["to", "through"]];
    is_version_start(&word)
        || is_major_version(&word)
        || letters.is_empty()
        || tables.iter().any(|table| table.contains(&letters))
}

/// Whether a word is like `v17` or `v2022`. Without a dot, other numbers after `V` are models, as in `SINAMICS V90`.
fn is_major_version(word: &str) -> bool {
    matches!(word.strip_prefix('v').map(str::parse::<u16>), Some(Ok(0..30 | 1900..3000)))
}

/// Puts a word in lower case, without the punctuation around it. The brackets of `15.2(4)` stay.
fn normalise_word(word: &str) -> String {
    let word = word.trim_end_matches([',', ':']);
    let has_inner_bracket = word.trim_start_matches('(').contains('(');
    let bare = if has_inner_bracket { word } else { word.trim_matches(['(', ')']) };
    bare.to_lowercase()
}

fn split_package_name_and_version(full: &str) -> (String, Option<String>) {
    let mut splits = full.match_indices(['-', ':', '@']).filter_map(|(at, _)| full.get(..at).zip(full.get(at + 1..)));
    let Some((name, version)) = splits.find(|(_, rest)| is_version_start(rest)) else { return (full.to_owned(), None) };
    let built = version.rsplit_once('.').filter(|(_, last)| ARCHITECTURES.contains(last));
    (name.to_owned(), Some(built.map_or(version, |(version, _)| version).to_owned()))
}

fn is_version_start(text: &str) -> bool {
    let word = text.split('-').next().unwrap_or_default();
    // IEEE 802.11 is in the names of many devices.
    let is_number = starts_like_version(word) && word.trim_end_matches('.').contains('.') && !word.starts_with("802.");
    is_number || text.starts_with(['<', '>']) || text.starts_with("vers:")
}

fn count_common_leading_parts(version: &str, other: &str) -> usize {
    let (Some(left), Some(right)) = (split_into_parts(version), split_into_parts(other)) else { return 0 };
    left.iter().zip(&right).take_while(|(one, other)| one == other).count()
}

/// `1.0-2.0` and `20-33` may be ranges, or versions with their builds.
fn may_be_range(word: &str) -> bool {
    let is_dotted = |half: &str| half.contains('.') && half.chars().all(|c| c.is_ascii_digit() || c == '.');
    let Some((from, to)) = word.split_once('-') else { return false };
    let ascends = matches!((from.parse::<u16>(), to.parse::<u16>()), (Ok(first), Ok(last)) if first < last);
    ascends || (is_dotted(from) && is_dotted(to))
}

/// Whether a word is like `r6.05`, which may be a version or a part of the name.
pub(super) fn is_r_prefixed_version(word: &str) -> bool {
    word.strip_prefix(['r', 'R']).is_some_and(|number| starts_like_version(number) && number.contains('.'))
}

/// Splits a version into numbers and words, ignoring a leading `v` or package epoch.
fn split_into_parts(version: &str) -> Option<Vec<VersionPart<'_>>> {
    let version = version.split_once(':').map_or(version, |(_, rest)| rest);
    let mut rest = Some(version).filter(|version| starts_like_version(version))?.trim_start_matches('v');
    let mut parts = Vec::new();
    let is_letter = |c: char| c.is_alphabetic() || c == '*';
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit() || is_letter(c)) {
        rest = rest.get(start..)?;
        let is_number = rest.starts_with(|c: char| c.is_ascii_digit());
        let end = rest.find(|c: char| if is_number { !c.is_ascii_digit() } else { !is_letter(c) });
        let (part, after) = rest.split_at_checked(end.unwrap_or(rest.len()))?;
        let part = if part == "upd" { "update" } else { part };
        parts.push(if is_number { VersionPart::Number(part.parse().ok()?) } else { VersionPart::Word(part) });
        rest = after;
    }
    Some(parts)
}

/// Whether `other` is a purely numeric prefix of `version`.
fn has_numeric_prefix(version: &str, other: &str) -> bool {
    let is_numeric = |parts: &[VersionPart<'_>]| parts.iter().all(|part| matches!(part, VersionPart::Number(_)));
    split_into_parts(version)
        .zip(split_into_parts(other))
        .is_some_and(|(long, short)| long.starts_with(&short) && is_numeric(&short))
}

/// Compares two versions part by part. Returns `None` if one is unparsable, or if their order is ambiguous.
fn compare_versions(version: &str, other: &str) -> Option<Ordering> {
    if version == other {
        return Some(Ordering::Equal);
    }

    let version_parts = split_into_parts(version)?;
    let other_parts = split_into_parts(other)?;

    for at in 0..version_parts.len().max(other_parts.len()) {
        let order = match (version_parts.get(at).copied(), other_parts.get(at).copied()) {
            // A wildcard, as in `8.x`, matches all the remaining parts.
            (_, Some(VersionPart::Word("x" | "*"))) => return Some(Ordering::Equal),

            // A constituent that registered `7.2` may run any 7.2.x, so the order against `7.2.4` is unknown.
            (None, Some(VersionPart::Number(1..))) if has_numeric_prefix(other, version) => return None,
            (part, other_part) => compare_parts(part, other_part)?,
        };
        if order.is_ne() {
            return Some(order);
        }
    }
    Some(Ordering::Equal)
}

/// Compares the parts at one position of two versions. Returns `None` if they have no order.
fn compare_parts(part: Option<VersionPart<'_>>, other: Option<VersionPart<'_>>) -> Option<Ordering> {
    use VersionPart::{Number, Word};
    let pre_release_rank = |word: &str| PRE_RELEASES.iter().position(|known| *known == word);

    match (part, other) {
        (None, None) => Some(Ordering::Equal),
        _ if part == other => Some(Ordering::Equal),

        // A missing number counts as 0.
        (Some(Number(one)), Some(Number(other))) => Some(one.cmp(&other)),
        (Some(Number(one)), None) => Some(one.cmp(&0)),
        (None, Some(Number(other))) => Some(0.cmp(&other)),

        // A pre-release comes before its release, and a service pack after it. Other words have no order.
        (Some(Word(one)), Some(Word(other))) => Some(pre_release_rank(one)?.cmp(&pre_release_rank(other)?)),
        (Some(Word(one)), None) if POST_RELEASES.contains(&one) => Some(Ordering::Greater),
        (Some(Word(one)), _) => pre_release_rank(one).map(|_| Ordering::Less),
        (_, Some(Word(other))) => pre_release_rank(other).map(|_| Ordering::Greater),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_inside_outside_or_uncertain() {
        for (range, inside, outside, uncertain) in [
            ("7.2.4", "7.2.4 7.2.4.0", "7.2.40 7.2.3 8.0", "7.2 7.2.4b latest"),
            ("7.2", "7.2 7.2.0", "7.3 7.20", "7.2.4"),
            ("7.2.x", "7.2.9 7.2", "7.3.0", ""),
            ("vers:generic/>=2.7|<=2.8|>=3.1|!=3.2|<4", "2.7 2.8 3.1 3.10", "2.6 2.9 3.2 4.0", "2.8.1"),
            ("vers:all/*", "1 latest", "", ""),
            ("All versions < V2.9.2", "2.9.1 2.9.2-rc1 1.10", "2.9.2 2.10", "2.9"),
            ("7.2.0 through 7.2.4", "7.2.0 7.2.4", "7.0.9 7.2.5", ""),
            ("1.0 - 2.0.1", "1.5", "0.9 2.1", ""),
            ("prior to 3.1", "3.0", "3.1", ""),
            ("3.1.0 and earlier", "3.1.0 2", "3.2", ""),
            ("<2.0, >=1.0", "1.5", "0.5 2.5", ""),
            ("<V2.1 SP3", "2.0", "2.2", "2.1"),
            ("<V7.5_SP2_Update_15", "7.5sp1 7.5sp2upd14", "7.5sp2upd15 7.5sp3", "7.5 7.5sp2"),
            ("< V17 Update 5", "16 17upd4", "17upd5 18", "17"),
            ("8.x < 8.2", "8.1", "7.9 8.5", ""),
            ("<7.2.8, <7.4.3", "7.2.1 7.4.1", "7.4.3", "7.2.9"),
            ("1.0.0-rc1", "1.0.0-rc1", "1.0.0-rc2 1.0.0 1.0.0-alpha", ""),
            ("12.2(55)SE3", "12.2(55)se3", "12.2(55)se 15.0(2)se", "12.2(55)ex"),
            ("builds of last spring", "", "", "1.0"),
            ("1.0-2.0", "", "", "1.5"),
            ("20-33", "", "", "32 32.1"),
            ("239-58", "239-58", "240", ""),
        ] {
            for (versions, expected) in [(inside, Some(true)), (outside, Some(false)), (uncertain, None)] {
                for version in versions.split_whitespace() {
                    assert_eq!(ProductVersionSet::parse(range).contains(version), expected, "{version} in {range}");
                }
            }
        }
    }
}
