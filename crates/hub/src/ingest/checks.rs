//! Checks of another hub's object that policy cannot make: a consistent marking, and a usable format.

use cresset_interop::{Formats, RebuildError};
use cresset_policy::detectors::{DetectorError, refuse_classified};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::{HandlingRules, HeldReason};
use cresset_protocol::object::view::VerifiedView;

/// How far clocks of two hubs may differ, in seconds.
const CLOCK_SECONDS_MAX: u64 = 300;

/// Why the owner should not have released an object with this marking.
pub(super) fn find_marking_fault(marking: &HandlingRules, now: UnixSeconds) -> Option<&'static str> {
    let is_held = marking.held.is_some_and(|held| held != HeldReason::Classified);
    match (marking.not_before, marking.destroy_by) {
        _ if is_held => Some("its label requires a review at the owner's hub"),
        (Some(from), Some(until)) if from >= until => Some("it is to be destroyed before its embargo ends"),
        (Some(from), _) if from.0 > now.0.saturating_add(CLOCK_SECONDS_MAX) => Some("its embargo has not ended"),
        _ => None,
    }
}

/// Describes a classification mark, if there is one. Names only its authority, because the sender's text must not be quoted.
pub(super) fn find_classification_mark(view: &VerifiedView) -> Option<String> {
    if let Err(DetectorError::Classified { authority, .. }) = refuse_classified(view.units()) {
        return Some(format!("{authority} classification mark"));
    }
    let marking = &view.share().marking;
    let has_mark = marking.held == Some(HeldReason::Classified) || !marking.classifications.is_empty();
    has_mark.then(|| "classification mark".to_owned())
}

/// Why the object cannot be rebuilt in any of these formats, if it cannot.
pub fn find_format_fault(formats: &Formats, view: &VerifiedView) -> Option<String> {
    match formats.check(view) {
        Ok(()) => None,
        Err(RebuildError::MediaType(media_type)) => Some(format!("this version does not know `{media_type}`")),
        Err(error) => Some(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::Tlp;

    use super::*;

    #[test]
    fn a_marking_that_no_honest_hub_releases_is_noticed() {
        let now = UnixSeconds(1_000_000);
        let green = || HandlingRules::new(Tlp::Green);
        let check = |marking: HandlingRules, faulty: bool| {
            assert_eq!(find_marking_fault(&marking, now).is_some(), faulty, "{marking:?}")
        };
        check(green(), false);
        check(HandlingRules::unlabelled(), false);
        check(HandlingRules::held(HeldReason::UnknownLabel), true);
        check(HandlingRules::held(HeldReason::UnknownRole), true);
        check(HandlingRules { not_before: Some(UnixSeconds(now.0 - 9)), ..green() }, false);
        check(HandlingRules { not_before: Some(UnixSeconds(now.0 + CLOCK_SECONDS_MAX)), ..green() }, false);
        check(HandlingRules { not_before: Some(UnixSeconds(now.0 + 3_600)), ..green() }, true);
        check(HandlingRules { not_before: Some(UnixSeconds(9)), destroy_by: Some(UnixSeconds(9)), ..green() }, true);
    }
}
