//! Checks an uploaded log while it arrives.

use std::io::{self, Read};
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::Multipart;
use axum::extract::multipart::{Field, MultipartError};
use axum::http::StatusCode;
use cresset_interop::words::beginning;
use cresset_ui::{FormFields, PageError, PageResult, Viewer};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Duration, Instant, timeout};

use super::excerpts::ExcerptCache;
use super::list::show_log_report;
use crate::logs::{LogReport, check_log};
use crate::lookup::{LookupRequest, LookupTable, look_up_values};

/// The size of an upload, compressed or not.
pub(super) const UPLOAD_BYTES_MAX: usize = (4 << 30) - 1;
/// The size of the fields before the file.
const FIELD_BYTES_MAX: usize = 256;
const FIELDS_MAX: usize = 4;
const NAME_CHARS_MAX: usize = 120;
/// An upload that sends nothing for this long gives up its turn.
const STALL_MAX: Duration = Duration::from_secs(60);
/// A check ends after this time, because a small archive can unpack to terabytes.
const DURATION_MAX: Duration = Duration::from_secs(30 * 60);
/// Pieces of the upload that wait for the scanner.
const PIECES_QUEUED: usize = 8;

/// Each check takes a core and some tens of megabytes.
static TURNS: Semaphore = Semaphore::const_new(2);

/// The upload as the scanner's thread reads it.
struct UploadReader {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    current: Bytes,
    started: Instant,
}

impl Read for UploadReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.started.elapsed() > DURATION_MAX {
            return Err(io::Error::other("the check has taken half an hour; use `cresset lookup --file`"));
        }

        while self.current.is_empty() {
            let Some(piece) = self.pieces.blocking_recv() else { return Ok(0) };
            self.current = piece?;
        }

        let length = buffer.len().min(self.current.len());
        self.current.split_to(length).as_ref().read(buffer)
    }
}

pub(super) async fn handle_upload(
    viewer: Viewer,
    Extension(cache): Extension<Arc<ExcerptCache>>,
    mut parts: Multipart,
) -> PageResult {
    let mut form = FormFields::default();
    for _ in 0..FIELDS_MAX {
        let Some(field) = parts.next_field().await.map_err(malformed)? else { break };
        let name = field.name().unwrap_or_default().to_owned();
        if name != "log" {
            form = form.with_value(&name, read_short_field(field).await?);
            continue;
        }

        viewer.verify_form_token(form.raw("token"))?;
        let file_name = beginning(field.file_name().unwrap_or_default(), NAME_CHARS_MAX).to_owned();
        if file_name.is_empty() {
            break;
        }

        let report = check_upload(&viewer, field, form.has("red", "yes")).await?;
        let kept = FormFields::default().with_value("red", form.raw("red")).with_value("name", file_name);
        return show_log_report(viewer, kept, report, cache).await;
    }
    Err(PageError::bad_request("The form has no log.").with_hint("Go back, and choose a file."))
}

async fn read_short_field(mut field: Field<'_>) -> Result<String, PageError> {
    let mut bytes = Vec::new();
    while let Some(piece) = field.chunk().await.map_err(malformed)? {
        bytes.extend_from_slice(&piece);
        if bytes.len() > FIELD_BYTES_MAX {
            return Err(PageError::bad_request("The form is malformed."));
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn malformed(_: MultipartError) -> PageError {
    PageError::bad_request("The form is malformed.")
}

/// Passes the upload to a thread that checks it.
async fn check_upload(viewer: &Viewer, mut log: Field<'_>, with_red: bool) -> Result<LogReport, PageError> {
    let busy = |_| {
        PageError::new(StatusCode::SERVICE_UNAVAILABLE, "The hub is checking two other logs.")
            .with_hint("Try again soon.")
    };
    let turn = TURNS.try_acquire().map_err(busy)?;

    let started = Instant::now();
    let (sender, pieces) = mpsc::channel(PIECES_QUEUED);
    let runtime = Handle::current();
    let person = viewer.clone();
    let checking = cresset_tasks::spawn_blocking(move || {
        let _turn = turn;
        let input = Box::new(UploadReader { pieces, current: Bytes::new(), started });
        check_log(input, &mut |request| runtime.block_on(look_up_batch(&person, request, with_red)))
    });

    // A browser shows no response until it has sent everything, so the rest is read even if the check has ended.
    while let Some(piece) = receive_piece(&mut log).await.transpose() {
        let is_last = piece.is_err();
        let _ = sender.send(piece).await;
        if is_last {
            break;
        }
    }
    drop(sender);

    let report = checking.await?;
    cresset_gateway::limits::pad_search_latency(started).await;
    Ok(report)
}

async fn receive_piece(log: &mut Field<'_>) -> io::Result<Option<Bytes>> {
    let piece = timeout(STALL_MAX, log.chunk()).await.map_err(|_| io::Error::other("the upload has stalled"))?;
    piece.map_err(|_| io::Error::other("the upload is cut off, or has 4 GiB or more; use `cresset lookup --file`"))
}

/// Each batch is a read of its own, so that a long upload keeps no other reader waiting.
async fn look_up_batch(viewer: &Viewer, request: LookupRequest, with_red: bool) -> Result<LookupTable, String> {
    let failed = |_| "the hub could not look its values up; see Health".to_owned();
    let viewer = viewer.reload().await.map_err(failed)?.ok_or("you were signed out")?;

    let context = viewer.context().clone();
    let table = viewer.read(move |reader| {
        let reader = if with_red { reader.with_red() } else { reader.clone() };
        Ok(look_up_values(&context, &reader, &request).map_err(cresset_hub::error::ServiceError::from)?)
    });
    table.await.map_err(failed)
}
