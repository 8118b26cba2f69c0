//! The root holders' part of `init` and `continue` when the root is replaced.

use cresset_protocol::membership::root_handover::CaCertificates;
use cresset_protocol::signing::P384PublicKey;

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

    let new = find_or_create_offer(holder, state, &old, own_key.as_ref())?;
    outcome.done.push(
        "Your packet offers a new root. Read its key to the old root's holder and the officers by telephone:"
            .to_owned(),
    );
    outcome.done.extend(review::describe_ca_keys(&new));

    // An offer that has become a handover no longer needs the old root.
    if state.new_root.offers.contains(&new) {
        outcome.add_keyholder_as_recipient(OLD_ROOT);
    }
    Ok(())
}

/// Returns the holder's offer. A repeated command reuses its earlier one, which the old root may have answered already.
fn find_or_create_offer(
    holder: &Keyholder,
    state: &mut ConsortiumState,
    old: &CaCertificates,
    own_key: Option<&P384PublicKey>,
) -> Result<CaCertificates> {
    let is_own = |offer: &&CaCertificates| review::parse_certificate_key(&offer.root).ok().as_ref() == own_key;
    if let Some(earlier) = state.new_root.candidates().find(is_own) {
        return Ok(earlier.clone());
    }

    // Rival offers in the same packet could push this one over the reader's limit.
    let new = handover::create_offer(holder, &state.chain, old)?;
    state.new_root.offers = vec![new.clone()];
    Ok(new)
}

/// Signs the handover to the offer that the holder confirms. Does nothing unless the holder has the current root key.
pub(super) fn confirm_and_sign_handover(
    holder: &Keyholder,
    state: &mut ConsortiumState,
    outcome: &mut StepOutcome,
) -> Result<()> {
    if state.new_root.offers.is_empty() {
        return Ok(());
    }
    let old = state.certificates.to_ca_certificates()?;
    if handover::find_root_key(holder)? != Some(review::parse_certificate_key(&old.root)?) {
        return Ok(());
    }

    let is_confirmed = |new: &CaCertificates| {
        eprintln!("Offer of a new root, which anybody can write\n{}", review::describe_ca_keys(new).join("\n"));
        consent::ask_yes_no(handover::QUESTION)
    };
    let Some(at) = state.new_root.offers.iter().position(is_confirmed) else { return Ok(()) };
    let new = state.new_root.offers.remove(at);
    state.new_root.handovers = vec![handover::sign(holder, &state.chain, old, new)?];
    outcome.done.push("Signed the handover. Keep your token: the officers have yet to decide.".to_owned());
    Ok(())
}
