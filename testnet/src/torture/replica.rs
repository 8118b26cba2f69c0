//! An independently hashed copy of the hub's log, against which acknowledgements are checked.

use anyhow::{Context, Result, bail};
use cresset_protocol::ids::NodeHash;
use cresset_protocol::log::merkle::Frontier;
use data_encoding::BASE64;

use super::clients::{AcknowledgedObject, ClientObservations, SeenHead};
use super::editions;
use crate::answers::{Log, ShowOutput};
use crate::control::{ControlConnection, HubErrorResponse};

/// Leaves of one call: the most that a hub gives.
const LEAVES_PER_CALL: u64 = 1_000;

/// Leaf hashes, and the root of every size.
#[derive(Debug)]
pub(crate) struct Replica {
    frontier: Frontier,
    leaves: Vec<String>,
    /// By size.
    roots: Vec<NodeHash>,
}

impl Replica {
    pub(crate) fn new() -> Self {
        let frontier = Frontier::new();
        Self { roots: vec![frontier.root()], frontier, leaves: Vec::new() }
    }

    pub(crate) fn size(&self) -> u64 {
        self.leaves.len() as u64
    }

    /// Reads new leaves, and checks the hub's root against them.
    pub(crate) async fn fetch_and_check_leaves(&mut self, client: &mut ControlConnection) -> Result<()> {
        loop {
            let target = format!("/v1/log?from={}&limit={LEAVES_PER_CALL}", self.size());
            let log: Log = client.get(&target).await?;
            if log.size < self.size() {
                bail!("the log has {} leaves and had {}", log.size, self.size());
            }
            for leaf in log.leaves {
                self.append(leaf.index, leaf.leaf_hash)?;
            }
            if self.size() == log.size {
                let root = self.frontier.root().to_string();
                return match root == log.root {
                    true => Ok(()),
                    false => bail!("the hub says that size {} has root {}, its leaves say {root}", log.size, log.root),
                };
            }
        }
    }

    /// Checks that the log contains every leaf and head that clients saw up to `until`.
    pub(crate) fn check_observations(&self, observations: &ClientObservations, until: u64) -> Result<()> {
        for promise in observations.promises.iter().filter(|promise| promise.moment <= until) {
            self.check_acknowledged_leaves(promise)?;
        }
        for head in observations.heads.iter().filter(|head| head.moment <= until) {
            self.check_head(head)?;
        }
        Ok(())
    }

    fn check_acknowledged_leaves(&self, promise: &AcknowledgedObject) -> Result<()> {
        for leaf in &promise.leaves {
            let Some(hash) = &leaf.hash else { continue };
            let found = match leaf.index {
                Some(index) => self.leaves.get(usize::try_from(index)?) == Some(hash),
                None => self.leaves.contains(hash),
            };
            if !found {
                bail!("acknowledged leaf {hash} (index {:?}) of object {} is not in the log", leaf.index, promise.uuid);
            }
        }
        Ok(())
    }

    fn check_head(&self, seen: &SeenHead) -> Result<()> {
        let mut lines = seen.head.lines().skip(1);
        let size = lines.next().and_then(|size| size.parse().ok()).context("a note without a size")?;
        self.check_root(size, lines.next().unwrap_or_default())
    }

    /// Checks a signed head's base64 root against this log.
    pub(crate) fn check_root(&self, size: u64, root: &str) -> Result<()> {
        match self.roots.get(usize::try_from(size)?) {
            Some(own) if BASE64.encode(own.as_bytes()) == root => Ok(()),
            Some(own) => bail!("two roots for size {size}: one was signed, the log now has {own}"),
            None => bail!("a head of size {size} was signed, the log now has {} leaves", self.size()),
        }
    }

    fn append(&mut self, index: u64, hash: String) -> Result<()> {
        if index != self.size() {
            bail!("got leaf {index}, expected leaf {}", self.size());
        }
        self.frontier.append(hash.parse().context("invalid leaf hash")?);
        self.roots.push(self.frontier.root());
        self.leaves.push(hash);
        Ok(())
    }
}

/// The result of fetching an acknowledged object.
#[derive(Debug)]
pub(crate) enum ObjectCheckResult {
    /// Correct content with an inclusion proof.
    Right,
    /// Correct content without a proof.
    Unproven,
    /// Only an earlier version is shown.
    Outdated,
    /// The hub returned an error.
    Refused(HubErrorResponse),
    /// Content that differs from what was published.
    Wrong(serde_json::Value),
}

/// Fetches an acknowledged object, and compares it with what was published. Fails if there is no response at all.
pub(crate) async fn fetch_and_compare_object(
    client: &mut ControlConnection,
    promise: &AcknowledgedObject,
) -> Result<ObjectCheckResult> {
    let object: ShowOutput = match client.get(&format!("/v1/objects/{}", promise.uuid)).await {
        Ok(object) => object,
        Err(error) => return error.downcast().map(ObjectCheckResult::Refused),
    };

    let version = object.summary.version;
    if !matches_published_content(&object, promise) {
        return Ok(ObjectCheckResult::Wrong(object.native));
    }
    if version < promise.version {
        return Ok(ObjectCheckResult::Outdated);
    }

    // A later version need not be signed yet.
    if object.included || version > promise.version {
        Ok(ObjectCheckResult::Right)
    } else {
        Ok(ObjectCheckResult::Unproven)
    }
}

/// Whether an object has the content that its client sent. Only the large object has other versions.
fn matches_published_content(object: &ShowOutput, promise: &AcknowledgedObject) -> bool {
    let value = object.native.pointer("/Event/Attribute/0/value").and_then(|value| value.as_str());
    let version = object.summary.version;
    let is_whole = match promise.is_edition {
        true => editions::has_expected_values(&promise.uuid, version, &object.native),
        false => version == promise.version,
    };
    value == Some(&promise.value) && is_whole
}

/// Checks that the hub shows an acknowledged object as it was published, with a proof that it is in the log.
pub(crate) async fn check_object_is_served(client: &mut ControlConnection, promise: &AcknowledgedObject) -> Result<()> {
    let what = format!("acknowledged object {}", promise.uuid);
    match fetch_and_compare_object(client, promise).await.context(what.clone())? {
        ObjectCheckResult::Right => Ok(()),
        ObjectCheckResult::Unproven => bail!("{what} has no proof of its leaf"),
        ObjectCheckResult::Outdated => bail!("{what} lacks version {}", promise.version),
        ObjectCheckResult::Refused(refusal) => Err(refusal).context(what),
        ObjectCheckResult::Wrong(shown) => bail!("{what} has different content: {shown}"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::clients::AcknowledgedLeaf;
    use super::*;

    fn replica(leaves: u8) -> Replica {
        let mut replica = Replica::new();
        (0..leaves).for_each(|n| replica.append(n.into(), NodeHash([n; 32]).to_string()).unwrap());
        replica
    }

    fn head(size: usize, root: &NodeHash) -> SeenHead {
        SeenHead { moment: 5, head: format!("a.example/prov/1\n{size}\n{}", BASE64.encode(root.as_bytes())) }
    }

    #[test]
    fn a_lost_leaf_a_second_root_and_a_lost_head_are_each_seen() {
        let replica = replica(3);
        let promise = |index, hash: [u8; 32]| AcknowledgedObject {
            moment: 5,
            uuid: "u".into(),
            version: 1,
            value: "v".into(),
            is_edition: false,
            leaves: vec![AcknowledgedLeaf { index, hash: Some(NodeHash(hash).to_string()) }],
        };
        let check = |promises: Vec<AcknowledgedObject>, heads: Vec<SeenHead>| {
            replica.check_observations(&ClientObservations { promises, heads, ..ClientObservations::default() }, 5)
        };
        check(vec![promise(Some(1), [1; 32]), promise(None, [2; 32])], vec![head(2, &replica.roots[2])]).unwrap();
        assert!(check(vec![promise(Some(2), [1; 32])], vec![]).is_err());
        assert!(check(vec![promise(None, [9; 32])], vec![]).is_err());
        assert!(check(vec![], vec![head(2, &replica.roots[1])]).unwrap_err().to_string().contains("two roots"));
        assert!(check(vec![], vec![head(4, &replica.roots[1])]).is_err());
        // Acknowledgements after the cut-off are ignored.
        let later = ClientObservations { promises: vec![promise(None, [9; 32])], ..ClientObservations::default() };
        replica.check_observations(&later, 4).unwrap();
    }
}
