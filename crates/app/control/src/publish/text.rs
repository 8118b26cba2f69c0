//! Text output of `cresset review waiting`, `undo`, `confirm` and `reassess`.

use cresset_api::Table;
use cresset_api::output::affected::format_affected_objects;
use cresset_api::output::{join_abridged, pluralise_count};
use cresset_hub::publish::response::{HeldObject, HoldResponse, Reassessment};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::types::{ConfirmWithdrawalsResponse, HeldPublishList};

pub(crate) fn render_holds(answer: &HeldPublishList) -> String {
    if answer.holds.is_empty() {
        return "Nothing is on hold.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["id", "goes out", "by user", "object", "to"]);
    for hold in &answer.holds {
        let due = if hold.refused.is_some() { "NOT SENT".to_owned() } else { format_utc_time(hold.due) };
        let id = hold.id.to_string();
        let by = hold.by.map(|uid| uid.to_string()).unwrap_or_default();
        table.add_row([
            &id,
            &due,
            &by,
            &join_abridged(hold.objects.iter().map(format_object_version), 1),
            &hold.recipients.join(" "),
        ]);
    }
    let refusals: String = answer.holds.iter().filter_map(describe_refused_publish).collect();
    format!("{}{}", table.render(), refusals)
}

/// Says why a held publish did not go out, and what to do. `None` unless it was refused.
fn describe_refused_publish(hold: &HoldResponse) -> Option<String> {
    let id = hold.id;
    let reason = escape_untrusted(&hold.refused.as_ref()?.replace('\n', "; "));
    Some(format!(
        "\n{id} did not go out: {reason}\nPublish the document again, then run `cresset publish undo {id}`.\n"
    ))
}

pub(crate) fn render_cancellation(answer: &HoldResponse) -> String {
    let names = |out: bool| -> String {
        let objects = answer.objects.iter().filter(|object| object.out == out);
        objects.map(format_object_version).collect::<Vec<_>>().join(", ")
    };
    let lines = [("Cancelled before it was sent", names(false)), ("Already sent, so not cancelled", names(true))];
    lines.iter().filter(|(_, names)| !names.is_empty()).map(|(what, names)| format!("{what}: {names}.\n")).collect()
}

fn format_object_version(object: &HeldObject) -> String {
    format!("{} version {}", escape_untrusted(&object.uuid), object.version)
}

pub(crate) fn render_confirmed_withdrawals(response: &ConfirmWithdrawalsResponse) -> String {
    if response.objects.is_empty() {
        return "No withdrawal waits for a confirmation.".to_owned();
    }
    let verb = if response.dry_run { "would be" } else { "are" };
    let count = pluralise_count(response.objects.len(), "object");
    format!("Earlier versions of {count} {verb} withdrawn:\n  {}", response.objects.join("\n  "))
}

pub(crate) fn render_reassessment(result: &Reassessment) -> String {
    let failed =
        result.failed.iter().map(|(uuid, cause)| format!("  {uuid}: NOT PUBLISHED: {}\n", escape_untrusted(cause)));
    let verb = if result.dry_run { "would be published again" } else { "published again" };
    let total =
        format!("{} examined, {} {verb}.", pluralise_count(result.examined, "STIX file"), result.affected.len());
    [format_affected_objects(&result.affected), failed.collect(), total].concat()
}

#[cfg(test)]
mod tests {
    use cresset_api::output::publish::format_hold_notice;

    use super::*;

    fn hold(refused: Option<&str>) -> HoldResponse {
        let object = |uuid: &str, out| HeldObject { uuid: uuid.into(), version: 3, out };
        HoldResponse {
            id: 7,
            since: 1_790_000_000,
            due: 1_790_000_300,
            by: Some(1_001),
            objects: vec![object("5f1c2d8e", false), object("b3ac0e5e", refused.is_some())],
            recipients: vec!["EE".into(), "LU".into()],
            refused: refused.map(str::to_owned),
        }
    }

    #[test]
    fn what_is_on_hold_says_when_it_goes_and_how_to_take_it_back() {
        let text = format_hold_notice(&hold(None));
        assert!(text.contains("in 5 min") && text.contains("`cresset publish undo 7`"), "{text}");
        let list =
            render_holds(&HeldPublishList { holds: vec![hold(None), hold(Some("the policy changed\nhint: again"))] });
        for part in [
            "2026-09-21T14:18:20Z",
            "5f1c2d8e version 3 and 1 more",
            "EE LU",
            "NOT SENT",
            "7 did not go out: the policy changed; hint",
        ] {
            assert!(list.contains(part), "no `{part}` in\n{list}");
        }
    }

    #[test]
    fn nobody_is_told_that_something_came_back_which_is_out() {
        let text = render_cancellation(&hold(Some("the log refused the first object")));
        assert!(text.contains("Cancelled before it was sent: 5f1c2d8e version 3.\nAlready sent"), "{text}");
        assert!(!render_cancellation(&hold(None)).contains("Already sent"));
    }
}
