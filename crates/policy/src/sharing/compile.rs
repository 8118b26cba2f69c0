//! Turns a sharing table into the policy text of a national bundle, and finds it there again.

use std::fmt::Display;

use cresset_protocol::object::marking::Tlp;

use super::table::{Destination, Limit, SharingError, SharingTable};
use crate::input::ExportSurface;
use crate::input::words::PolicyEnum;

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
