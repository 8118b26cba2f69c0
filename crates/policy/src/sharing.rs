//! The sharing table, `sharing.toml`: where a hub's own objects go by default, and where they may never go. It is
//! compiled into the policy text of a national bundle, and found there again.
//!
//! A national bundle carries the table in comment lines of its policy text, followed by the Cedar rules of its limits. So the
//! bundle's digest covers the table, and an auditor needs only Cedar to replay a decision.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{Country, GroupId};
use cresset_protocol::object::marking::Tlp;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use thiserror::Error;

use crate::input::words::PolicyEnum;
use crate::input::{ExportSurface, Sector};

/// The source of what operators publish, and of an own object whose source is not stated.
pub const OPERATORS: &str = "operators";

/// The source of "superseded" notices. They have no content and only take an object back, so no limit applies to them.
pub const NOTICES: &str = "notices";

/// Maximum length of a rule's id. It leaves room for the suffix of [`Limit::only_to_rule_id`].
const ID_BYTES_MAX: usize = 56;

/// The standing rules of one hub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SharingTable {
    #[serde(rename = "share")]
    pub shares: Vec<Share>,
    #[serde(rename = "limit")]
    pub limits: Vec<Limit>,
}

impl SharingTable {
    /// Reads a table from TOML.
    ///
    /// # Errors
    /// A key or word is unknown, an id is repeated, or a rule could have no effect.
    pub fn parse(text: &str) -> Result<Self, SharingError> {
        let table: Self = toml::from_str(text).map_err(|error| SharingError::Syntax(Box::new(error)))?;

        let shares = table.shares.iter().map(|share| (&share.id, share.find_fault()));
        let limits = table.limits.iter().map(|limit| (&limit.id, limit.find_fault()));
        let mut ids = BTreeSet::new();
        for (id, fault) in shares.chain(limits) {
            let fail = |fault| Err(SharingError::Rule { id: id.clone(), fault });
            let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
            if id.is_empty() || id.len() > ID_BYTES_MAX || !id.chars().all(is_allowed) {
                return fail("an id has 1 to 56 lower-case letters, digits and hyphens");
            }
            if !ids.insert(id) {
                return fail("another rule has this id; rename one of them");
            }
            if let Some(fault) = fault {
                return fail(fault);
            }
        }
        Ok(table)
    }

    /// The limit from which a Cedar rule was compiled.
    pub fn limit_of_rule(&self, rule: &str) -> Option<&Limit> {
        // The loader qualifies an id that a lower layer also uses.
        let rule = rule.strip_prefix("national/").unwrap_or(rule);
        self.limits.iter().find(|limit| limit.id == rule || limit.only_to_rule_id() == rule)
    }

    /// Each source, country and group that a rule names and `known` lacks, after the rule's id.
    pub fn find_unknown_names(&self, known: &BTreeSet<String>) -> Vec<(String, String)> {
        let shares = self.shares.iter().map(|share| (&share.id, &share.source, share.to.as_slice()));
        let limits =
            self.limits.iter().map(|limit| (&limit.id, &limit.source, limit.only_to.as_deref().unwrap_or_default()));

        let mut unknown = Vec::new();
        for (id, sources, destinations) in shares.chain(limits) {
            let members = destinations.iter().filter(|destination| !Destination::EXITS.contains(destination));
            let names = sources.iter().cloned().chain(members.map(Destination::to_string));
            unknown.extend(names.filter(|name| !known.contains(name)).map(|name| (id.clone(), name)));
        }
        unknown
    }

    /// The [aliases](group_alias) of the groups that limits name.
    pub(crate) fn limiting_groups(&self) -> impl Iterator<Item = GroupId> {
        self.limits.iter().flat_map(Limit::groups)
    }
}

/// A `[[share]]`: standing recipients, and a label for unlabelled objects. It addresses, and permits nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Share {
    pub id: String,
    /// Empty for every source.
    #[serde(default, deserialize_with = "read_sources")]
    pub source: Vec<String>,
    /// The strictest label that the recipients get by this rule.
    #[serde(default, deserialize_with = "read_label")]
    pub up_to: Option<Tlp>,
    /// The label for objects that have none.
    #[serde(default, deserialize_with = "read_label")]
    pub unlabelled: Option<Tlp>,
    #[serde(default)]
    pub to: Vec<Destination>,
}

impl Share {
    /// Whether the rule is about the objects of this source.
    pub fn matches(&self, source: &str) -> bool {
        self.source.is_empty() || self.source.iter().any(|named| named == source)
    }

    fn find_fault(&self) -> Option<&'static str> {
        if self.up_to == Some(Tlp::Red) {
            return Some("only a person can send TLP:RED; lower `up_to`");
        }
        if self.unlabelled.is_some() && self.source.is_empty() {
            return Some("`unlabelled` needs a `source`, or it would label whatever anybody forgot to label");
        }
        if self.to.is_empty() && self.unlabelled.is_none() {
            return Some("it has no effect; add `to` or `unlabelled`");
        }
        None
    }
}

/// A `[[limit]]` on those parts of own objects that meet all of `at_least`, `sector` and `source`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limit {
    pub id: String,
    /// This label and every stricter one.
    #[serde(default, deserialize_with = "read_label")]
    pub at_least: Option<Tlp>,
    /// Empty for every object, also one without a sector.
    #[serde(default, deserialize_with = "read_sectors")]
    pub sector: Vec<Sector>,
    /// Empty for every source.
    #[serde(default, deserialize_with = "read_sources")]
    pub source: Vec<String>,
    /// The exits that stay open. An empty list closes them all.
    pub only_to: Option<Vec<Destination>>,
    #[serde(default)]
    pub second_person: bool,
}

impl Limit {
    /// The id of the Cedar rule for `only_to`. The rule for `second_person` has the limit's own id.
    pub fn only_to_rule_id(&self) -> String {
        if self.second_person { format!("{}-only-to", self.id) } else { self.id.clone() }
    }

    /// Whether the limit leaves this exit open.
    pub fn allows(&self, exit: &Destination) -> bool {
        self.only_to.as_ref().is_none_or(|open| open.contains(exit))
    }

    fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.only_to.iter().flatten().filter_map(|destination| match destination {
            Destination::Group(name) => Some(group_alias(name)),
            _ => None,
        })
    }

    fn find_fault(&self) -> Option<&'static str> {
        let has_effect = self.only_to.is_some() || self.second_person;
        (!has_effect).then_some("it has no effect; add `only_to` or `second_person = true`")
    }
}

/// A way out of the hub.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub enum Destination {
    /// The hubs of a country, other than bridges.
    Country(Country),
    /// The hubs of the sharing group with this name, other than bridges.
    Group(String),
    /// Bridge hubs, and the partner consortia behind them.
    Bridges,
    Constituents,
    Public,
    /// Mail, webhooks and early warnings.
    Notify,
    MispServers,
    Assistants,
    /// Private matching with other hubs.
    Matching,
}

impl Destination {
    /// The destinations that are one fixed word.
    pub const EXITS: [Self; 7] = [
        Self::Bridges,
        Self::Constituents,
        Self::Notify,
        Self::MispServers,
        Self::Assistants,
        Self::Matching,
        Self::Public,
    ];
}

impl Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Country(country) => country.as_str(),
            Self::Group(name) => return write!(f, "group:{name}"),
            Self::Bridges => "bridges",
            Self::Constituents => "constituents",
            Self::Public => "public",
            Self::Notify => "notify",
            Self::MispServers => "misp-servers",
            Self::Assistants => "assistants",
            Self::Matching => "matching",
        })
    }
}

impl TryFrom<String> for Destination {
    type Error = String;

    fn try_from(word: String) -> Result<Self, String> {
        if let Ok(country) = Country::parse(&word) {
            return Ok(Self::Country(country));
        }
        if let Some(name) = word.strip_prefix("group:").filter(|name| is_name(name)) {
            return Ok(Self::Group(name.to_owned()));
        }

        Self::EXITS.into_iter().find(|exit| exit.to_string() == word).ok_or_else(|| {
            let exits = Self::EXITS.map(|exit| exit.to_string()).join(", ");
            format!("unknown destination `{word}`, expected a country such as LU, group:NAME, or one of {exits}")
        })
    }
}

/// The id by which a limit's Cedar rule knows a group. It follows from the name, so a table compiles without a roster.
pub fn group_alias(name: &str) -> GroupId {
    let digest = sha256(&[b"cresset group name\0", name.as_bytes()]);
    GroupId(digest.first_chunk().copied().unwrap_or_default())
}

/// A mistake in a sharing table.
#[derive(Debug, Error)]
pub enum SharingError {
    /// Not TOML, or an unknown key or word. The message shows the line.
    #[error(transparent)]
    Syntax(Box<toml::de::Error>),
    #[error("rule `{id}`: {fault}")]
    Rule { id: String, fault: &'static str },
}

fn read_label<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Tlp>, D::Error> {
    let word = String::deserialize(input)?;
    let unknown = || format!("unknown label `{word}`, expected clear, green, amber, amber+strict or red");
    Tlp::from_user_input(&word).map(Some).ok_or_else(|| D::Error::custom(unknown()))
}

fn read_sectors<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Sector>, D::Error> {
    read_selector(input, |word| {
        let unknown = || format!("unknown sector `{word}`, expected one of {}", Sector::NAMES.join(", "));
        Sector::from_name(&word).ok_or_else(unknown)
    })
}

fn read_sources<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    read_selector(input, |word| {
        let is_section = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        if word == OPERATORS || word.split_once(':').is_some_and(|(section, name)| is_section(section) && is_name(name))
        {
            return Ok(word);
        }
        Err(format!(
            "unknown source `{word}`, expected operators, account:ORGANISATION, or a connector's section and name \
             such as feed:open"
        ))
    })
}

/// Refuses an empty list, which readers would take for "none" or for "all".
fn read_selector<'de, D: Deserializer<'de>, T>(
    input: D,
    parse: impl Fn(String) -> Result<T, String>,
) -> Result<Vec<T>, D::Error> {
    let words = Vec::<String>::deserialize(input)?;
    if words.is_empty() {
        return Err(D::Error::custom("the list is empty; leave the key out to select everything"));
    }
    words.into_iter().map(parse).collect::<Result<_, _>>().map_err(D::Error::custom)
}

/// There are no wildcards, so a name with `*` would select nothing.
fn is_name(text: &str) -> bool {
    !text.is_empty() && text.trim() == text && !text.contains(|c: char| c == '*' || c.is_control())
}

/// Starts each line of the table in a bundle.
pub(crate) const LINE_PREFIX: &str = "// sharing.toml |";

/// Returns the table as Cedar comments, followed by the rules of its limits.
pub(crate) fn compile(text: &str) -> Result<String, SharingError> {
    // TOML allows no lone carriage return, so no line of a valid table can end its comment early.
    let table = SharingTable::parse(text)?;
    let mut policies: String = text.lines().map(|line| format!("{LINE_PREFIX} {line}\n")).collect();

    for limit in &table.limits {
        if let Some(open) = &limit.only_to {
            policies.push_str(&compile_only_to(limit, open));
        }
        if limit.second_person {
            policies.push_str(&compile_second_person(limit));
        }
    }
    Ok(policies)
}

/// The table that a bundle's policy text carries. Empty if it carries none.
pub(crate) fn read_embedded(policies: &str) -> Result<SharingTable, SharingError> {
    let lines: Vec<&str> = policies.lines().filter_map(|line| line.strip_prefix(LINE_PREFIX)).collect();
    SharingTable::parse(&lines.join("\n"))
}

fn compile_only_to(limit: &Limit, open: &[Destination]) -> String {
    let words = match open {
        [] => format!("{}: stays in our own organisation", describe_selection(limit)),
        _ => format!("{}: only to {}", describe_selection(limit), join(open, ", ")),
    };
    format!(
        "\n@id(\"{}\")\n@words({})\n\
         forbid (principal, action in [Action::\"release\", Action::\"serve\", Action::\"export\", Action::\"train\"], resource)\n\
         when {{ {} }}\n\
         unless {{ principal is Hub && {} }}\n\
         unless {{ principal is Client && {} }};\n",
        limit.only_to_rule_id(),
        quote(words),
        compile_selection(limit),
        compile_open_hubs(limit, open),
        compile_open_clients(limit),
    )
}

fn compile_second_person(limit: &Limit) -> String {
    // Only releases carry the obligation. Readers are served once the object is approved, and no longer kept.
    format!(
        "\n@id(\"{}\")\n@obligation(\"second-person\")\n@words({})\n\
         permit (principal is Hub, action == Action::\"oblige\", resource)\n\
         when {{ {} }};\n",
        limit.id,
        quote(format!("{}: a second person must approve", describe_selection(limit))),
        compile_selection(limit),
    )
}

fn compile_selection(limit: &Limit) -> String {
    let mut conditions = vec!["!(resource has origin || resource has notice)".to_owned()];
    if let Some(least) = limit.at_least {
        let labels = Tlp::ALL.into_iter().filter(|tlp| *tlp >= least).map(PolicyEnum::word);
        conditions.push(format!("{}.contains(resource.tlp)", quote_set(labels)));
    }
    if !limit.sector.is_empty() {
        let sectors = limit.sector.iter().map(|sector| sector.name());
        conditions.push(format!("resource.victimSectors.containsAny({})", quote_set(sectors)));
    }
    if !limit.source.is_empty() {
        conditions.push(format!("{}.contains(resource.source)", quote_set(&limit.source)));
    }
    conditions.join(" && ")
}

fn compile_open_hubs(limit: &Limit, open: &[Destination]) -> String {
    let countries: Vec<_> = open.iter().filter(|exit| matches!(exit, Destination::Country(_))).collect();
    let groups: Vec<_> = limit.groups().collect();

    let mut members = Vec::new();
    if !countries.is_empty() {
        members.push(format!("{}.contains(principal.country)", quote_set(countries)));
    }
    if !groups.is_empty() {
        members.push(format!("principal.groups.containsAny({})", quote_set(groups)));
    }
    if members.is_empty() {
        members.push(false.to_string());
    }

    let bridges = limit.allows(&Destination::Bridges);
    format!("(if principal.roles.contains(\"bridge\") then {bridges} else {})", members.join(" || "))
}

fn compile_open_clients(limit: &Limit) -> String {
    let mut readers = vec!["principal.own"];
    if limit.allows(&Destination::Constituents) {
        readers.push("principal.kind == \"constituent\"");
    }
    if limit.allows(&Destination::Public) {
        readers.push("principal.kind == \"anyone\"");
    }
    let readers = readers.join(" || ");

    let exits = [
        (Destination::Bridges, ExportSurface::Bridges),
        (Destination::Notify, ExportSurface::Notify),
        (Destination::MispServers, ExportSurface::MispServers),
        (Destination::Assistants, ExportSurface::Assistant),
        (Destination::Matching, ExportSurface::Matching),
    ];
    // Auditors of 0.5.0 refuse a bundle that compares with an unknown surface by `==`, but accept `like`.
    let closed = exits.iter().filter(|(exit, _)| !limit.allows(exit));
    let closed: Vec<_> = closed.map(|(_, surface)| format!("context.surface like {}", quote(surface.word()))).collect();
    if closed.is_empty() {
        return format!("({readers})");
    }
    format!("({readers}) &&\n  !(context has surface && ({}))", closed.join(" || "))
}

/// For example `our TLP:AMBER or stricter about energy from feed:open`.
fn describe_selection(limit: &Limit) -> String {
    let mut words = match limit.at_least {
        Some(Tlp::Red) => "our TLP:RED".to_owned(),
        Some(least) => format!("our TLP:{} or stricter", least.word()),
        None => "our objects".to_owned(),
    };
    if !limit.sector.is_empty() {
        words += &format!(" about {}", join(limit.sector.iter().map(|sector| sector.name()), " or "));
    }
    if !limit.source.is_empty() {
        words += &format!(" from {}", join(&limit.source, " or "));
    }
    words
}

fn join(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

fn quote_set(items: impl IntoIterator<Item = impl Display>) -> String {
    format!("[{}]", join(items.into_iter().map(quote), ", "))
}

/// Cedar's string literals have Rust's escapes.
fn quote(text: impl Display) -> String {
    format!("{:?}", text.to_string())
}

#[cfg(test)]
mod tests;
