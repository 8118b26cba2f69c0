//! The usual mistakes that Python's `re` refuses, with which pySigma compiles each expression. The `regex` crate cannot stand in:
//! it has another dialect, without look-around and backreferences.

use std::iter::Peekable;
use std::str::Chars;

/// Groups inside each other. Python's parser is recursive.
const NESTING_MAX: usize = 100;

type Rest<'t> = Peekable<Chars<'t>>;

/// What precedes a quantifier.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Previous {
    Nothing,
    Item,
    Quantifier,
    /// A quantifier with `?` or `+` after it.
    Modified,
}

pub(super) fn check(pattern: &str) -> Result<(), &'static str> {
    let (mut rest, mut previous, mut is_start) = (pattern.chars().peekable(), Previous::Nothing, true);
    // For each open group, whether it is inside a look-behind.
    let mut groups: Vec<bool> = Vec::new();
    while let Some(character) = rest.next() {
        let looks_behind = groups.last() == Some(&true);
        previous = match character {
            '?' | '+' if previous == Previous::Quantifier => Previous::Modified,
            '*' | '+' | '?' | '{' => match if character == '{' { count(&mut rest)? } else { Some(false) } {
                None => Previous::Item,
                Some(_) if previous != Previous::Item => return Err("a quantifier has nothing to repeat"),
                Some(false) if looks_behind => return Err("a look-behind must have a fixed width"),
                Some(_) => Previous::Quantifier,
            },
            '\\' if rest.next_if(|next| "AbBZ".contains(*next)).is_some() => Previous::Nothing,
            '\\' => escape(&mut rest).map(|_| Previous::Item)?,
            '[' => class(&mut rest).map(|()| Previous::Item)?,
            '(' => match group(&mut rest)? {
                Some(_) if groups.len() == NESTING_MAX => return Err("its groups are nested too deeply"),
                Some(is_look_behind) => {
                    groups.push(is_look_behind || looks_behind);
                    Previous::Nothing
                }
                None if is_start => continue,
                None => return Err("flags such as `(?i)` must come first"),
            },
            ')' => groups.pop().map(|_| Previous::Item).ok_or("a `)` has no `(`")?,
            '|' | '^' | '$' => Previous::Nothing,
            _ => Previous::Item,
        };
        is_start = false;
    }
    if groups.is_empty() { Ok(()) } else { Err("a `(` is not closed") }
}

/// After `{`: whether the count is fixed, or `None` if the brace is a character.
fn count(rest: &mut Rest<'_>) -> Result<Option<bool>, &'static str> {
    let mut ahead = rest.clone();
    let bounds: String = std::iter::from_fn(|| ahead.next_if(|c| c.is_ascii_digit() || *c == ',')).collect();
    if bounds.is_empty() || bounds.matches(',').count() > 1 || ahead.next() != Some('}') {
        return Ok(None);
    }
    *rest = ahead;
    let (least, most) = bounds.split_once(',').unwrap_or((&bounds, &bounds));
    match (least.parse::<u64>(), most.parse::<u64>()) {
        (Ok(least), Ok(most)) if least > most => Err("a count has its bounds in the wrong order"),
        _ => Ok(Some(least == most && !least.is_empty())),
    }
}

/// After `(`: whether the group looks behind, or `None` for flags that apply to the whole expression.
fn group(rest: &mut Rest<'_>) -> Result<Option<bool>, &'static str> {
    if rest.next_if_eq(&'?').is_none() {
        return Ok(Some(false));
    }
    let has_flags = std::iter::from_fn(|| rest.next_if(|c| "aimsux-".contains(*c))).count() > 0;
    match (rest.next(), has_flags) {
        (Some(')'), true) => Ok(None),
        (Some(':'), _) | (Some('=' | '!' | '>' | '#' | 'P'), false) => Ok(Some(false)),
        (Some('('), false) if rest.any(|c| c == ')') => Ok(Some(false)),
        (Some('<'), false) if rest.next_if(|c| "=!".contains(*c)).is_some() => Ok(Some(true)),
        _ => Err("unknown `(?`; a named group is `(?P<name>`"),
    }
}

/// After `\`: the code of its character, or `None` for a class such as `\d`.
fn escape(rest: &mut Rest<'_>) -> Result<Option<u32>, &'static str> {
    let digits = match rest.next().ok_or("it ends with `\\`")? {
        'd' | 'D' | 's' | 'S' | 'w' | 'W' => return Ok(None),
        'x' => 2,
        'u' => 4,
        'U' => 8,
        // Control characters, and octal codes, which come before all that a range usually ends with.
        'a' | 'b' | 'f' | 'n' | 'r' | 't' | 'v' | '0'..='9' => return Ok(Some(0)),
        letter if letter.is_ascii_alphabetic() => return Err("unknown escape; write `\\\\` for a backslash"),
        other => return Ok(Some(other.into())),
    };
    let code = (0..digits).try_fold(0, |code, _| Some(code * 16 + rest.next()?.to_digit(16)?));
    code.map(Some).ok_or("incomplete escape; write `\\\\` for a backslash")
}

/// After `[`.
fn class(rest: &mut Rest<'_>) -> Result<(), &'static str> {
    let member = |rest: &mut Rest<'_>| match rest.next().ok_or("a `[` is not closed")? {
        '\\' => escape(rest),
        other => Ok(Some(u32::from(other))),
    };
    rest.next_if_eq(&'^');
    loop {
        let first = member(rest)?;
        if rest.next_if_eq(&'-').is_some() && rest.peek() != Some(&']') {
            first.zip(member(rest)?).filter(|(first, last)| first <= last).ok_or("invalid range in `[…]`")?;
        }
        if rest.next_if_eq(&']').is_some() {
            return Ok(());
        }
    }
}
