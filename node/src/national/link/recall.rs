//! Taking back from a server what it was given and may not have any more: a later version marks it more strictly, its owner took it back, or
//! policy changed.
//!
//! An event that is gone for good is deleted there. MISP takes no event a second time that was deleted; so one that policy hides, and may show
//! again, is emptied.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_interop::misp::server::DELETED;
use cresset_protocol::ids::ObjectUuid;

use super::book::{Book, Entry, Outcome};
use super::held::{Held, words_of};
use super::patience::Patience;
use super::server::Server;
use super::update::{Deletion, emptied};
use super::{Link, LinkError, reason};
use crate::national::reader::{Closed, Extent, Known};

/// Whether what policy says now is what it will say in a minute. What a hub that leaves destroys at home is a matter for people elsewhere.
pub(super) fn is_time(link: &Link) -> bool {
    let parts = &link.side.parts;
    parts.policy.for_release(&parts.membership.snapshot()).is_ok() && parts.log.leaving.check().is_ok()
}

/// Events that the server got from this hub and may not have any more.
pub(super) async fn closed(
    link: &Arc<Link>,
    book: &mut Book,
    shown: &BTreeMap<ObjectUuid, Extent>,
) -> Result<Vec<(ObjectUuid, Closed)>, LinkError> {
    let was_given =
        |entry: &Entry| entry.marks().was_given && entry.outcome.was_offered() && entry.outcome != Outcome::TakenBack;
    let hidden = book.entries().filter(|(event, entry)| was_given(entry) && !shown.contains_key(*event));
    let hidden: Vec<ObjectUuid> = hidden.map(|(event, _)| *event).collect();
    if hidden.is_empty() || !is_time(link) {
        return Ok(Vec::new());
    }
    let closed = link.read(move |reader| {
        let mut closed = Vec::new();
        for event in hidden {
            closed.extend(reader.closed(&event)?.map(|why| (event, why)));
        }
        Ok(closed)
    });
    let closed = closed.await?;
    // Noted first: whoever looks while the server is away has to know.
    let noted = closed.iter().filter_map(|(event, _)| Some((*event, book.get(event)?)));
    let noted = noted.filter(|(_, entry)| entry.outcome != Outcome::StillThere);
    let noted: Vec<_> = noted
        .map(|(event, entry)| (event, Entry::new(entry.version, Outcome::StillThere, "it may not be there any more")))
        .collect();
    book.note(noted)?;
    Ok(closed)
}

/// Takes events back one by one.
pub(super) async fn run(
    link: &Arc<Link>,
    server: &Server,
    book: &mut Book,
    mut events: Vec<(ObjectUuid, Closed)>,
) -> Result<(), LinkError> {
    let mut patience = Patience::default();
    events.sort_by_key(|(event, _)| book.get(event).map(|entry| entry.marks().missed));
    for (event, why) in events {
        let Some(before) = book.get(&event).cloned() else { continue };
        let known = match why {
            // What people added there stays.
            Closed::ForNow => Some(link.read(move |reader| reader.known_elements(&event)).await?),
            Closed::ForGood => None,
        };
        match take_back(server, &event, known.as_ref(), &before).await {
            Ok(entry) => {
                book.note(vec![(event, entry)])?;
                patience.renew();
            }
            Err(error) => {
                book.note(vec![(
                    event,
                    Entry { detail: reason(&error), marks: Some(before.marks().missed_again()), ..before },
                )])?;
                patience.lose(error)?;
            }
        }
    }
    Ok(())
}

/// `known` is absent for an event that is gone for good.
async fn take_back(
    server: &Server,
    event: &ObjectUuid,
    known: Option<&Known>,
    before: &Entry,
) -> Result<Entry, LinkError> {
    let gone = || Ok(Entry::new(before.version, Outcome::TakenBack, ""));
    let was_added = before.marks().was_added;
    if known.is_none() && was_added && server.has(event).await? {
        // Before anything is read: that can fail. Whether it worked, the copy shows.
        server.refusal(server.delete(event).await).await?;
    }
    let Some(mut held) = server.copy(event).await? else { return gone() };
    if !was_added {
        return Ok(refused(
            before.version,
            "it may not be there any more, unless the server has it from somebody else",
        ));
    }
    let is_to_go = &|element: &ObjectUuid| known.is_none_or(|known| known.elements.contains(element));
    for deletion in [Deletion::Emptied, Deletion::Bare] {
        if is_empty(&held, is_to_go) || is_to_wait(before) {
            break;
        }
        let emptied = emptied(event, &held, is_to_go, deletion);
        if let Some(reason) = server.refusal(server.edit(event, &emptied).await).await? {
            return Ok(refused(before.version, &reason));
        }
        match server.copy(event).await? {
            None => return gone(),
            Some(left) => held = left,
        }
    }
    let may_be_ours = &|element: &ObjectUuid| known.is_none_or(|known| known.may_hold(element));
    if is_empty(&held, may_be_ours) {
        return gone();
    }
    Ok(still_there(before, before.version, held.count_living(may_be_ours)))
}

/// Whether nothing that is to go says anything any more, the title included.
fn is_empty(held: &Held, is_to_go: &impl Fn(&ObjectUuid) -> bool) -> bool {
    held.words == words_of(|name| (name == "info").then_some(DELETED)) && held.count_living(is_to_go) == 0
}

/// Whether to look only, and change nothing this time. A server that keeps what it agreed to delete tells its people of each attempt.
pub(super) fn is_to_wait(before: &Entry) -> bool {
    before.outcome == Outcome::StillThere && before.failures > 1 && !before.failures.is_power_of_two()
}

/// The server said that it deleted something, and did not.
pub(super) fn still_there(before: &Entry, version: u64, count: usize) -> Entry {
    let detail = match count {
        // Its title.
        0 => "delete the event on the server by hand".to_owned(),
        1 => "1 element may not be there any more: delete it on the server by hand".to_owned(),
        count => format!("{count} elements may not be there any more: delete them on the server by hand"),
    };
    let failures = if before.outcome == Outcome::StillThere { before.failures.saturating_add(1) } else { 1 };
    Entry { failures, ..Entry::new(version, Outcome::StillThere, detail) }
}

/// The server does not let this hub take something back.
pub(super) fn refused(version: u64, reason: &str) -> Entry {
    Entry::new(version, Outcome::StillThere, format!("delete it on the server by hand: {reason}"))
}
