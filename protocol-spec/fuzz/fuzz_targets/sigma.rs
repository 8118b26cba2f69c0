#![no_main]

mod rules;
mod seeds;

use cresset_interop::files::FileKind;
use libfuzzer_sys::fuzz_target;

const SEED: &[u8] = b"action: global\ntitle: T\nlogsource: {product: p}\n---\nname: a\ndetection:\n  s: &x {b|re|i: '(c|[d-f]){2}'}\n  t: *x\n  \
    condition: 1 of s* and not t\n---\ntitle: C\ncorrelation: {type: temporal, timespan: 5m, condition: not a}\n";

fuzz_target!(init: seeds::write("sigma", &[SEED.to_vec()]), |data: &[u8]| rules::check(FileKind::Sigma, data));
