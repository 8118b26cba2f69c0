//! Writers that lose their lease, and servers that fail or are unsafe.

use cresset_protocol::ids::{NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::writer::{BootId, FenceValue, Head};

use super::*;
use crate::StorageProblem;

const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

fn replicated(servers: [&Server; 2]) -> Settings {
    Settings { database: database(&servers.map(Server::host)), key_database: None, single_server: false }
}

#[test]
fn an_unsafe_server_is_refused_with_the_reason() {
    let Some(server) = Server::start() else { return };
    let strict = Postgres::new(&Settings { single_server: false, ..server.settings() }).unwrap();
    assert_fails(strict.try_acquire(), "no synchronous standby");
    assert_eq!(server.sql("SELECT FROM pg_namespace WHERE nspname = 'cresset'"), 0);
    let single = Postgres::new(&server.settings()).unwrap();
    for setting in ["fsync", "synchronous_commit"] {
        server.set(setting, "off");
        assert_fails(single.try_acquire(), &format!("set {setting} = on"));
        server.set(setting, "on");
    }
    // A server that becomes unsafe later is rejected too.
    let lease = single.try_acquire().unwrap().unwrap();
    server.set("fsync", "off");
    assert_fails(lease.files().put("a", b""), "was turned off");
}

#[test]
fn a_stale_epoch_writes_nothing() {
    let (Some(server), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let postgres = Postgres::new(&server.settings()).unwrap();
    let old = acquire(&server.settings());
    let store = open(&old, dir.path());
    assert!(postgres.try_acquire().unwrap().is_none());
    // A rejected write does not cost the lease.
    assert_fails(store.cursors.set_cursor(&"long".repeat(1 << 20), b""), "rejected a statement");

    // The database itself rejects a stale epoch.
    let pool = old.databases.main.pool();
    let stale = pool.connect(pool.server(), servers::ConnectionPurpose::Read).unwrap();
    let write = |epoch| {
        let mut writes = PostgresBatch::default();
        writes.put_or_delete(layout::FILES, b"epoch", Some(&[epoch]));
        stale
            .run_job_with_timeout(WAIT_MAX, move |session| {
                writes.execute_in_transaction(session, i64::from(epoch), "on")
            })
            .map_err(PostgresError::from)
    };
    write(1).unwrap();
    let origin = Origin::new("ee.example", 1).unwrap();
    let head = Head { size: TreeSize(1), root: NodeHash([1; 32]) };
    let fence = store.open_fence(dir.path(), &origin).unwrap();
    let value = FenceValue { generation: 1, head, boot: BootId([1; 16]) };
    fence.compare_and_swap(None, &value).unwrap();

    server.sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'");
    let new = acquire(&server.settings());
    assert_eq!((old.epoch(), new.epoch()), (1, 2));
    new.files().put("epoch", &[2]).unwrap();
    assert_fails(write(1), "another writer has raised the epoch");
    assert_fails(
        fence.compare_and_swap(Some(&value), &FenceValue { boot: BootId([2; 16]), ..value }),
        "no longer the writer",
    );
    assert_fails(put(&store, 1), "no longer the writer");
    assert!(old.wait_lost(WAIT_MAX).is_some() && matches!(store.trouble(), Some(StorageProblem::Refused { .. })));
    assert_eq!(new.files().get("epoch").unwrap(), Some(vec![2]));
    assert_eq!(open(&new, dir.path()).open_fence(dir.path(), &origin).unwrap().read().unwrap(), Some(value));
}

#[test]
fn a_commit_that_no_standby_confirmed_ends_the_lease() {
    let Some(primary) = Server::start() else { return };
    let mut standby = primary.add_standby();
    let settings = replicated([&standby, &primary]);
    let postgres = Postgres::new(&settings).unwrap();
    let cancel = || _ = primary.sql(&format!("SELECT pg_cancel_backend(pid) {WAITING}"));
    let give_up_replication = || primary.set("synchronous_standby_names", "");
    let interruptions: [(&dyn Fn(), &str); 2] = [(&cancel, "canceling wait"), (&give_up_replication, "was turned off")];
    let mut lease = acquire(&settings);
    for (interrupt, reason) in interruptions {
        standby.stop();
        let files = lease.files();
        let commit = std::thread::spawn(move || files.put(reason, b""));
        primary.wait_for(&format!("SELECT {WAITING}"));
        interrupt();
        assert_fails(commit.join().unwrap(), reason);
        // Only the primary has the row, so reading it back must not count as confirmation.
        let row = format!("SELECT FROM cresset.rows_file WHERE key = '{reason}'");
        assert_eq!(primary.sql(&row), 1);
        assert_fails(lease.files().get(reason), "no longer the writer");
        assert_fails(postgres.try_acquire(), "no synchronous standby");

        primary.set("synchronous_standby_names", "*");
        standby.launch(&[]);
        lease = eventually("the standby is back", || postgres.try_acquire().ok().flatten());
        standby.wait_for(&row);
    }
}

#[test]
fn a_failover_loses_nothing_and_reads_go_on() {
    let (Some(mut primary), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let mut standby = primary.add_standby();
    let settings = replicated([&primary, &standby]);
    let lease = acquire(&settings);
    let writer = open(&lease, dir.path());
    let postgres = Postgres::new(&settings).unwrap();
    let replica = postgres.follow(ReadFrom::Standby).unwrap();
    eventually("the standby is read", || {
        (replica.host() == standby.host() && replica.catch_up(WAIT_MAX)).then_some(())
    });

    // Reads switch from a lagging standby to the primary.
    standby.sql("SELECT pg_wal_replay_pause()");
    standby.wait_for("SELECT WHERE pg_get_wal_replay_pause_state() = 'paused'");
    put(&writer, 1).unwrap();
    assert!(replica.catch_up(WAIT_MAX));
    assert_eq!(replica.host(), primary.host());
    let reader = Store::open_replica(&replica, dir.path()).unwrap();
    attach_keys(&reader, dir.path());
    put(&writer, 2).unwrap();

    primary.stop();
    standby.sql("SELECT pg_wal_replay_resume()");
    assert!(lease.wait_lost(WAIT_MAX).is_some());
    eventually("the standby serves everything", || (find(&reader, &[&["value"]]) == [1, 2]).then_some(()));
    eventually("the primary is missed", || (!replica.sees_primary()).then_some(()));
    assert!(matches!(postgres.try_acquire(), Err(PostgresError::Unavailable { .. })));

    standby.sql("SELECT pg_promote()");
    let writer = open(&acquire(&Settings { single_server: true, ..settings }), dir.path());
    put(&writer, 3).unwrap();
    assert!(replica.catch_up(WAIT_MAX));
    assert_eq!((find(&reader, &[&["value"]]), replica.epoch()), (vec![1, 2, 3], 2));

    // The lag grows only when no server can say what is current.
    standby.stop();
    eventually("the lag grows", || (replica.lag() > Duration::from_secs(1)).then_some(()));
}

#[test]
fn reads_go_on_when_the_primary_fails_in_the_middle_of_a_wal_record() {
    const SHORT_WAIT: Duration = Duration::from_secs(1);
    let (Some(mut primary), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let standby = primary.add_standby();
    let settings = replicated([&primary, &standby]);
    primary.sql("GRANT pg_read_all_stats TO cresset");
    let lease = acquire(&settings);
    let writer = open(&lease, dir.path());
    let replica = Postgres::new(&settings).unwrap().follow(ReadFrom::Standby).unwrap();
    standby.sql("SELECT pg_wal_replay_pause()");
    standby.wait_for("SELECT WHERE pg_get_wal_replay_pause_state() = 'paused'");
    put(&writer, 1).unwrap();
    lease.release();

    // Without a commit, only the full pages of a long record are flushed and sent.
    eventually("the standby has part of a record", || {
        let mut session = primary.connect("cresset");
        session.batch_execute("BEGIN; SELECT pg_logical_emit_message(false, 'test', repeat('x', 100000))").unwrap();
        std::thread::sleep(SHORT_WAIT);
        primary.stop();
        let is_partial = standby.sql("SELECT WHERE (pg_last_wal_receive_lsn() - '0/0') % 8192 = 0") == 1;
        if !is_partial {
            primary.launch(&[]);
        }
        is_partial.then_some(())
    });
    eventually("the primary is missed", || (!replica.sees_primary()).then_some(()));
    assert!(!replica.catch_up(SHORT_WAIT), "a commit is not replayed");

    standby.sql("SELECT pg_wal_replay_resume()");
    assert!(replica.catch_up(WAIT_MAX));
    let reader = Store::open_replica(&replica, dir.path()).unwrap();
    attach_keys(&reader, dir.path());
    assert_eq!(find(&reader, &[&["value"]]), [1]);
    assert_eq!(standby.sql("SELECT WHERE pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()"), 1);
}
