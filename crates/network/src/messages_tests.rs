use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::limits::FRAME_BYTES_MAX;
use minicbor::{Decode, Encode};

use super::*;

fn check<T>(message: &T, hex: &str)
where
    T: Encode<()> + for<'b> Decode<'b, ()> + PartialEq + std::fmt::Debug,
{
    let bytes = codec::encode(message);
    assert_eq!(data_encoding::HEXLOWER.encode(&bytes), hex);
    assert_eq!(codec::decode::<T>(&bytes, FRAME_BYTES_MAX).unwrap(), *message);
}

/// The examples of `protocol-spec/07-transport.md`.
#[test]
fn messages_have_the_bytes_of_the_specification() {
    let log = LogId([0x11; 32]);
    let log_hex = "5820".to_owned() + &"11".repeat(32);
    let hash_hex = "5820".to_owned() + &"22".repeat(32);
    let stretch = HeadRangeDigest { after: None, through: log, digest: NodeHash([0x22; 32]) };
    check(&LogRequest::Heads(stretch), &format!("820081a201{log_hex}02{hash_hex}"));
    check(&LogResponse::Heads(HeadsComparison::Same), "820081820080");
    check(&LogRequest::Checkpoint(log), &format!("820181{log_hex}"));
    let wanted = vec![WantedNote { log, size: None }, WantedNote { log, size: Some(TreeSize(300)) }];
    check(&LogRequest::Notes(wanted), &format!("8202818281{log_hex}82{log_hex}19012c"));
    let path = PathRequest { log, index: LeafIndex(7), size: TreeSize(300), root: NodeHash([0x22; 32]) };
    check(&LogRequest::Path(path), &format!("820381a400{log_hex}01070219012c03{hash_hex}"));
    check(&LogResponse::Refused(RequestRejection::NotFound), "82038100");
    check(&RosterRequest::After(RosterVersion(3)), "82008103");
    check(&RosterRequest::Suspensions(vec![]), "82028180");
    check(&RosterRequest::Policy(PolicyDigest([0x22; 32])), &format!("820381{hash_hex}"));
    check(&RosterResponse::Policy(vec![0xa0]), "82038141a0");
    let entries = EntriesRequest { log, from: LeafIndex(0), to: LeafIndex(256), head: TreeSize(300) };
    check(&entries, &format!("a400{log_hex}0100021901000319012c"));
    check(&RangeHead { total: None, length: 0, refusal: Some(RequestRejection::NotAllowed) }, "a201000203");
    check(&RangeHead { total: Some(5), length: 5, refusal: None }, "a200050105");
    check(&DeliveryAck::Stored, "00");
}

#[test]
fn unknown_requests_and_refusals_are_refused() {
    assert!(matches!(codec::decode::<LogRequest>(&[0x82, 0x09, 0x80], 64), Err(CodecError::Shape(_))));
    assert!(matches!(codec::decode::<RequestRejection>(&[0x18, 0x63], 64), Err(CodecError::Shape(_))));
    assert!(matches!(codec::decode::<DeliveryAck>(&[0x03], 64), Err(CodecError::Shape(_))));
}
