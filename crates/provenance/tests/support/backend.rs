//! Opens a test's store on the back end under test: PostgreSQL if `CRESSET_TEST_POSTGRES` names a server, else RocksDB.
//!
//! `.ci/test-postgres` starts that server, with a database and a user `cresset`.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::{Duration, Instant};

use cresset_provenance::postgres::{DatabaseSettings, Lease, Postgres, Settings};
use cresset_provenance::{Store, StoreOptions};

/// Creates or opens the store of a directory. In PostgreSQL each directory has a schema.
pub(crate) fn open(path: &Path) -> Store {
    let Ok(host) = std::env::var("CRESSET_TEST_POSTGRES") else {
        return Store::create(path, &StoreOptions::default()).unwrap();
    };
    let mut hasher = DefaultHasher::new();
    path.hash(&mut hasher);
    let database = DatabaseSettings { schema: format!("test_{:x}", hasher.finish()), ..database(&[&host]) };
    // Tests search this directory for leaked plaintext.
    std::fs::create_dir_all(path).unwrap();
    Store::create_postgres(&acquire(&Settings { database, key_database: None, single_server: true }), path).unwrap()
}

pub(crate) fn database(hosts: &[&str]) -> DatabaseSettings {
    let [name, schema, user] = ["cresset"; 3].map(str::to_owned);
    let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
    DatabaseSettings { hosts, name, schema, user, password_file: None, ca_file: None }
}

/// Waits until the server has noticed that the former writer is gone.
pub(crate) fn acquire(settings: &Settings) -> Lease {
    let postgres = Postgres::new(settings).unwrap();
    eventually("the lock is free", || postgres.try_acquire().unwrap())
}

pub(crate) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
