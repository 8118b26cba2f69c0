use cresset_crypto::Verifier;

use super::*;
use crate::publish::request::Lane;
use crate::startup::fixture::TestHub;
use crate::sync::tests::publish;

#[tokio::test(flavor = "multi_thread")]
async fn an_urgent_envelope_and_its_grant_do_not_queue_behind_bulk() {
    let hub = TestHub::start(|_| ()).await;
    for (number, lane) in [(1, Lane::Normal), (2, Lane::Normal), (3, Lane::Urgent)] {
        publish(&hub, number, "tlp:green", lane).await;
    }
    let sync = hub.services.sync.clone();
    let log = &hub.services.log;
    let entries = log.store.logs.entries(&log.id, 0..u64::MAX).unwrap();
    let directory = log.membership.snapshot().directory.clone();
    let known = directory.log(&log.id).unwrap();
    let note = known.parse_note(&log.store.logs.head(&log.id).unwrap().unwrap().note).unwrap();
    let commit = MirrorCommit {
        log: log.id,
        first: LeafIndex(0),
        entries: entries.iter().map(|entry| entry.clone().check(&log.consortium, &log.id).unwrap()).collect(),
        frontier: log.store.logs.frontier(&log.id).unwrap(),
        checkpoint: Arc::new(known.verify_note(note, &Verifier).unwrap()),
        inline: Vec::new(),
    };

    let (urgent, mut first) = mpsc::channel(1);
    let (bulk, mut later) = mpsc::channel(1);
    FetchLanes { sync, urgent, bulk }.dispatch_envelopes(&commit).await;
    let leaf = |input: QueueInput| match input {
        QueueInput::Wanted { envelope, .. } => entries[envelope.leaf.index.0 as usize].leaf,
        other => panic!("{other:?}"),
    };
    let kinds =
        |inputs: Vec<QueueInput>| Vec::from_iter(inputs.into_iter().map(leaf).map(|it| (it.kind, it.flags.urgent)));
    let grant = (LeafKind::KeyGrant, false);
    let ordinary = (LeafKind::Publish, false);
    assert_eq!(kinds(first.try_recv().unwrap()), [grant, (LeafKind::Publish, true)]);
    assert_eq!(kinds(later.try_recv().unwrap()), [grant, ordinary, ordinary]);

    let alert = entries.iter().map(|entry| entry.leaf).find(|leaf| leaf.flags.urgent).unwrap();
    assert_eq!(choose_route(&alert, ENVELOPE_RANGE_BYTES_MAX + 1, 0), FetchRoute::Bulk);
    assert_eq!(choose_route(&alert, 1, URGENT_PER_COMMIT_MAX), FetchRoute::Bulk);
}
