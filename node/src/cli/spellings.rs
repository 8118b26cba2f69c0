//! Where `--help` shows each command and option, if that differs from its declaration.
//!
//! A command is declared under the spelling that it was first released with, and that spelling keeps working.

/// Commands that only group others, with their help.
pub(super) const NOUNS: &[(&str, &str)] = &[
    ("object", "Work on a stored object: related objects, notes, attachments, withdrawals and legal holds"),
    ("sharing", "Stop or resume all sharing (emergency stop), and give earlier objects to new members"),
    ("connector", "Check and drive the connections to MISP, TAXII, SIEMs, data lakes and mail"),
    ("hub", "Set up this hub, renew its keys, back it up and recover it"),
    ("audit", "Export the logs for an auditor, and check who did what"),
];

/// Declared commands whose subcommands have all moved.
pub(super) const EMPTIED: &[&str] = &["console", "release"];

/// Commands as declared and as shown. Subcommands move with their command, unless a later row names them.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    ("related", "object related"),
    ("concerns", "object concerns"),
    ("note", "object note"),
    ("attachment", "object attachment"),
    ("attachment drop", "object attachment remove"),
    ("withdrawals", "object withdrawals"),
    ("legal-hold", "object legal-hold"),
    ("legal-hold release", "object legal-hold remove"),
    ("match refuse", "match reject"),
    ("report drop", "report remove"),
    ("review release", "review approve"),
    ("review drop", "review reject"),
    ("held", "review held"),
    ("publish waiting", "review waiting"),
    ("contribution", "review contribution"),
    ("contribution publish", "review contribution approve"),
    ("contribution refuse", "review contribution reject"),
    ("plan", "review plan"),
    ("marking", "policy marking"),
    ("release stop", "sharing stop"),
    ("release start", "sharing start"),
    ("history", "sharing history"),
    ("console link", "account link"),
    ("misp", "connector misp"),
    ("taxii", "connector taxii"),
    ("csaf", "connector csaf"),
    ("siem", "connector siem"),
    ("lake", "connector lake"),
    ("notify", "connector notify"),
    ("openapi", "connector openapi"),
    ("blocklist accept", "blocklist approve"),
    ("benign", "blocklist benign"),
    ("sites", "blocklist sites"),
    ("sites declare", "blocklist sites add"),
    ("sites retract", "blocklist sites remove"),
    ("sites refuse", "blocklist sites reject"),
    ("sites accept", "blocklist sites approve"),
    ("exploited", "reference exploited"),
    ("peers", "peer list"),
    ("impact", "peer impact"),
    ("contacts", "peer contacts"),
    ("proposals", "roster proposals"),
    ("crl", "roster crl"),
    ("init", "hub init"),
    ("enrol", "hub enrol"),
    ("config", "hub config"),
    ("keys", "hub keys"),
    ("renew", "hub renew"),
    ("backup", "hub backup"),
    ("restore", "hub restore"),
    ("recover", "hub recover"),
    ("gate", "hub gate"),
    ("next-generation", "hub next-generation"),
    ("migrate", "hub migrate"),
    ("leave", "hub leave"),
    ("export", "audit export"),
    ("evidence", "audit evidence"),
    ("orders", "audit orders"),
    ("activity", "audit activity"),
];

/// Options: the declared command, then the option as declared and as shown.
pub(super) const OPTIONS: &[(&str, &str, &str)] = &[
    ("search", "country", "from"),
    ("account assets", "from", "file"),
    ("account list", "offset", "cursor"),
    ("attachment list", "offset", "cursor"),
    ("report", "page", "cursor"),
    ("evidence", "write", "out"),
];

/// The spelling that `--help` shows for a declared command.
pub(super) fn to_shown(declared: &str) -> String {
    let rows = COMMANDS.iter().filter_map(|(old, new)| Some((*new, strip_words(declared, old)?)));
    let closest = rows.min_by_key(|(_, rest)| rest.len());
    closest.map_or_else(|| declared.to_owned(), |(new, rest)| format!("{new}{rest}"))
}

/// The row of [`COMMANDS`] that has moved a shown command, if any.
pub(super) fn find_move(shown: &str) -> Option<(&'static str, &'static str)> {
    COMMANDS.iter().copied().filter(|(_, new)| strip_words(shown, new).is_some()).max_by_key(|(_, new)| new.len())
}

/// Appends a subcommand's name to a path, which is empty for the program itself.
pub(super) fn join_path(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent} {name}") }
}

/// What follows `words` in `path`, if it begins with these whole words.
fn strip_words<'p>(path: &'p str, words: &str) -> Option<&'p str> {
    path.strip_prefix(words).filter(|rest| rest.is_empty() || rest.starts_with(' '))
}
