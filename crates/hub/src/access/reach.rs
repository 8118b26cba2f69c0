//! Determines which hubs received an object. The marking is not enough, as `--only` and national policy also limit recipients.

use std::collections::BTreeSet;

use cresset_policy::{MarkingClass, ReleaseAudit};
use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::ids::HubId;
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use minicbor::Encode;

use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::reader::Reader;
use super::service::AccessService;
use crate::catalog::audiences;
use crate::catalog::ownership::load_release_table;
use crate::log::records::find_entry;

/// The hubs that got all of a version that its marking allows every hub to have.
#[derive(Encode)]
pub(super) enum Recipients {
    /// It was not sent to an audience.
    #[n(0)]
    Named,
    /// An audience whose members an earlier release did not record.
    #[n(1)]
    Unrecorded,
    #[n(2)]
    Hubs(#[n(0)] BTreeSet<HubId>),
}

impl AccessService {
    /// `None` until the version's log entry is mirrored here.
    pub(super) fn load_recipients(&self, record: &ObjectRecord) -> Result<Option<Recipients>, StoreError> {
        let local = &self.log;
        if record.origin == local.me {
            let hubs = load_release_table(&self.catalog, record)?.as_ref().map(hubs_given_all_unrestricted_classes);
            return Ok(Some(Recipients::Hubs(hubs.unwrap_or_default())));
        }

        let log = record.object.log;
        let Some(entry) = find_entry(&local.store, &log, record.object.index)? else { return Ok(None) };

        let header =
            entry.header.as_ref().and_then(|wire| EnvelopeHeader::from_wire(wire, &local.consortium, &log).ok());
        let Some(header) = header else { return Ok(Some(Recipients::Named)) };
        let Addressing::Audience { audience } = &header.terms().addressing else { return Ok(Some(Recipients::Named)) };
        let members = audiences::load_members(&local.store, &log, audience)?;
        Ok(Some(if members.is_empty() { Recipients::Unrecorded } else { Recipients::Hubs(members) }))
    }
}

impl Reader<'_> {
    /// Whether a version is intelligence that was released to all hubs currently allowed to receive data. `None` until its log
    /// entry is mirrored here. If an earlier release did not record the audience's members, all hubs are assumed.
    ///
    /// A hub does not count as a recipient if policy withheld or modified a unit whose marking allows all hubs.
    pub fn was_released_to_all(&self, handle: &ObjectHandle, grant: &ReadGrant) -> Result<Option<bool>, StoreError> {
        let local = &self.access.log;
        if grant.profile.kind != ObjectKind::Intelligence {
            return Ok(Some(false));
        }

        let Some(record) = handle.record.as_deref() else { return Ok(Some(false)) };
        let hubs = match self.access.load_recipients(record)? {
            None => return Ok(None),
            Some(Recipients::Named) => return Ok(Some(false)),
            Some(Recipients::Unrecorded) => return Ok(Some(true)),
            Some(Recipients::Hubs(hubs)) => hubs,
        };

        let snapshot = local.membership.snapshot();
        let mut others = snapshot.roster.active_hubs().map(|hub| hub.id).filter(|hub| snapshot.may_receive(hub));
        Ok(Some(others.all(|hub| hub == handle.origin || hub == local.me || hubs.contains(&hub))))
    }
}

fn hubs_given_all_unrestricted_classes(table: &ReleaseAudit) -> BTreeSet<HubId> {
    let open =
        Vec::from_iter((0_u32..).zip(&table.classes).filter(|(_, class)| is_open_to_all_hubs(class)).map(|(at, _)| at));
    let mut groups = table.groups_of_recipients();
    groups.retain(|released, _| open.iter().all(|class| released.get(class).is_some_and(BTreeSet::is_empty)));
    groups.into_values().flatten().collect()
}

/// Whether a reader would conclude from the marking alone that every hub may have a unit, at the latest after its embargo.
fn is_open_to_all_hubs(class: &MarkingClass) -> bool {
    let is_limited = class.groups.is_some()
        || class.releasable_to.is_some()
        || class.releasable_to_hubs.is_some()
        || !class.not_releasable_to.is_empty()
        || !class.not_releasable_to_hubs.is_empty();
    let is_apart = class.exercise || class.strip_attribution || class.held.is_some();
    class.tlp <= Tlp::Green && class.identifier_role == IdentifierRole::Attacker && !is_limited && !is_apart
}
