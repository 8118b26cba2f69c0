//! Logs private records that only the auditor reads, each once.

use std::sync::mpsc::channel;

use cresset_crypto::{RandomnessError, random_bytes};
use cresset_protocol::domain;
use cresset_protocol::ids::Binding;
use cresset_provenance::NewLeaf;
use cresset_provenance::log_writer::{AppendRequest, Lane};
use cresset_provenance::own_log::PublishKey;

use super::records::{LeafMaker, build_blinded_record};
use super::{LocalLog, is_append_accepted};
use crate::error::ServiceError;

impl LocalLog {
    /// Logs each record privately, unless it was already logged under this topic. Blocks until the log writer responds.
    pub fn log_private_records_once(
        &self,
        topic: &str,
        shares: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<(), ServiceError> {
        // An urgent flag would tell every member that this hub reacted to something.
        let maker = self.leaf_maker(false);

        let mut leaves = Vec::new();
        for share in shares {
            let key = PublishKey(domain::LOG.digest(&[topic.as_bytes(), &share]));
            if self.store.publish_state(&key)?.is_some() {
                continue;
            }

            let leaf = build_private_leaf(&maker, share).map_err(ServiceError::internal)?;
            leaves.push(NewLeaf { publish_key: Some(key), ..leaf });
        }

        if leaves.is_empty() {
            return Ok(());
        }
        self.leaving.check_not_leaving()?;

        // Append each leaf in a request of its own. The writer must accept all of them.
        let count = leaves.len();
        let (sender, responses) = channel();
        let mut appends = Vec::new();
        for leaf in leaves {
            let sender = sender.clone();
            appends.push(AppendRequest {
                leaves: vec![leaf],
                reply: Box::new(move |response| drop(sender.send(response))),
            });
        }
        self.writer.append_all(appends, Lane::Urgent);

        // Without this sender, the wait also ends if the writer drops a request unanswered.
        drop(sender);
        let accepted = responses.iter().take(count).filter(is_append_accepted).count();
        if accepted != count {
            return Err(ServiceError::busy());
        }
        Ok(())
    }
}

fn build_private_leaf(maker: &LeafMaker<'_>, share: Vec<u8>) -> Result<NewLeaf, RandomnessError> {
    Ok(maker.build_private_leaf(build_blinded_record(share, Vec::new())?, Binding(random_bytes()?)))
}
