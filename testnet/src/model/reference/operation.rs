//! What a person does at a hub, as the model has worked it out from an action.

use std::collections::BTreeSet;

use super::version::Version;
use crate::model::marker::Marker;
use crate::model::step::Member;

#[derive(Clone, Debug)]
pub(in crate::model) enum Operation {
    Publish(Version),
    /// Sends a file that is outdated or withdrawn. The hub may refuse it, and nothing may change.
    PublishStale(Version),
    /// Corrects a withdrawn version that a restore may have lost. The hub may ask an operator to allow that first
    /// (`docs/guides/recovery.md`).
    CorrectLostVersion(Version),
    /// Makes a version in the console's editor.
    Correct(Version),
    Share(BTreeSet<Marker>),
    Note(String),
    Comment(String),
    /// Adds the object with a quote to its case. A new case has a name, and gets an entry without a quote too.
    CaseEntry {
        text: String,
        new_case: Option<(Marker, String)>,
    },
    FalsePositive(Marker),
    Withdraw {
        class: &'static str,
    },
    Erase(Member, Marker),
    ConfirmDestruction,
    Sighting(Marker),
    /// The partner asks about the object, and the origin answers all holders.
    Inquiry {
        request: String,
        answer: String,
    },
    Alert(Marker),
    AllClear,
    Advisory {
        title: Marker,
        embargo_until: i64,
    },
}
