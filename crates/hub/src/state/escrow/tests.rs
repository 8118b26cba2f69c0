use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::ids::KeyPeriod;
use cresset_token::{FileConfig, FileKeyStore, KeyStore, KeyStoreConfig, KeyStoreError};

use super::*;
use crate::config::HubConfig;
use crate::state::data_dir::{DataDir, DataDirError, wrapping_key_name};

struct SealedHub {
    _directory: tempfile::TempDir,
    data_dir: DataDir,
    token: FileKeyStore,
    recovery: EncryptionKeyPair,
}

impl SealedHub {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let keys = directory.path().join("token");
        let token = FileKeyStore::open(&keys).unwrap();
        token.generate_wrapping(&wrapping_key_name().unwrap()).unwrap();
        let config =
            HubConfig::new(directory.path().join("data"), KeyStoreConfig::File(FileConfig { directory: keys }));
        let data_dir = DataDir::new(&config);
        data_dir.create_directories().unwrap();
        data_dir.load_or_create_pseudonym_key(&token).unwrap();
        data_dir.set_group_documents(&token, &[]).unwrap();

        let hub = Self { _directory: directory, data_dir, token, recovery: EncryptionKeyPair::generate().unwrap() };
        hub.add_encryption_key(0);
        hub.seal();
        hub
    }

    fn add_encryption_key(&self, period: u64) {
        let pair = EncryptionKeyPair::generate().unwrap();
        self.data_dir.add_encryption_key(&self.token, KeyPeriod(period), &pair).unwrap();
    }

    fn seal(&self) {
        EscrowSeal::update(self.data_dir.keys_folder(), None, &self.token, self.recovery.public()).unwrap();
    }

    fn open(&self) -> Result<EscrowedKeys, EscrowError> {
        EscrowedKeys::open(self.data_dir.keys_folder(), &self.recovery)
    }
}

#[test]
fn only_the_recovery_key_stands_in_for_the_token() {
    let hub = SealedHub::new();
    let escrow = hub.open().unwrap();
    let read_key =
        |keys: &dyn KeyStore| hub.data_dir.load_or_create_pseudonym_key(keys).unwrap().secret_bytes().to_vec();
    assert_eq!(read_key(&escrow), read_key(&hub.token));
    assert!(hub.data_dir.load_group_documents(&escrow).unwrap().is_empty());

    let other = EscrowedKeys::open(hub.data_dir.keys_folder(), &EncryptionKeyPair::generate().unwrap());
    assert!(matches!(other, Err(EscrowError::OtherRecoveryKey { .. })));
}

#[test]
fn a_new_key_enters_the_escrow_and_a_destroyed_one_leaves_it() {
    let hub = SealedHub::new();
    let folder = hub.data_dir.keys_folder();
    let count_keys = || hub.data_dir.unwrap_encryption_keys(&hub.open().unwrap()).map(|keys| keys.len());

    hub.add_encryption_key(1);
    assert!(matches!(EscrowSeal::load_complete(folder, None), Err(EscrowError::Incomplete)));
    hub.seal();
    assert_eq!(count_keys().unwrap(), 2);

    let destroyed = folder.read("encryption-0.wrapped", 4_096).unwrap();
    hub.data_dir.remove_encryption_key(KeyPeriod(0)).unwrap();
    hub.seal();
    folder.write("encryption-0.wrapped", &destroyed).unwrap();
    assert!(matches!(count_keys(), Err(DataDirError::KeyStore(KeyStoreError::NotAuthentic { .. }))));
}

#[test]
fn damage_anywhere_is_refused_and_the_hub_repairs_it() {
    let hub = SealedHub::new();
    let folder = hub.data_dir.keys_folder();
    let whole = folder.read("escrow.cbor", 1 << 20).unwrap();

    for position in (0..whole.len()).step_by(90) {
        let mut damaged = whole.clone();
        damaged[position] ^= 1;
        std::fs::write(folder.path("escrow.cbor"), damaged).unwrap();
        assert!(matches!(hub.open(), Err(EscrowError::Damaged)), "byte {position}");
    }

    hub.seal();
    assert!(hub.open().is_ok());
}
