//! Where a release leads, and what that page says about it.

use cresset_hub::access::Reader;
use cresset_hub::publish::queued;
use cresset_hub::publish::response::PublishedObject;
use cresset_ui::Notice;
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, look_up_country_name};

use crate::alerts::present::find_object_path_and_title;

/// The page of a release's only object, if it is stored and the reader may see it.
pub(super) fn find_object_page(reader: &Reader<'_>, objects: &[PublishedObject]) -> Option<String> {
    let [object] = objects else { return None };
    find_path_and_title(reader, object).map(|(path, _)| path)
}

pub(super) fn describe_release(reader: &Reader<'_>, objects: &[PublishedObject]) -> Notice {
    let released = objects.iter().filter(|object| object.release.is_some() && find_refusal(object).is_none()).count();
    let heading = match released {
        0 if objects.iter().any(|object| object.release.is_some()) => "Stored at this hub only".to_owned(),
        0 => "Nothing was released".to_owned(),
        _ if objects.len() == 1 => "Released".to_owned(),
        _ => format!("Released {released} of {}", format_count_with_noun(objects.len(), "object")),
    };

    let mut lines = Vec::new();
    for object in objects {
        let sentences = describe_object(object);
        if objects.len() == 1 {
            lines.extend(sentences);
        } else {
            let name = find_path_and_title(reader, object).map_or_else(|| object.uuid.clone(), |(_, title)| title);
            lines.push(format!("{name}: {}", sentences.join(" ")));
        }
    }

    let is_warning = released < objects.len() || objects.iter().any(|object| !object.queued.is_empty());
    Notice { heading, lines, is_warning }
}

/// The release has happened, so a failed look-up must not turn it into an error.
fn find_path_and_title(reader: &Reader<'_>, object: &PublishedObject) -> Option<(String, String)> {
    object.release.as_ref()?;
    find_object_path_and_title(reader, &object.uuid).ok().flatten()
}

fn describe_object(object: &PublishedObject) -> Vec<String> {
    let mut sentences = Vec::new();
    if let Some(reason) = find_refusal(object) {
        sentences.push(format!("Not released: {reason}."));
    } else {
        let hubs = object.hubs.iter().filter(|hub| !hub.released.is_empty());
        let countries = Vec::from_iter(hubs.map(|hub| look_up_country_name(&hub.country)));
        sentences.push(format!("It goes to {}.", countries.join(", ")));
        sentences.extend(queued::describe_recipients(&object.queued).iter().map(|text| format!("It is {text}.")));
    }

    // Nothing became of the earlier versions at other hubs unless the object was logged.
    if object.release.is_some() {
        let earlier = object.earlier.iter().map(|earlier| earlier.format_summary(object));
        sentences.extend(earlier.map(|text| capitalise_first_letter(text) + "."));
    }
    sentences
}

fn find_refusal(object: &PublishedObject) -> Option<&str> {
    object.refused.as_deref().or(object.not_released.as_ref().map(|why| why.reason.as_str()))
}
