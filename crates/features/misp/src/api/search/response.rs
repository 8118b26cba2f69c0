//! Answers a parsed search: prepares its reader, collects the page, and writes it with its headers.

use std::io::Write;

use cresset_hub::publish::Publisher;
use cresset_interop::misp::server::SearchCriteria;

use super::detection::DetectionResultFilter;
use super::execution::RestSearch;
use super::output_options::SearchOutputOptions;
use super::paging::{PageOutcome, RequestDigest};
use super::results::RestSearchPage;
use crate::api::error::{ApiError, Result};
use crate::api::events::response_write_error;
use crate::api::streaming::ResponseWriter;
use crate::reader::{EventReader, TimeUse};

/// How often a search starts again with newer arrival times.
const ATTEMPTS_MAX: usize = 8;

/// Answers MISP's `restSearch`: finds the events, attributes or objects that match `criteria` among those that
/// `reader` may see. Writes one page of them to `out`, with the HTTP headers, in the format that `options` asks
/// for, such as JSON, CSV or a block list.
pub(super) fn write_search_results(
    reader: &EventReader<'_>,
    publisher: &Publisher,
    criteria: &SearchCriteria,
    options: &SearchOutputOptions,
    request: RequestDigest,
    out: &mut ResponseWriter,
) -> Result<()> {
    let guard = publisher.benign().get_or_rebuild_guard();

    // Making times final can mean a wait. A look-up has no cursor, and a later page seldom has the newest time.
    let is_lookup = criteria.attribute_features().is_some() && !criteria.asks_for_times();
    let mut time_use = if is_lookup || criteria.page.before > 0 { TimeUse::Display } else { TimeUse::Cursor };

    // Arrival times need the writer and room on the disk. Look-ups and block lists must work without either.
    let may_be_poll = criteria.asks_for_times() || !(is_lookup || options.format.is_for_detection());
    let needs_times = may_be_poll || reader.has_asked_for_arrival_times();

    for _ in 0..ATTEMPTS_MAX {
        // Objects of other formats are searched too, as if they were MISP events.
        let mut reader = reader.with_other_formats();
        if needs_times {
            reader = reader.with_arrival_times(time_use)?;
        }

        // If only single elements are returned, avoid opening the rest of each event.
        let reader =
            &if options.omits_other_event_elements() { reader.for_attribute_search(criteria)? } else { reader };

        let detection = DetectionResultFilter::new(reader, criteria, options)?;
        let search = RestSearch {
            reader,
            query: &reader.build_search_query(criteria)?,
            criteria,
            options,
            warning_lists: guard.warning_lists(),
            detection_filter: detection.as_ref(),
        };

        // Collect the whole page first, because the headers count its results.
        match search.collect_page(request)? {
            PageOutcome::Complete(page) => return write_page(&search, *page, out),
            PageOutcome::NeedsFinalTimes => time_use = TimeUse::Cursor,
        }
    }
    Err(ApiError::interrupted())
}

fn write_page(search: &RestSearch<'_, '_>, page: RestSearchPage, out: &mut ResponseWriter) -> Result<()> {
    let options = search.options;

    // A usage restriction (PAP label) can forbid blocking a value. Tell the client if that is the only reason why
    // its block list is empty.
    let is_emptied_by_pap = options.format.is_for_detection() && page.is_empty() && search.has_results_without_pap()?;
    out.headers = options.build_response_headers(page.count, page.skipped, is_emptied_by_pap);
    search.write_response(page, out)?;

    // End with the closing brackets of JSON, or with the notice about PAP.
    out.write_all(options.body_suffix(is_emptied_by_pap).as_bytes()).map_err(response_write_error)
}
