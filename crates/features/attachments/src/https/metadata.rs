//! Converts `Upload-Metadata` into an attachment description and publish options.

use cresset_hub::publish::request::PublishQuery;
use cresset_interop::attachment::{AttachmentDescription, AttachmentKind};
use jiff::Timestamp;

use super::headers::{metadata, number};
use crate::upload::NewUpload;

const KEYS: &str = "filename, filetype, title, kind, label, to, group, only, about, recorded, licence, geometry, destroy_by and retention";
/// Maximum number of characters of an unknown key that an error quotes.
const QUOTED_CHARS_MAX: usize = 40;

/// Builds an upload request, or an error message for the client. Accounts cannot override the hub's delay before sending.
pub(super) fn new_upload(header: &str, size: u64) -> Result<NewUpload, String> {
    let mut pairs = metadata(header)?;
    let only = match pairs.remove("only").as_deref() {
        None | Some("false") => false,
        Some("" | "true") => true,
        Some(_) => return Err("`only` must be true or false.".to_owned()),
    };
    let mut take = |key: &str| pairs.remove(key).filter(|value| !value.is_empty());
    // Browser clients send both spellings, and a `relativePath` that is ignored.
    let name = take("filename").or(take("name"));
    let media_type = take("filetype").or(take("type"));
    let _ = take("relativePath");
    let name = name.ok_or("Upload-Metadata needs `filename`.")?;
    let media_type = media_type.as_deref().and_then(|it| it.split(';').next()).unwrap_or("application/octet-stream");
    let kind = take("kind").as_deref().and_then(AttachmentKind::from_name);
    let geometry = take("geometry").map(|text| serde_json::from_str(&text)).transpose();
    let description = AttachmentDescription {
        title: take("title").unwrap_or_else(|| name.clone()),
        name,
        media_type: media_type.trim().to_owned(),
        kind: kind.ok_or("Upload-Metadata needs `kind`: imagery, capture, sensor, sample or other.")?,
        about: take("about").map(|about| about.to_lowercase()),
        recorded_at: take("recorded").as_deref().map(seconds).transpose()?,
        licence: take("licence"),
        geometry: geometry.map_err(|_| "`geometry` must be a GeoJSON Point, LineString or Polygon.")?,
    };
    let query = PublishQuery {
        label: Some(
            take("label").ok_or("Upload-Metadata needs `label`, such as amber: the hub does not inspect content.")?,
        ),
        to: take("to"),
        group: take("group"),
        only,
        destroy_by: take("destroy_by"),
        retention: take("retention"),
        ..PublishQuery::default()
    };
    // A misspelt `only` or `destroy_by` would share more, or for longer, than was meant.
    if let Some(key) = pairs.keys().next() {
        let key: String = key.chars().take(QUOTED_CHARS_MAX).collect();
        return Err(format!("Upload-Metadata has the unknown key `{key}`. Valid keys are {KEYS}."));
    }
    Ok(NewUpload { description, size, query, fingerprint: None, tus_metadata: Some(header.to_owned()) })
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    let of_timestamp = || u64::try_from(text.parse::<Timestamp>().ok()?.as_second()).ok();
    number(text).or_else(of_timestamp).ok_or("`recorded` must be a time in RFC 3339 or POSIX seconds.")
}
