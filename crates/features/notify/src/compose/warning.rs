//! Composes the notice for a warning that an operator has passed on to a constituent.

use cresset_constituents::WarningConcern;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::digest::format_digest_entry;
use crate::config::{ChannelConfig, NotificationTopic};
use crate::destination::find_destination;
use crate::notice::Notice;
use crate::outbox::PassedWarning;
use crate::sources::ChannelSources;

/// Composes the warning as the account's own page has it now. `None` if that no longer has it, or if it cannot be delivered.
pub(super) fn compose_warning(
    config: &ChannelConfig,
    sources: &ChannelSources,
    passed: &PassedWarning,
) -> Result<Option<Notice>, ServiceError> {
    let concerns = &sources.concerns;
    let Some(account) = concerns.find_account(&passed.account).filter(|account| account.is_enabled()) else {
        return Ok(None);
    };
    let now = sources.hub.now().0;
    let Some(to) = find_destination(config, &account).filter(|to| !to.has_expired(passed.since, now)) else {
        return Ok(None);
    };
    let Ok(id) = ObjectUuid::parse_hyphenated(&passed.alert) else { return Ok(None) };
    // Nobody has passed on a version that arrived meanwhile.
    let current = concerns.find_open_warning(&account, &id)?;
    let Some(warning) = current.filter(|warning| warning.entry.version == passed.version) else { return Ok(None) };

    let locale = concerns.locale_of(&account);
    let entry = &warning.entry;
    let mut notice =
        Notice::new(&sources.hub.name(), NotificationTopic::Concerns, entry.tlp, locale.text("mail-warning"));
    notice.id = Some(entry.id.clone());
    notice.is_exercise = entry.exercise;
    notice.to = to.into_address();
    notice.locale = locale.clone();

    if entry.tlp <= config.ceiling {
        add_content(&mut notice, &warning, &passed.account, config.ceiling);
    } else {
        notice.mark_content_withheld();
    }

    let path = format!("{}/feeds/mine/page?object={}", sources.public_url, entry.id);
    notice.add_paragraph(locale.message("mail-warning-details").with("path", path).to_string());
    Ok(Some(notice))
}

/// Adds the warning's text, why it concerns the account, and what to do.
fn add_content(notice: &mut Notice, warning: &WarningConcern, account: &str, ceiling: Tlp) {
    let locale = notice.locale.clone();
    let WarningConcern { entry, alert, items, .. } = warning;

    // The steps would betray what an object above the ceiling says, so they follow only from the others.
    let mut carried = warning.clone();
    carried.items.retain(|item| item.object.parse_tlp_or_red() <= ceiling);

    // An organisation's assets are not public, even if the warning is.
    notice.tlp = carried.strictest_tlp().max(Tlp::Green.min(ceiling));
    notice.set_title(&alert.title);
    let facts = locale.message("mail-warning-facts").with("severity", locale.term("severity", alert.severity));
    notice.add_paragraph(facts.with("time", locale.format_time(entry.stored)).to_string());
    notice.add_quotation(&alert.note);
    notice.add_quotation(&alert.description);

    let objects = items.iter().map(|item| format_digest_entry(item, ceiling, &locale));
    notice.add_list(&Vec::from_iter(warning.describe_sector(&locale).into_iter().chain(objects)));
    notice.add_paragraph(locale.text("what-to-do"));
    notice.add_list(&carried.list_actions(&locale));
    notice.content = json!({ "account": account, "alert": alert, "items": carried.items, "exploited": [] });
}
