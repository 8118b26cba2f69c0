//! Notices about objects with watched values.

use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde_json::{Value, json};

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::{Notice, sanitise_text};
use crate::sources::ChannelSources;

/// What a notice says about one object.
struct WatchedObject {
    tlp: Tlp,
    is_exercise: bool,
    line: String,
    /// `None` if the object is above the channel's TLP ceiling.
    content: Option<Value>,
}

/// Composes one notice for several objects. An object with a visible part above the channel's TLP ceiling is listed by id only.
pub(super) fn compose_watch_notice(
    config: &ChannelConfig,
    sources: &ChannelSources,
    ids: &[String],
) -> Result<Option<Notice>, ServiceError> {
    let reader = sources.reader_without_red();
    let mut objects = Vec::new();
    for id in ids {
        objects.extend(describe_watch_list_match(sources, &reader, id, config.ceiling)?);
    }
    Ok(build_notice(config, sources, objects))
}

/// Describes an object that contains values from the channel's watch list. Returns `None` if it no longer does.
///
/// The result is one entry of a mail or webhook notice: a `line` for people, and JSON `content` for programs.
/// `ceiling` is the strictest TLP label whose content the channel may carry.
fn describe_watch_list_match(
    sources: &ChannelSources,
    reader: &Reader<'_>,
    id: &str,
    ceiling: Tlp,
) -> Result<Option<WatchedObject>, ServiceError> {
    // The object may have been withdrawn, hidden or changed since it was queued.
    let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { return Ok(None) };
    let Some(object) = reader.get(&uuid)? else { return Ok(None) };
    let values = Vec::from_iter(sources.find_watched_values(&object));
    if values.is_empty() {
        return Ok(None);
    }

    // An object that is too sensitive for the channel is listed by id only.
    let tlp = object.grant().strictest_tlp();
    let is_exercise = object.grant().shows_exercise();
    let object_line = format!("{id} ({tlp}{})", if is_exercise { ", EXERCISE" } else { "" });
    if tlp > ceiling {
        let line = format!("{object_line}: this channel does not carry its content");
        return Ok(Some(WatchedObject { tlp, is_exercise, line, content: None }));
    }

    // Any other is listed with its title and the values that matched.
    let title = reader.describe_and_log_red_read(object.handle(), object.grant())?.title.unwrap_or_default();
    let line = format!("{object_line}: {}\n    matches {}", sanitise_text(title), sanitise_text(&values.join(", ")));
    let content = json!({ "id": id, "tlp": tlp.label(), "exercise": is_exercise, "title": title, "watched": values });
    Ok(Some(WatchedObject { tlp, is_exercise, line, content: Some(content) }))
}

/// Builds the notice that lists `objects`, unless there are none.
fn build_notice(config: &ChannelConfig, sources: &ChannelSources, objects: Vec<WatchedObject>) -> Option<Notice> {
    // The notice gets the strictest label of what it carries or, if it carries nothing, of what it withholds.
    let labels = objects.iter().map(|object| object.tlp);
    let carried_tlp = labels.clone().filter(|tlp| *tlp <= config.ceiling).max();
    let content_tlp = carried_tlp.or(labels.max())?;
    // The watch list is not public, even if the object is.
    let notice_tlp = content_tlp.max(Tlp::Green.min(config.ceiling));

    let heading = match objects.len() {
        1 => "A watched value was reported".to_owned(),
        count => format!("Watched values were reported in {count} objects"),
    };
    let mut notice = Notice::new(&sources.hub.name(), NotificationTopic::Watch, notice_tlp, heading);
    notice.is_exercise = objects.iter().all(|object| object.is_exercise);
    notice.is_withheld = carried_tlp.is_none();
    notice.add_list(&Vec::from_iter(objects.iter().map(|object| object.line.clone())));
    notice.add_paragraph("Read it in the console, or with: cresset show UUID");
    if !notice.is_withheld {
        let content = Vec::from_iter(objects.into_iter().filter_map(|object| object.content));
        notice.content = json!({ "objects": content });
    }
    Some(notice)
}
