//! Text output about the stored objects that a publish affects.

use cresset_hub::publish::response::{AffectedObject, PublishedObject};
use cresset_hub::text::escape_untrusted;

use super::pluralise_count;

const IDS_MAX: usize = 5;

/// Lists each affected object, with the first few of its changed ids.
pub fn format_affected_objects(affected: &[AffectedObject]) -> String {
    let mut lines = Vec::new();
    for object in affected {
        lines.push(format!("  {}.\n", escape_untrusted(&object.format_summary())));
        lines.extend(object.objects.iter().take(IDS_MAX).map(|id| format!("    {}\n", escape_untrusted(id))));
        let further = object.objects.len().saturating_sub(IDS_MAX);
        if further > 0 {
            lines.push(format!("    and {further} more; see --json\n"));
        }
    }
    lines.concat()
}

/// The last lines of a publish whose withdrawals need a confirmation.
pub fn format_confirmation_notice(objects: &[PublishedObject]) -> String {
    let count = objects.iter().flat_map(|object| &object.affected).filter(|it| it.needs_confirmation).count();
    if count == 0 {
        return String::new();
    }
    format!(
        "\nCONFIRMATION NEEDED to withdraw earlier versions of {}. The restriction applies without it, but other hubs destroy nothing.\n\
         After publishing, run: cresset publish confirm\n",
        pluralise_count(count, "stored object")
    )
}
