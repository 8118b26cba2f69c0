#![no_main]

mod rules;
mod seeds;

use cresset_interop::files::FileKind;
use libfuzzer_sys::fuzz_target;

const SEED: &[u8] = b"import \"pe\"\nrule a : t { meta: tlp = \"red\" strings: $a = /(a|b)+/ $b = { 4d ( 5a | ?? ) } \
    condition: for any i in (0..3) : (not @a[i] > 1) and any of them }\n// b\nglobal rule b { condition: pe.is_pe or 1 of (a*) }";

fuzz_target!(init: seeds::write("yara", &[SEED.to_vec()]), |data: &[u8]| rules::check(FileKind::Yara, data));
