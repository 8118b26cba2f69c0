//! Warns officers if a proposal would stop a partner from withdrawing objects imported from it (specification 18.1).

use std::collections::BTreeSet;

use cresset_federation::{Partner, Partners};
use cresset_protocol::ids::HubId;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::RosterBody;

/// A warning if the change affects the withdrawal of objects already imported from `known`.
pub(super) fn withdrawal_warning(known: &Partner, new: &Partners, body: &RosterBody) -> Option<String> {
    let name = &known.name;
    let Some(partner) = new.find_by_consortium(&known.consortium) else {
        return Some(format!(
            "! withdrawals stop: `{name}` cannot withdraw what was imported from it; `--until` stops only objects"
        ));
    };
    if partner.hub == known.hub {
        return None;
    }
    Some(match can_process_withdrawals(known.hub, partner, body) {
        true => {
            let old = find_hub_domain(known.hub, body);
            format!("! only {old} can withdraw what it imported from `{name}`: keep it, its role and its transfers")
        }
        false => format_stopped_withdrawals_warning(known.hub, name, body),
    })
}

/// Warnings about hubs that served a partner in an earlier version and could no longer process its withdrawals.
pub(super) fn list_replaced_hub_warnings(chain: &RosterChain, new: &Partners, body: &RosterBody) -> BTreeSet<String> {
    let before = chain.effective();
    let mut lines = BTreeSet::new();
    let current = Partners::from_roster(&before).unwrap_or_default();
    for earlier in chain.iter().filter_map(|roster| Partners::from_roster(roster).ok()) {
        for Partner { consortium, hub, .. } in earlier.all() {
            let Some(old_partner) = current.find_by_consortium(consortium) else { continue };
            let Some(new_partner) = new.find_by_consortium(consortium) else { continue };
            if old_partner.hub != *hub
                && can_process_withdrawals(*hub, old_partner, before.body())
                && !can_process_withdrawals(*hub, new_partner, body)
            {
                lines.insert(format_stopped_withdrawals_warning(*hub, &new_partner.name, body));
            }
        }
    }
    lines
}

fn can_process_withdrawals(hub: HubId, partner: &Partner, body: &RosterBody) -> bool {
    Partner { hub, ..partner.clone() }.check(body).is_ok()
}

fn format_stopped_withdrawals_warning(hub: HubId, partner: &str, body: &RosterBody) -> String {
    let old = find_hub_domain(hub, body);
    format!("! withdrawals stop for what {old} imported from `{partner}`: that hub must stay active, with its role")
}

fn find_hub_domain(hub: HubId, body: &RosterBody) -> &str {
    body.hubs.iter().find(|entry| entry.id == hub).map_or("its old hub", |entry| entry.domain.as_str())
}
