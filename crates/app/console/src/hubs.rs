//! Lists the other hubs for the recipient fields of forms.

use cresset_gateway::HubInfo;
use cresset_protocol::membership::roster::HubEntry;
use cresset_ui::text::look_up_country_name;

/// Lists `hubs` except this one as `(domain, country name)`, sorted by name. Hubs of the same country also show their domain.
pub(crate) fn list_recipient_options<'a>(
    local: &HubInfo,
    hubs: impl Iterator<Item = &'a HubEntry>,
) -> Vec<(String, String)> {
    let others: Vec<_> = hubs.filter(|other| other.id != local.id()).collect();
    let mut options = Vec::from_iter(others.iter().map(|hub| {
        let is_ambiguous = others.iter().filter(|other| other.country == hub.country).count() > 1;
        let domain = if is_ambiguous { format!(" ({})", hub.domain) } else { String::new() };
        (hub.domain.clone(), look_up_country_name(hub.country) + &domain)
    }));
    options.sort_by(|a, b| a.1.cmp(&b.1));
    options
}
