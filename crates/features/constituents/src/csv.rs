//! CSV exports, with one row per match between an object and a registered asset.

use cresset_hub::text::format_utc_time;
use cresset_interop::spreadsheet::quote;
use cresset_protocol::object::marking::Tlp;

use crate::audience::ConcernedAccounts;
use crate::feed::{ConcernItem, ConcernList, ReasonVisibility};
use crate::reason::AssetMatchReason;

const REASON_COLUMNS: &str = "status,value,asset,detail,time,vulnerabilities,exploited,fixes,exercise";

/// Renders the objects that concern one account. `is_for_operator` adds the `may_read` column.
pub fn render_concerns_csv(found: &ConcernList, is_for_operator: bool) -> String {
    let may_read = if is_for_operator { "may_read," } else { "" };
    let mut text = format!("stored,object,title,format,tlp,from,{may_read}{REASON_COLUMNS}\r\n");
    for ConcernItem { object, reasons, readable } in &found.items {
        let stored = format_utc_time(object.stored);
        let from = object.from.as_deref().unwrap_or_default();
        let mut cells = vec![stored.as_str(), &object.uuid, &object.title, &object.format, &object.tlp, from];
        if is_for_operator {
            cells.extend(readable.map(ReasonVisibility::as_csv_value));
        }
        append_reason_rows(&mut text, &cells, reasons);
    }

    for concern in &found.exploited {
        let stored = format_utc_time(concern.stored);
        let mut cells =
            vec![stored.as_str(), "", "Known exploited vulnerabilities", "exploited", Tlp::Clear.label(), ""];
        cells.extend(is_for_operator.then_some(ReasonVisibility::All.as_csv_value()));
        append_reason_rows(&mut text, &cells, std::slice::from_ref(&concern.reason));
    }
    text
}

/// Renders the accounts that an object concerns.
pub fn render_concerned_accounts_csv(audience: &ConcernedAccounts) -> String {
    // The byte order mark tells spreadsheets that names are in UTF-8.
    let mut text = format!("\u{feff}organisation,name,account,email,may_read,tlp,{REASON_COLUMNS}\r\n");
    for account in audience.iter_accounts(0..audience.count()) {
        let email = account.email.as_deref().unwrap_or_default();
        let may_read = account.readable.as_csv_value();
        let cells =
            [account.organisation.as_str(), &account.name, &account.account, email, may_read, &audience.object.tlp];
        append_reason_rows(&mut text, &cells, &account.reasons);
    }
    text
}

fn append_reason_rows(text: &mut String, first: &[&str], reasons: &[AssetMatchReason]) {
    for reason in reasons {
        let ids = |only_exploited: bool| {
            let selected =
                reason.vulnerabilities.iter().filter(|vulnerability| vulnerability.is_exploited() || !only_exploited);
            selected.map(|vulnerability| vulnerability.id.as_str()).collect::<Vec<_>>().join("; ")
        };
        let AssetMatchReason { status, value, asset, detail, .. } = reason;
        let all = ids(false);
        let exploited = ids(true);
        let fixes = reason.fixes.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        let time = reason.time.as_deref().unwrap_or_default();
        let exercise = if reason.exercise { "yes" } else { "no" };
        let own: [&str; 9] = [status.name(), value, asset, detail, time, &all, &exploited, &fixes, exercise];
        text.push_str(&first.iter().copied().chain(own).map(quote).collect::<Vec<_>>().join(","));
        text.push_str("\r\n");
    }
}
