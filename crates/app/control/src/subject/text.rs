//! Text output of `cresset subject`. It never includes the value, so it can be kept on file.

use cresset_api::Table;
use cresset_hub::subject::{
    ErasedObject, ErasureReport, RemainderAction, SubjectDataItem, SubjectObjectMatch, SubjectSearchResults,
};
use cresset_hub::text::clean;

const DERIVED_WARNING: &str = "warning: every hub's notes, case entries and other derived objects go too, even those without \
                               the value, because other hubs are not told it; their authors can add them again\n";

/// Renders where the value was found, and who received it.
pub fn findings(found: &SubjectSearchResults) -> String {
    let objects = found.objects.len();
    let items = found.items.len();
    let mut text =
        format!("Searched {} versions. Objects with the value: {objects}. Other items: {items}.\n", found.searched);
    if found.unreadable > 0 {
        text.push_str(&format!("warning: {} versions cannot be read; run `cresset log fsck`\n", found.unreadable));
    }
    for object in &found.objects {
        let mut table = Table::new(2);
        table.row(["from", if object.own { "this hub" } else { &object.origin }]);
        let state = if object.served { "being served" } else { "not served" };
        table.row(["versions", &format!("{} ({state})", list(&object.versions))]);
        table.row(["found in", &list(&object.places)]);
        table.row(["sent to hubs", &if object.own { list(&object.hubs) } else { "ask its owner".to_owned() }]);
        let accounts = object.accounts.iter().map(|account| format!("{} ({})", account.name, account.how));
        table.row(["accounts", &list(accounts)]);
        object.legal_hold.iter().for_each(|ground| table.row(["legal hold", ground]));
        text.push_str(&format!("\n{}  {}\n{}", object.uuid, clean(&object.format), table.render()));
    }
    if items > 0 {
        text.push_str("\nOther items:\n");
        text.extend(found.items.iter().map(|one| format!("  {}\n", item(one))));
    }
    if !found.kept.is_empty() {
        text.push_str("\nAn erasure leaves the value in:\n");
        text.extend(found.kept.iter().map(|place| format!("  - {place}\n")));
    }
    text.push_str("\nThis hub cannot see:\n");
    text.extend(found.unseen.iter().map(|place| format!("  - {place}\n")));
    text
}

/// What `erase` or `rectify` is about to do.
pub fn plan(found: &SubjectSearchResults, rest: &RemainderAction) -> String {
    let mut table = Table::new(2);
    let mut has_derived = false;
    for object in &found.objects {
        table.row([&object.uuid, &action(object, rest)]);
        if matches!(rest, RemainderAction::Replace(_)) && object.obstacle.is_some() {
            continue;
        }

        for derived in &object.derived {
            table.row([derived, &format!("withdraw and destroy: it is derived from {}", object.uuid)]);
            has_derived = true;
        }
    }
    for one in &found.items {
        let action = match rest {
            RemainderAction::Replace(_) => "no change: edit it, or erase it",
            _ if one.keeps_rest && one.object.is_none() => "take the value out, and keep the rest",
            _ if one.keeps_rest => "take the value out; the rest stays queued",
            _ => "delete it as a whole",
        };
        table.row([&format!("{} {}", one.kind, clean(&one.id)), action]);
    }
    let is_empty = found.objects.is_empty() && found.items.is_empty();
    let warning = if has_derived { DERIVED_WARNING } else { "" };
    if is_empty { String::new() } else { format!("\nPlan:\n{}{warning}\n", table.render()) }
}

fn action(object: &SubjectObjectMatch, rest: &RemainderAction) -> String {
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
pub fn erasure(done: &ErasureReport) -> String {
    let mut table = Table::new(2);
    for object in &done.objects {
        let steps = [
            republished(object),
            object.awaits_review.then(|| "parts wait in `cresset review list`".to_owned()),
            (!object.redacted.is_empty())
                .then(|| format!("value taken out of {}, the rest stays", list(&object.redacted))),
            object.obstacle.as_ref().map(|obstacle| format!("not published again: {obstacle}")),
            object.withdrawn.then(|| "withdrawn".to_owned()),
            (!object.destroyed.is_empty()).then(|| format!("destroyed {}", list(&object.destroyed))),
            object.legal_hold.as_ref().map(|ground| format!("kept, not served: {ground}")),
        ];
        let steps = Vec::from_iter(steps.into_iter().flatten()).join("; ");
        table.row([&object.uuid, if steps.is_empty() { "no longer has the value" } else { &steps }]);
    }
    let mut text = format!("Done:\n{}", table.render());
    text.extend(done.items.iter().map(|one| match one.keeps_rest {
        true if one.object.is_none() => format!("  took the value out of {}\n", item(one)),
        true => format!("  took the value out of {}; the rest waits under a new number\n", item(one)),
        false => format!("  deleted {}\n", item(one)),
    }));
    text.extend(done.held_items.iter().map(|one| format!("  a legal hold keeps {}\n", item(one))));
    if done.objects.iter().any(|object| object.withdrawn) {
        text.push_str("`cresset withdrawals UUID` shows which hubs have destroyed their copy.\n");
    }
    text
}

fn republished(object: &ErasedObject) -> Option<String> {
    let (uuid, version) = object.republished.as_ref()?;
    let name = if *uuid == object.uuid { format!("version {version}") } else { uuid.clone() };
    Some(match &object.not_released {
        _ if !object.shared_with.is_empty() => format!("published as {name} to {}", list(&object.shared_with)),
        Some(reason) => format!("kept as {name} at this hub only: {reason}"),
        None => format!("kept as {name} at this hub only"),
    })
}

fn item(item: &SubjectDataItem) -> String {
    let object = item.object.as_ref().map(|uuid| format!(" on {uuid}")).unwrap_or_default();
    format!("{} {}{object}", item.kind, clean(&item.id))
}

fn list(members: impl IntoIterator<Item = impl ToString>) -> String {
    let members: Vec<String> = members.into_iter().map(|member| member.to_string()).collect();
    if members.is_empty() { "none".to_owned() } else { members.join(", ") }
}
