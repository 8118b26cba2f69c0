//! What the routes for single elements have in common: each change makes a draft of their event, or changes the one that there is.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use cresset_interop::misp::server::{
    Addition, Edit, Element, ElementKind, EventName, Fields, Revision, ServedEvent, is_true,
};
use cresset_policy::Surface;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::{Value, json};

use super::refusal::{Refusal, forbidden};
use super::subject::{NOT_THEIRS, spare_uuid, subject};
use super::upload::Upload;
use super::writing::{save, show};
use super::{look_up, reading};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::reader::{Listing, Reader};

/// What is done to an element.
pub(super) enum Change {
    /// A change of its event, as `events/edit` takes it.
    Merge(Vec<u8>),
    /// The same where nobody outside the organisation will notice: a draft keeps its time.
    Local(Vec<u8>),
    /// It is marked as deleted, so that whoever has it deletes it, too. With `is_hard` it is removed if nobody can have it.
    Delete { is_hard: bool },
}

impl Change {
    /// The element gets these fields.
    pub(super) fn fields(element: &Element<'_>, fields: &Value) -> Result<Self, Refusal> {
        Ok(Self::Merge(element.change(Edit::Fields(fields.to_string().as_bytes()))?))
    }
}

/// An element after a change.
pub(super) struct Changed {
    /// Its event as the caller sees it now.
    pub(super) event: Option<ServedEvent>,
    pub(super) kind: ElementKind,
    pub(super) uuid: ObjectUuid,
}

impl Changed {
    /// The element, wrapped in its kind.
    pub(super) fn document(&self) -> Json<Value> {
        Json(json!({ self.kind.key(): shown(self.event.as_ref(), self.kind, &self.uuid) }))
    }
}

/// One element that the caller sees, wrapped in its kind.
pub(super) async fn view(
    side: Arc<Side>,
    caller: Caller,
    kind: ElementKind,
    name: &str,
) -> Result<Json<Value>, Refusal> {
    let name = EventName::parse(name).ok_or_else(|| none(kind))?;
    let work = move |reader: &Reader<'_>| {
        let found = reader.locate(Listing::AsAuthor, kind, name)?.ok_or_else(|| none(kind))?;
        let mut fields = found.element().ok_or_else(|| none(kind))?.fields.clone();
        fields.insert("event_uuid".into(), found.event.uuid().hyphenated().into());
        Ok(fields)
    };
    Ok(Json(json!({ kind.key(): look_up(side, caller, work).await? })))
}

/// Adds the elements that `make` gives as JSON to an event, which it is shown; gives them as the caller sees them then.
pub(super) async fn add(
    side: &Arc<Side>,
    upload: &Upload,
    kind: ElementKind,
    make: impl FnOnce(&Reader<'_>, &ServedEvent) -> Result<Option<Vec<u8>>, Refusal> + Send + 'static,
) -> Result<Vec<Value>, Refusal> {
    let name = upload.name()?;
    let work = move |reader: &Reader<'_>| {
        let subject = subject(reader, name)?;
        let Some(new) = make(reader, &subject.shown)? else { return Ok(None) };
        let Addition { uuids, change } = Addition::of_kind(&new, kind, spare_uuid(), subject.now)?;
        Ok(Some((subject.merge(reader.side(), &change, false, Revision::default())?, uuids)))
    };
    let Some((ready, uuids)) = reading(side.clone(), upload.writer.clone(), Surface::Misp, work).await? else {
        return Ok(Vec::new());
    };
    let event = show(side, &upload.writer, &save(side, &upload.writer, ready).await?).await?;
    let all = event.iter().flat_map(|event| event.elements(&|found, _| found == kind));
    let all: HashMap<ObjectUuid, &Fields> = all.filter_map(|one| Some((one.uuid()?, one.fields))).collect();
    Ok(uuids.iter().map(|uuid| all.get(uuid).map_or_else(|| unseen(uuid), |fields| json!(fields))).collect())
}

/// What MISP answers to an addition: one element, or a list of several.
pub(super) fn added(kind: ElementKind, mut elements: Vec<Value>) -> Json<Value> {
    Json(json!({ kind.key(): if elements.len() == 1 { elements.remove(0) } else { Value::Array(elements) } }))
}

/// Changes one element of one of these kinds, in whichever event of the caller's organisation it is.
pub(super) async fn edit(
    side: &Arc<Side>,
    writer: &Caller,
    kinds: &'static [ElementKind],
    name: EventName,
    make: impl FnOnce(&Element<'_>) -> Result<Change, Refusal> + Send + 'static,
) -> Result<Changed, Refusal> {
    let work = move |reader: &Reader<'_>| {
        let locate =
            |listing| kinds.iter().find_map(|kind| reader.locate(listing, *kind, name).transpose()).transpose();
        let Some((event, kind, uuid)) =
            locate(Listing::Own)?.map(|found| (*found.event.uuid(), found.kind, found.uuid))
        else {
            return Err(if locate(Listing::Published)?.is_some() {
                forbidden(NOT_THEIRS)
            } else {
                Refusal::no_event()
            });
        };
        let mut subject = subject(reader, EventName::Uuid(event))?;
        let element = subject.shown.find(kind, EventName::Uuid(uuid)).ok_or_else(Refusal::no_event)?;
        let mut revision = Revision::default();
        let change = match make(&element)? {
            Change::Merge(change) => change,
            Change::Local(change) => {
                if !subject.is_out() {
                    subject.now = UnixSeconds(subject.entry.of.version.0);
                }
                change
            }
            Change::Delete { is_hard: true } if !subject.is_out() => {
                revision.remove(kind, uuid);
                b"{}".to_vec()
            }
            Change::Delete { .. } => {
                let attributes = deleted_attributes(element.fields, &|_| true);
                let deleted = match attributes.is_empty() || kind != ElementKind::Object {
                    true => json!({ "deleted": true }),
                    false => json!({ "deleted": true, "Attribute": attributes }),
                };
                element.change(Edit::Fields(deleted.to_string().as_bytes()))?
            }
        };
        Ok((subject.merge(reader.side(), &change, false, revision)?, kind, uuid))
    };
    let (ready, kind, uuid) = reading(side.clone(), writer.clone(), Surface::Misp, work).await?;
    let saved = save(side, writer, ready).await?;
    Ok(Changed { event: show(side, writer, &saved).await?, kind, uuid })
}

/// Deletes the element that the path names.
pub(super) async fn delete(
    side: &Arc<Side>,
    upload: &Upload,
    kinds: &'static [ElementKind],
) -> Result<Changed, Refusal> {
    let is_hard = upload.asks_for_hard_delete();
    edit(side, &upload.writer, kinds, upload.name()?, move |_| Ok(Change::Delete { is_hard })).await
}

/// The changes that delete those of an object's attributes whose UUIDs `is_gone` accepts.
pub(super) fn deleted_attributes(object: &Fields, is_gone: &dyn Fn(&str) -> bool) -> Vec<Value> {
    let uuids = attributes_of(object).filter_map(|attribute| attribute.get("uuid")?.as_str());
    uuids.filter(|uuid| is_gone(uuid)).map(|uuid| json!({ "uuid": uuid, "deleted": true })).collect()
}

/// The attributes of an object or event that are not deleted.
pub(super) fn attributes_of(parent: &Fields) -> impl Iterator<Item = &Fields> {
    let all = parent.get("Attribute").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object);
    all.filter(|attribute| !is_true(attribute.get("deleted")))
}

/// An element of an event that was just changed.
pub(super) fn shown(event: Option<&ServedEvent>, kind: ElementKind, uuid: &ObjectUuid) -> Value {
    let element = event.and_then(|event| event.find(kind, EventName::Uuid(*uuid)));
    element.map_or_else(|| unseen(uuid), |element| json!(element.fields))
}

/// Whoever adds to a colleague's event may have labelled their addition more strictly than they may read.
fn unseen(uuid: &ObjectUuid) -> Value {
    json!({ "uuid": uuid.hyphenated() })
}

fn none(kind: ElementKind) -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, format!("Invalid {}", kind.key()))
}
