//! The source objects (inputs) that a published object is derived from, given by `--derived-from` or a `FILE.inputs` file.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use cresset_hub::inputs::{DerivationInputs, INPUT_LIST_BYTES_MAX};

use crate::{CommandError, files};

const LIST_SUFFIX: &str = ".inputs";
const HINT: &str = "write each input as UUID or UUID@VERSION, one per line";

/// Parses the values of `--derived-from`; `None` if there are none.
pub fn parse_derived_from(values: &[String]) -> Result<Option<DerivationInputs>, CommandError> {
    let read = |value: &String| match (value.parse::<DerivationInputs>(), Path::new(value)) {
        (Ok(inputs), _) => Ok(inputs),
        (Err(_), path) if value == "-" || path.exists() => read_derivation_inputs_file(path),
        (Err(_), path) => Err(CommandError::input_error(
            path,
            "it is neither a UUID nor a file",
            "--derived-from takes UUID, UUID@VERSION, a file that lists them, or `none`",
        )),
    };
    Ok(merge_input_lists(values.iter().map(read).collect::<Result<Vec<_>, _>>()?))
}

/// Reads the inputs from a file's sidecar file, if it has one.
pub fn read_sidecar(file: &Path) -> Result<Option<DerivationInputs>, CommandError> {
    let list = sidecar_path(file);
    // An unreadable list is an error, and must not be treated as absent.
    if list.symlink_metadata().is_err() {
        return Ok(None);
    }
    read_derivation_inputs_file(&list).map(Some)
}

/// Removes sidecar files from the files to publish. They name objects that a recipient may not be allowed to know about.
pub fn exclude_sidecars(files: &mut Vec<PathBuf>) {
    let lists: HashSet<PathBuf> = files.iter().map(|file| sidecar_path(file)).collect();
    files.retain(|file| !lists.contains(file));
}

/// The union of several input lists; `None` if there are no lists.
pub fn merge_input_lists(lists: impl IntoIterator<Item = DerivationInputs>) -> Option<DerivationInputs> {
    lists.into_iter().reduce(|mut all, list| {
        all.0.extend(list.0);
        all
    })
}

pub fn sidecar_path(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(LIST_SUFFIX);
    name.into()
}

fn read_derivation_inputs_file(path: &Path) -> Result<DerivationInputs, CommandError> {
    let text = files::read_and_decode_text(path, INPUT_LIST_BYTES_MAX)?;
    text.parse::<DerivationInputs>().map_err(|error| CommandError::input_error(path, error.to_string(), HINT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_and_files_add_up_and_anything_else_is_refused() {
        let uuid = |number: u8| format!("7d0c1b52-3f0e-4b8b-9d5e-{number:012}");
        let list = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(list.path(), format!("{}@7\n{}\n", uuid(2), uuid(3))).unwrap();
        let all = parse_derived_from(&[uuid(1), list.path().display().to_string()]).unwrap().unwrap();
        assert_eq!(all.to_string(), format!("{},{}@7,{}", uuid(1), uuid(2), uuid(3)));
        assert_eq!(parse_derived_from(&[]).unwrap(), None);
        assert_eq!(parse_derived_from(&["none".to_owned()]).unwrap(), Some(DerivationInputs::default()));
        let error = parse_derived_from(&["7d0c1b52".to_owned()]).unwrap_err().to_string();
        assert_eq!(error, "`7d0c1b52`: it is neither a UUID nor a file");
    }
}
