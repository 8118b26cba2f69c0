//! Infers the type of an unquoted scalar as in YAML 1.1 (<https://yaml.org/type/>), which pySigma uses.

use std::sync::LazyLock;

use regex::Regex;

const BOOLEANS: &str = "yes Yes YES no No NO true True TRUE false False FALSE on On ON off Off OFF";
/// Python's limit on the digits of an integer.
const DIGITS_MAX: usize = 4_300;
/// No number of this length overflows a float without an exponent, in any base.
const FINITE_DIGITS_MAX: usize = 250;

static NUMBER: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let integer = "0b[01_]+|0[0-7_]*|0x[0-9a-fA-F_]+|[1-9][0-9_]*(:[0-5]?[0-9])*";
    let float = r"[0-9][0-9_]*\.[0-9_]*([eE][-+][0-9]+)?|[0-9][0-9_]*(:[0-5]?[0-9])+\.[0-9_]*|\.(inf|Inf|INF)";
    Regex::new(&format!(r"^([-+]?({integer}|{float})|\.[0-9][0-9_]*([eE][-+][0-9]+)?|\.(nan|NaN|NAN))$")).ok()
});
/// Its groups are the year, month, day, hour, minute and second, and the hours and minutes of the offset.
static TIMESTAMP: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let time = r"(?:[Tt]| +)([0-9]{1,2}):([0-9]{2}):([0-9]{2})(?:\.[0-9]*)? *(?:Z|[-+]([0-9]{1,2})(?::([0-9]{2}))?)?";
    Regex::new(&format!("^([0-9]{{4}})-([0-9]{{1,2}})-([0-9]{{1,2}})(?:{time})?$")).ok()
});

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::formats::files) enum ScalarType {
    String,
    Number,
    Boolean,
    Date,
    /// `<<`, which can only be a key.
    Merge,
}

/// Returns `None` for null. Fails if the scalar looks like a number or date that Python cannot construct.
pub(super) fn infer_type(text: &str) -> Result<Option<ScalarType>, &'static str> {
    let may_be_typed = text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first));

    Ok(Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => return Ok(None),
        "=" => return Err("`=` needs quotes"),
        "<<" => ScalarType::Merge,
        _ if text.len() <= 5 && BOOLEANS.split(' ').any(|word| word == text) => ScalarType::Boolean,
        _ if !may_be_typed => ScalarType::String,
        _ => infer_number_or_date_type(text)?,
    }))
}

/// Infers the type of a scalar that begins like a number. It is a string unless it has the form of a number or date.
fn infer_number_or_date_type(text: &str) -> Result<ScalarType, &'static str> {
    if NUMBER.as_ref().is_some_and(|number| number.is_match(text)) {
        let lacks_digits = ["0x", "0b"].contains(&text.trim_matches(['+', '-', '_']));
        if lacks_digits || text.len() > DIGITS_MAX {
            return Err("invalid number; put it in quotes");
        }
        return Ok(ScalarType::Number);
    }

    match is_valid_timestamp(text) {
        Some(true) => Ok(ScalarType::Date),
        Some(false) => Err("invalid date"),
        None => Ok(ScalarType::String),
    }
}

pub(super) fn is_finite(number: &str) -> bool {
    let is_named = number.contains(['n', 'N']);
    !is_named && number.len() <= FINITE_DIGITS_MAX && !number.replace('_', "").parse().is_ok_and(f64::is_infinite)
}

/// `None` if a text does not have the form of a date.
fn is_valid_timestamp(text: &str) -> Option<bool> {
    // Without a time, month and day have two digits.
    if text.len() < 10 {
        return None;
    }

    let groups = TIMESTAMP.as_ref()?.captures(text)?;
    let number = |group: usize| groups.get(group).and_then(|it| it.as_str().parse::<i8>().ok()).unwrap_or(0);
    let year = groups.get(1)?.as_str().parse::<i16>().ok()?;
    let time = jiff::civil::DateTime::new(year, number(2), number(3), number(4), number(5), number(6), 0);
    Some(year > 0 && time.is_ok() && number(7) < 24 && number(8) < 60)
}
