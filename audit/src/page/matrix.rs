//! Who shared with whom: one table of senders and recipients for each TLP label.

use std::collections::BTreeMap;

use askama::Template;
use cresset_protocol::ids::HubId;
use cresset_protocol::object::marking::Tlp;

use super::activity::SharingActivity;
use super::text;
use crate::formatting::format_thousands;

/// Above the first limit a table uses the full page width. Above the second, large numbers are rounded.
const SMALL_HUBS_MAX: usize = 6;
const EXACT_HUBS_MAX: usize = 12;
const SHADES: u64 = 4;

#[derive(Template)]
#[template(path = "matrix.html")]
struct MatrixSection<'a> {
    activity: &'a SharingActivity<'a>,
    hubs: Vec<HubId>,
    size: &'static str,
}

pub(super) fn render(activity: &SharingActivity<'_>) -> String {
    let hubs = activity.history.names.hub_ids();
    let size = match hubs.len() {
        count if count <= SMALL_HUBS_MAX => "small",
        count if count <= EXACT_HUBS_MAX => "medium",
        _ => "large",
    };
    MatrixSection { activity, hubs, size }.to_string()
}

impl MatrixSection<'_> {
    fn sender_name(&self, hub: &HubId) -> &str {
        let names = &self.activity.history.names;
        if self.hubs.len() > EXACT_HUBS_MAX { names.short_name(hub) } else { names.long_name(hub) }
    }

    /// The CSS class and the text of each cell in a sender's row.
    fn build_cells(&self, pairs: &BTreeMap<(HubId, HubId), u64>, from: &HubId) -> Vec<(String, String)> {
        let highest = pairs.values().copied().max().unwrap_or(1);
        let cell = |to: &HubId| match pairs.get(&(*from, *to)) {
            _ if from == to => ("self".to_owned(), String::new()),
            None => ("zero".to_owned(), "0".to_owned()),
            Some(count) => {
                let is_rounded = self.hubs.len() > EXACT_HUBS_MAX && *count >= 1_000;
                let text = if is_rounded { format!("{}k", (count + 500) / 1_000) } else { format_thousands(*count) };
                (format!("shade{}", (count * SHADES).div_ceil(highest)), text)
            }
        };
        self.hubs.iter().map(cell).collect()
    }
}

const fn describe_tlp(tlp: &Tlp) -> &'static str {
    match tlp {
        Tlp::Clear => "may be made public",
        Tlp::Green => "for the community",
        Tlp::Amber => "for the recipient and its clients",
        Tlp::AmberStrict => "for the recipient only",
        Tlp::Red => "for named recipients only",
    }
}
