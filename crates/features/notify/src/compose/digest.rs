//! Composes the notices for constituents: digests of the objects that match their assets, and warnings that an operator
//! passes on.

use cresset_constituents::{ConcernItem, WarningConcern};
use cresset_gateway::accounts::Account;
use cresset_hub::access::Exit;
use cresset_hub::error::ServiceError;
use cresset_messages::Locale;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::destination::find_destination;
use crate::notice::{Notice, sanitise_text};
use crate::outbox::PassedWarning;
use crate::sources::ChannelSources;

/// Limits per object in the message text. The constituent's feed has the full lists.
const REASONS_MAX: usize = 50;
const FIXES_MAX: usize = 5;

/// Composes a digest of what the account may see. An object with a visible part above the TLP ceiling is listed by
/// id and label, without content.
///
/// A digest sums up the `objects` that concern the account `id`. A channel for that one account sends it to the
/// channel's own recipients, and a channel for all accounts to the account's address. `None` drops the digest.
pub(super) fn compose_digest(
    config: &ChannelConfig,
    sources: &ChannelSources,
    id: &str,
    objects: &[String],
    since: u64,
) -> Result<Option<Notice>, ServiceError> {
    let Some(account) = sources.concerns.find_account(id).filter(|account| account.is_enabled()) else {
        return Ok(None);
    };

    let Some(to) = find_destination(config, &account) else { return Ok(None) };

    // Give up on an account's mailbox once the digest, queued at `since`, is too old.
    if to.has_expired(since, sources.hub.now().0) {
        tracing::warn!(channel = config.name, account = id, "dropping a digest that could not be delivered for a week");
        return Ok(None);
    }

    // Read the objects only now, so that nothing is sent that was withdrawn in the meantime.
    let Some(mut notice) = compose_asset_match_notice(config, sources, &account, id, objects)? else { return Ok(None) };
    notice.to = to.into_address();
    Ok(Some(notice))
}

/// Composes the notice about the reports and exploited vulnerabilities in `objects` that match an account's assets.
/// Returns `None` if none does any more.
///
/// Assets are an organisation's registered hosts and products. `objects` mixes report UUIDs and CVE ids.
fn compose_asset_match_notice(
    config: &ChannelConfig,
    sources: &ChannelSources,
    account: &Account,
    id: &str,
    objects: &[String],
) -> Result<Option<Notice>, ServiceError> {
    // The ceiling is the strictest TLP label that this mail or webhook channel may carry. Reports above it are
    // mentioned by id only.
    let items = load_objects_concerning_account(sources, account, objects)?;
    let exploited = sources.concerns.list_exploited_by_cve(account, objects)?;
    let carried: Vec<&ConcernItem> =
        items.iter().filter(|item| item.object.parse_tlp_or_red() <= config.ceiling).collect();

    let Some(tlp) = choose_notice_tlp(&items, !exploited.is_empty(), config.ceiling) else { return Ok(None) };
    let locale = sources.concerns.locale_of(account);
    let heading = match items.len() {
        0 => locale.text("mail-exploited"),
        count => locale.message("mail-reports").with_count(count).to_string(),
    };
    let mut notice = Notice::new(&sources.hub.name(), NotificationTopic::Concerns, tlp, heading);
    notice.locale = locale.clone();

    // One real match is enough to make the notice more than an exercise.
    notice.is_exercise =
        exploited.is_empty() && items.iter().flat_map(|item| &item.reasons).all(|reason| reason.exercise);
    notice.is_withheld = carried.is_empty() && exploited.is_empty();
    notice.set_title(&account.organisation.name);

    // The text for people lists every match.
    let mut entries: Vec<String> =
        items.iter().map(|item| format_digest_entry(item, config.ceiling, &locale)).collect();
    entries.extend(exploited.iter().map(|vulnerability| sanitise_text(&vulnerability.reason.describe(&locale))));
    notice.add_list(&entries);
    notice.add_paragraph(locale.message("mail-details").with("url", &sources.public_url).to_string());

    // The machine-readable content has only what the channel may carry.
    if !notice.is_withheld {
        notice.content = json!({ "account": id, "items": carried, "exploited": exploited });
    }
    Ok(Some(notice))
}

/// Chooses the label of a notice: the strictest of what it carries or, if it carries nothing, of what it withholds.
/// Returns `None` if there is nothing to report.
fn choose_notice_tlp(items: &[ConcernItem], has_exploited: bool, ceiling: Tlp) -> Option<Tlp> {
    let labels = items.iter().map(|item| item.object.parse_tlp_or_red());
    let content_tlp = match labels.clone().filter(|label| *label <= ceiling).max() {
        Some(carried) => carried,
        // Exploited vulnerabilities come from public lists.
        None if has_exploited => Tlp::Clear,
        None => labels.max()?,
    };

    // An organisation's assets are not public, even if the report is, so use at least GREEN if the ceiling allows.
    Some(content_tlp.max(Tlp::Green.min(ceiling)))
}

/// Loads the objects that still concern the account, oldest first. The CVE ids among `objects` are skipped.
fn load_objects_concerning_account(
    sources: &ChannelSources,
    account: &Account,
    objects: &[String],
) -> Result<Vec<ConcernItem>, ServiceError> {
    let reader = sources.concerns.account_reader(account).for_forwarding(Exit::Notify);
    let mut items = Vec::new();
    for uuid in objects.iter().filter_map(|uuid| ObjectUuid::parse_hyphenated(uuid).ok()) {
        if let Some(handle) = reader.current_handle(&uuid)? {
            items.extend(sources.concerns.match_object(&reader, account, &handle)?);
        }
    }
    items.sort_by_key(|item| item.object.stored);
    Ok(items)
}

/// Lists an object's matches and their remediations or, above the ceiling, only its id and label.
fn format_digest_entry(ConcernItem { object, reasons, .. }: &ConcernItem, ceiling: Tlp, locale: &Locale) -> String {
    let is_exercise = reasons.iter().all(|reason| reason.exercise);
    let exercise = if is_exercise { format!(", {}", locale.text("exercise")) } else { String::new() };
    let name = format!("{} ({}{exercise})", object.uuid, object.tlp);
    if object.parse_tlp_or_red() > ceiling {
        return locale.message("mail-withheld-entry").with("entry", name).to_string();
    }

    let more = |count: usize| locale.message("and-more").with_count(count).to_string();
    let mut lines = vec![locale.label(name, sanitise_text(&object.title))];
    for reason in reasons.iter().take(REASONS_MAX) {
        lines.push(sanitise_text(&reason.describe(locale)));
        let fixes =
            reason.fixes.iter().take(FIXES_MAX).map(|fix| fix.describe(locale).replace(['\r', '\n', '\t'], " "));
        lines.extend(fixes.map(|fix| format!("  {}", sanitise_text(&fix))));
        if reason.fixes.len() > FIXES_MAX {
            lines.push(format!("  {}", more(reason.fixes.len() - FIXES_MAX)));
        }
    }
    if reasons.len() > REASONS_MAX {
        lines.push(more(reasons.len() - REASONS_MAX));
    }
    lines.join("\n    ")
}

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
