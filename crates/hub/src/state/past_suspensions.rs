//! Suspensions that this hub acted on, for auditors.

use cresset_protocol::codec;
use cresset_protocol::limits::{STATEMENT_BYTES_MAX, SUSPENSION_INTERVAL_SECONDS};
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};

/// Adds newly accepted suspensions. Per officer and hub, only the first and last within 30 days are kept: an officer may change the
/// end time repeatedly, and a stolen key must not fill the disk.
pub(super) fn add_and_compact(all: &mut Vec<SignedSuspension>, new: &[SignedSuspension]) {
    for suspension in new {
        let Some(body) = decode_body(suspension) else { continue };
        if all.contains(suspension) {
            continue;
        }

        let mut after_first = all.iter_mut().filter(|known| is_in_same_interval(known, &body));
        after_first.next();
        match after_first.next_back() {
            Some(last) => last.clone_from(suspension),
            None => all.push(suspension.clone()),
        }
    }
}

fn is_in_same_interval(known: &SignedSuspension, new: &SuspensionBody) -> bool {
    self::decode_body(known).is_some_and(|known| {
        (known.hub, &known.role) == (new.hub, &new.role)
            && known.issued.0.abs_diff(new.issued.0) < SUSPENSION_INTERVAL_SECONDS
    })
}

fn decode_body(signed: &SignedSuspension) -> Option<SuspensionBody> {
    codec::decode(&signed.body, STATEMENT_BYTES_MAX).ok()
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{ConsortiumId, HubId, RosterDigest, UnixSeconds};
    use cresset_protocol::signing::OfficerSignatures;

    use super::*;

    fn suspension(hub: u8, role: &str, issued: u64, until: u64) -> SignedSuspension {
        let body = SuspensionBody {
            consortium: ConsortiumId([1; 32]),
            roster: RosterDigest([2; 32]),
            hub: HubId([hub; 16]),
            issued: UnixSeconds(issued),
            until: UnixSeconds(until),
            reason: "token lost".to_owned(),
            role: role.to_owned(),
        };
        body.sign_with(OfficerSignatures { p384: [0; 96].into(), ml_dsa_87: [0; 4627].into() })
    }

    #[test]
    fn one_officer_leaves_two_statements_about_a_hub_in_thirty_days() {
        let mut all = Vec::new();
        for until in (100..200).rev() {
            add_and_compact(&mut all, &[suspension(1, "officer-1", 50, until)]);
        }
        assert_eq!(all, [suspension(1, "officer-1", 50, 199), suspension(1, "officer-1", 50, 100)]);
        let later = 50 + SUSPENSION_INTERVAL_SECONDS;
        let others = [
            suspension(2, "officer-1", 50, 99),
            suspension(1, "officer-2", 50, 99),
            suspension(1, "officer-1", later, later + 9),
        ];
        add_and_compact(&mut all, &others);
        assert_eq!(all.len(), 5);
    }
}
