//! Input handling for all MISP documents, whether from the command line, the HTTPS API or a connector.
//!
//! [`decode`] turns a file as it was saved into UTF-8, [`normalise`] turns that into events as a MISP server would write them, and
//! [`amend`] applies what the operator or the hub adds. Only the tokens that need it are rewritten, in place: an event that is clean
//! already keeps its bytes, and a large one is never in memory twice.

mod amend;
mod events;
mod fields;
mod scalars;
mod splice;
#[cfg(test)]
mod tests;

pub use crate::formats::intake::{
    Amendment, IntakeError, IntakeSummary as EventSummary, NormalisedDocument, Position, StatedLabel, decode,
};
pub use amend::{amend, summarise};

use super::wrapper::strip_event_wrapper;
use crate::values::json;
use events::for_each_event;
use fields::{NormaliseScope, Normaliser};
use splice::EditCollector;

/// Counts the events of a decoded file without changing it.
///
/// # Errors
/// See [`normalise`].
pub fn check(text: &[u8]) -> Result<usize, IntakeError> {
    let mut count = 0;
    for_each_event(text, &mut |_| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// Normalises the events of a decoded file: one event, a list, a `response`, or JSON Lines of these.
///
/// With a `secret`, events and elements without a UUID get a deterministic one. The secret prevents anyone from using such a UUID
/// to confirm a guess about the content.
///
/// # Errors
/// Fails for invalid JSON, or JSON that contains anything other than complete events.
pub fn normalise(mut text: Vec<u8>, secret: Option<&[u8; 32]>) -> Result<NormalisedDocument, IntakeError> {
    let mut splice = EditCollector::new(&text);
    let mut count = 0usize;
    let mut lacks_timestamp = false;
    let mut derived_uuids = Vec::new();

    for_each_event(&text, &mut |document| {
        splice.replace_text_before_token(document.raw, if count == 0 { "" } else { "," });
        let event = strip_event_wrapper(document);
        lacks_timestamp |= scalars::is_blank(event.get("timestamp"));
        derived_uuids.extend(Normaliser::new(&mut splice, NormaliseScope::Whole, secret).normalise_event(event));
        splice.advance_past_token(document.raw);
        count += 1;
        Ok(())
    })?;

    splice.remove_remaining_text();
    splice.finish().apply(&mut text);
    if count > 1 {
        text.insert(0, b'[');
        text.push(b']');
    }
    Ok(NormalisedDocument { document: text, lacks_timestamp, derived_uuids })
}

/// Normalises a partial update of an event. Omitted and `null` fields are not filled in, because the event may have them.
///
/// # Errors
/// Invalid JSON.
pub fn normalise_change(mut text: Vec<u8>) -> Result<Vec<u8>, IntakeError> {
    let mut splice = EditCollector::new(&text);
    let change = json::parse_large(&text).map_err(|error| IntakeError::from_json_error(&text, error))?;
    Normaliser::new(&mut splice, NormaliseScope::Change, None).normalise_event(strip_event_wrapper(&change));
    splice.finish().apply(&mut text);
    Ok(text)
}
