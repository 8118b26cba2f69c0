//! The types of the values in a condition, and of what the modules of a plain scanner offer.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::LazyLock;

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
        member_type_name(&path).map_or(Self::Member(path), Self::from_name)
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

/// The modules that both YARA and YARA-X have in their usual builds.
pub(super) const MODULES: [&str; 8] = ["console", "dotnet", "elf", "hash", "math", "pe", "string", "time"];

/// The name of each member's type, by paths such as `pe.sections[].name` and `pe.imports(ss)`.
static MEMBERS: LazyLock<BTreeMap<String, &'static str>> = LazyLock::new(|| {
    let mut members = BTreeMap::new();
    for line in include_str!("modules.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ');
        let (Some(owner), Some(type_name)) = (words.next(), words.next()) else { continue };
        members.extend(words.map(|name| (format!("{owner}.{name}"), type_name)));
    }
    members
});

/// The name of a member's type, unless it is a structure, an array, a dictionary or a function.
fn member_type_name(path: &str) -> Option<&'static str> {
    MEMBERS.get(path).copied()
}

/// The members whose path begins with a prefix: the rest of each path, and the name of its type.
pub(super) fn members_with_prefix(prefix: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let members: &'static BTreeMap<String, &'static str> = &MEMBERS;
    let from = members.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.map_while(move |(path, type_name)| Some((path.strip_prefix(prefix)?, *type_name)))
}

/// Whether a path names a member, or anything that has members.
pub(super) fn is_known_member_path(path: &str) -> bool {
    members_with_prefix(path).any(|(rest, _)| rest.is_empty() || rest.starts_with(['.', '[', '{', '(']))
}
