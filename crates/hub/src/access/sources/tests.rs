use std::ops::Range;
use std::sync::OnceLock;

use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid, ObjectVersion};
use cresset_provenance::objects::ObjectRef;

use super::sorted_hashes;
use super::*;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;

/// An object: its hub (0 if anonymous), its creator, its values, and the day of the object that it is derived from.
type Case = (u8, u64, Range<u32>, Option<u8>);

#[tokio::test(flavor = "multi_thread")]
async fn copies_count_as_their_original_and_own_reports_as_their_creator() {
    let hub = TestHub::start(|_| ()).await;
    let HubServices { log, policy, catalog, .. } = &hub.services;
    let access =
        AccessService::new(log.clone(), policy.clone(), catalog.clone(), Default::default(), Default::default());
    let log = log.id;
    // Objects are reported on consecutive days.
    let source = |(day, (hub, creator, values, input)): (u8, &Case)| ObjectSource {
        object: ObjectRef { uuid: ObjectUuid([day; 16]), version: ObjectVersion(1), log, index: LeafIndex(0) },
        hub: (*hub > 0).then_some(HubId([*hub; 16])),
        creator: [*creator; 2],
        precedence: (day.into(), 0),
        values: sorted_hashes(values.clone()),
        inputs: OnceLock::from(Box::from_iter(input.map(|day| ObjectUuid([day; 16])))),
    };
    let cases: [(&[Case], &str); 11] = [
        (&[(1, 1, 0..9, None), (2, 1, 8..20, None)], "one source, held by two hubs"),
        (&[(1, 1, 0..9, None), (1, 2, 8..20, None)], "two sources"),
        (&[(1, 1, 0..13, None), (2, 2, 0..12, None)], "one source, held by two hubs"),
        (&[(1, 1, 0..100, None), (2, 2, 10..110, None)], "one source, held by two hubs"),
        (&[(1, 1, 0..10, None), (2, 2, 3..13, None)], "two sources"),
        (&[(1, 1, 0..13, None), (2, 2, 0..4, None)], "two sources"),
        (&[(1, 1, 0..13, None), (2, 2, 0..1, Some(0))], "one source, held by two hubs"),
        // A hub relays a report, and has one of its own.
        (&[(1, 1, 0..13, None), (2, 2, 0..12, None), (2, 2, 0..1, None)], "two sources"),
        // A collection of two reports neither adds a source nor joins them.
        (&[(1, 1, 0..9, None), (2, 2, 8..20, None), (3, 3, 0..99, None)], "two sources, held by three hubs"),
        (&[(1, 1, 0..2, None), (0, 2, 1..9, None)], "one source"),
        (&[(0, 1, 0..2, None), (0, 2, 1..9, None)], "one source"),
    ];
    for (objects, expected) in cases {
        let sources = Vec::from_iter((0..).zip(objects).map(source));
        for order in [Vec::from_iter(&sources), Vec::from_iter(sources.iter().rev())] {
            assert_eq!(SourceGrouper::new(&access).group_by_source(&order).to_string(), expected, "{objects:?}");
        }
    }
}
