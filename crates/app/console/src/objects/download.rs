//! Downloads the part of an object that the viewer may see.

use axum::extract::Path;
use cresset_control::objects::convert::converted;
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::AuthorisedView;
use cresset_interop::files::{FileKind, file_of};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::{Formats, short_name};
use cresset_ui::{FormFields, PageError, PageResult, Viewer, file_response, object_id};
use tokio::time::Instant;

/// Conversion targets as `(media type, query value, display name)`.
const CONVERSIONS: [(&str, &str, &str); 2] = [(MISP_MEDIA_TYPE, "misp", "MISP"), (STIX_MEDIA_TYPE, "stix", "STIX")];
/// File types that are downloaded unconverted, as `(kind, extension, comment prefix)`.
const FILES: [(FileKind, &str, Option<&str>); 3] =
    [(FileKind::Yara, "yar", Some("//")), (FileKind::Sigma, "yml", Some("#")), (FileKind::File, "bin", None)];

/// The other formats to which an object with indicators can be converted, as `(query value, display name)`.
pub(super) fn conversions(media_type: &str) -> Vec<(&'static str, &'static str)> {
    CONVERSIONS.into_iter().filter(|(known, ..)| *known != media_type).map(|(_, name, label)| (name, label)).collect()
}

/// TLP:RED is never exported.
pub(super) async fn download(viewer: Viewer, Path(uuid): Path<String>, request: FormFields) -> PageResult {
    let started = Instant::now();
    let id = object_id(&uuid)?;
    let context = viewer.context().clone();
    let read = viewer.read(move |reader| {
        let shown = reader.get(&id)?;
        shown.map(|shown| file(context.access.formats(), shown, request.text("as"))).transpose()
    });
    let Some((name, content)) = read.await? else {
        pad_latency(started).await;
        return Err(PageError::not_found());
    };
    // The content is untrusted, so use a media type that browsers do not render.
    Ok(file_response(&name, "application/octet-stream", content))
}

/// Returns the file name, prefixed with the strictest TLP, and the content. An empty `format` keeps the object's format.
fn file(formats: &Formats, shown: AuthorisedView, format: &str) -> Result<(String, Vec<u8>), PageError> {
    let tlp = shown.grant().strictest_tlp();
    let stored = shown.handle().stored;
    let media_type = shown.view().share().media_type.clone();
    let stem = format!("{}_{}", tlp.label().replace([':', '+'], "-"), shown.handle().object.uuid.hyphenated());
    // Convert MISP and STIX even to their own format, because conversion adds the labels that the hub assumed by default.
    let own = CONVERSIONS.into_iter().find(|(known, ..)| *known == media_type).map(|(_, name, _)| name);
    if let Some(format) = Some(format).filter(|format| !format.is_empty()).or(own) {
        let conversion = converted(formats, shown.into_view(), stored, format)?;
        return Ok((format!("{stem}.{format}.json"), conversion.native.to_string().into_bytes()));
    }
    let Some((kind, extension, comment)) = FILES.into_iter().find(|(kind, ..)| kind.media_type() == media_type) else {
        let document = formats.rebuild(shown.view()).map_err(|error| PageError::internal(&error))?;
        return Ok((format!("{stem}.{}.json", short_name(&media_type)), document));
    };
    let content = file_of(kind, shown.view().units()).filter(|content| !content.is_empty());
    let content = content.ok_or_else(PageError::not_found)?;
    let Some(comment) = comment else { return Ok((format!("{stem}.{extension}"), content)) };
    let rules = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&content);
    Ok((format!("{stem}.{extension}"), [format!("{comment} {}\n\n", tlp.label()).as_bytes(), rules].concat()))
}
