//! PostgreSQL-specific tests against real servers. `.ci/test-postgres` also runs the other store tests on PostgreSQL.

mod backup;
mod connecting;
mod faults;
mod migration;
mod rows;
mod server;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_token::{FileKeyStore, KeyName};

use super::*;
use crate::catalog::tests::{LOG, attach_keys, entry, find, reception, record, uuid};
use crate::record::ObjectRef;
use crate::sightings::{NewSighting, SightingName};
use crate::test_backend::{acquire, database, eventually};
use crate::{Store, StoreError};

use server::Server;

const WAIT_MAX: Duration = Duration::from_secs(60);
/// Names the directory of the key database.
const KEYS_OID: u32 = 100_000;

fn open(lease: &Lease, dir: &Path) -> Store {
    let store = Store::create_postgres(lease, &dir.join("db")).unwrap();
    attach_keys(&store, dir);
    store.logs.register_log(&LOG, "ee.example/prov/1", b"manifest").unwrap();
    store
}

fn put(store: &Store, n: u64) -> Result<ObjectRef, StoreError> {
    store.receive(vec![reception(record(n, 1), Some(entry(store, &["value"])))]).map(|()| record(n, 1).object)
}

#[track_caller]
fn assert_fails<T>(outcome: Result<T, impl ToString>, expected: &str) {
    let message = outcome.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(message.contains(expected), "expected `{expected}`, got `{message}`");
}

#[test]
fn a_replica_follows_the_writer_and_cannot_write() {
    let (Some(server), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let postgres = Postgres::new(&server.settings()).unwrap();
    assert!(matches!(postgres.follow(ReadFrom::Primary), Err(PostgresError::Empty { .. })));
    let lease = acquire(&server.settings());
    assert_fails(Store::open_postgres(&lease, dir.path()), "holds no hub");
    let writer = open(&lease, dir.path());
    let replica = postgres.follow(ReadFrom::Primary).unwrap();
    let reader = Store::open_replica(&replica, dir.path()).unwrap();
    attach_keys(&reader, dir.path());
    assert!(replica.catch_up(WAIT_MAX));
    let [objects, files] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let counters = (Arc::clone(&objects), Arc::clone(&files));
    reader.catalog.on_change(move || _ = counters.0.fetch_add(1, Ordering::SeqCst));
    replica.on_change(move |changes| _ = counters.1.fetch_add(usize::from(changes.files), Ordering::SeqCst));
    let counts = || replica.catch_up(WAIT_MAX).then(|| [&objects, &files].map(|count| count.load(Ordering::SeqCst)));

    let object = put(&writer, 1).unwrap();
    assert_eq!(counts(), Some([1, 0]));
    assert_eq!(find(&reader, &[&["value"]]), [1]);
    lease.files().update(&[("accounts/a", Some(b"1")), ("accounts/b", Some(b"2")), ("roster", Some(b"3"))]).unwrap();
    assert_eq!(counts(), Some([1, 1]));
    lease.files().delete("accounts/a").unwrap();
    assert_eq!(replica.files().list("accounts/").unwrap(), [("accounts/b".to_owned(), b"2".to_vec())]);

    let position = reader.sightings.sightings_position();
    let name = SightingName { event: uuid(1), uuid: uuid(2) };
    writer
        .sightings
        .add_sightings(&[NewSighting { name, reporter: [0; 16], seen: UnixSeconds(1), sighting: vec![1] }])
        .unwrap();
    assert!(replica.catch_up(WAIT_MAX));
    assert_eq!(reader.sightings.sightings_changed_since(position), Some(vec![uuid(1)]));
    writer.sightings.remove_sightings().unwrap();
    assert!(replica.catch_up(WAIT_MAX));
    assert_eq!(reader.sightings.sightings_changed_since(position), None);

    let later = LogId([9; 32]);
    writer.logs.register_log(&later, "lv.example/prov/1", b"manifest").unwrap();
    assert_eq!(reader.logs.log_size(&later).unwrap().0, 0);
    writer.logs.commit_mirror(&later, cresset_protocol::ids::LeafIndex(0), &[migration::leaf(1)], None, &[]).unwrap();
    assert_eq!(reader.logs.log_size(&later).unwrap().0, 1);

    assert_eq!(reader.objects.payload(&object).unwrap().unwrap().as_slice(), b"canary-payload");
    assert_fails(reader.objects.erase_object(&object), "only reads");
    assert_eq!(replica.files().put("roster", b""), Err(PostgresError::ReadOnly));
    assert_fails(writer.snapshot_to(dir.path()), "needs the embedded store");

    // The client would panic on a thread of a runtime.
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async move {
        writer.objects.erase_object(&object).unwrap();
        assert!(matches!(reader.objects.payload(&object), Err(StoreError::Erased) | Ok(None)));
    });
}

#[test]
fn an_erased_key_leaves_the_files_of_the_key_database() {
    let (Some(server), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    server.sql(&format!("CREATE DATABASE keys OWNER cresset OID {KEYS_OID}"));
    server.sql("GRANT pg_checkpoint TO cresset");
    let key_database = Some(DatabaseSettings { name: "keys".into(), ..database(&[server.host()]) });
    let lease = acquire(&Settings { key_database, ..server.settings() });
    let store = open(&lease, dir.path());
    let [erased, kept] = [1, 2].map(|n| put(&store, n).unwrap());
    assert_eq!(server.sql("SELECT FROM cresset.rows WHERE cf LIKE 'key\\__'"), 0);
    let slots = [0, 1].map(|id| KeySlots::new(&lease.databases).get(id).unwrap().unwrap());
    let on_disk = || {
        server.sql("CHECKPOINT");
        let tables = cresset_test_support::files_under(&server.data().join(format!("base/{KEYS_OID}")));
        let bytes: Vec<u8> = tables.iter().flat_map(|file| std::fs::read(file).unwrap_or_default()).collect();
        slots.each_ref().map(|slot| bytes.windows(slot.len()).any(|window| window == slot))
    };
    let mut older = server.connect("keys");
    older.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").unwrap();
    store.objects.erase_object(&erased).unwrap();
    assert!(matches!(lease.scrub(), Err(PostgresError::ErasedRowsKept { .. })));
    assert!(lease.scrub_failure().is_some());
    assert_eq!(on_disk(), [true, true]);
    older.batch_execute("COMMIT").unwrap();
    // A standby or autovacuum can hold the horizon back for a moment.
    eventually("the rewrite", || lease.scrub().ok());
    assert_eq!(lease.scrub_failure(), None);
    assert_eq!(on_disk(), [false, true]);
    assert!(store.objects.payload(&kept).unwrap().is_some());

    lease.release();
    let without_keys = Store::open_postgres(&acquire(&server.settings()), dir.path()).unwrap();
    let token = FileKeyStore::open(dir.path().join("keys")).unwrap();
    let opened = without_keys.open_data_keys(dir.path(), &token, &KeyName::new("wrap").unwrap());
    assert_fails(opened, "not in the configured database");
}

#[test]
fn tls_checks_the_certificate_and_the_password_comes_from_its_file() {
    let (Some(mut server), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    server.sql("ALTER ROLE cresset PASSWORD 'right one'");
    server.stop();
    server.write("server.crt", &own.cert.pem());
    server.write("server.key", &own.signing_key.serialize_pem());
    server.write("pg_hba.conf", "local all postgres trust\nhostssl all cresset 127.0.0.1/32 scram-sha-256\n");
    server.port = cresset_test_support::ports::reserve_free_port().unwrap();
    server.launch(&["-h", "127.0.0.1", "-l"]);
    let check = |ca: String, password: &str| {
        let [ca_file, password_file] = [("ca.pem", ca.as_str()), ("password", password)].map(|(name, content)| {
            std::fs::write(dir.path().join(name), content).unwrap();
            Some(dir.path().join(name))
        });
        let database =
            DatabaseSettings { ca_file, password_file, ..database(&[&format!("127.0.0.1:{}", server.port)]) };
        Postgres::new(&Settings { database, ..server.settings() })?.check()
    };
    assert_eq!(check(own.cert.pem(), "right one\n").unwrap().len(), 1);
    assert!(matches!(check(own.cert.pem(), "wrong"), Err(PostgresError::Login { .. })));
    assert_fails(check(other.cert.pem(), "right one"), "invalid peer certificate");
    assert_fails(check(String::new(), "right one"), "holds no certificate");
}
