//! Reads what a provider offers, from its ROLIE feeds or, without any, from `changes.csv`.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::object::marking::Tlp;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::value::RawValue;
use url::Url;

use super::error::FetchError::{self, Invalid};
use super::error::Result;
use super::locations::{AdvisoryList, Distribution, ListedAdvisory, RolieLink, extract_file_name, resolve_link};
use super::report::FetchSummary;
use super::source::RemoteProvider;

/// Maximum size of a feed or `changes.csv`, and maximum numbers of files and lists per provider.
const LIST_BYTES_MAX: usize = 64 << 20;
const FILES_MAX: usize = 500_000;
const LISTS_MAX: usize = 64;

#[derive(Deserialize)]
struct FeedFile {
    feed: RolieFeed,
}

#[derive(Deserialize)]
struct RolieFeed {
    /// Kept unparsed, so that one invalid entry does not fail the whole feed.
    entry: Option<Vec<Box<RawValue>>>,
}

#[derive(Deserialize)]
struct RolieEntry {
    updated: String,
    link: Option<Vec<RolieLink>>,
    content: RolieContent,
}

#[derive(Deserialize)]
struct RolieContent {
    src: String,
}

/// Everything that a provider lists, whenever it was changed.
#[derive(Default)]
pub(super) struct Inventory {
    /// The lists that were read without a fault. Only these can show that an advisory is gone.
    pub(super) complete_lists: BTreeSet<String>,
    pub(super) file_names: BTreeSet<String>,
}

/// Lists the security advisories that a provider, such as a vendor, changed on or after `since`, latest first. A
/// provider announces its files in lists: JSON feeds or, if it has none, directories with a `changes.csv`. An
/// unreadable list is noted in `report` and skipped, but the call fails if no list is readable.
pub(super) async fn list_advisories(
    source: &RemoteProvider<'_>,
    since: Option<Date>,
    report: &mut FetchSummary,
) -> Result<(Vec<ListedAdvisory>, Inventory)> {
    let feeds = find_feeds(&source.distributions);
    let has_feeds = !feeds.is_empty();
    let lists = if has_feeds { feeds } else { find_directories(&source.distributions) };
    if lists.is_empty() || lists.len() > LISTS_MAX {
        return Err(Invalid(format!("the provider's metadata must list 1 to {LISTS_MAX} feeds or directories")));
    }

    // An advisory may be on several lists, so merge them.
    let since = since.and_then(|day| day.to_zoned_datetime(TimeZone::UTC).ok());
    let mut listing = MergedListing::new(since.map(|start| start.timestamp()));
    let mut inventory = Inventory::default();
    for list in lists {
        let faults_before = report.faults;
        let result = if has_feeds {
            read_feed(source, &list, report).await
        } else {
            read_directory(source, &list, report).await
        };

        // An advisory without a sharing label (TLP) inherits that of its list. If we missed entries of a strict
        // list, the same files may look public on another, so remember the gap.
        if may_have_missed_advisories(&result, report.faults - faults_before) {
            listing.mark_incomplete(&list);
        }

        if let Ok(files) = &result
            && inventory.file_names.len() + files.len() <= FILES_MAX
        {
            inventory.file_names.extend(files.iter().map(|file| extract_file_name(&file.url).to_owned()));
            if report.faults == faults_before {
                inventory.complete_lists.insert(list.url.clone());
            }
        }
        match result {
            Ok(files) => listing.add_files(files)?,
            Err(error) if error.is_throttled() => return Err(error),
            Err(error) => listing.record_error(&list, error, report),
        }
    }

    Ok((listing.into_sorted_files()?, inventory))
}

/// Returns whether reading a list may have missed advisories that take their label from it.
fn may_have_missed_advisories(result: &Result<Vec<ListedAdvisory>>, faults: usize) -> bool {
    match result {
        Ok(_) => faults > 0,
        // A list that is missing, or that this hub may not access, does not affect the label of any advisory.
        Err(FetchError::Status { status: 401 | 403 | 404 | 410, .. }) => false,
        Err(_) => true,
    }
}

fn find_feeds(distributions: &[Distribution]) -> Vec<AdvisoryList> {
    distributions
        .iter()
        .filter_map(|distribution| distribution.rolie.as_ref())
        .flat_map(|rolie| rolie.feeds.clone())
        .collect()
}

fn find_directories(distributions: &[Distribution]) -> Vec<AdvisoryList> {
    let mut directories = Vec::new();
    for distribution in distributions {
        if let Some(list) = &distribution.directory {
            directories.push(list.clone());
        } else if let Some(url) = &distribution.directory_url {
            // A directory has no TLP label in CSAF 2.0.
            directories.push(AdvisoryList { tlp_label: None, url: url.clone() });
        }
    }
    directories
}

/// The advisories of all lists that were read so far, each URL once.
struct MergedListing {
    /// Files that were last changed before this time are left out.
    since: Option<Timestamp>,
    files: BTreeMap<Url, ListedAdvisory>,
    has_readable_list: bool,
    /// The error to return if no list is readable.
    error: Option<FetchError>,
    /// The strictest label among the lists that could not be read in full.
    strictest_unread: Tlp,
}

impl MergedListing {
    fn new(since: Option<Timestamp>) -> Self {
        Self { since, files: BTreeMap::new(), has_readable_list: false, error: None, strictest_unread: Tlp::Clear }
    }

    fn mark_incomplete(&mut self, list: &AdvisoryList) {
        self.strictest_unread = self.strictest_unread.max(list.parse_label().unwrap_or(Tlp::AmberStrict));
    }

    /// Adds the files of one list. Fails once the provider lists too many.
    fn add_files(&mut self, files: Vec<ListedAdvisory>) -> Result<()> {
        self.has_readable_list = true;

        for file in files {
            if file.updated_at().is_some_and(|time| Some(time) < self.since) {
                continue;
            }

            // A file in several lists gets the strictest of their labels. An unlabelled list counts as AMBER+STRICT.
            let strictness = |file: &ListedAdvisory| file.label.unwrap_or(Tlp::AmberStrict);
            if self.files.get(&file.url).is_none_or(|known| strictness(known) < strictness(&file)) {
                self.files.insert(file.url.clone(), file);
            }
        }

        if self.files.len() > FILES_MAX {
            return Err(Invalid(format!(
                "the provider lists more than {FILES_MAX} advisories; set `since` to fetch only newer ones"
            )));
        }
        Ok(())
    }

    /// Records why `list` could not be read.
    fn record_error(&mut self, list: &AdvisoryList, error: FetchError, report: &mut FetchSummary) {
        // Providers also advertise lists that only their customers may access.
        if matches!(error, FetchError::Status { status: 401 | 403, .. }) {
            tracing::debug!(%error, "access to a list of advisories was denied");
            self.error.get_or_insert(error);
            return;
        }

        let reason = match &error {
            FetchError::Outbound(cause) => format!("{}: {cause}", list.url),
            other => other.to_string(),
        };
        report.record_skipped_list(&reason);
        self.error = Some(error);
    }

    /// Returns the files, latest first, or the recorded error if no list was readable.
    fn into_sorted_files(self) -> Result<Vec<ListedAdvisory>> {
        if !self.has_readable_list
            && let Some(error) = self.error
        {
            return Err(error);
        }

        let mut files: Vec<ListedAdvisory> = self.files.into_values().collect();
        for file in &mut files {
            file.is_label_in_doubt = file.label.is_some_and(|label| label < self.strictest_unread);
        }
        files.sort_by_cached_key(|file| std::cmp::Reverse(file.updated_at()));
        Ok(files)
    }
}

async fn read_feed(
    source: &RemoteProvider<'_>,
    list: &AdvisoryList,
    report: &mut FetchSummary,
) -> Result<Vec<ListedAdvisory>> {
    let url = resolve_link(&source.url, &list.url)?;
    let entries = source.download_json::<FeedFile>(&url, LIST_BYTES_MAX).await?.feed.entry.unwrap_or_default();

    let listed = entries.iter().zip(1_usize..).map(|(entry, number)| {
        let entry = serde_json::from_str::<RolieEntry>(entry.get());
        let entry = entry.map_err(|_| Invalid(format!("entry {number} of {url} is not a valid ROLIE entry")))?;
        ListedAdvisory::new(&url, &entry.content.src, &entry.updated, &entry.link.unwrap_or_default(), list)
    });
    Ok(keep_valid_and_report_invalid(listed, report))
}

async fn read_directory(
    source: &RemoteProvider<'_>,
    list: &AdvisoryList,
    report: &mut FetchSummary,
) -> Result<Vec<ListedAdvisory>> {
    let url = resolve_link(&source.url, &format!("{}/changes.csv", list.url.trim_end_matches('/')))?;
    let changes = source.download(&url, LIST_BYTES_MAX).await?;
    let changes = String::from_utf8_lossy(&changes);

    // Some servers return an HTML page for a missing file. Its lines must not be fetched as advisories.
    if changes.trim_start().starts_with('<') {
        return Err(Invalid(format!("{url} is not CSV")));
    }

    let lines = changes.trim_start_matches('\u{feff}').lines().zip(1..).filter(|(line, _)| !line.trim().is_empty());
    let listed = lines.map(|(line, number)| parse_changes_line(line, number, &url, list));
    Ok(keep_valid_and_report_invalid(listed, report))
}

/// Parses line `number` of the `changes.csv` at `url`.
fn parse_changes_line(line: &str, number: usize, url: &Url, list: &AdvisoryList) -> Result<ListedAdvisory> {
    let Some((file, updated)) = line.rsplit_once(',') else {
        return Err(Invalid(format!("line {number} of {url} is not FILE,TIME")));
    };

    let [file, updated] = [file, updated].map(|field| field.trim().trim_matches('"'));
    ListedAdvisory::new(url, file, updated, &[], list)
}

fn keep_valid_and_report_invalid(
    entries: impl Iterator<Item = Result<ListedAdvisory>>,
    report: &mut FetchSummary,
) -> Vec<ListedAdvisory> {
    let entries = entries.take(FILES_MAX + 1);
    entries.filter_map(|entry| entry.inspect_err(|error| report.record_skipped_list(&error.to_string())).ok()).collect()
}
