//! Checks a regular expression against both RE2 (pySigma 2) and Python's `re` (earlier versions). The `regex` crate differs from
//! both.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::mem::{replace, take};
use std::str::Chars;

use SigmaRegexError::{Dialect, Invalid};

/// Maximum group nesting. Python's parser is recursive.
const NESTING_MAX: usize = 100;
/// RE2's limit on a count, and on the product of nested ones.
const COUNT_MAX: u64 = 1_000;
/// Maximum size after expanding repetitions. RE2 has a fixed memory budget.
const SIZE_MAX: u64 = 100_000;
/// The size that a character class adds to an RE2 program, counted in literal characters.
const CLASS_SIZE: u64 = 8;
const POSIX_CLASSES: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";

type RemainingChars<'t> = Peekable<Chars<'t>>;

#[derive(Clone, Copy, Debug)]
pub(super) enum SigmaRegexError {
    /// A mistake in any dialect.
    Invalid(&'static str),
    /// Something that another tool may accept.
    Dialect(&'static str),
}

/// What precedes a quantifier.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PreviousToken {
    Nothing,
    Item(RegexCost),
    Quantifier,
    /// A quantifier with `?` after it.
    Lazy,
}

/// The expanded size of an item or open group, and the largest product of its repetition counts.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct RegexCost {
    size: u64,
    product: u64,
}

impl RegexCost {
    fn add(&mut self, other: Self) {
        self.size = self.size.saturating_add(other.size);
        self.product = self.product.max(other.product);
    }

    /// Adds the cost of repeating the previous item, which was already counted once.
    fn add_repetition(&mut self, previous: PreviousToken, times: u64) -> Result<PreviousToken, SigmaRegexError> {
        let PreviousToken::Item(once) = previous else { return Err(Invalid("a quantifier has nothing to repeat")) };
        let size = once.size.saturating_mul(times - 1);
        let product = once.product.max(1).saturating_mul(times);
        self.add(Self { size, product });
        Ok(PreviousToken::Quantifier)
    }

    fn check_limits(self) -> Result<(), SigmaRegexError> {
        if self.product > COUNT_MAX {
            return Err(Dialect("RE2 repeats at most 1000 times"));
        }
        if self.size > SIZE_MAX {
            return Err(Dialect("it is too large for RE2"));
        }
        Ok(())
    }
}

/// What an opening parenthesis begins.
enum Parenthesis {
    Group,
    /// Flags for the whole expression, such as `(?i)`.
    Flags,
}

/// Checks that both RE2 and Python accept a regular expression, since Sigma tools use either engine. RE2 expands
/// `a{100}` to 100 copies, so the expanded size (the cost) must also fit its memory. An `Invalid` error is a
/// mistake in any engine, and a `Dialect` error is something that another tool may accept.
pub(super) fn check_re2_and_python_compatibility(pattern: &str) -> Result<(), SigmaRegexError> {
    let mut rest = pattern.chars().peekable();
    let mut previous = PreviousToken::Nothing;
    // The cost of each open group is summed separately, and counts as one item once the group closes.
    let mut cost = RegexCost::default();
    let mut outer_costs = Vec::new();
    let mut group_names = BTreeSet::new();
    let mut is_start = true;

    // Remember each token, because a quantifier such as `*` applies to the one before it.
    while let Some(character) = rest.next() {
        previous = match character {
            '(' => match parse_group_start(&mut rest, &mut group_names)? {
                Parenthesis::Group if outer_costs.len() == NESTING_MAX => {
                    return Err(Invalid("its groups are nested too deeply"));
                }
                Parenthesis::Group => {
                    outer_costs.push(take(&mut cost));
                    PreviousToken::Nothing
                }
                Parenthesis::Flags if is_start => continue,
                Parenthesis::Flags => return Err(Dialect("flags such as `(?i)` must come first")),
            },
            ')' => PreviousToken::Item(replace(&mut cost, outer_costs.pop().ok_or(Invalid("a `)` has no `(`"))?)),
            _ => parse_token(character, &mut rest, previous, &mut cost)?,
        };

        // Count a character, class or closed group once. A quantifier after it adds the repetitions.
        if let PreviousToken::Item(once) = previous {
            cost.add(once);
        }
        is_start = false;
    }

    if outer_costs.is_empty() { cost.check_limits() } else { Err(Invalid("a `(` is not closed")) }
}

/// Parses one token of a regular expression, other than a parenthesis, and returns its kind. `first` is its first
/// character, and any others are taken from `rest`. `cost` estimates the size of the compiled expression: a
/// quantifier such as `{5}` adds its repetitions of the `previous` token to it.
fn parse_token(
    first: char,
    rest: &mut RemainingChars<'_>,
    previous: PreviousToken,
    cost: &mut RegexCost,
) -> Result<PreviousToken, SigmaRegexError> {
    // An item is something that can be repeated. `product` multiplies its repetition counts, none so far.
    let item = |size: u64| PreviousToken::Item(RegexCost { size, product: 1 });
    match first {
        // Quantifiers, which may be lazy (`a*?`) but not possessive (`a*+`). A brace that begins no count is a literal.
        '?' if previous == PreviousToken::Quantifier => Ok(PreviousToken::Lazy),
        '+' if previous == PreviousToken::Quantifier => Err(Dialect("RE2 has no possessive quantifier")),
        '*' | '+' | '?' => cost.add_repetition(previous, 1),
        '{' => match parse_repetition(rest)? {
            Some(times) => cost.add_repetition(previous, times),
            None => Ok(item(1)),
        },

        // `|` and the anchors, including `\A`, `\b` and `\B`, cannot be repeated.
        '|' | '^' | '$' => Ok(PreviousToken::Nothing),
        '\\' if rest.next_if(|next| "AbB".contains(*next)).is_some() => Ok(PreviousToken::Nothing),

        // A single character has size 1. A class such as `\d`, `[a-z]` or `.` counts for more.
        '\\' => Ok(item(if parse_escape(rest)?.is_some() { 1 } else { CLASS_SIZE })),
        '[' => parse_character_class(rest).map(|()| item(CLASS_SIZE)),
        '.' => Ok(item(CLASS_SIZE)),
        _ => Ok(item(1)),
    }
}

/// Parses a repetition after `{`. Returns its largest bound (at least 1), or `None` if the brace is a literal.
fn parse_repetition(rest: &mut RemainingChars<'_>) -> Result<Option<u64>, SigmaRegexError> {
    let mut ahead = rest.clone();
    let bounds: String = std::iter::from_fn(|| ahead.next_if(|c| c.is_ascii_digit() || *c == ',')).collect();
    if bounds.is_empty() || bounds.matches(',').count() > 1 || ahead.next() != Some('}') {
        return Ok(None);
    }
    *rest = ahead;
    let (least, most) = bounds.split_once(',').unwrap_or((&bounds, &bounds));
    match [least, most].map(|bound| (!bound.is_empty()).then(|| bound.parse::<u64>().unwrap_or(u64::MAX))) {
        [Some(least), Some(most)] if least > most => Err(Invalid("a repetition's minimum exceeds its maximum")),
        [least, most] => Ok(least.max(most).max(Some(1))),
    }
}

/// Parses what follows `(`, and accepts only the forms that both RE2 and Python know.
fn parse_group_start(
    rest: &mut RemainingChars<'_>,
    names: &mut BTreeSet<String>,
) -> Result<Parenthesis, SigmaRegexError> {
    if rest.next_if_eq(&'?').is_none() {
        return Ok(Parenthesis::Group);
    }

    let flags: String = std::iter::from_fn(|| rest.next_if(|c| "aimsuxU-".contains(*c))).collect();
    match rest.next() {
        next if !flags.is_empty() => parse_inline_flags(&flags, next),
        Some(':') => Ok(Parenthesis::Group),
        Some('P') if rest.next_if_eq(&'<').is_some() => parse_group_name(rest, names).map(|()| Parenthesis::Group),
        Some('<') if rest.peek().is_none_or(|next| !"=!".contains(*next)) => {
            Err(Dialect("a named group is `(?P<name>`"))
        }
        Some('=' | '!' | '<') => Err(Dialect("RE2 has no look-ahead or look-behind")),
        Some('>' | '#' | '(' | 'P') => Err(Dialect("RE2 has no such group")),
        _ => Err(Invalid("unknown `(?`")),
    }
}

/// Checks flags and the character after them. In `(?i-s:`, those before the hyphen are turned on, the others off.
fn parse_inline_flags(flags: &str, next: Option<char>) -> Result<Parenthesis, SigmaRegexError> {
    let (on, off) = flags.split_once('-').unwrap_or((flags, ""));
    let are_common = !flags.ends_with('-')
        && on.chars().chain(off.chars()).all(|flag| "ims".contains(flag))
        && !"ims".chars().any(|flag| on.contains(flag) && off.contains(flag));

    match next {
        Some(':') if are_common => Ok(Parenthesis::Group),
        Some(')') if are_common && off.is_empty() => Ok(Parenthesis::Flags),
        Some(':' | ')') => Err(Dialect("only the flags `i`, `m` and `s` can be set")),
        _ => Err(Invalid("unknown `(?`")),
    }
}

/// Parses `name>`, and adds the name to those in use.
fn parse_group_name(rest: &mut RemainingChars<'_>, names: &mut BTreeSet<String>) -> Result<(), SigmaRegexError> {
    let name: String = std::iter::from_fn(|| rest.next_if(|c| c.is_ascii_alphanumeric() || *c == '_')).collect();
    let is_name = name.starts_with(|first: char| !first.is_ascii_digit()) && rest.next() == Some('>');
    if is_name && names.insert(name) { Ok(()) } else { Err(Dialect("a group's name is invalid or in use")) }
}

/// Parses what follows a `\` in a regular expression. Returns the code of the character that it stands for, or
/// `None` for a class such as `\d`. Sigma tools use either RE2 or Python's engine, so an escape that one of them
/// lacks is a `Dialect` error. A plain mistake is `Invalid`.
fn parse_escape(rest: &mut RemainingChars<'_>) -> Result<Option<u32>, SigmaRegexError> {
    let code = match rest.next().ok_or(Invalid("it ends with `\\`"))? {
        'd' | 'D' | 's' | 'S' | 'w' | 'W' => return Ok(None),

        // A character by its code, as in `\x41` or `\101`. Other digits, as in `\1`, would refer back to a group.
        'x' if rest.peek() != Some(&'{') => {
            parse_hex_byte(rest).ok_or(Invalid("incomplete escape; write `\\\\` for a backslash"))?
        }
        first @ '0'..='9' => parse_octal_byte(first, rest).ok_or(Dialect("RE2 has no backreference"))?,

        // The ASCII codes of bell, tab, line feed, vertical tab, form feed and carriage return.
        'a' => 7,
        't' => 9,
        'n' => 10,
        'v' => 11,
        'f' => 12,
        'r' => 13,

        // Escapes that the two engines do not share, such as `\p{L}` and `\u00e4`.
        'p' | 'P' if rest.peek().is_some_and(|next| "{CLMNPSZ".contains(*next)) => {
            return Err(Dialect("Python has no Unicode class"));
        }
        'u' | 'U' if rest.peek().is_some_and(char::is_ascii_hexdigit) => return Err(Dialect("RE2 has no `\\u`")),
        'b' | 'x' | 'z' | 'Z' | 'Q' | '\u{80}'.. => return Err(Dialect("RE2 or Python lacks one of its escapes")),

        // Any other letter is a mistake, as in an unescaped Windows path. Punctuation stands for itself.
        letter if letter.is_ascii_alphabetic() => return Err(Invalid("unknown escape; write `\\\\` for a backslash")),
        other => u32::from(other),
    };
    Ok(Some(code))
}

fn parse_hex_byte(rest: &mut RemainingChars<'_>) -> Option<u32> {
    let high = rest.next()?.to_digit(16)?;
    let low = rest.next()?.to_digit(16)?;
    Some(high * 16 + low)
}

/// An octal escape begins with zero or has three digits. Any other number is a backreference.
fn parse_octal_byte(first: char, rest: &mut RemainingChars<'_>) -> Option<u32> {
    let further = std::iter::from_fn(|| rest.next_if(|c| c.is_digit(8))).take(2);
    let digits: String = std::iter::once(first).chain(further).collect();
    if first != '0' && digits.len() != 3 {
        return None;
    }
    u8::from_str_radix(&digits, 8).ok().map(u32::from)
}

/// Parses a character class after `[`.
fn parse_character_class(rest: &mut RemainingChars<'_>) -> Result<(), SigmaRegexError> {
    rest.next_if_eq(&'^');
    loop {
        let first = parse_class_member(rest)?;
        if rest.next_if_eq(&'-').is_some() && rest.peek() != Some(&']') {
            match (first, parse_class_member(rest)?) {
                (Some(first), Some(last)) if first <= last => {}
                (None, _) => return Err(Dialect("invalid range in a class; write `\\-` for a hyphen")),
                _ => return Err(Invalid("invalid range in a class")),
            }
        }
        if rest.next_if_eq(&']').is_some() {
            return Ok(());
        }
    }
}

/// The code of the next character in a class, or `None` for a class such as `\d` or `[:digit:]`.
fn parse_class_member(rest: &mut RemainingChars<'_>) -> Result<Option<u32>, SigmaRegexError> {
    match rest.next().ok_or(Invalid("a `[` is not closed"))? {
        '\\' => parse_escape(rest),
        '[' if rest.next_if_eq(&':').is_some() => {
            let name: String = std::iter::from_fn(|| rest.next_if(char::is_ascii_lowercase)).collect();
            let is_known = POSIX_CLASSES.split(' ').any(|known| known == name);
            match is_known && rest.next() == Some(':') && rest.next() == Some(']') {
                true => Ok(None),
                false => Err(Dialect("RE2 reads `[:` as the start of a named class; write `\\[`")),
            }
        }
        other => Ok(Some(u32::from(other))),
    }
}
