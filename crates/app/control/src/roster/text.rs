//! An imported roster as text.

use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::types::RosterImportResponse;

/// Renders the result of `cresset roster import`.
pub fn render_import(answer: &RosterImportResponse) -> String {
    let suspended = answer.suspended.iter().map(|hub| {
        let officer = escape_untrusted(&hub.officer);
        let until = format_utc_time(hub.until);
        let reason = escape_untrusted(&hub.reason);
        format!("{} {} is suspended by `{officer}` until {until}: {reason}\n", hub.country, hub.domain)
    });
    let suspended: String = suspended.collect();
    let policy = answer.policy.as_ref().map(|policy| {
        let when =
            if policy.agreed { "is in force" } else { "is kept, and comes into force with the roster that names it" };
        format!(
            "Policy bundle {} version {} ({}) {when}.\n",
            escape_untrusted(&policy.name),
            policy.version,
            policy.digest
        )
    });
    let policy = policy.unwrap_or_default();
    format!("{policy}Roster version {} is in force: {} active hubs.\n{suspended}", answer.version, answer.hubs)
}
