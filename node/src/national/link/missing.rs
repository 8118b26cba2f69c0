//! Events that this hub published for a server, and that the server lists no longer: somebody works on them there, or deleted them.
//!
//! Nobody but a person knows whether the other hubs should lose an event that was deleted: the link says which ones they are, and
//! [`withdraw`] takes one back.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{EarlierVersion, PublishAnswer};
use cresset_interop::misp::server::{Contribution, Creator, forget_all};
use cresset_protocol::ids::ObjectUuid;

use super::book::{Book, Entry, Outcome};
use super::patience::Patience;
use super::server::Listed;
use super::source::Source;
use super::{Link, LinkError};
use crate::api::socket::Caller;
use crate::national::contributions::{Turn, published};
use crate::national::host;

/// Events that the server is asked about in one exchange. Where more are missing, the key has lost its view of them.
const LOOKS_MAX: usize = 1_000;

/// Notes which events are missing in the server's list.
pub(super) fn note(book: &mut Book, listed: &[Listed]) -> Result<(), LinkError> {
    let listed: BTreeSet<&ObjectUuid> = listed.iter().map(|event| &event.uuid).collect();
    let missing =
        book.entries().filter(|(event, entry)| entry.is_theirs && entry.outcome.is_out() && !listed.contains(event));
    let missing =
        missing.map(|(event, entry)| (*event, Entry { outcome: Outcome::Unlisted, ..entry.clone() })).collect();
    book.note(missing)?;
    Ok(())
}

/// Asks the server about each of them.
pub(super) async fn look(
    link: &Link,
    source: &Source,
    book: &mut Book,
    patience: &mut Patience,
) -> Result<(), LinkError> {
    let Source::Server(server) = source else { return Ok(()) };
    for (event, entry) in book.with(&[Outcome::Unlisted]).into_iter().take(LOOKS_MAX) {
        match server.has(&event).await {
            // Not published at the moment.
            Ok(true) => patience.renew(),
            Ok(false) => {
                let (name, uuid) = (&link.settings.name, event.hyphenated());
                let detail =
                    format!("the other hubs still have it: `cresset misp withdraw {name} {uuid}` empties it there");
                book.note(vec![(event, Entry { outcome: Outcome::Deleted, detail, ..entry })])?;
                patience.renew();
            }
            Err(error) => patience.lose(error)?,
        }
    }
    Ok(())
}

/// Says what becomes of the `earlier` versions at other hubs when a new one goes to nobody.
pub(super) fn kept_elsewhere(link: &Link, event: &ObjectUuid, earlier: &[EarlierVersion], why: &str) -> String {
    if !earlier.is_empty() && earlier.iter().all(|version| version.notified) {
        return format!("the other hubs were told to stop serving the version before it; {why}");
    }
    let (name, uuid) = (&link.settings.name, event.hyphenated());
    format!("the other hubs have a version before it: `cresset misp withdraw {name} {uuid}` empties it there; {why}")
}

impl Link {
    /// Publishes a last version of an event that was deleted on the server, or that nobody else may have any more: whoever has it learns
    /// that all of it is gone.
    pub(crate) async fn withdraw(self: &Arc<Self>, event: &str) -> Result<PublishAnswer, ServiceError> {
        let uuid = ObjectUuid::parse_hyphenated(event);
        let uuid = uuid.map_err(|_| ServiceError::usage(format!("`{event}` is no UUID of an event")))?;
        let parts = &self.side.parts;
        let mut held = self.book.lock().await;
        let book = self.open_book(&mut held).map_err(|error| ServiceError::usage(error.to_string()))?;
        let is_over = |entry: &&Entry| entry.is_theirs && matches!(entry.outcome, Outcome::Deleted | Outcome::Refused);
        let entry = book.get(&uuid).filter(is_over).cloned();
        let entry = entry.ok_or_else(|| {
            ServiceError::not_found_text(format!(
                "no event {event} was published for `{}` and is gone there now",
                self.settings.name
            ))
            .hint("`cresset misp status` lists those that were; any other event is changed where it was published")
        })?;
        let _turn = Turn::take(parts, uuid).ok_or_else(|| ServiceError::usage(LinkError::Changing.to_string()))?;
        let document = published(parts, &uuid)?.and_then(|published| published.native);
        let document = document.ok_or_else(|| ServiceError::not_found("the event's complete text"))?;
        let read = || {
            let last = forget_all(&document, parts.log.now())?;
            Contribution::read(last, Creator::IfUnnamed(&host(parts)), uuid, parts.log.now())
        };
        let last = read().map_err(|error| ServiceError::integrity(error.to_string()))?;
        let answer = self.side.hub.publish(Caller { uid: None }, last.document, PublishQuery::default()).await?;
        if answer.objects.iter().all(|object| object.refused.is_none()) {
            book.note(vec![(uuid, Entry { outcome: Outcome::Withdrawn, detail: String::new(), ..entry })])?;
            // No exchange did it.
            book.take_changed();
        }
        Ok(answer)
    }
}
