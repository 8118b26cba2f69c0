//! Splits rosters into messages that fit a frame.

use cresset_protocol::codec;
use cresset_protocol::limits::{ROSTER_FRAME_BYTES_MAX, ROSTERS_PER_MESSAGE_MAX};
use cresset_protocol::membership::roster::SignedRoster;

const FRAME_BYTES: usize = 64;

/// Splits a chain into messages, in order, each with at least one roster.
pub fn split_into_messages(rosters: Vec<SignedRoster>) -> Vec<Vec<SignedRoster>> {
    let mut portions: Vec<Vec<SignedRoster>> = Vec::new();
    let mut room = 0;
    for roster in rosters {
        let bytes = codec::encode(&roster).len();
        match portions.last_mut().filter(|last| bytes <= room && last.len() < ROSTERS_PER_MESSAGE_MAX) {
            Some(last) => last.push(roster),
            None => {
                portions.push(vec![roster]);
                room = ROSTER_FRAME_BYTES_MAX - FRAME_BYTES;
            }
        }
        room = room.saturating_sub(bytes);
    }
    portions
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An attacker with stolen keys could pad two conflicting rosters until they no longer fit in one frame.
    #[test]
    fn large_rosters_travel_one_by_one_and_small_ones_together() {
        let roster = |bytes| SignedRoster { body: vec![0; bytes], signatures: Vec::new(), rescue: None };
        let sizes = |lengths: &[usize]| {
            let portions = split_into_messages(lengths.iter().map(|bytes| roster(*bytes)).collect());
            assert!(portions.iter().all(|portion| codec::encode(portion).len() < ROSTER_FRAME_BYTES_MAX));
            portions.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert!(sizes(&[]).is_empty());
        assert_eq!(sizes(&[10, 5 << 20, 5 << 20, 10, 10]), [2, 3]);
        assert_eq!(sizes(&[8 << 20, 8 << 20]), [1, 1]);
        assert_eq!(sizes(&[10; 65]), [64, 1]);
    }
}
