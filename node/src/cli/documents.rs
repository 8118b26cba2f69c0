//! The files and folders that `cresset publish` is given. All of them are checked before any is sent.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_interop::misp::intake::{self, IntakeError};

use super::{CommandError, files};

/// Files of one command. The largest public MISP feeds have a few thousand.
const FILES_MAX: usize = 200_000;
/// Text that is sent in one request, and kept in memory between check and request; a larger file goes alone.
const BATCH_BYTES: usize = 16 << 20;
/// What a file in a folder must end in, before an optional `.gz`.
const EXTENSIONS: [&str; 3] = [".json", ".jsonl", ".ndjson"];
/// The index of a MISP feed. Its `hashes.csv` is left out by its extension.
const MANIFEST: &str = "manifest.json";

/// Files that hold MISP events and nothing else.
pub(super) struct Documents(Vec<Document>);

struct Document {
    path: PathBuf,
    events: usize,
    bytes: usize,
    /// Its text, unless it is read again when its turn comes.
    text: Option<Vec<u8>>,
}

impl Documents {
    /// Reads and checks each file, and each event file in a folder.
    pub(super) fn check(paths: &[PathBuf]) -> Result<Self, CommandError> {
        let mut files = Vec::new();
        for path in paths {
            if path.is_dir() { files.extend(event_files(path)?) } else { files.push(path.clone()) }
        }
        let (mut documents, mut total) = (Vec::new(), 0);
        for path in files {
            let text = read(&path)?;
            let (events, bytes) = (intake::check(&text).map_err(|error| refused(&path, &error))?, text.len());
            total += bytes;
            // A pipe cannot be read twice.
            let is_kept = documents.is_empty() || total <= BATCH_BYTES || !path.is_file() || path == Path::new("-");
            documents.push(Document { path, events, bytes, text: is_kept.then_some(text) });
        }
        Ok(Self(documents))
    }

    /// All files.
    pub(super) fn all(&self) -> Range<usize> {
        0..self.0.len()
    }

    /// The files of each request.
    pub(super) fn batches(&self) -> Vec<Range<usize>> {
        let (mut batches, mut bytes) = (Vec::<Range<usize>>::new(), 0);
        for (at, document) in self.0.iter().enumerate() {
            bytes += document.bytes;
            match batches.last_mut() {
                Some(batch) if bytes <= BATCH_BYTES => batch.end += 1,
                _ => {
                    batches.push(at..at + 1);
                    bytes = document.bytes;
                }
            }
        }
        batches
    }

    /// All files as one document, as a plan needs them.
    pub(super) fn joined(&self) -> Result<Vec<u8>, CommandError> {
        self.body(Vec::new(), self.all())
    }

    /// Appends some files to the beginning of a request, as a sequence of JSON texts.
    pub(super) fn body(&self, mut body: Vec<u8>, batch: Range<usize>) -> Result<Vec<u8>, CommandError> {
        let start = body.len();
        for document in self.0.get(batch).unwrap_or_default() {
            body.extend((body.len() > start).then_some(b'\n'));
            if body.len() - start + document.bytes > DOCUMENT_BYTES_MAX {
                let cause = format!("with this file the plan would cover more than {DOCUMENT_BYTES_MAX} bytes");
                return Err(input(&document.path, cause, "plan fewer files at a time"));
            }
            match &document.text {
                Some(text) => body.extend(text),
                None => body.extend(read(&document.path)?),
            }
        }
        Ok(body)
    }

    pub(super) fn path(&self, file: usize) -> &Path {
        self.0.get(file).map_or(Path::new(""), |document| &document.path)
    }

    /// The file of each event, in order.
    pub(super) fn paths_of_events(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().flat_map(|document| std::iter::repeat_n(document.path.as_path(), document.events))
    }
}

/// The event files directly in a folder, by name.
fn event_files(folder: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let unreadable = |source| CommandError::file(folder, source);
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        let name = name.strip_suffix(".gz").unwrap_or(&name);
        let is_event = !name.starts_with('.') && name != MANIFEST && EXTENSIONS.iter().any(|end| name.ends_with(end));
        if is_event && !entry.path().is_dir() {
            files.push(entry.path());
        }
        if files.len() > FILES_MAX {
            return Err(input(folder, format!("it has more than {FILES_MAX} event files"), "publish it in parts"));
        }
    }
    if files.is_empty() {
        let hint = "name the folder that has the *.json, *.jsonl or *.ndjson files; subfolders are not read";
        return Err(input(folder, "it has no event files".to_owned(), hint));
    }
    files.sort();
    Ok(files)
}

fn read(path: &Path) -> Result<Vec<u8>, CommandError> {
    decode(path, files::read(path, DOCUMENT_BYTES_MAX)?)
}

/// The text of a file, however it was saved.
pub(super) fn decode(path: &Path, bytes: Vec<u8>) -> Result<Vec<u8>, CommandError> {
    intake::decode(bytes, DOCUMENT_BYTES_MAX).map_err(|error| refused(path, &error))
}

fn refused(path: &Path, error: &IntakeError) -> CommandError {
    input(path, error.to_string(), error.hint)
}

fn input(path: &Path, cause: String, hint: &str) -> CommandError {
    CommandError::Input { path: path.to_owned(), cause, hint: Some(hint.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
        folder
    }

    #[test]
    fn a_feed_folder_gives_its_events_and_not_its_index() {
        let feed = folder(&[
            ("b.JSON", "\u{feff}{\"info\":\"b\"}"),
            ("a.jsonl", "{\"info\":\"a1\"}\r\n{\"info\":\"a2\"}\r\n"),
            ("manifest.json", "{}"),
            ("hashes.csv", "x,y"),
            ("._b.json", "\0\0"),
        ]);
        let documents = Documents::check(&[feed.path().to_owned()]).unwrap();
        let names: Vec<_> = documents.paths_of_events().map(|path| path.file_name().unwrap()).collect();
        assert_eq!(names, ["a.jsonl", "a.jsonl", "b.JSON"]);
        assert_eq!((documents.batches().len(), intake::check(&documents.joined().unwrap())), (1, Ok(3)));
    }

    #[test]
    fn one_bad_file_stops_all_and_is_named_with_line_and_column() {
        let feed = folder(&[("a.json", "{\"info\":\"a\"}"), ("b.json", "{\n \"info\": \"b\",\n}")]);
        let error = Documents::check(&[feed.path().to_owned()]).err().unwrap().to_string();
        assert!(error.ends_with("b.json`: invalid JSON: unexpected `}` (line 3, column 1)"), "{error}");
        let empty = folder(&[("notes.txt", "")]);
        assert!(Documents::check(&[empty.path().to_owned()]).err().unwrap().to_string().contains("no event files"));
    }

    #[test]
    fn batches_are_bounded_and_a_large_file_goes_alone() {
        let document = |bytes| Document { path: PathBuf::new(), events: 1, bytes, text: None };
        let documents = Documents([1, BATCH_BYTES - 1, 1, 3 * BATCH_BYTES, 1, 1].map(document).into());
        assert_eq!(documents.batches(), [0..2, 2..3, 3..4, 4..6]);
    }
}
