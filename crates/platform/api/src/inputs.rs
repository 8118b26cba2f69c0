//! The inputs of derived objects: `--derived-from`, and the lists that stand beside files.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use cresset_hub::inputs::{INPUT_LIST_BYTES_MAX, Inputs};

use crate::command_error::CommandError;
use crate::files;

/// Added to the name of a file, it names the list of its inputs.
const LIST_SUFFIX: &str = ".inputs";
const HINT: &str = "write each input as UUID or UUID@VERSION, one in a line";

/// What the values of `--derived-from` name; `None` without any.
pub fn of_arguments(values: &[String]) -> Result<Option<Inputs>, CommandError> {
    let read = |value: &String| match (value.parse::<Inputs>(), Path::new(value)) {
        (Ok(inputs), _) => Ok(inputs),
        (Err(_), path) if value == "-" || path.exists() => read_list(path),
        (Err(_), path) => Err(CommandError::input(
            path,
            "it is neither a UUID nor a file",
            "--derived-from takes UUID, UUID@VERSION, a file that lists them, or `none`",
        )),
    };
    Ok(union(values.iter().map(read).collect::<Result<Vec<_>, _>>()?))
}

/// The inputs in the list beside a file, if there is one.
pub fn beside(file: &Path) -> Result<Option<Inputs>, CommandError> {
    let list = list_of(file);
    // A list that cannot be read must not pass for none.
    list.symlink_metadata().is_ok().then(|| read_list(&list)).transpose()
}

/// Removes the lists that belong to other files among these. They name objects that a recipient may not know of.
pub fn leave_out_lists(files: &mut Vec<PathBuf>) {
    let lists: HashSet<PathBuf> = files.iter().map(|file| list_of(file)).collect();
    files.retain(|file| !lists.contains(file));
}

/// All that several lists name; `None` without any list.
pub fn union(lists: impl IntoIterator<Item = Inputs>) -> Option<Inputs> {
    lists.into_iter().reduce(|mut all, list| {
        all.0.extend(list.0);
        all
    })
}

/// The path of the list beside a file.
pub fn list_of(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(LIST_SUFFIX);
    name.into()
}

fn read_list(path: &Path) -> Result<Inputs, CommandError> {
    let text = files::read_list(path, INPUT_LIST_BYTES_MAX)?;
    text.parse::<Inputs>().map_err(|error| CommandError::input(path, error.to_string(), HINT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_and_files_add_up_and_anything_else_is_refused() {
        let uuid = |number: u8| format!("7d0c1b52-3f0e-4b8b-9d5e-{number:012}");
        let list = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(list.path(), format!("{}@7\n{}\n", uuid(2), uuid(3))).unwrap();
        let all = of_arguments(&[uuid(1), list.path().display().to_string()]).unwrap().unwrap();
        assert_eq!(all.to_string(), format!("{},{}@7,{}", uuid(1), uuid(2), uuid(3)));
        assert_eq!(of_arguments(&[]).unwrap(), None);
        assert_eq!(of_arguments(&["none".to_owned()]).unwrap(), Some(Inputs::default()));
        let error = of_arguments(&["7d0c1b52".to_owned()]).unwrap_err().to_string();
        assert_eq!(error, "`7d0c1b52`: it is neither a UUID nor a file");
    }
}
