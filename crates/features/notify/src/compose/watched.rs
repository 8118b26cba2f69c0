//! Notices about objects with watched values.

use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::{Notice, inert};
use crate::sources::ChannelSources;

/// Composes one notice for several objects. An object with a visible part above the channel's TLP ceiling is listed by id only.
pub(super) fn matches(
    config: &ChannelConfig,
    sources: &ChannelSources,
    ids: &[String],
) -> Result<Option<Notice>, ServiceError> {
    let reader = sources.reader();
    let mut lines = Vec::new();
    let mut content = Vec::new();
    let mut labels = Vec::new();
    let mut are_exercises = true;
    for id in ids {
        let Some(object) = ObjectUuid::parse_hyphenated(id).map_or(Ok(None), |id| reader.get(&id))? else { continue };
        let values = Vec::from_iter(sources.watched_in(&object));
        if values.is_empty() {
            continue;
        }
        let tlp = object.grant().strictest_tlp();
        let is_exercise = object.grant().shows_exercise();
        are_exercises &= is_exercise;
        labels.push(tlp);
        let object_line = format!("{id} ({tlp}{})", if is_exercise { ", EXERCISE" } else { "" });
        if tlp > config.ceiling {
            lines.push(format!("{object_line}: this channel does not carry its content"));
            continue;
        }
        let title = reader.describe(object.handle(), object.grant())?.title.unwrap_or_default();
        lines.push(format!("{object_line}: {}\n    matches {}", inert(title), inert(&values.join(", "))));
        content
            .push(json!({ "id": id, "tlp": tlp.label(), "exercise": is_exercise, "title": title, "watched": values }));
    }
    let shown = labels.iter().copied().filter(|tlp| *tlp <= config.ceiling).max();
    let Some(tlp) = shown.or(labels.iter().copied().max()) else { return Ok(None) };
    let heading = match lines.len() {
        1 => "A watched value was reported".to_owned(),
        count => format!("Watched values were reported in {count} objects"),
    };
    // The watch list is not public, even if the object is.
    let mut notice =
        Notice::new(&sources.hub.name(), NotificationTopic::Watch, tlp.max(Tlp::Green.min(config.ceiling)), heading);
    (notice.is_exercise, notice.is_withheld) = (are_exercises, shown.is_none());
    notice.list(&lines);
    notice.say("Read it in the console, or with: cresset show UUID");
    if shown.is_some() {
        notice.content = json!({ "objects": content });
    }
    Ok(Some(notice))
}
