//! The marking and the audience that a message inherits from the object that it is about.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::AuthorisedView;
use cresset_hub::error::ServiceError;
use cresset_hub::membership::MembershipSnapshot;
use cresset_interop::alert::{FieldErrors, Message, MessageKind};
use cresset_policy::Addressing;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::{Marking, Tlp};

use crate::author::AlertAuthor;
use crate::error::AlertError;
use crate::release::build_exclusive_addressing;
use crate::service::{AlertService, is_imported_from_other_consortium};

const AUTHOR_NOT_REACHED: &str = "this cannot reach the object's author, who is in another consortium: messages do not cross a bridge \
                                  or go back over an air gap; tell the author by another channel";

const PARTNER_NOT_TOLD: &str = "may have this object and is not told, because messages do not cross a bridge; \
                                publish a corrected version or withdraw the object, which does cross";

/// What a message inherits from the object that it is about.
pub(crate) struct MessageSubject {
    pub(crate) version: u64,
    pub(crate) marking: Marking,
    pub(crate) tlp: Tlp,
    pub(crate) audience: BTreeSet<HubId>,
    /// Warnings about recipients that the author may expect but the message cannot reach.
    pub(crate) unreached: Vec<String>,
}

impl MessageSubject {
    /// Gives `message` the label, the exercise flag and the version that it inherits.
    pub(crate) fn set_inherited_fields(&self, message: &mut Message) {
        message.tlp = message.tlp.max(self.tlp);
        message.exercise = self.marking.exercise;
        message.about_version = Some(self.version);
    }

    /// Addresses the hubs that the author has `chosen`, or else all that the object allows.
    pub(crate) fn select_recipients(&self, chosen: Addressing) -> Addressing {
        build_exclusive_addressing(if chosen.only { chosen.to } else { self.audience.clone() })
    }

    /// Warns of those who miss the message, and of a label `tlp` that its author may not expect.
    pub(crate) fn collect_delivery_and_label_warnings(self, requested_label: Option<Tlp>, tlp: Tlp) -> Vec<String> {
        let mut warnings = self.unreached;
        if requested_label.is_none() && self.tlp > self.marking.tlp {
            warnings.push(format!("the message inherits {tlp} from a part of the object; name a unit to avoid that"));
        }
        warnings
    }
}

impl AlertService {
    /// Refuses a label that is weaker than the subject's, and recipients outside its audience.
    pub(crate) fn check_label_and_audience(
        &self,
        subject: &MessageSubject,
        label: Option<Tlp>,
        addressing: &Addressing,
    ) -> Result<(), AlertError> {
        let tlp = subject.tlp;
        if label.is_some_and(|label| label < tlp) {
            return Err(FieldErrors::of("label", format!("is weaker than the object's {tlp}")).into());
        }

        if !addressing.to.is_subset(&subject.audience) {
            let hubs: Vec<String> =
                self.list_sorted_hub_names(&subject.audience).into_iter().map(|hub| hub.country).collect();
            let reason = format!("a message about this object may go to {} only", hubs.join(", "));
            return Err(FieldErrors::of("to", reason).into());
        }
        Ok(())
    }

    /// Works out the marking and the audience that a message inherits from the object `id`, or from one `unit` of
    /// it.
    ///
    /// A unit is a part of an object, such as one attribute. The marking has its TLP label and handling rules, and
    /// its holders are the hubs that are known to have it.
    pub(crate) fn load_message_subject(
        &self,
        author: &AlertAuthor,
        kind: MessageKind,
        id: &ObjectUuid,
        unit: Option<&ObjectUuid>,
    ) -> Result<MessageSubject, AlertError> {
        // Open the object with the author's rights. One that is hidden from them is reported as unknown.
        let opened = self.reader(author).get(id).map_err(ServiceError::from)?.ok_or_else(unknown_object_error)?;
        let handle = opened.handle();
        check_answer_has_request(kind, &opened)?;
        let marking = find_inherited_marking(&opened, unit)?;

        // Only the holders that are still members can get the message.
        let mut holders = self.find_addressable_holders(&opened, id, unit)?;
        let snapshot = self.hub.membership();
        holders.retain(|hub, _| snapshot.roster.hub(hub).is_some());

        let unreached = self.describe_unreached_consortia(&opened, kind, marking.tlp, &holders, &snapshot);

        // The text may quote the object, which can raise the label and narrow the audience.
        let (audience, quotable_tlp) = select_audience_and_label(&opened, unit, holders);
        if audience.is_empty() {
            return Err(FieldErrors::of("about", "no other hub has this object").into());
        }
        let tlp = marking.tlp.max(quotable_tlp);
        Ok(MessageSubject { version: handle.object.version.0, marking, tlp, audience, unreached })
    }

    /// Words a warning for each party in another consortium that would expect the message, which cannot cross to it.
    fn describe_unreached_consortia(
        &self,
        object: &AuthorisedView,
        kind: MessageKind,
        tlp: Tlp,
        holders: &BTreeMap<HubId, Tlp>,
        snapshot: &MembershipSnapshot,
    ) -> Vec<String> {
        if is_imported_from_other_consortium(object) {
            return vec![AUTHOR_NOT_REACHED.to_owned()];
        }
        let corrects_own_object = kind == MessageKind::FalsePositive && self.is_published_here(object.handle());
        if !corrects_own_object {
            return Vec::new();
        }

        // A partner may have the object if the hub that links to it does, and the label is within the agreed limit.
        let mut warnings = Vec::new();
        for partner in snapshot.partners() {
            let has_object = partner.hub == self.hub.id() || holders.contains_key(&partner.hub);
            if has_object && tlp <= partner.ceiling {
                warnings.push(format!("the partner `{}` {PARTNER_NOT_TOLD}", partner.name));
            }
        }
        warnings
    }

    /// Maps each holder to the strictest label that it has. Of another hub's object, only the owner counts.
    fn find_addressable_holders(
        &self,
        object: &AuthorisedView,
        id: &ObjectUuid,
        unit: Option<&ObjectUuid>,
    ) -> Result<BTreeMap<HubId, Tlp>, AlertError> {
        if self.is_published_here(object.handle()) {
            return Ok(self.publisher.find_unit_recipients(id, unit)?);
        }
        let tlp = object.view().units().markings().map(|marking| marking.tlp).fold(Tlp::Clear, Tlp::max);
        Ok([(object.handle().origin, tlp)].into())
    }
}

fn unknown_object_error() -> FieldErrors {
    FieldErrors::of("about", "there is no such object")
}

/// Refuses an answer to anything but a request for information.
fn check_answer_has_request(kind: MessageKind, about: &AuthorisedView) -> Result<(), FieldErrors> {
    let is_request = Message::from_view(about.view()).is_some_and(|message| message.kind == MessageKind::Request);
    if kind == MessageKind::Answer && !is_request {
        return Err(FieldErrors::of("about", "must be a request for information"));
    }
    Ok(())
}

/// Returns the marking of `object`, merged with that of `unit` if one is named.
fn find_inherited_marking(object: &AuthorisedView, unit: Option<&ObjectUuid>) -> Result<Marking, FieldErrors> {
    let units = object.view().units();
    let mut marking = units.first().ok_or_else(unknown_object_error)?.marking.clone();
    if unit.is_some() {
        let found = units.iter().find(|known| known.uuid.as_ref() == unit);
        marking = marking.merge(&found.ok_or_else(|| FieldErrors::of("unit", "is not in this object"))?.marking);
    }
    Ok(marking)
}

/// Selects the holders that may get a message, and the label that it needs for the other parts which it may quote.
fn select_audience_and_label(
    object: &AuthorisedView,
    unit: Option<&ObjectUuid>,
    mut holders: BTreeMap<HubId, Tlp>,
) -> (BTreeSet<HubId>, Tlp) {
    if unit.is_some() {
        return (holders.into_keys().collect(), Tlp::Clear);
    }

    // Cap each label at the strictest one that the author can see, or the message's label would reveal that hidden parts exist.
    for tlp in holders.values_mut() {
        *tlp = object.grant().strictest_tlp().min(*tlp);
    }

    // A message about the whole object may quote any part, so it goes only to the hubs that received the strictest part.
    let strictest = holders.values().copied().max().unwrap_or(Tlp::Clear);
    holders.retain(|_, tlp| *tlp >= strictest);
    (holders.into_keys().collect(), strictest)
}
