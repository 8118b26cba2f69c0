//! The fixed vocabularies of alerts and messages.

use crate::values::vocabulary::vocabulary;

/// The sectors of NIS2 (Directive 2022/2555, annexes I and II) as policies name them, and `undersea` for cables and pipelines.
pub const SECTORS: [&str; 19] = [
    "energy",
    "transport",
    "banking",
    "financial-market",
    "health",
    "drinking-water",
    "waste-water",
    "digital-infrastructure",
    "ict-services",
    "public-administration",
    "space",
    "postal",
    "waste",
    "chemicals",
    "food",
    "manufacturing",
    "digital-providers",
    "research",
    "undersea",
];

vocabulary! {
    /// How serious an alert is, ascending.
    Severity {
        /// For information.
        Low = "low",
        /// Needs attention during office hours.
        Medium = "medium",
        /// Needs the duty officer.
        High = "high",
        /// Needs action now.
        Critical = "critical",
    }
}

vocabulary! {
    /// What an alert is about.
    AlertKind {
        /// A threat that has not caused damage yet.
        Threat = "threat",
        /// A vulnerability that is, or will soon be, exploited.
        Vulnerability = "vulnerability",
        /// An incident.
        Incident = "incident",
        /// A potential or ongoing large-scale incident (Regulation 2025/38, article 7).
        LargeScale = "large-scale",
        /// The report of a sensor.
        Sensor = "sensor",
        /// The early warning that passes another alert on to the CSIRTs network and EU-CyCLONe.
        EarlyWarning = "early-warning",
        /// Anything else, and every kind that a later release adds.
        #[serde(other)]
        Other = "other",
    }
}

vocabulary! {
    /// The kind of a message.
    MessageKind {
        /// The hub has stored an alert. No person has seen it yet.
        Receipt = "receipt",
        /// Somebody at the hub has acknowledged an alert.
        Acknowledgement = "acknowledgement",
        /// A request for information.
        Request = "request",
        /// An answer to a request.
        Answer = "answer",
        /// An object, or one of its units, is a false positive.
        FalsePositive = "false-positive",
    }
}

/// A TLP as FIRST writes it, for `#[serde(with)]`.
pub mod tlp_label {
    use cresset_protocol::object::marking::Tlp;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    /// Writes the label.
    pub fn serialize<S: Serializer>(tlp: &Tlp, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(tlp.label())
    }

    /// Reads the label.
    ///
    /// # Errors
    /// Fails unless the text is a canonical TLP label.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Tlp, D::Error> {
        let label = String::deserialize(deserializer)?;
        let tlp = Tlp::ALL.into_iter().find(|tlp| tlp.label() == label);
        tlp.ok_or_else(|| D::Error::custom("invalid TLP label, expected one such as `TLP:GREEN`"))
    }
}
