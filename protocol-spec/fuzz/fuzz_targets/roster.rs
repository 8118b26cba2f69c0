#![no_main]

mod roster_vector;
mod seeds;
mod vectors;

use cresset_protocol::codec;
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_BYTES_MAX};
use cresset_protocol::membership::enrolment::EnrolmentRequest;
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::packet::Packet;
use cresset_protocol::membership::proposals::ProposalMessage;
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("roster", &read_seeds()), |data: &[u8]| {
    let _ = codec::decode::<SignedRoster>(data, ROSTER_BYTES_MAX);
    let _ = codec::decode::<RosterBody>(data, ROSTER_BYTES_MAX);
    let _ = codec::decode::<EnrolmentRequest>(data, ENROLMENT_BYTES_MAX);
    let _ = RosterExtensions::of(data);
    let _ = Packet::from_bytes(data);
    let _ = ProposalMessage::from_bytes(data);
});

fn read_seeds() -> Vec<Vec<u8>> {
    let rosters = ["founding", "rescue", "handover"].map(roster_vector::read_roster);
    rosters.into_iter().flat_map(|signed| [codec::encode(&signed), signed.body]).collect()
}
