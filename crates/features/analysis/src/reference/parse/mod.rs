//! Reads a bundle of ATT&CK or the clusters of a MISP galaxy. The file is streamed, since most of it is not kept.

mod attack;
mod galaxy;

use std::io::{BufRead, BufReader, Read};

use cresset_protocol::diagnostic::Problem;
use serde::Deserialize;

use self::attack::AttackObjects;
use self::galaxy::GalaxyClusters;
use super::source::ReferenceSource;

/// Maximum size of a file. Enterprise ATT&CK has about 50 MB.
pub const FILE_BYTES_MAX: usize = 128 << 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const EXPECTED: &str = "give a STIX bundle of ATT&CK, or a file from the folder `clusters` of misp-galaxy";

#[derive(Deserialize)]
struct ReferenceFile {
    #[serde(rename = "type")]
    type_name: Option<String>,
    objects: Option<AttackObjects>,
    values: Option<GalaxyClusters>,
    #[serde(default)]
    version: serde_json::Value,
}

/// Parses a bundle of ATT&CK or the clusters of a galaxy. Refuses a file that is too large or describes nothing.
pub(super) fn parse_catalogue_file(file: impl Read) -> Result<ReferenceSource, Problem> {
    let source = match read_document(file)? {
        ReferenceFile { objects: Some(objects), .. } => objects.into_source()?,
        ReferenceFile { values: Some(clusters), type_name: Some(galaxy), version, .. } => {
            clusters.into_source(&galaxy, &version)?
        }
        _ => return Err(Problem::hinted("it is neither a STIX bundle nor the clusters of a galaxy", EXPECTED)),
    };

    if source.records.is_empty() && source.count_links() == 0 && source.tactics.is_empty() && source.matrices.is_empty()
    {
        return Err(Problem::hinted("it describes no actor, malware, campaign or technique", EXPECTED));
    }
    Ok(source)
}

/// Reads the JSON document, up to the size limit.
fn read_document(file: impl Read) -> Result<ReferenceFile, Problem> {
    let mut file = BufReader::with_capacity(64 << 10, file.take(FILE_BYTES_MAX as u64));
    if file.fill_buf().is_ok_and(|start| start.starts_with(BYTE_ORDER_MARK)) {
        file.consume(BYTE_ORDER_MARK.len());
    }

    match serde_json::from_reader(&mut file) {
        Ok(document) => Ok(document),
        // To the parser, reaching the size limit looks like the end of the file.
        Err(_) if file.get_ref().limit() == 0 => {
            Err(Problem::hinted(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20), EXPECTED))
        }
        Err(error) if error.is_eof() => Err(Problem::hinted("it is empty or cut short", "download it again")),
        Err(error) => Err(Problem::hinted(format!("it cannot be read: {error}"), EXPECTED)),
    }
}
