//! Text output of `cresset subject`. It never includes the value, so it can be kept on file.

use cresset_api::Table;
use cresset_hub::subject::{
    ErasedObject, ErasureReport, RemainderAction, SubjectDataItem, SubjectObjectMatch, SubjectSearchResults,
};
use cresset_hub::text::escape_untrusted;

const DERIVED_WARNING: &str = "warning: every hub's notes, case entries and other derived objects go too, even those without \
                               the value, because other hubs are not told it; their authors can add them again\n";

/// Renders where the value was found, and who received it.
pub fn render_findings(found: &SubjectSearchResults) -> String {
    let objects = found.objects.len();
    let items = found.items.len();
    let mut text =
        format!("Searched {} versions. Objects with the value: {objects}. Other items: {items}.\n", found.searched);
    if found.unreadable > 0 {
        let remedy = "run `cresset log fsck`, and look for `an embedded file cannot be searched` in the service log";
        text.push_str(&format!("warning: {} versions cannot be read whole; {remedy}\n", found.unreadable));
    }

    text.extend(found.objects.iter().map(render_object_match));
    if items > 0 {
        text.push_str("\nOther items:\n");
        text.extend(found.items.iter().map(|entry| format!("  {}\n", describe_item(entry))));
    }

    if !found.kept.is_empty() {
        text.push_str("\nAn erasure leaves the value in:\n");
        text.extend(found.kept.iter().map(|place| format!("  - {place}\n")));
    }
    text.push_str("\nThis hub cannot see:\n");
    text.extend(found.unseen.iter().map(|place| format!("  - {place}\n")));
    text
}

fn render_object_match(object: &SubjectObjectMatch) -> String {
    let state = if object.served { "being served" } else { "not served" };
    let hubs = if object.own { join_or_none(&object.hubs) } else { "ask its owner".to_owned() };
    let accounts = object.accounts.iter().map(|account| format!("{} ({})", account.name, account.how));

    let mut table = Table::new(2);
    table.add_row(["from", if object.own { "this hub" } else { &object.origin }]);
    table.add_row(["versions", &format!("{} ({state})", join_or_none(&object.versions))]);
    table.add_row(["found in", &join_or_none(&object.places)]);
    table.add_row(["sent to hubs", &hubs]);
    table.add_row(["accounts", &join_or_none(accounts)]);
    if let Some(ground) = &object.legal_hold {
        table.add_row(["legal hold", ground]);
    }
    format!("\n{}  {}\n{}", object.uuid, escape_untrusted(&object.format), table.render())
}

/// Renders what `erase` or `rectify` is about to do with each object and item. Empty if nothing was found.
pub fn render_plan(found: &SubjectSearchResults, rest: &RemainderAction) -> String {
    if found.objects.is_empty() && found.items.is_empty() {
        return String::new();
    }

    let mut table = Table::new(2);
    let mut has_derived = false;
    for object in &found.objects {
        table.add_row([&object.uuid, &describe_planned_action(object, rest)]);
        for derived in list_withdrawn_derivatives(object, rest) {
            table.add_row([derived, &format!("withdraw and destroy: it is derived from {}", object.uuid)]);
            has_derived = true;
        }
    }

    for item in &found.items {
        let action = describe_item_action(item, rest);
        table.add_row([&format!("{} {}", item.kind, escape_untrusted(&item.id)), action]);
    }

    let warning = if has_derived { DERIVED_WARNING } else { "" };
    format!("\nPlan:\n{}{warning}\n", table.render())
}

/// Lists the derived objects that are withdrawn together with this one.
fn list_withdrawn_derivatives<'o>(object: &'o SubjectObjectMatch, rest: &RemainderAction) -> &'o [String] {
    // An object that cannot be corrected is not withdrawn, so its derived objects stay.
    if matches!(rest, RemainderAction::Replace(_)) && object.obstacle.is_some() {
        return &[];
    }
    &object.derived
}

/// Says what will be done with an item that is not a stored object.
fn describe_item_action(item: &SubjectDataItem, rest: &RemainderAction) -> &'static str {
    match rest {
        RemainderAction::Replace(_) => "no change: edit it, or erase it",
        _ if item.keeps_rest && item.object.is_none() => "take the value out, and keep the rest",
        _ if item.keeps_rest => "take the value out; the rest stays queued",
        _ => "delete it as a whole",
    }
}

fn describe_planned_action(object: &SubjectObjectMatch, rest: &RemainderAction) -> String {
    let destroy = if object.legal_hold.is_some() { "stop serving (legal hold)" } else { "destroy" };
    let newest = object.versions.last().copied().unwrap_or_default();
    let withdraw = format!("withdraw from all hubs and {destroy} all versions up to {newest}");
    match (rest, &object.obstacle) {
        (RemainderAction::Replace(_), _) if !object.own => format!("no change: ask {} to correct it", object.origin),
        _ if object.keeps_rest => {
            format!("take the value out here, and keep the rest; ask {} to erase it", object.origin)
        }
        _ if !object.own => format!("{destroy} these versions here; ask {} to withdraw them", object.origin),
        (RemainderAction::Replace(_), Some(obstacle)) => format!("no change: {obstacle}; correct it at its source"),
        (_, Some(obstacle)) => format!("{withdraw}; the rest is LOST here: {obstacle}"),
        _ if !object.served => withdraw,
        (RemainderAction::Withdraw, None) => format!("{withdraw}; the rest is lost here unless you add --republish"),
        (RemainderAction::Republish, None) => format!("publish it again without the value; {withdraw}"),
        (RemainderAction::Replace(_), None) => format!("publish it corrected; {withdraw}"),
    }
}

/// Renders the result of an erasure or rectification.
pub fn render_erasure(report: &ErasureReport) -> String {
    let mut table = Table::new(2);
    for object in &report.objects {
        table.add_row([&object.uuid, &describe_erasure_steps(object)]);
    }
    let mut text = format!("Done:\n{}", table.render());

    for entry in &report.items {
        text += &describe_erased_item(entry);
    }
    for entry in &report.held_items {
        text += &format!("  a legal hold keeps {}\n", describe_item(entry));
    }

    if report.objects.iter().any(|object| object.withdrawn) {
        text.push_str("`cresset object withdrawals UUID` shows which hubs have destroyed their copy.\n");
    }
    text
}

/// Says in one line whether an item was deleted, or only lost the value.
fn describe_erased_item(entry: &SubjectDataItem) -> String {
    let name = describe_item(entry);
    if !entry.keeps_rest {
        format!("  deleted {name}\n")
    } else if entry.object.is_none() {
        format!("  took the value out of {name}\n")
    } else {
        format!("  took the value out of {name}; the rest waits under a new number\n")
    }
}

/// Lists, in one line, what an erasure did to an object.
fn describe_erasure_steps(object: &ErasedObject) -> String {
    let mut steps = Vec::from_iter(describe_republication(object));
    if object.awaits_review {
        steps.push("parts wait in `cresset review list`".to_owned());
    }
    if !object.redacted.is_empty() {
        steps.push(format!("value taken out of {}, the rest stays", join_or_none(&object.redacted)));
    }
    if let Some(obstacle) = &object.obstacle {
        steps.push(format!("not published again: {obstacle}"));
    }

    if object.withdrawn {
        steps.push("withdrawn".to_owned());
    }
    if !object.destroyed.is_empty() {
        steps.push(format!("destroyed {}", join_or_none(&object.destroyed)));
    }
    if let Some(ground) = &object.legal_hold {
        steps.push(format!("kept, not served: {ground}"));
    }

    if steps.is_empty() { "no longer has the value".to_owned() } else { steps.join("; ") }
}

fn describe_republication(object: &ErasedObject) -> Option<String> {
    let (uuid, version) = object.republished.as_ref()?;
    let name = if *uuid == object.uuid { format!("version {version}") } else { uuid.clone() };
    Some(match &object.not_released {
        _ if !object.shared_with.is_empty() => format!("published as {name} to {}", join_or_none(&object.shared_with)),
        Some(reason) => format!("kept as {name} at this hub only: {reason}"),
        None => format!("kept as {name} at this hub only"),
    })
}

fn describe_item(item: &SubjectDataItem) -> String {
    let object = item.object.as_ref().map(|uuid| format!(" on {uuid}")).unwrap_or_default();
    format!("{} {}{object}", item.kind, escape_untrusted(&item.id))
}

fn join_or_none(members: impl IntoIterator<Item = impl ToString>) -> String {
    let members: Vec<String> = members.into_iter().map(|member| member.to_string()).collect();
    if members.is_empty() { "none".to_owned() } else { members.join(", ") }
}
