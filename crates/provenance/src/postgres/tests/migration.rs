//! Migrates a store to PostgreSQL and back.

use cresset_protocol::ids::{Binding, Commitment, LeafIndex, NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::writer::{BootId, FenceValue, Head};
use zeroize::Zeroizing;

use super::*;
use crate::StoreOptions;
use crate::chunks::tests::{assert_edition, put_edition};
use crate::db::Db;
use crate::transfer::{EmbeddedStorePaths, MigrateError, MigrationPhase, to_embedded, to_postgres};

pub(super) fn leaf(n: u64) -> Entry {
    let commitment = Commitment([1; 32]);
    let binding = Binding([4; 32]);
    Entry::bare(Leaf {
        kind: LeafKind::Private,
        flags: LeafFlags::default(),
        time: UnixSeconds(n),
        commitment,
        binding,
    })
}

/// A value long enough to be stored in pieces.
fn large() -> Vec<u8> {
    (0..1_500_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect()
}

/// Checks what the stages before have left, then adds an object, a patched version and 200 leaves, and moves the fence.
fn check_and_extend(store: &Store, dir: &Path, stage: u64) {
    let value = |stage| FenceValue {
        generation: 1,
        head: Head { size: TreeSize(stage), root: NodeHash([1; 32]) },
        boot: BootId([1; 16]),
    };
    assert_eq!(find(store, &[&["value"]]), Vec::from_iter(0..stage));
    assert_eq!(store.logs.entries(&LOG, 0..u64::MAX).unwrap(), Vec::from_iter((0..stage * 200).map(leaf)));
    assert!(*store.objects.payload(&record(90, 1).object).unwrap().unwrap() == large());
    let erased = store.keys.data_keys().unwrap().decrypt(crate::erasure::DataKeyId(1), b"", b"");
    assert!(matches!(erased, Err(StoreError::Erased)));
    let fence = store.open_fence(&dir.join("fence"), &Origin::new("ee.example", 1).unwrap()).unwrap();
    fence.compare_and_swap(stage.checked_sub(1).map(value).as_ref(), &value(stage)).unwrap();
    let leaves = Vec::from_iter((stage * 200..(stage + 1) * 200).map(leaf));
    store.logs.commit_mirror(&LOG, LeafIndex(stage * 200), &leaves, None, &[]).unwrap();
    put(store, stage).unwrap();
    put_edition(store, stage);
    (0..=stage).for_each(|version| assert_edition(store, version));
}

#[test]
fn a_store_moves_there_and_back_and_only_one_copy_opens() {
    let (Some(server), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let dir = dir.path();
    let [database, data_keys, fences] = ["db", "erase", "fence"].map(|name| dir.join(name));
    let embedded = EmbeddedStorePaths { database: &database, data_keys: &data_keys, fences: &fences };
    let open_embedded = || Store::create(&database, &StoreOptions::default()).inspect(|store| attach_keys(store, dir));
    let lease = acquire(&server.settings());
    assert!(matches!(to_embedded(&lease, &embedded, &mut drop), Err(MigrateError::NoSource)));

    let store = open_embedded().unwrap();
    store.logs.register_log(&LOG, "ee.example/prov/1", b"manifest").unwrap();
    let mut big = reception(record(90, 1), Some(entry(&store, &[])));
    big.object.as_mut().unwrap().payload =
        crate::NewPayload::from(Zeroizing::new(large())).with_entry(entry(&store, &[]));
    store.receive(vec![big]).unwrap();
    store.objects.erase_object(&put(&store, 91).unwrap()).unwrap();
    check_and_extend(&store, dir, 0);
    assert!(matches!(to_postgres(&embedded, &lease, &mut drop), Err(MigrateError::Store(StoreError::Locked { .. }))));
    drop(store);

    // A copy that differs is noticed, and cannot be used.
    let spoilt = to_postgres(&embedded, &lease, &mut |progress| {
        if progress.phase == MigrationPhase::Copying && progress.part == "fences" {
            server.sql("UPDATE cresset.rows_tail SET value = value || 'x'::bytea");
        }
    });
    assert!(matches!(spoilt, Err(MigrateError::Differs { part: "tail" })), "{spoilt:?}");
    assert_fails(Store::open_postgres(&lease, &database), "unfinished copy");
    check_and_extend(&open_embedded().unwrap(), dir, 1);

    let mut last = None;
    let totals = to_postgres(&embedded, &lease, &mut |progress| last = Some((progress.phase, progress.done))).unwrap();
    assert_eq!(last, Some((MigrationPhase::Verifying, totals)));
    assert_fails(open_embedded(), "was migrated");
    assert_eq!(std::fs::read_dir(&data_keys).unwrap().count(), 0);
    assert!(matches!(to_postgres(&embedded, &lease, &mut drop), Err(MigrateError::AlreadyMoved)));
    check_and_extend(&open(&lease, dir), dir, 2);

    let other = dir.join("other");
    Store::create(&other, &StoreOptions::default()).unwrap().logs.register_log(&LOG, "lv.example/prov/1", b"").unwrap();
    let occupied = to_embedded(&lease, &EmbeddedStorePaths { database: &other, ..embedded }, &mut drop);
    assert!(matches!(occupied, Err(MigrateError::TargetInUse)));

    to_embedded(&lease, &embedded, &mut drop).unwrap();
    assert_fails(Store::open_postgres(&lease, &database), "was migrated");
    assert_eq!(server.sql("SELECT FROM cresset.rows WHERE cf LIKE 'key\\__'"), 0);

    // As if it had been interrupted just before its last step.
    let Some(crate::db::MigrationMarker::Left(id)) =
        Db::from_postgres(lease.databases.clone(), dir).read_migration_marker().unwrap()
    else {
        panic!()
    };
    Db::open(&database, &StoreOptions::default())
        .unwrap()
        .set_migration_marker(Some(crate::db::MigrationMarker::Arriving(id)))
        .unwrap();
    to_embedded(&lease, &embedded, &mut drop).unwrap();
    check_and_extend(&open_embedded().unwrap(), dir, 3);
}
