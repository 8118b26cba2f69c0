//! The bundle around the results of a search.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, Write};

use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::element::{field_as_text, format_stix_id, read_marking_refs};
use crate::formats::misp::served::{Fields, Organisation, to_fields};
use crate::formats::stix::definition::merge_marking_refs;

/// The start of a bundle. Append the comma-separated objects, then call [`BundleWriter::finish`].
pub const BUNDLE_BEGINNING: &str = "{\"type\":\"bundle\",\"objects\":[";

pub(super) const SPEC_VERSION: &str = "2.1";

/// The deduplicated objects that several results in a bundle refer to.
#[derive(Clone, Debug, Default)]
pub struct SharedStixObjects {
    by_id: BTreeMap<String, Value>,
    len: usize,
}

impl SharedStixObjects {
    /// Adds an object. If it was already added with another marking, both markings apply.
    pub fn add(&mut self, object: Value) {
        let Some(fields) = object.as_object() else { return };
        match self.by_id.entry(field_as_text(fields, "id")) {
            Entry::Vacant(place) => {
                self.len += object.to_string().len();
                place.insert(object);
            }
            Entry::Occupied(mut known) => {
                let Some(known) = known.get_mut().as_object_mut() else { return };
                let all = merge_marking_refs(read_marking_refs(known).chain(read_marking_refs(fields)));
                if !all.is_empty() {
                    known.insert("object_marking_refs".into(), all.into());
                }
            }
        }
    }

    /// The approximate size of the objects in the bundle, in bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no object was added.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

/// Streams a bundle of any size. Write [`BUNDLE_BEGINNING`] and the results to it, then call [`Self::finish`].
#[derive(Debug)]
pub struct BundleWriter<W> {
    out: W,
    digest: Sha256,
    len: usize,
}

impl<W: Write> BundleWriter<W> {
    /// Wraps `out` without writing anything.
    pub fn new(out: W) -> Self {
        Self { out, digest: Sha256::new(), len: 0 }
    }

    /// Writes the shared objects and closes the bundle. The server's identity is always included, as STIX forbids empty lists.
    pub fn finish(mut self, mut shared: SharedStixObjects, server: &Organisation) -> io::Result<()> {
        // The server's identity needs no marking, because the caller already knows it.
        let server = build_identity(&server.uuid, &server.name);
        shared.by_id.insert(field_as_text(&server, "id"), server.into());
        let objects = shared.by_id.values().map(Value::to_string).collect::<Vec<_>>().join(",");
        // Identical responses get the same id.
        let id = Uuid::new_v5(&BUNDLES, &self.digest.chain_update(&objects).finalize());
        let separator = if self.len > BUNDLE_BEGINNING.len() { "," } else { "" };
        self.out.write_all(format!("{separator}{objects}],\"id\":\"bundle--{id}\"}}").as_bytes())
    }
}

impl<W: Write> Write for BundleWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.digest.update(bytes.get(..written).unwrap_or(bytes));
        self.len += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Namespace of the ids of bundles: UUIDv5 of `cresset/stix-bundle` in the namespace for URLs.
const BUNDLES: Uuid = Uuid::from_u128(0xa149_5a2a_622f_5451_a16f_a4fb_04fc_c2b5);

/// The STIX identity of an organisation. Its dates are fixed, so that every hub produces the same object.
pub(super) fn build_identity(uuid: &ObjectUuid, name: &str) -> Fields {
    const CREATED: &str = "2026-01-01T00:00:00.000Z";
    to_fields([
        ("type", "identity".into()),
        ("spec_version", SPEC_VERSION.into()),
        ("id", format_stix_id("identity", uuid).into()),
        ("created", CREATED.into()),
        ("modified", CREATED.into()),
        ("name", name.into()),
        ("identity_class", "organization".into()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_namespace_is_what_its_comment_says() {
        assert_eq!(BUNDLES, Uuid::new_v5(&Uuid::NAMESPACE_URL, b"cresset/stix-bundle"));
    }
}
