//! The root holders' part of `init` and `continue` when the root is replaced.

use cresset_protocol::membership::root_handover::CaCertificates;

use super::outcome::StepOutcome;
use super::state::ConsortiumState;
use super::tasks::OLD_ROOT;
use crate::consent;
use crate::error::Result;
use crate::keyholder::Keyholder;
use crate::root::{handover, review};

/// Offers the holder's key as the next root, unless it is the current one. Creates the key on an empty token.
pub(super) fn offer_new_root(holder: &Keyholder, state: &mut ConsortiumState, outcome: &mut StepOutcome) -> Result<()> {
    let old = state.certificates.to_ca_certificates()?;
    let own_key = handover::find_root_key(holder)?;
    if own_key == Some(review::parse_certificate_key(&old.root)?) {
        return Ok(());
    }

    // A repeated command reuses its offer, which the old root may have answered already.
    let earlier_offer =
        state.new_root.candidates().find(|new| review::parse_certificate_key(&new.root).ok() == own_key).cloned();
    let new = match earlier_offer {
        Some(new) => new,
        None => {
            let new = handover::create_offer(holder, &state.chain, &old)?;
            // Rival offers in the same packet could push this one over the reader's limit.
            state.new_root.offers = vec![new.clone()];
            new
        }
    };

    outcome.done.push(
        "Your packet offers a new root. Read its key to the old root's holder and the officers by telephone:"
            .to_owned(),
    );
    outcome.done.extend(review::describe(&new));

    // An offer that has become a handover no longer needs the old root.
    if state.new_root.offers.contains(&new) {
        outcome.add_holder(OLD_ROOT);
    }
    Ok(())
}

/// Signs the handover to the offer that the holder confirms. Does nothing unless the holder has the current root key.
pub(super) fn sign_handover(holder: &Keyholder, state: &mut ConsortiumState, outcome: &mut StepOutcome) -> Result<()> {
    if state.new_root.offers.is_empty() {
        return Ok(());
    }
    let old = state.certificates.to_ca_certificates()?;
    if handover::find_root_key(holder)? != Some(review::parse_certificate_key(&old.root)?) {
        return Ok(());
    }

    let is_confirmed = |new: &CaCertificates| {
        eprintln!("Offer of a new root, which anybody can write\n{}", review::describe(new).join("\n"));
        consent::ask_yes_no(handover::QUESTION)
    };
    let Some(at) = state.new_root.offers.iter().position(is_confirmed) else { return Ok(()) };
    let new = state.new_root.offers.remove(at);
    state.new_root.handovers = vec![handover::sign(holder, &state.chain, old, new)?];
    outcome.done.push("Signed the handover. Keep your token: the officers have yet to decide.".to_owned());
    Ok(())
}
