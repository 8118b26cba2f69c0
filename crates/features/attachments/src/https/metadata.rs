//! Converts `Upload-Metadata` into an attachment description and publish options.

use std::collections::BTreeMap;

use cresset_hub::publish::request::PublishQuery;
use cresset_interop::alert::Geometry;
use cresset_interop::attachment::{AttachmentDescription, AttachmentKind};
use jiff::Timestamp;

use super::headers::{parse_decimal, parse_metadata};
use crate::upload::NewUpload;

const KEYS: &str = "filename, filetype, title, kind, label, to, group, only, about, recorded, licence, geometry, destroy_by and retention";
/// Maximum number of characters of an unknown key that an error quotes.
const QUOTED_CHARS_MAX: usize = 40;

/// Builds an upload request from the `Upload-Metadata` header of tus, the protocol for resumable uploads. The
/// header's key-value pairs describe the file and say who may get it. An error is a message for the client. There
/// is no key for the hub's delay before sending, so accounts cannot override that.
pub(super) fn parse_upload_request(header: &str, size: u64) -> Result<NewUpload, String> {
    // Each step removes the keys that it knows from `pairs`.
    let mut pairs = parse_metadata(header)?;
    let only = take_named_recipients_only_flag(&mut pairs)?;
    let description = take_description(&mut pairs)?;

    let label = take_value(&mut pairs, "label")
        .ok_or("Upload-Metadata needs `label`, such as amber: the hub cannot read imagery or captures.")?;
    let query = PublishQuery {
        label: Some(label),
        to: take_value(&mut pairs, "to"),
        group: take_value(&mut pairs, "group"),
        only,
        destroy_by: take_value(&mut pairs, "destroy_by"),
        retention: take_value(&mut pairs, "retention"),
        ..PublishQuery::default()
    };

    // Refuse any key that is left. If ignored, a misspelt `only` or `destroy_by` would share more, or for longer,
    // than was meant.
    if let Some(key) = pairs.keys().next() {
        let key: String = key.chars().take(QUOTED_CHARS_MAX).collect();
        return Err(format!("Upload-Metadata has the unknown key `{key}`. Valid keys are {KEYS}."));
    }

    Ok(NewUpload { description, size, query, fingerprint: None, tus_metadata: Some(header.to_owned()) })
}

/// Removes and parses the flag `only`, which is set even if it has no value.
fn take_named_recipients_only_flag(pairs: &mut BTreeMap<&str, String>) -> Result<bool, &'static str> {
    match pairs.remove("only").as_deref() {
        None | Some("false") => Ok(false),
        Some("" | "true") => Ok(true),
        Some(_) => Err("`only` must be true or false."),
    }
}

/// Removes the keys that describe the file from `pairs`, and parses their values.
///
/// `pairs` is the metadata that a client sent with an upload. Removing each known key lets the caller refuse those
/// that are left. An error is a message for the client.
fn take_description(pairs: &mut BTreeMap<&str, String>) -> Result<AttachmentDescription, &'static str> {
    // Browser clients send both spellings, and a `relativePath` that is ignored. `or` evaluates its argument
    // eagerly, so both spellings are removed.
    let name = take_value(pairs, "filename").or(take_value(pairs, "name"));
    let media_type = take_value(pairs, "filetype").or(take_value(pairs, "type"));
    pairs.remove("relativePath");
    let name = AttachmentDescription::withhold_name(&name.ok_or("Upload-Metadata needs `filename`.")?);

    // Drop parameters such as `; charset=utf-8`.
    let media_type =
        media_type.as_deref().and_then(|text| text.split(';').next()).unwrap_or("application/octet-stream");

    // The kind is required. The time and the place of the recording are optional.
    let Some(kind) = take_value(pairs, "kind").as_deref().and_then(AttachmentKind::from_name) else {
        return Err("Upload-Metadata needs `kind`: imagery, capture, sensor, sample or other.");
    };
    let recorded_at = take_value(pairs, "recorded").as_deref().map(parse_recorded_time).transpose()?;
    let geometry = take_value(pairs, "geometry").as_deref().map(parse_geometry).transpose()?;

    Ok(AttachmentDescription {
        title: take_value(pairs, "title").unwrap_or_else(|| name.clone()),
        name,
        media_type: media_type.trim().to_owned(),
        kind,

        // The UUID of a shared object that the file belongs to.
        about: take_value(pairs, "about").map(|about| about.to_lowercase()),
        recorded_at,
        licence: take_value(pairs, "licence"),
        geometry,
    })
}

/// Removes `key` from `pairs`, and returns its value unless that is empty.
fn take_value(pairs: &mut BTreeMap<&str, String>, key: &str) -> Option<String> {
    pairs.remove(key).filter(|value| !value.is_empty())
}

fn parse_recorded_time(text: &str) -> Result<u64, &'static str> {
    let of_timestamp = || u64::try_from(text.parse::<Timestamp>().ok()?.as_second()).ok();
    parse_decimal(text).or_else(of_timestamp).ok_or("`recorded` must be a time in RFC 3339 or POSIX seconds.")
}

fn parse_geometry(text: &str) -> Result<Geometry, &'static str> {
    serde_json::from_str(text).map_err(|_| "`geometry` must be a GeoJSON Point, LineString or Polygon.")
}
