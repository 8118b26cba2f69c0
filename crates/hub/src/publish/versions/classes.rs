//! The marking classes that a decision table gives to each hub.

use std::collections::BTreeSet;

use cresset_policy::{Engine, HubPrincipal, MarkingClass, ReleaseAudit};
use cresset_protocol::ids::HubId;
use cresset_protocol::membership::roster::HubStatus;

/// The classes that any of these releases gave to a hub.
pub(crate) fn collect_classes_given_to_hub<'t>(
    tables: impl IntoIterator<Item = &'t ReleaseAudit>,
    hub: &HubId,
) -> BTreeSet<&'t MarkingClass> {
    let mut given = BTreeSet::new();
    for table in tables {
        if let Some(position) = table.recipients.iter().position(|recipient| recipient.hub == *hub) {
            given.extend(released_classes(table, position));
        }
    }
    given
}

/// The classes that a release gave to the recipient at this position.
pub(in crate::publish) fn released_classes(table: &ReleaseAudit, position: usize) -> BTreeSet<&MarkingClass> {
    table.released_classes(position).into_iter().filter_map(|class| table.classes.get(class as usize)).collect()
}

/// The classes that a release would have given to a recipient, had that not been blocked or suspended.
pub(in crate::publish) fn find_deferred_classes<'t>(
    engine: &Engine,
    table: &'t ReleaseAudit,
    recipient: &HubPrincipal,
) -> Vec<&'t MarkingClass> {
    if recipient.status != HubStatus::Suspended || table.is_history() {
        return Vec::new();
    }

    let hub = HubPrincipal { status: HubStatus::Active, ..recipient.clone() };
    let is_permitted = |class: &MarkingClass| engine.decide(&table.input_for(class.clone(), hub.clone())).is_permit();

    let container = table.container_marking();
    if !container.is_some_and(is_permitted) {
        return Vec::new();
    }
    table.classes.iter().filter(|class| is_permitted(class)).collect()
}
