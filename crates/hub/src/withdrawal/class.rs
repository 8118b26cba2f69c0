//! The class of a withdrawal: its reason (such as an error or personal data), which decides what recipients do with their copies.

pub use cresset_protocol::log::leaf::WithdrawReason as Class;

/// The names of the classes.
pub const CLASSES: [&str; 4] = ["error", "personal-data", "source-protection", "legal-order"];

/// The name of a class in commands and responses.
pub const fn class_name(class: Class) -> &'static str {
    match class {
        Class::Error => "error",
        Class::PersonalData => "personal-data",
        Class::SourceProtection => "source-protection",
        Class::LegalOrder => "legal-order",
    }
}

pub fn parse_class(name: &str) -> Result<Class, String> {
    let class = Class::ALL.into_iter().find(|class| class_name(*class) == name);
    class.ok_or_else(|| format!("unknown class of withdrawal; use one of {}", CLASSES.join(", ")))
}

/// Whether `second` is a stronger class than `first`. A repeated withdrawal has no effect unless it is stronger.
pub fn is_stronger_class(second: Class, first: Class) -> bool {
    let rank = |class| match class {
        Class::Error => 0,
        Class::LegalOrder => 1,
        Class::SourceProtection => 2,
        Class::PersonalData => 3,
    };
    rank(second) > rank(first)
}
