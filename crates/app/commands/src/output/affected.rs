//! What a publish does to stored objects.

use cresset_api::output::affected::list;
use cresset_api::output::counted;
use cresset_api::publish::ConfirmWithdrawalsResponse;
use cresset_hub::publish::response::Reassessment;
use cresset_hub::text::clean;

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
