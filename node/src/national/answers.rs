//! Answers on their way. Most are in memory until their client has read them, large events while they are written, so that nobody may take
//! long over one or leave many unread.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Bytes, HttpBody, to_bytes};
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use cresset_protocol::ids::ObjectUuid;
use futures::{Stream, StreamExt, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout};

use super::authenticate::Caller;
use super::pace::Pace;
use super::places::Places;
use super::slices::{SLICE_BYTES, Slice, body};

/// Unread octets of all answers together.
const UNREAD_BYTES_MAX: usize = 512 << 20;
/// The same for one organisation, however many accounts it has: three of the largest answers.
const UNREAD_BYTES_EACH: usize = 192 << 20;
/// What an answer counts for that is still being written: in memory are the event, packed, and the part under way.
const UNFINISHED_BYTES: usize = 64 << 20;
/// Whoever reads more slowly does not get to the end.
const PACE: Pace = Pace { grace: Duration::from_secs(30), bytes_per_s: 256 << 10 };

/// What clients have not read yet.
pub(super) struct Answers {
    all: Arc<Semaphore>,
    of_organisations: Places<ObjectUuid>,
    pace: Pace,
}

/// Marks a response whose body is still being written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unfinished;

impl Answers {
    pub(super) fn new() -> Self {
        let (all, of_organisations) = (Semaphore::new(UNREAD_BYTES_MAX), Places::new(UNREAD_BYTES_EACH));
        Self { all: Arc::new(all), of_organisations, pace: PACE }
    }

    /// Gives an answer out as its client reads it, and keeps the caller's place for as long. `None` if too much is unread already.
    pub(super) async fn give_out(&self, response: Response, caller: Caller) -> Option<Response> {
        let (mut parts, answer) = response.into_parts();
        let (pace, (connection, slices)) = (self.pace, mpsc::channel(1));
        // A task of its own: nobody asks a connection that waits for its client whether there is still time.
        if parts.extensions.remove::<Unfinished>().is_some() && !answer.is_end_stream() {
            let kept = (self.room(UNFINISHED_BYTES, &caller)?, caller);
            tokio::spawn(async move {
                pass_on(answer.into_data_stream(), connection, |sent| pace.time_for(sent)).await;
                drop(kept);
            });
            return Some(Response::from_parts(parts, body(slices, ())));
        }
        // It was made as a whole.
        let answer = to_bytes(answer, usize::MAX).await.ok()?;
        if answer.len() <= SLICE_BYTES {
            return Some(Response::from_parts(parts, answer.into()));
        }
        let length = answer.len();
        let kept = (self.room(length, &caller)?, caller);
        parts.headers.insert(CONTENT_LENGTH, length.into());
        tokio::spawn(async move {
            // Copies: whoever has a part of the answer itself keeps all of it in memory.
            let slices = answer.chunks(SLICE_BYTES).map(|slice| Ok(Bytes::copy_from_slice(slice)));
            pass_on(stream::iter(slices), connection, |_| pace.time_for(length)).await;
            drop(kept);
        });
        Some(Response::from_parts(parts, body(slices, ())))
    }

    fn room(&self, bytes: usize, caller: &Caller) -> Option<[OwnedSemaphorePermit; 2]> {
        let (bytes, of_organisation) =
            (u32::try_from(bytes).ok()?, self.of_organisations.of(caller.0.organisation.uuid));
        let own = of_organisation.try_acquire_many_owned(bytes).ok()?;
        Some([own, self.all.clone().try_acquire_many_owned(bytes).ok()?])
    }
}

/// Passes slices on as their client takes them, with their end if they come to it. `time_for` says how long it may take over so many octets;
/// what is still being written is not its fault.
async fn pass_on(
    slices: impl Stream<Item = Result<Bytes, axum::Error>>,
    connection: mpsc::Sender<Slice>,
    time_for: impl Fn(usize) -> Duration,
) {
    let (mut slices, mut sent, mut waited) = (pin!(slices), 0, Duration::ZERO);
    while let Some(slice) = slices.next().await {
        let Ok(slice) = slice else { return };
        sent += slice.len();
        let began = Instant::now();
        match timeout(time_for(sent).saturating_sub(waited), connection.send(Some(slice))).await {
            Ok(Ok(())) => waited += began.elapsed(),
            _ => return,
        }
    }
    // Whoever is too slow or gone does not hear of the end either.
    let _ = timeout(time_for(sent).saturating_sub(waited), connection.send(None)).await;
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use axum::Router;
    use axum::body::Body;
    use axum::extract::{Request, State};
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tower::ServiceExt;
    use tower_http::compression::CompressionLayer;

    use super::super::authenticate::tests::caller;
    use super::*;

    /// More than the buffers of both ends of a connection hold.
    const LENGTH: usize = 24 << 20;

    async fn long_answer(answers: &Answers, places: &Places<u8>) -> Option<Response> {
        let caller = caller(places.of(0).acquire_owned().await.unwrap());
        answers.give_out(Response::new(vec![b'x'; LENGTH].into()), caller).await
    }

    #[tokio::test]
    async fn a_long_answer_arrives_packed() {
        let shared = Arc::new((Answers::new(), Places::new(1)));
        let answer =
            async |State(shared): State<Arc<(Answers, Places<u8>)>>| long_answer(&shared.0, &shared.1).await.unwrap();
        let routes = Router::new().route("/", get(answer)).layer(CompressionLayer::new()).with_state(shared);
        let request = Request::get("/").header("accept-encoding", "gzip").body(Body::empty()).unwrap();
        let packed = to_bytes(routes.oneshot(request).await.unwrap().into_body(), LENGTH).await.unwrap();
        let mut text = Vec::new();
        flate2::read::GzDecoder::new(&*packed).read_to_end(&mut text).unwrap();
        assert_eq!(text.len(), LENGTH);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_place_is_taken_until_the_client_has_read() {
        let shared = Arc::new((Answers::new(), Places::new(1)));
        let answer =
            async |State(shared): State<Arc<(Answers, Places<u8>)>>| long_answer(&shared.0, &shared.1).await.unwrap();
        let routes = Router::new().route("/", get(answer)).with_state(shared.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move { axum::serve(listener, routes).await });

        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut read = vec![client.read_u8().await.unwrap()];
        let place = shared.1.of(0);
        assert!(timeout(Duration::from_millis(300), place.acquire()).await.is_err(), "the place is free too soon");
        client.read_to_end(&mut read).await.unwrap();
        assert!(read.len() > LENGTH && read.starts_with(b"HTTP/1.1 200"), "{}", read.len());
        assert!(timeout(PACE.grace, place.acquire()).await.is_ok(), "the place is lost");
        server.abort();
    }

    #[tokio::test]
    async fn who_does_not_read_in_time_gets_no_more() {
        let pace = Pace { grace: Duration::from_millis(100), bytes_per_s: u64::MAX };
        let (answers, places) = (Answers { pace, ..Answers::new() }, Places::new(1));
        let response = long_answer(&answers, &places).await.unwrap();
        assert!(places.of(0).try_acquire().is_err());
        assert!(timeout(PACE.grace, places.of(0).acquire()).await.is_ok(), "the place is taken for ever");
        assert!(to_bytes(response.into_body(), usize::MAX).await.is_err(), "a part looks like the whole");
    }

    /// An answer that is being written, with whoever writes it.
    fn unfinished() -> (mpsc::Sender<Slice>, Response) {
        let (writer, slices) = mpsc::channel(1);
        let mut response = Response::new(body(slices, ()));
        response.extensions_mut().insert(Unfinished);
        (writer, response)
    }

    #[tokio::test]
    async fn what_is_still_written_arrives_whole_or_ends_with_an_error() {
        let (answers, places) = (Answers::new(), Places::new(1));
        for is_whole in [true, false] {
            let (writer, response) = unfinished();
            let caller = caller(places.of(0).acquire_owned().await.unwrap());
            let response = answers.give_out(response, caller).await.unwrap();
            let write = async move {
                for _ in 0..9 {
                    writer.send(Some(Bytes::from_static(b"abc"))).await.unwrap();
                }
                if is_whole {
                    writer.send(None).await.unwrap();
                }
            };
            let (read, ()) = tokio::join!(to_bytes(response.into_body(), usize::MAX), write);
            assert_eq!(read.map(|read| read.len()).ok(), is_whole.then_some(27));
        }
        drop(places.of(0).acquire().await);
    }

    #[tokio::test]
    async fn who_reads_no_further_ends_the_writing() {
        let pace = Pace { grace: Duration::from_millis(100), bytes_per_s: u64::MAX };
        let (answers, places) = (Answers { pace, ..Answers::new() }, Places::new(2));
        for hangs_up in [false, true] {
            let (writer, response) = unfinished();
            let caller = caller(places.of(0).acquire_owned().await.unwrap());
            let mut unread = answers.give_out(response, caller).await;
            assert!(unread.is_some());
            if hangs_up {
                unread = None;
            }
            let write = async { while writer.send(Some(Bytes::from_static(b"abc"))).await.is_ok() {} };
            assert!(timeout(PACE.grace, write).await.is_ok(), "it is written for ever: {hangs_up}");
            assert!(timeout(PACE.grace, places.of(0).acquire_many(2)).await.is_ok(), "the place is taken for ever");
            drop(unread);
        }
    }

    #[tokio::test]
    async fn an_organisation_leaves_only_so_much_unread() {
        let (answers, places) = (Answers::new(), Places::new(9));
        let mut unread = Vec::new();
        while let Some(response) = long_answer(&answers, &places).await {
            unread.push(response);
        }
        assert_eq!(unread.len(), UNREAD_BYTES_EACH / LENGTH);
        unread.clear();
        // Until everybody has noticed.
        drop(places.of(0).acquire_many(9).await);
        assert!(long_answer(&answers, &places).await.is_some(), "room is lost");
    }
}
