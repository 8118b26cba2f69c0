//! The inputs of a derived object, as its publisher names them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use cresset_policy::plan::file::PlanFile;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The most inputs in one request, counted once for each of its objects.
pub const INPUTS_MAX: usize = 100_000;
/// The longest list of inputs as text.
pub const INPUT_LIST_BYTES_MAX: usize = 8 << 20;
/// The keyword for "no inputs". It must be explicit, because an empty list is probably a script's mistake.
const NONE: &str = "none";
/// How many characters of an invalid entry an error quotes.
const QUOTED_CHARS_MAX: usize = 64;

/// An object that another one is derived from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct DerivationInput {
    #[n(0)]
    pub uuid: ObjectUuid,
    /// The version that was read; the current one if absent.
    #[n(1)]
    pub version: Option<ObjectVersion>,
}

/// All inputs of an object. As text: `UUID` or `UUID@VERSION`, separated by commas or white space, with comments after `#`; or `none`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(transparent)]
#[serde(try_from = "String", into = "String")]
pub struct DerivationInputs(#[n(0)] pub BTreeSet<DerivationInput>);

/// An error in parsing a list of inputs.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InputListError {
    /// An entry cannot be read.
    #[error("`{}` is neither UUID nor UUID@VERSION (line {line})", entry.escape_debug())]
    Entry {
        /// The line number, starting at 1.
        line: usize,
        /// The start of the invalid entry.
        entry: String,
    },
    #[error("the list of inputs is empty; write `{NONE}` for an object without inputs")]
    Empty,
    /// The list is too long.
    #[error("the list has more than {INPUTS_MAX} inputs")]
    TooMany,
}

impl DerivationInput {
    fn parse(entry: &str) -> Option<Self> {
        let (uuid, version) = match entry.split_once('@') {
            Some((uuid, version)) => (uuid, Some(ObjectVersion(version.parse().ok()?))),
            None => (entry, None),
        };
        Some(Self { uuid: ObjectUuid::parse_hyphenated(uuid).ok()?, version })
    }
}

impl DerivationInputs {
    /// The inputs that were named when a plan was made.
    pub fn from_plan(plan: &PlanFile) -> Option<Self> {
        let named = plan.derived_from.as_ref()?;
        Some(named.iter().map(|&(uuid, version)| DerivationInput { uuid, version: Some(version) }).collect())
    }
}

impl FromIterator<DerivationInput> for DerivationInputs {
    fn from_iter<I: IntoIterator<Item = DerivationInput>>(inputs: I) -> Self {
        Self(inputs.into_iter().collect())
    }
}

impl FromStr for DerivationInputs {
    type Err = InputListError;

    fn from_str(text: &str) -> Result<Self, InputListError> {
        let text = text.trim_start_matches('\u{feff}');
        if text.trim() == NONE {
            return Ok(Self::default());
        }

        let mut inputs = BTreeSet::new();
        for (line, content) in (1..).zip(text.lines()) {
            let content = content.split_once('#').map_or(content, |(entries, _)| entries);
            for entry in content.split(',').flat_map(str::split_whitespace) {
                let invalid = || InputListError::Entry { line, entry: entry.chars().take(QUOTED_CHARS_MAX).collect() };
                inputs.insert(DerivationInput::parse(entry).ok_or_else(invalid)?);
                if inputs.len() > INPUTS_MAX {
                    return Err(InputListError::TooMany);
                }
            }
        }

        if inputs.is_empty() { Err(InputListError::Empty) } else { Ok(Self(inputs)) }
    }
}

impl fmt::Display for DerivationInputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str(NONE);
        }
        for (position, input) in self.0.iter().enumerate() {
            write!(f, "{}{}", if position == 0 { "" } else { "," }, input.uuid.hyphenated())?;
            if let Some(version) = input.version {
                write!(f, "@{version}")?;
            }
        }
        Ok(())
    }
}

impl TryFrom<String> for DerivationInputs {
    type Error = InputListError;

    fn try_from(text: String) -> Result<Self, InputListError> {
        text.parse()
    }
}

impl From<DerivationInputs> for String {
    fn from(inputs: DerivationInputs) -> Self {
        inputs.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "7d0c1b52-3f0e-4b8b-9d5e-000000000001";
    const SECOND: &str = "7d0c1b52-3f0e-4b8b-9d5e-000000000002";

    #[test]
    fn a_list_is_read_however_it_is_separated() {
        let inputs: DerivationInputs =
            format!("\u{feff}# week 7\r\n{SECOND}@17, {FIRST}\r\n\r\n{FIRST} # again").parse().unwrap();
        assert_eq!(inputs.to_string(), format!("{FIRST},{SECOND}@17"));
        assert_eq!(inputs.to_string().parse::<DerivationInputs>(), Ok(inputs));
        assert_eq!(
            DerivationInputs::default().to_string().parse::<DerivationInputs>(),
            Ok(DerivationInputs::default())
        );
    }

    #[test]
    fn a_bad_list_is_refused_with_its_line() {
        let error = format!("{FIRST}\n{SECOND}@new").parse::<DerivationInputs>().unwrap_err();
        assert_eq!(error, InputListError::Entry { line: 2, entry: format!("{SECOND}@new") });
        assert_eq!("# nothing\n".parse::<DerivationInputs>(), Err(InputListError::Empty));
        let long = Vec::from_iter((0..=INPUTS_MAX).map(|version| format!("{FIRST}@{version}"))).join("\n");
        assert_eq!(long.parse::<DerivationInputs>(), Err(InputListError::TooMany));
    }
}
