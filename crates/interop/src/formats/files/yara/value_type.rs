//! The types of the values in a condition.

use super::modules;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum YaraType {
    /// An integer, with its value if constant.
    Integer(Option<i64>),
    Float,
    Text,
    Regex,
    /// The result of a test. YARA's grammar allows it only where a truth value is wanted.
    Boolean,
    Rule,
    /// A module's truth value, which is an integer in YARA and a boolean in YARA-X.
    Flag,
    /// A module, or a structure, array, dictionary or function of one, by its path.
    Member(String),
    /// An external variable, or anything in a module that a plain scanner lacks.
    Unknown,
}

impl YaraType {
    pub(super) fn from_name(name: &str) -> Self {
        match name {
            "integer" => Self::Integer(None),
            "float" => Self::Float,
            "string" => Self::Text,
            _ => Self::Flag,
        }
    }

    pub(super) fn from_member_path(path: String) -> Self {
        modules::member_type_name(&path).map_or(Self::Member(path), Self::from_name)
    }

    pub(super) fn describe(&self) -> String {
        String::from(match self {
            Self::Integer(_) => "an integer",
            Self::Float => "a float",
            Self::Text => "a string",
            Self::Regex => "a regular expression",
            Self::Boolean | Self::Rule | Self::Flag => "a boolean",
            Self::Member(path) => return format!("`{path}`"),
            Self::Unknown => "an external value",
        })
    }

    pub(super) const fn is_number_or_unknown(&self) -> bool {
        matches!(self, Self::Integer(_) | Self::Float | Self::Unknown)
    }

    pub(super) const fn is_text_or_unknown(&self) -> bool {
        matches!(self, Self::Text | Self::Unknown)
    }

    /// Whether this type matches an argument's type letter in `modules.txt`.
    pub(super) const fn matches_type_letter(&self, letter: char) -> bool {
        matches!(
            (self, letter),
            (Self::Integer(_), 'i')
                | (Self::Float, 'f')
                | (Self::Text, 's')
                | (Self::Regex, 'r')
                | (Self::Boolean | Self::Rule, 'b')
                | (Self::Unknown, _)
        )
    }
}
