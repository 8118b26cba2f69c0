//! `inspect` output for associates' files.

use std::path::Path;

use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate};
use cresset_protocol::membership::contacts::SealedContactDirectory;

use crate::clock;
use crate::report::InspectResult;

pub(crate) fn inspect_request(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = AssociateRequest::from_bytes(bytes) else { return Ok(None) };
    let checked = CheckedAssociate::read(bytes, &parsed.consortium, clock::now())?;
    let mut lines = super::describe_request(&checked);
    lines.push(format!("  consortium      {}", parsed.consortium));
    Ok(Some(("associate-request", lines)))
}

pub(crate) fn inspect_contacts(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = SealedContactDirectory::from_bytes(bytes) else { return Ok(None) };
    let lines = vec![
        format!("Contacts of the hubs, encrypted to `{}`", parsed.to),
        format!("  from hub    {}", parsed.from),
        format!("  consortium  {}", parsed.consortium),
    ];
    Ok(Some(("contacts-copy", lines)))
}
