#![no_main]

mod seeds;

use cresset_network::fuzzing::{check_frames, frame_seeds};
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("frames", &frame_seeds()), |data: &[u8]| check_frames(data));
