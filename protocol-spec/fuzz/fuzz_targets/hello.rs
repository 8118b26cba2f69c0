#![no_main]

mod seeds;

use cresset_network::fuzzing::{check_hello, hello_seeds};
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("hello", &hello_seeds()), |data: &[u8]| check_hello(data));
