#![no_main]

mod seeds;
mod vectors;

use cresset_protocol::codec;
use cresset_protocol::limits::FRAME_BYTES_MAX;
use cresset_protocol::sync::announcement::Announcement;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("announcement", &read_seeds()), |data: &[u8]| {
    let claimed = Announcement::peek_log(data);
    if let Ok(announcement) = codec::decode::<Announcement>(data, FRAME_BYTES_MAX) {
        assert_eq!(claimed, Some(announcement.log));
    }
});

fn read_seeds() -> Vec<Vec<u8>> {
    vectors::collect_bytes(include_str!("../../vectors/announcement.json"), "announcement")
}
