//! `/cresset/attachments/1` between two real swarms.

use bytes::Bytes;
use cresset_protocol::ids::ObjectUuid;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::*;

const OBJECT: ObjectUuid = ObjectUuid([5; 16]);
const PIECE_BYTES: usize = (1 << 20) + 28;

/// Every byte of a chunk is its number.
struct Numbers;

impl AttachmentSource for Numbers {
    fn piece(
        self: Arc<Self>,
        _: HubId,
        object: ObjectUuid,
        piece: AttachmentPiece,
    ) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let answer = match piece {
            _ if object != OBJECT => Err(RequestRejection::NotFound),
            AttachmentPiece::Digests => Ok(vec![9; 64]),
            AttachmentPiece::Chunk(number) => Ok(vec![number as u8; PIECE_BYTES]),
        };
        std::future::ready(answer.map(Bytes::from)).boxed()
    }
}

fn chunks(first: u32, count: u32) -> AttachmentRequest {
    AttachmentRequest { object: OBJECT, chunks: Some(ChunkRange { first, count }) }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_answered_in_order_and_within_their_limits() {
    let (consortium, addresses) = on_loopback(2);
    let mut hubs = start_all(&consortium, &addresses);
    for hub in &mut hubs {
        hub.wait_up(false).await;
    }
    let asker = &hubs[0].network.handle;
    let origin = consortium.hubs[1].id;
    let handle = hubs[1].network.handle.clone();
    assert!(matches!(asker.fetch_attachments(origin).await, Err(RequestError::Unsupported)), "as an older hub");
    let mut serving = Box::pin(async move { handle.serve_attachments(Arc::new(Numbers)).await });
    assert!(serving.as_mut().now_or_never().is_none());
    let serving = cresset_tasks::spawn(serving);

    let mut first = asker.fetch_attachments(origin).await.unwrap();
    for request in [AttachmentRequest { object: OBJECT, chunks: None }, chunks(0, 4), chunks(4, 1)] {
        first.ask(&request).await.unwrap();
    }
    assert_eq!(first.piece(64).await.unwrap(), [9; 64]);
    for number in 0..5 {
        assert!(first.piece(PIECE_BYTES).await.unwrap() == vec![number; PIECE_BYTES]);
    }

    let refusal = async |request: AttachmentRequest| {
        let mut stream = asker.fetch_attachments(origin).await.unwrap();
        // A refusal may come before the request is read.
        let _ = stream.ask(&request).await;
        match stream.piece(PIECE_BYTES).await {
            Err(RequestError::Refused(refusal)) => refusal,
            other => panic!("no refusal: {:?}", other.err()),
        }
    };
    for invalid in [chunks(0, 0), chunks(0, 5), chunks(u32::MAX, 2)] {
        assert_eq!(refusal(invalid).await, RequestRejection::Invalid);
    }
    assert_eq!(
        refusal(AttachmentRequest { object: ObjectUuid([6; 16]), chunks: None }).await,
        RequestRejection::NotFound
    );

    let mut second = asker.fetch_attachments(origin).await.unwrap();
    second.ask(&chunks(0, 1)).await.unwrap();
    second.piece(PIECE_BYTES).await.unwrap();
    assert_eq!(refusal(chunks(0, 1)).await, RequestRejection::Busy, "a third stream");
    first.close().await;
    assert_eq!(refusal(chunks(0, 0)).await, RequestRejection::Invalid, "its place is free again");
    serving.abort();
}
