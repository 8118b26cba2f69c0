//! What one line of a zone, a hosts file or another block list says, whichever syntax it has.

use std::borrow::Cow;
use std::net::IpAddr;

/// What a rule does with its targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::file_intake::list) enum Action {
    Block,
    /// Blocks only some requests, such as those from one site.
    BlockSometimes,
    /// Maps names to this address. That blocks them only if a hosts file maps all names to it.
    Map(IpAddr),
    /// An exception, which a more specific rule overrides.
    Allow,
    /// An exception that also overrides the rules for names below its own.
    AllowAll,
    /// Takes back the same rule elsewhere in the list.
    Cancel,
    /// A directive, or a rule that is not about blocking.
    Nothing,
    /// A rule that a block list cannot express, such as a regular expression.
    Unsupported,
}

/// Which names a rule for a name covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::file_intake::list) enum NameScope {
    /// The syntax cannot say. As in a plain list, a registered domain covers the names below it.
    Unstated,
    Exact,
    WithSubdomains,
}

pub(in crate::file_intake::list) struct Statement<'t> {
    pub(in crate::file_intake::list) action: Action,
    pub(super) targets: Vec<Cow<'t, str>>,
    pub(super) scope: NameScope,
    /// The comment, which is shared with the values.
    pub(in crate::file_intake::list) comment: &'t str,
    /// Text that describes the values and is not shared, such as the name of a set.
    pub(in crate::file_intake::list) description: &'t str,
    /// Whether the line can mean nothing else, so that it is also read in a text of another syntax or of none.
    pub(super) is_unmistakable: bool,
}

impl<'t> Statement<'t> {
    pub(super) fn new<T: Into<Cow<'t, str>>>(
        action: Action,
        scope: NameScope,
        targets: impl IntoIterator<Item = T>,
    ) -> Self {
        let targets = targets.into_iter().map(Into::into).collect();
        Self { action, targets, scope, comment: "", description: "", is_unmistakable: false }
    }

    pub(super) fn directive() -> Self {
        Self::new(Action::Nothing, NameScope::Unstated, None::<&str>)
    }

    pub(super) fn unsupported() -> Self {
        Self { action: Action::Unsupported, ..Self::directive() }
    }

    pub(super) fn into_unmistakable(self) -> Self {
        Self { is_unmistakable: true, ..self }
    }
}
