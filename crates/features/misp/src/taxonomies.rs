//! Loads taxonomies from a directory laid out like MISP's own: `NAME/machinetag.json`.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use cresset_interop::misp::server::Taxonomy;
use thiserror::Error;

/// Maximum size of a taxonomy file. MISP's largest is under 1 MiB.
const FILE_BYTES_MAX: u64 = 4 << 20;
const TAXONOMIES_MAX: usize = 1_000;
const FILE_NAME: &str = "machinetag.json";

/// A file or directory of taxonomies cannot be read.
#[derive(Debug, Error)]
#[error("cannot use `{}`", path.display())]
pub struct TaxonomyError {
    path: PathBuf,
    source: io::Error,
}

/// Reads a directory, sorted by namespace. Invalid files are logged and skipped.
pub(crate) fn load_directory(directory: &Path) -> Result<Vec<Taxonomy>, TaxonomyError> {
    let unusable = |source| TaxonomyError { path: directory.to_owned(), source };
    let mut taxonomies = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unusable)? {
        let path = entry.map_err(unusable)?.path().join(FILE_NAME);
        if !path.is_file() {
            continue;
        }

        let text = read_file(&path).map_err(|source| TaxonomyError { path: path.clone(), source })?;
        match Taxonomy::read(&text) {
            Ok(taxonomy) => taxonomies.push(taxonomy),
            Err(error) => tracing::warn!(file = %path.display(), %error, "skipping an invalid taxonomy"),
        }
        if taxonomies.len() > TAXONOMIES_MAX {
            return Err(unusable(io::Error::other(format!("more than {TAXONOMIES_MAX} taxonomies"))));
        }
    }

    taxonomies.sort_by(|one, other| one.namespace().cmp(other.namespace()));
    Ok(taxonomies)
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut text)?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_files_are_skipped() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in
            [("b", r#"{"namespace":"b","predicates":[]}"#), ("a", r#"{"namespace":"a","predicates":[]}"#), ("c", "x")]
        {
            std::fs::create_dir(folder.path().join(name)).unwrap();
            std::fs::write(folder.path().join(name).join(FILE_NAME), text).unwrap();
        }
        std::fs::write(folder.path().join("MANIFEST.json"), "{}").unwrap();
        let names: Vec<String> =
            load_directory(folder.path()).unwrap().iter().map(|one| one.namespace().to_owned()).collect();
        assert_eq!(names, ["a", "b"]);
        std::fs::write(folder.path().join("c").join(FILE_NAME), vec![b' '; FILE_BYTES_MAX as usize + 1]).unwrap();
        assert!(load_directory(folder.path()).is_err() && load_directory(&folder.path().join("nowhere")).is_err());
    }

    /// Reads the taxonomies that MISP ships, if the shared test data is available.
    #[test]
    fn the_taxonomies_of_misp_are_read() {
        if let Some(corpus) = cresset_test_support::find_test_data("corpus/taxonomies") {
            let folders = std::fs::read_dir(&corpus).unwrap().filter(|entry| entry.as_ref().unwrap().path().is_dir());
            assert_eq!(load_directory(&corpus).unwrap().len(), folders.count());
        }
    }
}
