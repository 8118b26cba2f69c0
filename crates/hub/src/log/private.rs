//! Logs private records that only the auditor reads, each once.

use std::sync::mpsc::channel;

use cresset_crypto::{RandomnessError, random_bytes};
use cresset_protocol::domain;
use cresset_protocol::ids::Binding;
use cresset_provenance::NewLeaf;
use cresset_provenance::log_writer::{AppendRequest, Lane};
use cresset_provenance::own_log::PublishKey;

use super::records::record;
use super::{LocalLog, is_kept};
use crate::error::ServiceError;

impl LocalLog {
    /// Logs each record privately, unless it was already logged under this topic. Blocks until the log writer responds.
    pub fn log_once(&self, topic: &str, shares: impl IntoIterator<Item = Vec<u8>>) -> Result<(), ServiceError> {
        // An urgent flag would tell every member that this hub reacted to something.
        let maker = self.maker(false);
        let leaf =
            |share| Ok::<_, RandomnessError>(maker.private(record(share, Vec::new())?, Binding(random_bytes()?)));
        let (sender, answers) = channel();
        let mut appends = Vec::new();
        for share in shares {
            let key = PublishKey(domain::LOG.digest(&[topic.as_bytes(), &share]));
            if self.store.publish_state(&key)?.is_none() {
                let leaf = leaf(share).map_err(ServiceError::internal)?;
                let leaves = vec![NewLeaf { publish_key: Some(key), ..leaf }];
                let sender = sender.clone();
                appends.push(AppendRequest { leaves, reply: Box::new(move |answer| drop(sender.send(answer))) });
            }
        }
        let count = appends.len();
        if count > 0 {
            self.leaving.check()?;
            self.writer.append_all(appends, Lane::Urgent);
        }
        drop(sender);
        let kept = answers.iter().take(count).filter(is_kept).count();
        if kept == count { Ok(()) } else { Err(ServiceError::busy()) }
    }
}
