//! Files inside attributes: uploads of malware samples, and downloads of samples and attachments.

use std::io::{Cursor, Write};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use axum::Json;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::response::{IntoResponse, Response};
use cresset_gateway::{Caller, sanitise_file_name};
use cresset_interop::misp::served::{ElementKind, EventName, Fields, ServedEvent, is_true};
use cresset_interop::signs::{AttachmentScanner, RestrictionSigns};
use cresset_protocol::object::marking::{Pap, Tlp};
use data_encoding::{BASE64, BASE64_MIME_PERMISSIVE, HEXLOWER};
use md5::{Digest, Md5};
use serde_json::{Value, json};
use zip::ZipWriter;
use zip::result::ZipResult;
use zip::unstable::write::FileOptionsExt;
use zip::write::SimpleFileOptions;

use super::error::{ApiError, Result};
use super::params::{MispParams, list_items, parse_body_fields, pick_fields};
use super::upload::Upload;
use super::{Api, JsonResult, elements};
use crate::reader::{EventReader, ListingScope};

/// Samples in one request.
const FILES_MAX: usize = 1_000;
/// MISP's public password. It keeps virus scanners and careless clicks away from a sample, and protects nothing.
const ARCHIVE_PASSWORD: &[u8] = b"infected";
/// MISP's template for `file` objects.
const FILE_TEMPLATE: &str = "688c46fb-5edb-40a3-8273-1af7923e2215";

/// Adds each of `files` to an event as a `file` object, with its hashes and with the sample in an encrypted ZIP archive.
#[utoipa::path(
    post,
    path = "/events/upload_sample/{event}",
    tag = "Elements",
    request_body = Value,
    responses((status = 200, description = "The samples are in the event's draft.", body = Value))
)]
pub(super) async fn upload_samples(State(api): Api, mut upload: Upload) -> JsonResult {
    let id = upload.subject.clone();
    let body = std::mem::take(&mut upload.body);
    let build = move |_: &EventReader<'_>, _: &ServedEvent| build_file_objects(&parse_body_fields(&body)?).map(Some);

    let _turn = api.samples.get_or_create(upload.writer.organisation.uuid).acquire_owned().await;
    elements::add_elements_to_event(&api, &upload, ElementKind::Object, build).await?;

    let url = format!("/events/view/{id}");
    Ok(Json(json!({ "name": "Success", "message": "The samples were saved.", "url": url, "id": id })))
}

/// Returns the JSON of one object for each file of a request.
fn build_file_objects(request: &Fields) -> Result<Vec<u8>> {
    if !(1..=FILES_MAX).contains(&list_items(request, "files").count()) {
        return Err(ApiError::bad_request(format!("Send 1 to {FILES_MAX} samples in `files`.")));
    }

    let mut scanner = AttachmentScanner::default();
    let mut objects = Vec::new();
    for (index, file) in list_items(request, "files").enumerate() {
        let invalid = || ApiError::bad_request(format!("File {} needs a `filename`, and `data` in Base64.", index + 1));
        let name = file["filename"].as_str().filter(|name| !name.trim().is_empty()).ok_or_else(invalid)?;
        let content = decode_data(file.get("data")).ok_or_else(invalid)?;
        objects.push(build_file_object(request, name, &content, scanner.find_signs_before_encryption(&content))?);
    }
    Ok(Value::Array(objects).to_string().into_bytes())
}

fn build_file_object(request: &Fields, name: &str, content: &[u8], signs: RestrictionSigns) -> Result<Value> {
    let md5 = HEXLOWER.encode(&Md5::digest(content));
    let sha1 = HEXLOWER.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, content).as_ref());
    let sha256 = HEXLOWER.encode(digest(&SHA256, content).as_ref());
    let archive = pack_sample(name, &md5, content).map_err(|_| ApiError::interrupted())?;

    let category = request.get("category").and_then(Value::as_str).unwrap_or("Payload installation");
    let to_ids = request.get("to_ids").is_none_or(|flag| is_true(Some(flag)));
    let attribute = |kind: &str, value: &str, category: &str, to_ids: bool| {
        // In this template, each attribute's relation is named after its type.
        json!({ "type": kind, "object_relation": kind, "value": value, "category": category, "to_ids": to_ids })
    };
    let sample = json!({
        "type": "malware-sample",
        "object_relation": "malware-sample",
        "value": format!("{name}|{md5}"),
        "category": category,
        "to_ids": to_ids,
        "data": BASE64.encode(&archive),
        "Tag": convert_signs_to_tags(signs),
    });

    let mut object = json!({
        "name": "file",
        "meta-category": "file",
        "description": "A file with its hashes",
        "template_uuid": FILE_TEMPLATE,
        "template_version": "1",
        "Attribute": [
            sample,
            attribute("filename", name, category, false),
            attribute("md5", &md5, category, to_ids),
            attribute("sha1", &sha1, category, to_ids),
            attribute("sha256", &sha256, category, to_ids),
            attribute("size-in-bytes", &content.len().to_string(), "Other", false),
        ],
    });
    if let Some(fields) = object.as_object_mut() {
        fields.extend(pick_fields(request, &["comment", "distribution", "sharing_group_id"]));
    }
    Ok(object)
}

/// The archive hides a file's text from the checks before a release, so its restrictions must become tags.
fn convert_signs_to_tags(signs: RestrictionSigns) -> Value {
    let mut tags = Vec::new();
    tags.extend(signs.tlp.filter(|tlp| *tlp > Tlp::Clear).map(|tlp| tlp.label().to_lowercase()));
    tags.extend(signs.pap.filter(|pap| *pap > Pap::Green).map(|pap| pap.label().to_owned()));
    if signs.holds(None) || signs.victim || signs.chatham_house {
        tags.push("tlp:unclear".to_owned());
    }
    tags.iter().map(|name| json!({ "name": name })).collect()
}

/// Builds the archive that MISP's clients expect: the sample under its MD5, and its name in a second member.
fn pack_sample(name: &str, md5: &str, content: &[u8]) -> ZipResult<Vec<u8>> {
    let options = SimpleFileOptions::default().with_deprecated_encryption(ARCHIVE_PASSWORD)?;
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (member, bytes) in [(md5.to_owned(), content), (format!("{md5}.filename.txt"), name.as_bytes())] {
        archive.start_file(member, options)?;
        archive.write_all(bytes)?;
    }
    Ok(archive.finish()?.into_inner())
}

/// Downloads the file of an `attachment` or `malware-sample`.
#[utoipa::path(
    get,
    path = "/attributes/download/{attribute}",
    tag = "Elements",
    responses((status = 200, description = "The file.", content((String = "application/octet-stream"))))
)]
pub(super) async fn download_file(State(api): Api, caller: Caller, params: MispParams) -> Result<Response> {
    let not_found = || ApiError::not_found("There is no attribute with this id and a file.");
    let name = EventName::parse(&params.subject).ok_or_else(not_found)?;

    let work = move |reader: &EventReader<'_>| {
        // A bare file cannot say that it belongs to an exercise.
        let found =
            reader.for_unmarked_output().locate_element(ListingScope::AsAuthor, ElementKind::Attribute, name)?;
        found.and_then(|found| build_download(found.element()?.fields)).ok_or_else(not_found)
    };
    api.run_and_delay_not_found(&caller, work).await
}

fn build_download(attribute: &Fields) -> Option<Response> {
    if is_true(attribute.get("deleted")) {
        return None;
    }

    let content = decode_data(attribute.get("data"))?;
    let value = attribute.get("value")?.as_str()?;
    let name = match (attribute.get("type")?.as_str()?, value.rsplit_once('|')) {
        ("malware-sample", Some((name, _))) if content.starts_with(b"PK") => format!("{name}.zip"),
        _ => value.to_owned(),
    };

    let disposition = format!("attachment; filename=\"{}\"", sanitise_file_name(&name));
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, disposition.as_str()),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CACHE_CONTROL, "no-store"),
    ];
    Some((headers, content).into_response())
}

/// The content of a `data` field, unless it is empty or invalid.
fn decode_data(data: Option<&Value>) -> Option<Vec<u8>> {
    BASE64_MIME_PERMISSIVE.decode(data?.as_str()?.as_bytes()).ok().filter(|content| !content.is_empty())
}
