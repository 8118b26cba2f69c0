//! Valid inputs for a target to start from.

use std::fs;
use std::path::Path;

/// Writes the seeds to the corpus directory of `cargo fuzz run`, before libFuzzer reads it.
pub fn write(target: &str, seeds: &[Vec<u8>]) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
    fs::create_dir_all(&corpus).expect("the corpus directory is writable");
    for (number, seed) in seeds.iter().enumerate() {
        fs::write(corpus.join(format!("seed-{number}")), seed).expect("the corpus directory is writable");
    }
}
