//! Who gave to whom: one table of senders and recipients for each TLP label.

use std::collections::BTreeMap;

use cresset_protocol::ids::HubId;
use cresset_protocol::object::marking::Tlp;

use super::activity::Activity;
use super::html::{escape, section, tlp_class, tlp_label};
use crate::words::thousands;

/// With more hubs, a table takes the whole width and large numbers are rounded.
const SMALL_HUBS_MAX: usize = 6;
const EXACT_HUBS_MAX: usize = 12;
/// Shades of a label's colour.
const SHADES: u64 = 4;

pub(super) fn render(activity: &Activity<'_>) -> String {
    const TITLE: &str = "Who gave to whom";
    if activity.deliveries.is_empty() {
        return section(TITLE, "The records show no release in this period.", "");
    }
    let hubs = activity.history.names.all();
    let size = match hubs.len() {
        count if count <= SMALL_HUBS_MAX => "small",
        count if count <= EXACT_HUBS_MAX => "medium",
        _ => "large",
    };
    let tables: String =
        activity.deliveries.iter().rev().map(|(tlp, pairs)| table(activity, &hubs, *tlp, pairs)).collect();
    let lead = "Rows are senders, columns are recipients. Each delivery counts once, under the strictest label in it. \
                Only audited hubs have a row.";
    section(TITLE, lead, &format!("<div class=\"matrices {size}\">\n{tables}</div>"))
}

fn table(activity: &Activity<'_>, hubs: &[HubId], tlp: Tlp, pairs: &BTreeMap<(HubId, HubId), u64>) -> String {
    let history = activity.history;
    let highest = pairs.values().copied().max().unwrap_or(1);
    let cell = |from: &HubId, to: &HubId| match pairs.get(&(*from, *to)) {
        _ if from == to => "<td class=\"self\"></td>".to_owned(),
        None => "<td class=\"zero\">0</td>".to_owned(),
        Some(count) => {
            let is_rounded = hubs.len() > EXACT_HUBS_MAX && *count >= 1_000;
            let text = if is_rounded { format!("{}k", (count + 500) / 1_000) } else { thousands(*count) };
            format!("<td class=\"shade{}\">{text}</td>", (count * SHADES).div_ceil(highest))
        }
    };
    let row = |from: &HubId| {
        let name = if hubs.len() > EXACT_HUBS_MAX { history.names.short(from) } else { history.names.long(from) };
        let cells: String = hubs.iter().map(|to| cell(from, to)).collect();
        format!("<tr><th scope=\"row\">{}</th>{cells}</tr>\n", escape(name))
    };
    let heading = |hub: &HubId| format!("<th scope=\"col\">{}</th>", escape(history.names.short(hub)));
    format!(
        "<figure class=\"{}\">\n<figcaption>{} <span>{}</span></figcaption>\n<div class=\"scroll\"><table class=\"matrix\">\n\
         <thead><tr><td></td>{}</tr></thead>\n<tbody>\n{}</tbody></table></div>\n</figure>\n",
        tlp_class(tlp),
        tlp_label(tlp),
        meaning(tlp),
        hubs.iter().map(heading).collect::<String>(),
        history.senders().iter().map(row).collect::<String>(),
    )
}

const fn meaning(tlp: Tlp) -> &'static str {
    match tlp {
        Tlp::Clear => "may be made public",
        Tlp::Green => "for the community",
        Tlp::Amber => "for the recipient and its clients",
        Tlp::AmberStrict => "for the recipient only",
        Tlp::Red => "for named recipients only",
    }
}
