//! The input is tried as an entry, and as a leaf followed by its public share.
#![no_main]

mod seeds;

use cresset_protocol::codec;
use cresset_protocol::ids::{
    Binding, Commitment, KeyPeriod, LeafIndex, LogId, NodeHash, PolicyDigest, RosterDigest, RosterVersion, TreeSize,
    UnixSeconds,
};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{LEAF_BYTES, Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::manifest::EndReason;
use cresset_protocol::log::public::{
    CloseShare, EraseCause, EraseShare, ErasedExtent, HeadsShare, KeyEpochShare, PolicyShare, PublicShare,
};
use cresset_protocol::suite::Suite;
use libfuzzer_sys::fuzz_target;

const LOG: LogId = LogId([2; 32]);

fuzz_target!(init: seeds::write("share", &build_seeds()), |data: &[u8]| {
    let _ = Entry::from_bytes(data);
    let Some((leaf_bytes, share)) = data.split_at_checked(LEAF_BYTES) else { return };
    let Ok(leaf) = Leaf::from_bytes(leaf_bytes) else { return };
    assert_eq!(leaf.to_bytes().as_slice(), leaf_bytes);
    let _ = PublicShare::decode(&leaf, &LOG, share);
});

fn build_seeds() -> Vec<Vec<u8>> {
    let time = UnixSeconds(1_790_000_000);
    let mut seeds = Vec::new();
    for (kind, share) in build_shares(time) {
        let flags = LeafFlags::default();
        let leaf = Leaf { kind, flags, time, commitment: Commitment([3; 32]), binding: Binding([0; 32]) };
        PublicShare::decode(&leaf, &LOG, &share).expect("the seed is valid");
        seeds.push([&leaf.to_bytes()[..], &share].concat());
        seeds.push(codec::encode(&Entry { leaf, header: None, opening: None }));
    }
    seeds
}

fn build_shares(time: UnixSeconds) -> [(LeafKind, Vec<u8>); 5] {
    let suite = Suite::Hybrid2026;
    let roster_version = RosterVersion(1);
    let roster_digest = RosterDigest([4; 32]);

    let encryption_period = Some(KeyPeriod(5));
    let epoch =
        KeyEpochShare { kind: KindTag, suite, roster_version, roster_digest, log_keys: None, encryption_period };
    let policy = PolicyShare { kind: KindTag, suite, bundles: vec![PolicyDigest([6; 32])], engine: "cedar".to_owned() };
    let heads = vec![LogHead { log: LogId([7; 32]), size: TreeSize(9), root: NodeHash([8; 32]) }];
    let heads = HeadsShare { kind: KindTag, suite, heads, roster_version, roster_digest };
    let close = CloseShare { kind: KindTag, suite, reason: EndReason::Planned, successor: None, destruction: None };
    let erase = EraseShare {
        kind: KindTag,
        suite,
        target: LeafIndex(3),
        target_log: None,
        extent: ErasedExtent::Payload,
        cause: EraseCause::Retention,
        erased: time,
    };

    [
        (LeafKind::KeyEpoch, codec::encode(&epoch)),
        (LeafKind::Policy, codec::encode(&policy)),
        (LeafKind::Heads, codec::encode(&heads)),
        (LeafKind::Close, codec::encode(&close)),
        (LeafKind::Erase, codec::encode(&erase)),
    ]
}
