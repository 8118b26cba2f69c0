//! Downloads the part of an object that the viewer may see.

use axum::extract::Path;
use cresset_control::objects::convert_view;
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::AuthorisedView;
use cresset_interop::files::{FileKind, file_of};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::{Formats, short_name};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{FormFields, PageError, PageResult, Viewer, build_download_response, parse_object_id};
use tokio::time::Instant;

/// Conversion targets as `(media type, query value, display name)`.
const CONVERSIONS: [(&str, &str, &str); 2] = [(MISP_MEDIA_TYPE, "misp", "MISP"), (STIX_MEDIA_TYPE, "stix", "STIX")];
/// File types that are downloaded unconverted, as `(kind, extension, comment prefix)`.
const FILES: [(FileKind, &str, Option<&str>); 3] =
    [(FileKind::Yara, "yar", Some("//")), (FileKind::Sigma, "yml", Some("#")), (FileKind::File, "bin", None)];

/// The other formats to which an object with indicators can be converted, as `(query value, display name)`.
pub(super) fn list_conversion_formats(media_type: &str) -> Vec<(&'static str, &'static str)> {
    CONVERSIONS.into_iter().filter(|(known, ..)| *known != media_type).map(|(_, name, label)| (name, label)).collect()
}

/// TLP:RED is never exported.
pub(super) async fn download_object(viewer: Viewer, Path(uuid): Path<String>, request: FormFields) -> PageResult {
    let started = Instant::now();
    let id = parse_object_id(&uuid)?;
    let context = viewer.context().clone();
    let read = viewer.read(move |reader| {
        let Some(object) = reader.get(&id)? else { return Ok(None) };
        build_download_file(context.access.formats(), object, request.text("as")).map(Some)
    });
    let Some((name, content)) = read.await? else {
        pad_latency(started).await;
        return Err(PageError::not_found());
    };
    // The content is untrusted, so use a media type that browsers do not render.
    Ok(build_download_response(&name, "application/octet-stream", content))
}

/// Returns the file name, prefixed with the strictest TLP, and the content. An empty `format` keeps the object's format.
fn build_download_file(
    formats: &Formats,
    object: AuthorisedView,
    format: &str,
) -> Result<(String, Vec<u8>), PageError> {
    let tlp = object.grant().strictest_tlp();
    let stored = object.handle().stored;
    let media_type = object.view().share().media_type.clone();
    let stem = format!("{}_{}", tlp.label().replace([':', '+'], "-"), object.handle().object.uuid.hyphenated());

    if let Some(format) = choose_download_conversion_format(&media_type, format) {
        let conversion = convert_view(formats, object.into_view(), stored, format)?;
        return Ok((format!("{stem}.{format}.json"), conversion.native.to_string().into_bytes()));
    }

    // Anything but a rule file or a plain file is rebuilt as a JSON document.
    let Some((kind, extension, comment_prefix)) = FILES.into_iter().find(|(kind, ..)| kind.media_type() == media_type)
    else {
        let document = formats.rebuild(object.view()).map_err(|error| PageError::internal(&error))?;
        return Ok((format!("{stem}.{}.json", short_name(&media_type)), document));
    };
    let content = file_of(kind, object.view().units()).filter(|content| !content.is_empty());
    let content = content.ok_or_else(PageError::not_found)?;

    Ok((format!("{stem}.{extension}"), prepend_tlp_comment(content, comment_prefix, tlp)))
}

/// Returns the format to convert a download to, if any.
fn choose_download_conversion_format<'a>(media_type: &str, format: &'a str) -> Option<&'a str> {
    // Convert MISP and STIX even to their own format, because conversion adds the labels that the hub assumed by default.
    let own_format = CONVERSIONS.into_iter().find(|(known, ..)| *known == media_type).map(|(_, name, _)| name);
    if format.is_empty() { own_format } else { Some(format) }
}

/// States the TLP in a file's first line, if its format has comments.
fn prepend_tlp_comment(content: Vec<u8>, comment_prefix: Option<&str>, tlp: Tlp) -> Vec<u8> {
    let Some(comment_prefix) = comment_prefix else { return content };

    // A byte order mark would be misplaced after the comment, so drop it.
    let rules = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&content);
    let header = format!("{comment_prefix} {}\n\n", tlp.label());
    [header.as_bytes(), rules].concat()
}
