//! Notices about objects with watched values.

use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::{Notice, sanitise_text};
use crate::sources::ChannelSources;

/// Composes one notice for several objects. An object with a visible part above the channel's TLP ceiling is listed by id only.
pub(super) fn compose_watch_notice(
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
        // The object may have been withdrawn, hidden or changed since it was queued.
        let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { continue };
        let Some(object) = reader.get(&uuid)? else { continue };
        let values = Vec::from_iter(sources.find_watched_values(&object));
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
        lines.push(format!(
            "{object_line}: {}\n    matches {}",
            sanitise_text(title),
            sanitise_text(&values.join(", "))
        ));
        let entry = json!({ "id": id, "tlp": tlp.label(), "exercise": is_exercise, "title": title, "watched": values });
        content.push(entry);
    }

    // The notice gets the strictest label of what it carries or, if it carries nothing, of what it withholds.
    let carried_tlp = labels.iter().copied().filter(|tlp| *tlp <= config.ceiling).max();
    let Some(content_tlp) = carried_tlp.or(labels.iter().copied().max()) else { return Ok(None) };
    // The watch list is not public, even if the object is.
    let notice_tlp = content_tlp.max(Tlp::Green.min(config.ceiling));

    let heading = match lines.len() {
        1 => "A watched value was reported".to_owned(),
        count => format!("Watched values were reported in {count} objects"),
    };
    let mut notice = Notice::new(&sources.hub.name(), NotificationTopic::Watch, notice_tlp, heading);
    notice.is_exercise = are_exercises;
    notice.is_withheld = carried_tlp.is_none();
    notice.add_list(&lines);
    notice.add_paragraph("Read it in the console, or with: cresset show UUID");
    if !notice.is_withheld {
        notice.content = json!({ "objects": content });
    }
    Ok(Some(notice))
}
