//! `[attachments]` in the configuration file.

use std::path::{Path, PathBuf};

use cresset_interop::attachment::AttachmentKind;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// Lowest allowed rate limit. Below it, a receiver would mistake the delay before a chunk for a dead connection.
const BYTES_PER_S_MIN: u64 = 256 << 10;
const UNITS: [(&str, u32); 4] = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40)];

/// `[attachments]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AttachmentsConfig {
    /// Where content is kept; by default `attachments` in the data directory.
    pub directory: Option<PathBuf>,
    /// Maximum total size of uploaded and fetched content.
    #[serde(deserialize_with = "deserialize_byte_size")]
    pub bytes_max: u64,
    /// Disk space that attachments must leave free, so that the log can always be written.
    #[serde(deserialize_with = "deserialize_byte_size")]
    pub free_bytes_min: u64,
    /// Combined rate limit for serving other hubs, in bytes per second. Unlimited if absent.
    #[serde(deserialize_with = "deserialize_rate")]
    pub bytes_per_s: Option<u64>,
    /// Kinds that are fetched as soon as their manifest arrives.
    pub prefetch: Vec<AttachmentKind>,
}

impl Default for AttachmentsConfig {
    fn default() -> Self {
        Self { directory: None, bytes_max: 500 << 30, free_bytes_min: 2 << 30, bytes_per_s: None, prefetch: Vec::new() }
    }
}

impl AttachmentsConfig {
    /// Returns the content directory for a hub whose data directory is `data_dir`.
    pub fn resolve_directory(&self, data_dir: &Path) -> PathBuf {
        self.directory.clone().unwrap_or_else(|| data_dir.join("attachments"))
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a number of bytes, or a size such as \"50MiB\"")]
enum ByteSizeSetting {
    Bytes(u64),
    Text(String),
}

fn deserialize_byte_size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let text = match ByteSizeSetting::deserialize(deserializer)? {
        ByteSizeSetting::Bytes(bytes) => return Ok(bytes),
        ByteSizeSetting::Text(text) => text,
    };
    let in_unit =
        |(unit, shift): (&str, u32)| text.strip_suffix(unit)?.trim().parse::<u64>().ok()?.checked_mul(1 << shift);
    let invalid = || D::Error::custom(format!("`{text}` is not a size; use a whole number of KiB, MiB, GiB or TiB"));
    UNITS.into_iter().find_map(in_unit).ok_or_else(invalid)
}

fn deserialize_rate<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    match deserialize_byte_size(deserializer)? {
        rate if rate >= BYTES_PER_S_MIN => Ok(Some(rate)),
        _ => {
            Err(D::Error::custom(format!("the lowest rate is {}KiB; leave it out for no limit", BYTES_PER_S_MIN >> 10)))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sizes_are_numbers_or_have_a_unit() {
        let read = |section| serde_json::from_value::<AttachmentsConfig>(section);
        let config = read(json!({ "bytes_max": "2 TiB", "free_bytes_min": 0, "bytes_per_s": "50MiB" })).unwrap();
        assert_eq!((config.bytes_max, config.free_bytes_min, config.bytes_per_s), (2 << 40, 0, Some(50 << 20)));
        for size in [json!("5GB"), json!("1.5GiB"), json!(-1), json!("99999999999TiB"), json!("")] {
            assert!(read(json!({ "bytes_max": size })).is_err(), "{size}");
        }
        assert!(read(json!({ "bytes_per_s": 0 })).is_err() && read(json!({ "prefetch": ["film"] })).is_err());
    }
}
