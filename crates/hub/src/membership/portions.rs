//! Dividing a roster chain into messages that each fit into a frame.

use std::iter::Peekable;

use cresset_protocol::codec;
use cresset_protocol::limits::{ROSTER_FRAME_BYTES_MAX, ROSTERS_PER_MESSAGE_MAX};
use cresset_protocol::membership::roster::SignedRoster;

const FRAME_BYTES: usize = 64;

/// Takes as many rosters as fit into one message, and at least one. The message is empty if none is left.
pub(crate) fn take_message<E>(
    rosters: &mut Peekable<impl Iterator<Item = Result<SignedRoster, E>>>,
) -> Result<Vec<SignedRoster>, E> {
    let mut message = Vec::new();
    let mut bytes = FRAME_BYTES;
    while message.len() < ROSTERS_PER_MESSAGE_MAX {
        // A failure is reported by the message that would begin with it, so that the rosters before it still go out.
        match rosters.peek() {
            Some(Ok(next)) => bytes = bytes.saturating_add(codec::encode(next).len()),
            Some(Err(_)) if message.is_empty() => {}
            _ => break,
        }
        if bytes > ROSTER_FRAME_BYTES_MAX && !message.is_empty() {
            break;
        }
        message.extend(rosters.next().transpose()?);
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roster(bytes: usize) -> SignedRoster {
        SignedRoster { body: vec![0; bytes], signatures: Vec::new(), rescue: None }
    }

    /// An attacker with stolen keys could pad two conflicting rosters until they no longer fit in one frame.
    #[test]
    fn large_rosters_travel_one_by_one_and_small_ones_together() {
        let sizes = |lengths: &[usize]| {
            let mut rosters = lengths.iter().map(|bytes| Ok::<_, ()>(roster(*bytes))).peekable();
            let messages = std::iter::repeat_with(|| take_message(&mut rosters).unwrap());
            let messages = Vec::from_iter(messages.take_while(|message| !message.is_empty()));
            assert!(messages.iter().all(|message| codec::encode(message).len() < ROSTER_FRAME_BYTES_MAX));
            messages.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert!(sizes(&[]).is_empty());
        assert_eq!(sizes(&[10, 5 << 20, 5 << 20, 10, 10]), [2, 3]);
        assert_eq!(sizes(&[8 << 20, 8 << 20]), [1, 1]);
        assert_eq!(sizes(&[10; 65]), [64, 1]);
    }

    #[test]
    fn the_rosters_before_an_unreadable_one_are_sent() {
        let mut rosters = [Ok(roster(1)), Err("damaged"), Ok(roster(2))].into_iter().peekable();
        assert_eq!(take_message(&mut rosters), Ok(vec![roster(1)]));
        assert_eq!(take_message(&mut rosters), Err("damaged"));
    }
}
