//! Alerts, and the messages that hubs exchange about objects (`protocol-spec/17-alerts.md`).
//!
//! Both are JSON documents. An [`Alert`] warns; its updates and its all-clear are later versions. A [`Message`] acknowledges an alert,
//! asks, answers or reports a false positive. Neither holds indicators, so neither reaches block lists or detection rules.

mod document;
mod format;
mod geometry;
mod message;
mod schema;
mod validate;
mod vocabulary;

pub use document::{Alert, SensorReport};
pub use format::{ALERT_MEDIA_TYPE, AlertFormat, MESSAGE_MEDIA_TYPE, MessageFormat};
pub use geometry::{Geometry, POSITIONS_MAX};
pub use message::Message;
pub(crate) use validate::TIME_MAX;
pub use validate::{FieldError, FieldErrors, LIST_MAX, TEXT_CHARS_MAX, TITLE_CHARS_MAX};
pub use vocabulary::{AlertKind, MessageKind, SECTORS, Severity, tlp_label};
