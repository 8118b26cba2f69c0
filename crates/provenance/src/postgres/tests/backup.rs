//! A store in PostgreSQL is backed up, and restored to either back end.

use cresset_protocol::ids::{ConsortiumId, HubId};

use super::*;
use crate::StoreOptions;
use crate::backup::restore;
use crate::store::StoreIdentity;
use crate::transfer::{EmbeddedStorePaths, MigrateError, prepare_restore, to_postgres};

const CONSORTIUM: ConsortiumId = ConsortiumId([1; 32]);

fn bound(lease: &Lease, dir: &Path) -> Store {
    let store = open(lease, dir);
    store.bind(&StoreIdentity { consortium: CONSORTIUM, hub: HubId([2; 16]), log: LOG }).unwrap();
    store
}

fn is_readable(store: &Store, object: &ObjectRef) -> bool {
    matches!(store.objects.payload(object), Ok(Some(_)))
}

/// Restores a backup through the directory `name`, and returns the store and whether it knows that it was restored.
fn restore_to(settings: &Settings, root: &Path, name: &str) -> (Store, bool) {
    let lease = acquire(settings);
    let dir = root.join(name);
    let [database, data_keys, fences] = ["db", "erase", "fence"].map(|name| dir.join(name));
    let embedded = EmbeddedStorePaths { database: &database, data_keys: &data_keys, fences: &fences };
    prepare_restore(&lease, &embedded).unwrap();
    restore(&root.join("backups"), Some("1"), &dir, &CONSORTIUM).unwrap();
    to_postgres(&embedded, &lease, &mut drop).unwrap();
    assert!(matches!(prepare_restore(&lease, &embedded), Err(MigrateError::TargetInUse)));
    let store = open(&lease, root);
    let mut calls = 0;
    for _ in 0..2 {
        let count = || {
            calls += 1;
            Ok(())
        };
        store.after_restore(&data_keys, count).unwrap();
    }
    assert!(calls <= 1);
    (store, calls == 1)
}

fn in_schema(server: &Server, schema: &str) -> DatabaseSettings {
    DatabaseSettings { schema: schema.into(), ..database(&[server.host()]) }
}

#[test]
fn a_backup_adds_only_what_changed_and_loses_erased_keys() {
    let (Some(server), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let dir = dir.path();
    let lease = acquire(&server.settings());
    let store = bound(&lease, dir);
    let backups = dir.join("backups");
    lease.files().update(&[("national/accounts.cbor", Some(b"accounts")), ("fence/writer.stamp", Some(b"1"))]).unwrap();
    let [erased, kept] = [1, 2].map(|n| put(&store, n).unwrap());
    (0..96_u8).for_each(|n| store.cursors.set_cursor(&format!("large/{n:02}"), &vec![n; 256 << 10]).unwrap());
    let first = store.back_up(&backups, "1", &[], UnixSeconds(1)).unwrap();
    store.objects.erase_object(&erased).unwrap();
    store.cursors.set_cursor("large/50", b"changed").unwrap();
    let later = put(&store, 3).unwrap();
    let second = store.back_up(&backups, "2", &[], UnixSeconds(2)).unwrap();
    assert!(second.new_bytes < first.new_bytes / 2, "{} of {}", second.new_bytes, first.new_bytes);
    assert!(!second.manifest.files.iter().any(|file| file.name.contains("stamp")));

    let disk = dir.join("disk");
    restore(&backups, Some("2"), &disk, &CONSORTIUM).unwrap();
    assert_eq!(std::fs::read(disk.join("national/accounts.cbor")).unwrap(), b"accounts");
    let embedded = Store::open(&disk.join("db"), &StoreOptions::default()).unwrap();
    let token = FileKeyStore::open(dir.join("keys")).unwrap();
    embedded.attach_data_keys(
        embedded.open_data_keys(&disk.join("erase"), &token, &KeyName::new("wrap").unwrap()).unwrap(),
    );
    assert_eq!([&erased, &kept, &later].map(|object| is_readable(&embedded, object)), [false, true, true]);
    assert_eq!(find(&embedded, &[&["value"]]), find(&store, &[&["value"]]));

    let settings = Settings { database: in_schema(&server, "restored"), ..server.settings() };
    let (restored, is_marked) = restore_to(&settings, dir, "through");
    assert!(is_marked);
    assert_eq!([&erased, &kept, &later].map(|object| is_readable(&restored, object)), [false, true, false]);
    assert_eq!(restored.cursors.cursor("large/50").unwrap(), Some(vec![50; 256 << 10]));
}

#[test]
fn a_surviving_key_database_keeps_what_was_erased_after_the_backup_erased() {
    let (Some(server), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let dir = dir.path();
    let key_database = Some(in_schema(&server, "keys"));
    let settings = Settings { key_database, ..server.settings() };
    let lease = acquire(&settings);
    let store = bound(&lease, dir);
    let [erased, kept] = [1, 2].map(|n| put(&store, n).unwrap());
    store.back_up(&dir.join("backups"), "1", &[], UnixSeconds(1)).unwrap();
    store.objects.erase_object(&erased).unwrap();
    lease.release();
    let (restored, _) = restore_to(&Settings { database: in_schema(&server, "restored"), ..settings }, dir, "through");
    assert_eq!([&erased, &kept].map(|object| is_readable(&restored, object)), [false, true]);
}
