//! Answers that are written while their clients read: as text all of a large event would fill the memory.

use std::io::{self, Write};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use cresset_policy::Surface;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::refusal::Refusal;
use crate::national::Side;
use crate::national::answers::Unfinished;
use crate::national::authenticate::Caller;
use crate::national::reader::Reader;
use crate::national::slices::{SLICE_BYTES, Slice, body};

/// Longest answer that is complete before any of it goes out. Until then whatever goes wrong has its own status.
const COMPLETE_BYTES_MAX: usize = 8 << 20;

/// Where an answer is written to. Blocks while its client reads.
pub(super) struct Outlet {
    /// What stands above the answer; has to be there before the first of it.
    pub(super) headers: HeaderMap,
    written: Vec<u8>,
    connection: Connection,
}

enum Connection {
    /// Nothing has gone out. The place among those who make answers is kept until something does: no slow client holds it.
    Waits {
        begin: oneshot::Sender<Result<Told, Refusal>>,
        _place: OwnedSemaphorePermit,
    },
    Reads(mpsc::Sender<Slice>),
    Gone,
}

/// The beginning of an answer.
struct Told {
    headers: HeaderMap,
    text: Text,
}

enum Text {
    Complete(Vec<u8>),
    Unfinished(mpsc::Receiver<Slice>),
}

/// Reads objects on a thread of its own, as this caller and for this use, and writes down what they come to. An error is the answer as long as
/// nothing has gone out; after that the answer breaks off, which its client notices.
pub(super) async fn telling(
    side: Arc<Side>,
    caller: Caller,
    surface: Surface,
    work: impl FnOnce(&Reader<'_>, &mut Outlet) -> Result<(), Refusal> + Send + 'static,
) -> Result<Response, Refusal> {
    let place = side.readers.clone().acquire_owned().await.map_err(|_| Refusal::stopped())?;
    // Dropped with this future or with the answer, when the client hangs up or its time is over.
    let asker = Arc::new(());
    let waiting = Arc::downgrade(&asker);
    let (begin, begun) = oneshot::channel();
    let mut outlet = Outlet::new(begin, place);
    tokio::task::spawn_blocking(move || {
        let outcome = work(&Reader::new(&side, &caller.0, surface, waiting), &mut outlet);
        outlet.end(outcome);
    });
    let Told { headers, text } = begun.await.map_err(|_| Refusal::stopped())??;
    let mut response = match text {
        Text::Complete(text) => Response::new(Body::from(text)),
        Text::Unfinished(slices) => {
            let mut response = Response::new(body(slices, asker));
            response.extensions_mut().insert(Unfinished);
            response
        }
    };
    *response.headers_mut() = headers;
    Ok(response)
}

impl Outlet {
    fn new(begin: oneshot::Sender<Result<Told, Refusal>>, place: OwnedSemaphorePermit) -> Self {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        Self { headers, written: Vec::new(), connection: Connection::Waits { begin, _place: place } }
    }

    fn begin(&mut self, text: Text) -> io::Result<()> {
        let told = Told { headers: std::mem::take(&mut self.headers), text };
        match std::mem::replace(&mut self.connection, Connection::Gone) {
            Connection::Waits { begin, .. } => begin.send(Ok(told)).map_err(|_| hung_up()),
            _ => Err(hung_up()),
        }
    }

    /// Gives out what is written so far.
    fn give(&mut self) -> io::Result<()> {
        if matches!(self.connection, Connection::Waits { .. }) {
            let (slices, unread) = mpsc::channel(1);
            self.begin(Text::Unfinished(unread))?;
            self.connection = Connection::Reads(slices);
        }
        let Connection::Reads(slices) = &self.connection else { return Err(hung_up()) };
        for slice in std::mem::take(&mut self.written).chunks(SLICE_BYTES) {
            slices.blocking_send(Some(Bytes::copy_from_slice(slice))).map_err(|_| hung_up())?;
        }
        Ok(())
    }

    fn end(mut self, outcome: Result<(), Refusal>) {
        match (outcome, self.connection) {
            (Err(refusal), Connection::Waits { begin, .. }) => drop(begin.send(Err(refusal))),
            (Err(_), _) => {}
            (Ok(()), connection) => {
                self.connection = connection;
                // Whoever is gone needs no end.
                let _ = self.finish();
            }
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        if matches!(self.connection, Connection::Waits { .. }) {
            let text = Text::Complete(std::mem::take(&mut self.written));
            return self.begin(text);
        }
        self.give()?;
        match &self.connection {
            Connection::Reads(slices) => slices.blocking_send(None).map_err(|_| hung_up()),
            _ => Err(hung_up()),
        }
    }
}

impl Write for Outlet {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        // No more at a time: a long text is not copied as a whole.
        let text = text.get(..SLICE_BYTES).unwrap_or(text);
        self.written.extend_from_slice(text);
        let room = if matches!(self.connection, Connection::Waits { .. }) { COMPLETE_BYTES_MAX } else { SLICE_BYTES };
        if self.written.len() > room {
            self.give()?;
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn hung_up() -> io::Error {
    io::ErrorKind::BrokenPipe.into()
}
