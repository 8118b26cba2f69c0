//! Bit-flip test: flipping a single bit in any file of a bundle must change the verdict.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::limits::BUNDLE_FILES_MAX;
use cresset_protocol::log::bundle::{BundleManifest, BundledFile, MANIFEST_PATH};
use cresset_protocol::log::bundle_signature::SIGNATURE_PATH;

use cresset_audit::report::Report;
use cresset_audit::source::{BundleSource, InMemoryBundle};
use cresset_audit::verdict::Verdict;

/// Default number of positions to flip in each file, in addition to its first and last byte.
pub(crate) const POSITIONS_PER_FILE: u64 = 50;
/// Maximum bundle size. The test holds the whole bundle in memory.
const BUNDLE_BYTES_MAX: usize = 1 << 30;

/// The parameters of a bit-flip test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlipTestPlan {
    /// Minimum number of bits to flip.
    pub(crate) flips: u64,
    /// Positions to flip in each file, in addition to its first and last byte.
    pub(crate) per_file: u64,
    /// Seed for the random positions.
    pub(crate) seed: u64,
    /// Update the manifest after each flip, so that only content checks can detect it.
    pub(crate) resealed: bool,
}

/// The result of a bit-flip test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FlipReport {
    /// The number of files in the bundle, including the manifest.
    pub(crate) files: u64,
    /// The number of bits flipped, one per replay.
    pub(crate) flips: u64,
    /// Positions whose damage did not change the verdict.
    pub(crate) unnoticed: Vec<BitFlip>,
}

/// The position of a flipped bit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BitFlip {
    /// The path of the file.
    pub(crate) path: String,
    /// The byte offset in the file.
    pub(crate) offset: u64,
    /// The bit number; 0 is the least significant.
    pub(crate) bit: u8,
}

/// Tests the audit itself: changing a single bit of a hub's export (bundle) must change the verdict.
/// Runs the audit, `replay`, twice on the untouched bundle and then once for every flip. Returns the flips that
/// went unnoticed.
pub(crate) fn flip_test(
    source: &dyn BundleSource,
    plan: FlipTestPlan,
    replay: &mut dyn FnMut(&dyn BundleSource) -> Report,
) -> FlipReport {
    // Work on a copy in memory. The two extra files are the manifest (the list of file hashes) and its signature.
    let mut memory = InMemoryBundle::load(source, BUNDLE_FILES_MAX + 2, BUNDLE_BYTES_MAX).unwrap();
    if plan.resealed {
        // Resealing imitates a forger who also corrects the hash in the manifest. The manifest's signature would
        // detect every such change and leave the content checks untested, so remove it.
        memory.0.remove(SIGNATURE_PATH);
    }

    // A changed verdict means something only if this one can get worse, and is reproducible.
    let untouched = replay(&memory);
    assert_ne!(untouched.verdict, Verdict::Invalid);
    assert_eq!(replay(&memory).digest(), untouched.digest());

    // Flip one bit at a time. A flip that leaves the verdict unchanged went unnoticed.
    let mut unnoticed = Vec::new();
    let mut flips = 0;
    for flip in choose_flips(&memory, plan) {
        let Some(altered) = alter_files(&memory, &flip, plan.resealed) else { continue };
        let originals: Vec<_> = altered.keys().filter_map(|path| memory.0.remove_entry(path)).collect();
        memory.0.extend(altered);
        let verdict = replay(&memory).verdict;
        memory.0.extend(originals);

        flips += 1;
        if verdict == untouched.verdict {
            unnoticed.push(flip);
        }
    }

    let files = memory.0.len() as u64;
    FlipReport { files, flips, unnoticed }
}

/// Chooses which bits to corrupt when testing that an audit notices damaged files: some in every file, then more
/// anywhere until there are `plan.flips`. The same seed gives the same choice, so a failure can be reproduced.
fn choose_flips(memory: &InMemoryBundle, plan: FlipTestPlan) -> BTreeSet<BitFlip> {
    let mut random = SplitMix(plan.seed);
    let files = list_target_files(memory, plan);

    let mut flips = BTreeSet::new();
    for (path, len) in &files {
        flips.insert(choose_random_bit_in_byte(path, 0, &mut random));
        flips.insert(choose_random_bit_in_byte(path, len - 1, &mut random));
        for _ in 0..plan.per_file {
            let offset = random.next() % len;
            flips.insert(choose_random_bit_in_byte(path, offset, &mut random));
        }
    }

    // Top up with random bits. Ask for at most half of all bits (four per byte): the set ignores repeats,
    // so with tiny files the loop might otherwise never end.
    let total_bytes: u64 = files.iter().map(|(_, len)| len).sum();
    let target = plan.flips.min(total_bytes * 4);
    while (flips.len() as u64) < target {
        flips.extend(choose_random_bit_in_bundle(&files, total_bytes, &mut random));
    }

    flips
}

/// Lists the path and size of each file in which a flip tests something. Resealing rewrites the manifest.
fn list_target_files(memory: &InMemoryBundle, plan: FlipTestPlan) -> Vec<(&str, u64)> {
    let mut files = Vec::new();
    for (path, content) in &memory.0 {
        let is_resealed_manifest = plan.resealed && path == MANIFEST_PATH;
        if !is_resealed_manifest && !content.is_empty() {
            files.push((path.as_str(), content.len() as u64));
        }
    }
    files
}

/// Picks a byte of the whole bundle, and a bit of it in the file that contains it.
fn choose_random_bit_in_bundle(files: &[(&str, u64)], total_bytes: u64, random: &mut SplitMix) -> Option<BitFlip> {
    let mut offset = random.next() % total_bytes;
    for (path, len) in files {
        if offset < *len {
            return Some(choose_random_bit_in_byte(path, offset, random));
        }
        offset -= len;
    }
    None
}

fn choose_random_bit_in_byte(path: &str, offset: u64, random: &mut SplitMix) -> BitFlip {
    BitFlip { path: path.to_owned(), offset, bit: (random.next() % 8) as u8 }
}

/// Returns the file with the flipped bit, and the manifest if it is resealed.
fn alter_files(memory: &InMemoryBundle, flip: &BitFlip, resealed: bool) -> Option<BTreeMap<String, Vec<u8>>> {
    let mut content = memory.0.get(&flip.path)?.clone();
    *content.get_mut(usize::try_from(flip.offset).ok()?)? ^= 1 << flip.bit;
    let mut replaced = BTreeMap::new();
    if resealed {
        let mut manifest = BundleManifest::decode(memory.0.get(MANIFEST_PATH)?).ok()?;
        *manifest.files.iter_mut().find(|file| file.path == flip.path)? = BundledFile::of(&flip.path, &content);
        replaced.insert(MANIFEST_PATH.to_owned(), manifest.to_bytes());
    }
    replaced.insert(flip.path.clone(), content);
    Some(replaced)
}

/// The `SplitMix64` generator of Steele, Lea and Flood. It is seeded to make failures reproducible, and is not cryptographic.
struct SplitMix(u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
