//! Alerts, and the messages that hubs exchange about objects (`protocol-spec/17-alerts.md`).
//!
//! Both are JSON documents. An [`Alert`] warns; its updates and its all-clear are later versions. A [`Message`] acknowledges an alert,
//! asks, answers or reports a false positive. Neither holds indicators, so neither reaches block lists or detection rules.

mod document;
mod format;
mod geometry;

pub(crate) use self::document::TIME_MAX;
pub use self::document::{
    Alert, AlertKind, FieldError, FieldErrors, LIST_MAX, Message, MessageKind, SensorReport, Severity, TEXT_CHARS_MAX,
    TITLE_CHARS_MAX, tlp_label,
};
pub use cresset_protocol::object::sector::SECTORS;
pub use format::{ALERT_MEDIA_TYPE, AlertFormat, MESSAGE_MEDIA_TYPE, MessageFormat};
pub use geometry::{Geometry, POSITIONS_MAX};
