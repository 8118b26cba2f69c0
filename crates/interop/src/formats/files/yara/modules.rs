//! What the modules of a plain scanner offer.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::LazyLock;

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
pub(super) fn member_type_name(path: &str) -> Option<&'static str> {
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
