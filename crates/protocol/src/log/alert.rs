//! The record of one step in the life of an alert (`protocol-spec/17-alerts.md`). It holds no content: the auditor reads it.

use minicbor::{Decode, Encode};

use crate::codec::{self, CodecError};
use crate::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use crate::limits::SHARE_BYTES_MAX;
use crate::log::kinds::{KindTag, RecordKind};
use crate::suite::Suite;

/// The `AlertAck` log record: one event in the handling of an alert. Its leaf holds the time of the event.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct AlertShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::AlertAck.code() }>,
    #[n(1)]
    pub suite: Suite,
    #[n(2)]
    pub alert: ObjectUuid,
    /// The early warning that forwards the alert, if the step concerns one.
    #[n(3)]
    pub warning: Option<ObjectUuid>,
    /// The version of the warning, or else of the alert.
    #[n(4)]
    pub version: ObjectVersion,
    /// What happened.
    #[n(5)]
    pub step: AlertStep,
    /// When the sender became aware of the incident, according to the alert.
    #[n(6)]
    pub aware: Option<UnixSeconds>,
    /// Whether it is part of an exercise.
    #[n(7)]
    pub exercise: bool,
    /// For an acknowledgement, the acknowledging hub.
    #[n(8)]
    pub hub: Option<HubId>,
    /// For a delivery, the configured name of the destination.
    #[n(9)]
    pub channel: Option<String>,
}

/// What happened to an alert or early warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum AlertStep {
    /// This hub sent its first version.
    #[n(0)]
    Sent,
    /// This hub sent an update.
    #[n(1)]
    Updated,
    /// This hub gave the all-clear.
    #[n(2)]
    Cleared,
    /// This hub acknowledged it, or received a recipient's acknowledgement.
    #[n(3)]
    Acknowledged,
    /// An address outside the consortium accepted it.
    #[n(4)]
    Delivered,
}

super::private::share_bytes! { AlertShare: SHARE_BYTES_MAX; }
