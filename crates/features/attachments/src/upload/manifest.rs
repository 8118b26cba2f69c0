//! Builds and encodes the manifest of an upload.

use cresset_hub::error::ServiceError;
use cresset_hub::publish::submit::parse_intake_options;
use cresset_interop::attachment::{ContentKey, Manifest};
use cresset_protocol::ids::ObjectUuid;

use super::request::NewUpload;

pub(super) fn manifest_from_request(
    id: ObjectUuid,
    new: &NewUpload,
    (sha256, root): (String, [u8; 32]),
) -> Result<Manifest, ServiceError> {
    let tlp = parse_intake_options(new.query.label.as_deref(), None)?.label.ok_or_else(|| {
        ServiceError::usage_error("an attachment needs a label, because the hub cannot read imagery or captures")
            .with_hint("give one of clear, green, amber, amber+strict and red")
    })?;
    let manifest = Manifest { id, tlp, description: new.description.clone(), size: new.size, sha256, root };
    manifest
        .faults()
        .into_result()
        .map_err(|faults| ServiceError::usage_error(format!("invalid attachment: {faults}")))?;
    Ok(manifest)
}

pub(super) fn encode_manifest(manifest: &Manifest, key: [u8; 32]) -> Vec<u8> {
    manifest.document(&ContentKey(key)).to_string().into_bytes()
}
