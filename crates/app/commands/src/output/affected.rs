//! What a publish does to stored objects.

use cresset_api::publish::ConfirmWithdrawalsResponse;
use cresset_hub::publish::response::{AffectedObject, PublishedObject, Reassessment};
use cresset_hub::text::clean;

use super::counted;

/// STIX ids that are shown for one stored object.
const IDS_MAX: usize = 5;

/// Every object, with the first ids that change in it.
pub(super) fn list(affected: &[AffectedObject]) -> String {
    let mut lines = Vec::new();
    for object in affected {
        lines.push(format!("  {}.\n", clean(&object.summary())));
        lines.extend(object.objects.iter().take(IDS_MAX).map(|id| format!("    {}\n", clean(id))));
        let further = object.objects.len().saturating_sub(IDS_MAX);
        lines.extend((further > 0).then(|| format!("    and {further} more; see --json\n")));
    }
    lines.concat()
}

/// The last lines of a publish whose withdrawals need a confirmation.
pub(super) fn unconfirmed(objects: &[PublishedObject]) -> String {
    let count = objects.iter().flat_map(|object| &object.affected).filter(|it| it.needs_confirmation).count();
    if count == 0 {
        return String::new();
    }
    format!(
        "\nCONFIRMATION NEEDED to withdraw earlier versions of {}. The restriction applies without it, but other hubs destroy nothing.\n\
         After publishing, run: cresset publish confirm\n",
        counted(count, "stored object")
    )
}

pub(crate) fn confirmed(response: &ConfirmWithdrawalsResponse) -> String {
    if response.objects.is_empty() {
        return "No withdrawal waits for a confirmation.".to_owned();
    }
    let verb = if response.dry_run { "would be" } else { "are" };
    let count = counted(response.objects.len(), "object");
    format!("Earlier versions of {count} {verb} withdrawn:\n  {}", response.objects.join("\n  "))
}

pub(crate) fn reassessed(result: &Reassessment) -> String {
    let failed = result.failed.iter().map(|(uuid, cause)| format!("  {uuid}: NOT PUBLISHED: {}\n", clean(cause)));
    let verb = if result.dry_run { "would be published again" } else { "published again" };
    let total = format!("{} examined, {} {verb}.", counted(result.examined, "STIX file"), result.affected.len());
    [list(&result.affected), failed.collect(), total].concat()
}
