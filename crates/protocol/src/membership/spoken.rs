//! The consortium id, or an invited hub's code, in digits to be read over a telephone (`protocol-spec/05-membership.md` section 15).
//!
//! Each group of six digits encodes 16 bits and a check digit over its position and value, so that an error can point to
//! the group that was misheard or omitted.

use thiserror::Error;

use crate::ids::ConsortiumId;

const CODE_BYTES: usize = 16;
const GROUP_DIGITS: usize = 6;

/// Operation table of Damm's check digit: finds every single wrong digit and every swap of two neighbours.
const DAMM: [[u8; 10]; 10] = [
    [0, 3, 1, 7, 5, 9, 8, 6, 4, 2],
    [7, 0, 9, 2, 1, 5, 4, 8, 6, 3],
    [4, 2, 0, 6, 8, 7, 1, 3, 5, 9],
    [1, 7, 5, 0, 9, 8, 3, 4, 2, 6],
    [6, 1, 2, 3, 0, 4, 5, 9, 7, 8],
    [3, 6, 7, 4, 2, 0, 9, 5, 8, 1],
    [5, 8, 6, 9, 7, 2, 0, 1, 3, 4],
    [8, 9, 4, 5, 3, 6, 2, 0, 1, 7],
    [9, 4, 3, 8, 6, 1, 7, 2, 0, 5],
    [2, 5, 8, 1, 4, 3, 6, 7, 9, 0],
];

/// The groups of an id, in the order in which they are read.
pub fn spoken_groups(id: &ConsortiumId) -> Vec<String> {
    format_groups(id.as_bytes())
}

/// The code of an invited hub: the first 128 bits of its request's digest.
pub fn format_code(request_digest: &[u8; 32]) -> String {
    format_groups(request_digest.split_at(CODE_BYTES).0).join(" ")
}

/// Whether `text` is the code of this request.
///
/// # Errors
/// A group was misheard or mistyped.
pub fn is_code_of(text: &str, request_digest: &[u8; 32]) -> Result<bool, SpokenIdError> {
    let code = read_groups(&remove_separators(text))?;
    Ok(code.len() == CODE_BYTES && request_digest.starts_with(&code))
}

/// Parses a consortium id from hexadecimal (either case) or digit groups, ignoring whitespace and hyphens.
///
/// # Errors
/// [`SpokenIdError`] names the group that is wrong.
pub fn read_consortium_id(text: &str) -> Result<ConsortiumId, SpokenIdError> {
    let compact = remove_separators(text);
    if let Ok(id) = ConsortiumId::from_hex(&compact.to_ascii_lowercase()) {
        return Ok(id);
    }

    let id = read_groups(&compact)?;
    ConsortiumId::try_from(id.as_slice()).map_err(|_| SpokenIdError::Length(id.len() / 2))
}

fn remove_separators(text: &str) -> String {
    text.chars().filter(|c| !c.is_whitespace() && *c != '-').collect()
}

fn read_groups(compact: &str) -> Result<Vec<u8>, SpokenIdError> {
    if compact.is_empty() || !compact.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err(SpokenIdError::NotAnId);
    }

    let mut bytes = Vec::new();
    for (place, digits) in (1..).zip(compact.as_bytes().chunks(GROUP_DIGITS)) {
        let text = std::str::from_utf8(digits).unwrap_or_default();
        let value = text.get(..GROUP_DIGITS - 1).and_then(|value| value.parse::<u16>().ok());
        let value = value.filter(|value| format_group(place, *value) == text).ok_or(SpokenIdError::Group(place))?;
        bytes.extend(value.to_be_bytes());
    }
    Ok(bytes)
}

fn format_groups(bytes: &[u8]) -> Vec<String> {
    let (values, _) = bytes.as_chunks::<2>();
    (1..).zip(values).map(|(place, value)| format_group(place, u16::from_be_bytes(*value))).collect()
}

/// Formats `value` as five digits plus a check digit, which also covers the group's position.
fn format_group(place: usize, value: u16) -> String {
    let digits = format!("{value:05}");
    let covered = format!("{place:02}{digits}");
    let entry = |row: u8, column: u8| DAMM.get(usize::from(row)).and_then(|row| row.get(usize::from(column)));
    let check = covered.bytes().fold(0, |check, digit| entry(check, digit - b'0').copied().unwrap_or_default());
    format!("{digits}{check}")
}

/// Why a consortium id cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SpokenIdError {
    #[error("neither 64 hexadecimal digits nor 16 groups of 6 digits")]
    NotAnId,
    /// A group's check digit is wrong.
    #[error("group {0} of the digits is wrong: have it read again")]
    Group(usize),
    /// Groups are missing, or there are too many.
    #[error("{0} groups of digits where 16 are expected")]
    Length(usize),
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: usize = 16;

    fn id() -> ConsortiumId {
        ConsortiumId::from_hex("da5452a19a678bfb8eb28af909d56b5a7e961256de804e3cd73c2fd616b75756").unwrap()
    }

    #[test]
    fn digits_and_hexadecimal_in_either_case_are_read_back() {
        let groups = spoken_groups(&id());
        // The example of the specification.
        assert_eq!(groups[..4].join(" "), "558922 211536 395270 358350");
        assert_eq!((groups.len(), groups[0].len()), (GROUPS, GROUP_DIGITS));
        let hex = id().to_string();
        let upper = id().to_string().to_uppercase();
        for text in [groups.join(" "), groups.concat(), groups.join("-\n"), hex, upper] {
            assert_eq!(read_consortium_id(&text), Ok(id()), "{text}");
        }
    }

    #[test]
    fn only_the_whole_code_matches() {
        let code = format_code(&id().0);
        assert_eq!(code, spoken_groups(&id())[..8].join(" "));
        assert_eq!(is_code_of(&code, &id().0), Ok(true));
        assert_eq!(is_code_of(&code[..6], &id().0), Ok(false));
        assert_eq!(is_code_of(&code, &[0; 32]), Ok(false));
    }

    /// What goes wrong on a telephone: another digit, neighbours swapped, a group twice, left out or in another place.
    #[test]
    fn a_misheard_group_is_named() {
        let groups = spoken_groups(&id());
        for place in 0..GROUPS {
            for at in 0..GROUP_DIGITS {
                for other in b'0'..=b'9' {
                    let mut heard = groups.clone();
                    let mut digits = heard[place].clone().into_bytes();
                    if digits[at] == other {
                        continue;
                    }
                    digits[at] = other;
                    heard[place] = String::from_utf8(digits).unwrap();
                    assert_eq!(read_consortium_id(&heard.join(" ")), Err(SpokenIdError::Group(place + 1)));
                }
            }
        }
        let mut swapped = groups.clone();
        swapped.swap(2, 3);
        assert_eq!(read_consortium_id(&swapped.join(" ")), Err(SpokenIdError::Group(3)));
        assert_eq!(read_consortium_id(&groups[..15].join(" ")), Err(SpokenIdError::Length(15)));
        assert_eq!(read_consortium_id("five three"), Err(SpokenIdError::NotAnId));
        assert_eq!(read_consortium_id(""), Err(SpokenIdError::NotAnId));
    }
}
