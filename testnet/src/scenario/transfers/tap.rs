//! An extra transfer receiver whose key the scenario holds, so that it can decrypt and inspect the files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cresset_crypto::{EncryptionKeyPair, random_bytes};
use cresset_federation::{DecryptingReader, ReceiverKeyPair, ReceivingHub};
use cresset_protocol::ids::{ConsortiumId, HubId};

use super::spool::list_transfer_files;
use crate::consortium;
use crate::hub::Hub;

pub(super) struct InspectingReceiver {
    pub(super) name: &'static str,
    key: ReceiverKeyPair,
    directory: PathBuf,
}

impl InspectingReceiver {
    pub(super) fn create(directory: &Path, name: &'static str) -> Result<Self> {
        let receiver = ReceivingHub { consortium: ConsortiumId(random_bytes()?), hub: HubId(random_bytes()?) };
        let key = ReceiverKeyPair { receiver, pair: EncryptionKeyPair::generate()? };
        Ok(Self { name, key, directory: directory.join(name) })
    }

    /// The id by which a roster lists it.
    pub(super) fn consortium_id(&self) -> String {
        self.key.receiver.consortium.to_string()
    }

    /// Configures a hub to send it what an account may read.
    pub(super) fn configure_sending_hub(&self, sender: Hub<'_>, account: &str) -> Result<()> {
        let key = self.directory.with_extension("key");
        std::fs::write(&key, self.key.public_key().to_text())?;
        consortium::configure_outgoing_transfer(sender, self.name, account, &key, &self.directory)
    }

    /// The plaintext of every file so far.
    pub(super) fn decrypt_files(&self) -> Result<Vec<String>> {
        let decrypt = |name: &String| -> Result<String> {
            let mut plaintext = Vec::new();
            DecryptingReader::open(File::open(self.directory.join(name))?, &self.key)?.read_to_end(&mut plaintext)?;
            Ok(String::from_utf8_lossy(&plaintext).into_owned())
        };
        let names = list_transfer_files(&self.directory)?;
        names.iter().map(|name| decrypt(name).with_context(|| format!("cannot decrypt `{name}`"))).collect()
    }
}
