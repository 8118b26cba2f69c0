//! The files and folders that `cresset publish` is given. All of them are checked before any is sent.

use std::borrow::Cow;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::files::{self, file_intake_error};
use cresset_api::{CommandError, Operation, inputs};
use cresset_hub::catalog::extract_short_title;
use cresset_hub::inputs::DerivationInputs;
use cresset_hub::publish::file::{UNREAD_TEXT_HELD, fill_missing_dates, import_with_options};
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_interop::extract::CodePage;
use cresset_interop::feed::{FeedColumn, FeedOptions, refuse_feed_header};
use cresset_interop::files::accept_uninspected;
use cresset_interop::intake::{IntakeContext, IntakeError};
use cresset_interop::{
    ColumnChoice, DocumentWithLayout, FileImportOptions, Format, Formats, ListDate, ListLayout, ListOptions, hold_list,
    misp,
};
use serde::{Deserialize, Serialize};

/// Maximum bytes per request, and kept in memory between checking and sending. A larger file is sent alone.
const BATCH_BYTES: usize = 16 << 20;

/// Options that describe the files to publish.
#[derive(Clone, Debug, Default, Args)]
pub struct FileOptions {
    /// Read the files as this format: misp, stix, csaf, intelmq, list, sigma, yara, or file to share them unchanged [default: by content].
    #[arg(long, value_name = "FORMAT")]
    pub(crate) format: Option<String>,
    /// Title of a list, a rule file or a file shared unchanged. The file's name stays at this hub.
    #[arg(long, value_name = "TEXT")]
    pub(crate) title: Option<String>,
    /// Code page of a list that is not Unicode, such as windows-1250 or iso-8859-2.
    #[arg(long, value_name = "NAME", value_parser = validate_option::<CodePage>)]
    pub(crate) encoding: Option<String>,
    /// With --format file: publish a file that the hub cannot inspect for TLP labels, such as an archive, a scan or an encrypted
    /// document. Check it yourself first.
    #[arg(long, requires = "format")]
    pub(crate) not_inspected: bool,
    /// Set the meaning of a list column, by header or number: indicator, type, comment, label, victim, detection, benign,
    /// reference, category, date, first-seen, last-seen, valid-until, range-end, ignore, or a type such as domain. Repeatable.
    /// Never overrides a restriction found in the column.
    #[arg(long = "column", value_name = "NAME=MEANING", value_parser = validate_option::<ColumnChoice>)]
    pub(crate) columns: Vec<String>,
    /// When the values of a list were seen, for those without a date (2026-03-04, 2026-03-04T12:00:00Z) [default: now].
    #[arg(long, value_name = "DATE", value_parser = validate_option::<ListDate>)]
    pub(crate) seen: Option<String>,
    /// Treat the list as the next edition of this feed. Each edition replaces the last, so values that it drops are unblocked.
    #[arg(long, value_name = "NAME", conflicts_with = "seen")]
    pub(crate) feed: Option<String>,
    /// With --feed: PAP for a list that states none: clear, green, amber, red. Green and clear allow blocking.
    #[arg(long, value_name = "PAP", requires = "feed")]
    pub(crate) pap: Option<String>,
    #[arg(skip)]
    earlier_columns: Vec<FeedColumn>,
}

/// Request: `feed` (its name).
/// Response: `columns`: the `name` and `meaning` of each column that the next edition is read with.
pub(crate) const FEED_COLUMNS: Operation<FeedColumnsQuery, FeedColumns> = Operation::get("/v1/publish/columns");

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FeedColumnsQuery {
    pub(crate) feed: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FeedColumns {
    pub(crate) columns: Vec<FeedColumn>,
}

impl FileOptions {
    /// With `--feed`, asks the hub what the columns meant in earlier editions.
    pub(crate) fn fetch_earlier_columns(&self, client: &ControlClient) -> Result<Self, CommandError> {
        // An invalid name is reported when the file is read.
        let Some(name) = self.feed.as_ref().filter(|name| FeedOptions::parse(name, None).is_ok()) else {
            return Ok(self.clone());
        };
        let FeedColumns { columns } = client.call(FEED_COLUMNS, &FeedColumnsQuery { feed: name.clone() })?;
        Ok(Self { earlier_columns: columns, ..self.clone() })
    }
}

/// Validates an option as a `T`, but keeps the original text for use in suggested commands.
fn validate_option<T: FromStr<Err = IntakeError>>(text: &str) -> Result<String, String> {
    text.parse::<T>().map(|_| text.to_owned()).map_err(|error| format!("{error}; {}", error.hint))
}

/// Validated files, grouped by format.
pub struct ValidatedFiles {
    formats: Formats,
    options: FileOptions,
    pub(crate) files: Vec<ValidatedFile>,
    /// Errors of invalid files that do not stop the others.
    pub(crate) failed: Vec<CommandError>,
}

#[derive(Default)]
pub struct ValidatedFile {
    pub(crate) path: PathBuf,
    /// The format's name in `--format`.
    pub(crate) format: &'static str,
    /// The format's media type in a request.
    pub(crate) media_type: Option<&'static str>,
    pub(crate) objects: usize,
    /// Notes about skipped parts of the file.
    pub(crate) notes: Vec<String>,
    /// How each column and line of a list was interpreted.
    pub(crate) layout: Option<ListLayout>,
    /// The objects from which the file was derived, as listed in its sidecar file.
    inputs: Option<DerivationInputs>,
    /// Whether the file is held for review because it contains unrecognised text.
    is_held: bool,
    takes_sequence: bool,
    bytes: usize,
    /// The cached content; `None` if the file is read again before sending.
    text: Option<Vec<u8>>,
}

impl ValidatedFile {
    pub(crate) fn has_unrecognised_text(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| !layout.unread.is_empty())
    }

    pub(crate) fn is_misp(&self) -> bool {
        self.format == "misp"
    }
}

impl ValidatedFiles {
    /// Reads and validates the files and folders given to `cresset publish`, before anything is sent to the hub. An
    /// invalid file is listed in `failed`, and the others go ahead.
    pub fn read_and_validate(paths: &[PathBuf], options: &FileOptions) -> Result<Self, CommandError> {
        let files = expand_paths(paths, options)?;
        let mut result =
            Self { formats: Formats::default(), options: options.clone(), files: Vec::new(), failed: Vec::new() };

        let mut valid_bytes = 0;
        for path in files {
            let mut document = match result.read_file(&path) {
                Ok(document) => document,
                Err(error) => {
                    result.failed.push(error);
                    continue;
                }
            };

            // To bound memory, later files are read again before they are sent. A pipe cannot be read twice.
            valid_bytes += document.bytes;
            if !result.files.is_empty() && valid_bytes > BATCH_BYTES && path.is_file() && path != Path::new("-") {
                document.text = None;
            }
            result.files.push(document);
        }

        if result.files.is_empty() && result.failed.len() == 1 {
            result.fail_with_first_file_error()?;
        }

        // Put files of one format next to each other, for sending in batches.
        result.files.sort_by_key(|document| document.media_type);
        Ok(result)
    }

    fn read_file(&self, path: &Path) -> Result<ValidatedFile, CommandError> {
        let imported = self.convert_file_to_document(files::read_file_or_stdin(path, DOCUMENT_BYTES_MAX)?, path);
        let document = imported.and_then(|imported| validate_document(path, imported));
        let document = document.map_err(|error| file_intake_error(path, &error))?;
        Ok(ValidatedFile { inputs: inputs::read_sidecar(path)?, ..document })
    }

    /// Removes and returns the error of the first invalid file, if there is one.
    fn fail_with_first_file_error(&mut self) -> Result<(), CommandError> {
        if self.failed.is_empty() { Ok(()) } else { Err(self.failed.remove(0)) }
    }

    fn convert_file_to_document(&self, file: Vec<u8>, path: &Path) -> Result<DocumentWithLayout<'_>, IntakeError> {
        let mut list =
            ListOptions::parse(self.options.columns.iter().map(String::as_str), self.options.encoding.as_deref())?;
        if let Some(name) = &self.options.feed {
            let feed = FeedOptions::parse(name, self.options.pap.as_deref())?;
            list.feed = Some(feed.with_earlier_columns(self.options.earlier_columns.clone()));
        }
        let (mut imported, mut layout) =
            import_with_options(&self.formats, file, build_import_options(&self.options, path), &list)?;
        if self.options.not_inspected {
            imported.document = accept_uninspected(&imported.document)?;
        }
        if let Some(seen) = &self.options.seen {
            imported.document = fill_missing_dates(&imported.document, layout.as_mut(), seen)?;
        }
        if list.feed.is_none() {
            refuse_feed_header(&imported.document)?;
        }
        Ok((imported, layout))
    }

    /// Holds every list that contains unrecognised text for review.
    pub(crate) fn hold_lists_with_unrecognised_text(&mut self) {
        for document in self.files.iter_mut().filter(|document| document.has_unrecognised_text()) {
            document.is_held = true;
            // Only the hub knows whether an earlier answer covers the text of a feed.
            if self.options.feed.is_none() {
                document.notes.push(UNREAD_TEXT_HELD.to_owned());
            }
        }
    }

    /// Returns all files as one batch, because a plan covers exactly one request.
    pub(crate) fn require_single_batch(&mut self) -> Result<Range<usize>, CommandError> {
        self.fail_with_first_file_error()?;
        let cause = "it cannot be in one plan with the other files";
        match self.files.iter().zip(self.files.iter().skip(1)).find(|(one, next)| !can_share_batch(one, next)) {
            Some((_, other)) => {
                Err(CommandError::input_error(&other.path, cause, "make a separate plan for this file"))
            }
            None => Ok(0..self.files.len()),
        }
    }

    pub(crate) fn split_into_batches(&self) -> Vec<Range<usize>> {
        let mut batches = Vec::<Range<usize>>::new();
        let mut bytes = 0;
        for (at, document) in self.files.iter().enumerate() {
            bytes += document.bytes;
            let joins_file = |first: usize| self.files.get(first).is_some_and(|first| can_share_batch(first, document));
            match batches.last_mut() {
                Some(batch) if bytes <= BATCH_BYTES && joins_file(batch.start) => batch.end += 1,
                _ => {
                    batches.push(at..at + 1);
                    bytes = document.bytes;
                }
            }
        }
        batches
    }

    /// Appends the files of a batch to `body`, as a sequence of JSON texts.
    pub fn append_batch(&self, mut body: Vec<u8>, batch: Range<usize>) -> Result<Vec<u8>, CommandError> {
        let start = body.len();
        for document in self.files.get(batch).unwrap_or_default() {
            let path = &document.path;
            if body.len() > start {
                body.push(b'\n');
            }
            if body.len() - start + document.bytes > DOCUMENT_BYTES_MAX {
                let cause = format!("with this file the plan would cover more than {DOCUMENT_BYTES_MAX} bytes");
                return Err(CommandError::input_error(path, cause, "plan fewer files at a time"));
            }

            let text = self.load_text(document)?;
            if document.is_held {
                body.extend(hold_list(&text).map_err(|error| file_intake_error(path, &error))?);
            } else {
                body.extend_from_slice(&text);
            }
        }
        Ok(body)
    }

    /// Returns a validated file's document, and reads it again if it was not kept in memory.
    fn load_text<'d>(&self, document: &'d ValidatedFile) -> Result<Cow<'d, [u8]>, CommandError> {
        if let Some(text) = &document.text {
            return Ok(Cow::Borrowed(text));
        }

        let path = &document.path;
        let imported = self.convert_file_to_document(files::read_file_or_stdin(path, DOCUMENT_BYTES_MAX)?, path);
        let (imported, layout) = imported.map_err(|error| file_intake_error(path, &error))?;
        // The user's decision applies only to the content that was first read.
        if layout != document.layout {
            let cause = "it changed while it was being published";
            return Err(CommandError::input_error(path, cause, "publish it again"));
        }
        Ok(Cow::Owned(imported.document))
    }

    /// The title of each object in a file. The file's path stands in for one that is missing or too costly to find.
    pub(crate) fn read_titles(&self, file: usize) -> Vec<String> {
        let Some(document) = self.files.get(file) else { return Vec::new() };
        let format = self.formats.for_document(document.media_type);
        let mut titles = document.text.as_deref().and_then(|text| extract_titles(format, text)).unwrap_or_default();

        titles.resize(document.objects, String::new());
        for title in titles.iter_mut().filter(|title| title.is_empty()) {
            *title = document.path.display().to_string();
        }
        titles
    }

    /// The number of objects in the valid files, plus that of the invalid files.
    pub fn count_objects(&self) -> usize {
        self.files.iter().map(|file| file.objects).sum::<usize>() + self.failed.len()
    }

    pub fn path(&self, file: usize) -> &Path {
        self.files.get(file).map_or(Path::new(""), |document| &document.path)
    }

    /// The media type of a request that begins with this file.
    pub(crate) fn media_type(&self, file: usize) -> Option<&'static str> {
        self.files.get(file)?.media_type
    }

    /// The source objects that a file is derived from, per its sidecar file. They are the same for all files of a batch.
    pub(crate) fn derivation_inputs(&self, file: usize) -> Option<&DerivationInputs> {
        self.files.get(file)?.inputs.as_ref()
    }
}

/// Lists the files to publish: replaces each folder with its files, and leaves out sidecar files.
fn expand_paths(paths: &[PathBuf], options: &FileOptions) -> Result<Vec<PathBuf>, CommandError> {
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            files.extend(list_publishable_files(path, options.format.as_deref())?);
        } else {
            files.push(path.clone());
        }
    }
    inputs::exclude_sidecars(&mut files);

    if options.feed.is_some()
        && let Some(second) = files.get(1)
    {
        let hint = "join the files, or use a feed for each";
        return Err(CommandError::input_error(second, "an edition of a feed is one file", hint));
    }
    Ok(files)
}

fn can_share_batch(one: &ValidatedFile, other: &ValidatedFile) -> bool {
    one.takes_sequence && one.media_type == other.media_type && one.inputs == other.inputs
}

fn build_import_options<'a>(options: &'a FileOptions, path: &'a Path) -> FileImportOptions<'a> {
    let file_name = path.file_name().and_then(|name| name.to_str()).filter(|name| *name != "-");
    FileImportOptions { format: options.format.as_deref(), title: options.title.as_deref(), file_name }
}

/// Checks one file's format, so that `cresset publish` can report a bad file before sending anything. Returns the
/// document with its size and the number of objects, such as events, that it contains.
fn validate_document(path: &Path, (imported, layout): DocumentWithLayout<'_>) -> Result<ValidatedFile, IntakeError> {
    let media_type = imported.stated_media_type();
    let format = imported.format;

    let objects = match media_type {
        // MISP is the default format, and states no media type.
        None => misp::intake::check(&imported.document)?,
        Some(_) => {
            // The normalised document is only counted and never sent, so a dummy secret and no groups will do.
            let normalised =
                format.normalise(imported.document.clone(), &IntakeContext { secret: &[0; 32], groups: &[] })?;
            format.summarise(&normalised.document)?.len()
        }
    };

    Ok(ValidatedFile {
        path: path.to_owned(),
        format: imported.name,
        media_type,
        objects,
        notes: imported.notes,
        layout,
        inputs: None,
        is_held: false,
        takes_sequence: format.takes_sequence(),
        bytes: imported.document.len(),
        text: Some(imported.document),
    })
}

/// Maximum number of files in a directory. The largest public MISP feeds have a few thousand.
const FILES_MAX: usize = 200_000;
/// Accepted extensions, before an optional `.gz`.
const JSON: &[&str] = &[".json", ".jsonl", ".ndjson"];
const RULES: &[&str] = &[".yml", ".yaml", ".yar", ".yara"];
const LISTS: &[&str] = &[".csv", ".tsv", ".txt", ".xlsx", ".ods"];
/// The index of a MISP feed. Its `hashes.csv` is left out by its extension.
const MANIFEST: &str = "manifest.json";

/// Returns the JSON files directly in a directory or, if there are none, all rule files below it. Lists and other files are
/// included only if `--format` asks for them, because any directory may contain private notes.
fn list_publishable_files(folder: &Path, format: Option<&str>) -> Result<Vec<PathBuf>, CommandError> {
    let choices: &[(&[&str], bool)] = match format.map(str::to_lowercase).as_deref() {
        None => &[(JSON, false), (RULES, true)],
        Some("sigma") => &[(&[".yml", ".yaml"], true)],
        Some("yara") => &[(&[".yar", ".yara"], true)],
        Some("list") => &[(LISTS, false)],
        Some("file") => &[(&[""], false)],
        Some(_) => &[(JSON, false)],
    };
    for (endings, with_subfolders) in choices {
        let files = find_files_by_ending(folder, endings, *with_subfolders)?;
        if !files.is_empty() {
            return Ok(files);
        }
    }
    let hint = "name the folder that has the *.json, *.jsonl or *.ndjson files, or the Sigma or YARA rules; for a folder of \
                lists add `--format list`";
    Err(CommandError::input_error(folder, "it has no files to publish", hint))
}

/// Finds the files to publish when the user names a directory: those in `root` whose names have one of `endings`,
/// such as `.json`, sorted by path. Skips hidden files and `manifest.json`, which is only the index of a feed.
/// Fails if a folder cannot be read or there are too many files.
fn find_files_by_ending(root: &Path, endings: &[&str], with_subfolders: bool) -> Result<Vec<PathBuf>, CommandError> {
    let mut folders = vec![root.to_owned()];
    let mut files = Vec::new();

    // Walk the tree with a stack of the folders that are still to be read.
    while let Some(folder) = folders.pop() {
        let read_error = |source| CommandError::file_error(&folder, source);
        for entry in fs::read_dir(&folder).map_err(read_error)? {
            let entry = entry.map_err(read_error)?;

            let Some(name) = normalise_name_unless_ignored(&entry) else { continue };

            // Links to folders are not followed: they can form a loop.
            if with_subfolders && entry.file_type().map_err(read_error)?.is_dir() {
                folders.push(entry.path());
            } else if endings.iter().any(|end| name.ends_with(end)) && !entry.path().is_dir() {
                files.push(entry.path());
            }

            // Check the limit on the way, so that a huge tree fails early.
            if files.len() > FILES_MAX {
                let cause = format!("it has more than {FILES_MAX} files");
                return Err(CommandError::input_error(root, cause, "publish it in parts"));
            }
        }
    }

    files.sort();
    Ok(files)
}

/// Returns a name in lower case and without `.gz`, or `None` for a hidden file or a feed's manifest.
fn normalise_name_unless_ignored(entry: &fs::DirEntry) -> Option<String> {
    let name = entry.file_name().to_string_lossy().to_lowercase();
    let name = name.strip_suffix(".gz").unwrap_or(&name);
    if name.starts_with('.') || name == MANIFEST {
        return None;
    }
    Some(name.to_owned())
}

/// A larger document is not parsed once more only for its title.
const TITLED_BYTES_MAX: usize = 8 << 20;

/// The title of each object of a document, as `cresset list` shows it. `None` if only the hub can parse the document.
///
/// The hub's response has no titles, and a dry run stores nothing to ask about.
fn extract_titles(format: &dyn Format, document: &[u8]) -> Option<Vec<String>> {
    if document.len() > TITLED_BYTES_MAX {
        return None;
    }

    // The normalised document is never sent, so a dummy secret and no groups will do.
    let normalised = format.normalise(document.to_vec(), &IntakeContext { secret: &[0; 32], groups: &[] }).ok()?;
    let objects = format.parse_all(&normalised.document).ok()?;
    Some(objects.iter().map(|parsed| extract_short_title(format.schema(), &parsed.object.units)).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use cresset_interop::Formats;

    use super::*;

    fn check(folder: &tempfile::TempDir, format: Option<&str>) -> Result<ValidatedFiles, CommandError> {
        ValidatedFiles::read_and_validate(
            &[folder.path().to_owned()],
            &FileOptions { format: format.map(str::to_owned), ..FileOptions::default() },
        )
    }

    fn names(documents: &ValidatedFiles) -> Vec<(&str, usize)> {
        documents.files.iter().map(|it| (it.path.file_name().unwrap().to_str().unwrap(), it.objects)).collect()
    }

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
            ("rule.yar", "rule a { condition: true }"),
            ("hashes.csv", "x,y"),
            ("._b.json", "\0\0"),
        ]);
        let documents = check(&feed, None).unwrap();
        assert_eq!(names(&documents), [("a.jsonl", 2), ("b.JSON", 1)]);
        assert_eq!(
            (
                documents.split_into_batches().len(),
                misp::intake::check(&documents.append_batch(Vec::new(), 0..2).unwrap())
            ),
            (1, Ok(3))
        );
    }

    #[test]
    fn a_file_cannot_name_the_feed_that_it_replaces() {
        let event =
            r##"{"Event":{"#feed":{"name":"c2","ends_mid_line":false},"info":"a","published":true,"Attribute":[]}}"##;
        for text in [event.to_owned(), format!("\u{feff}\u{feff}{event}")] {
            let error = check(&folder(&[("a.json", text.as_str())]), Some("misp")).err().unwrap().to_string();
            assert!(error.contains("would replace a feed"), "{error}");
        }
    }

    #[test]
    fn one_bad_file_fails_alone_and_is_named_with_line_and_column() {
        let feed = folder(&[("a.json", "{\"info\":\"a\"}"), ("b.json", "{\n \"info\": \"b\",\n}")]);
        let documents = check(&feed, None).unwrap();
        assert_eq!(names(&documents), [("a.json", 1)]);
        let error = documents.failed[0].to_string();
        assert!(error.ends_with("b.json`: invalid JSON: unexpected `}` (line 3, column 1)"), "{error}");
        let empty = folder(&[("notes.txt", "")]);
        assert!(check(&empty, None).err().unwrap().to_string().contains("no files to publish"));
    }

    #[test]
    fn a_bad_rule_file_fails_alone_and_formats_go_in_requests_of_their_own() {
        let sigma = "title: T\nlogsource: {product: p}\ndetection: {a: [x], condition: a}\n";
        let yara = "rule a { condition: true }";
        let rules = folder(&[
            ("a.yar", yara),
            ("b.yml", sigma),
            ("c.yar", "rule c {\n}"),
            ("d.yar", yara),
            ("e.txt", "a.example"),
        ]);
        let mut documents = check(&rules, None).unwrap();
        assert_eq!(
            (names(&documents), documents.split_into_batches()),
            (vec![("b.yml", 1), ("a.yar", 1), ("d.yar", 1)], vec![0..1, 1..3])
        );
        let error = documents.require_single_batch().unwrap_err().to_string();
        assert!(error.ends_with("c.yar`: invalid YARA: syntax error (line 2, column 1)"), "{error}");
        assert_eq!(names(&check(&rules, Some("list")).unwrap()), [("e.txt", 1)]);
    }

    #[test]
    fn a_classification_mark_in_a_comment_refuses_a_list() {
        let lists = folder(&[("a.txt", "# RESTREINT UE/EU RESTRICTED\na.example\n")]);
        assert!(check(&lists, Some("list")).err().unwrap().to_string().contains("classification mark"));
    }

    #[test]
    fn not_inspected_is_recorded_in_signed_files_only() {
        let files = folder(&[("a.yar", "rule a { condition: true }")]);
        let check = |format: &str| {
            let options =
                FileOptions { format: Some(format.to_owned()), not_inspected: true, ..FileOptions::default() };
            ValidatedFiles::read_and_validate(&[files.path().to_owned()], &options)
        };
        let body = check("file").unwrap().append_batch(Vec::new(), 0..1).unwrap();
        assert!(String::from_utf8(body).unwrap().contains(r#""not_inspected":true"#));
        assert!(check("yara").err().unwrap().to_string().contains("shared unchanged"));
    }

    #[test]
    fn a_file_goes_alone_with_the_inputs_beside_it_and_their_list_is_never_sent() {
        let input = "7d0c1b52-3f0e-4b8b-9d5e-000000000001@5";
        let event = "{\"info\":\"a\"}";
        let events = folder(&[("a.json", event), ("a.json.inputs", input), ("b.json", event), ("c.json", event)]);
        let documents = check(&events, None).unwrap();
        assert_eq!(documents.split_into_batches(), [0..1, 1..3]);
        assert_eq!(
            (documents.derivation_inputs(0).unwrap().to_string(), documents.derivation_inputs(1)),
            (input.to_owned(), None)
        );
        assert_eq!(check(&events, Some("file")).unwrap().files.len(), 3);

        fs::write(events.path().join("b.json.inputs"), "\n17").unwrap();
        let error = check(&events, None).unwrap().failed[0].to_string();
        assert!(error.ends_with("b.json.inputs`: `17` is neither UUID nor UUID@VERSION (line 2)"), "{error}");
    }

    #[test]
    fn batches_are_bounded_and_a_large_file_goes_alone() {
        let document = |bytes| ValidatedFile { bytes, takes_sequence: true, ..ValidatedFile::default() };
        let files = [1, BATCH_BYTES - 1, 1, 3 * BATCH_BYTES, 1, 1].map(document).into();
        let documents =
            ValidatedFiles { formats: Formats::default(), options: FileOptions::default(), files, failed: Vec::new() };
        assert_eq!(documents.split_into_batches(), [0..2, 2..3, 3..4, 4..6]);
    }

    #[test]
    fn each_event_of_a_file_has_its_title() {
        let events =
            br#"[{"Event": {"info": "First", "timestamp": "1"}}, {"Event": {"info": "Second", "timestamp": "1"}}]"#;
        assert_eq!(extract_titles(Formats::default().for_document(None), events).unwrap(), ["First", "Second"]);
    }
}
