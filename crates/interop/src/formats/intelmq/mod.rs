//! IntelMQ: flat events with a field `tlp` of four colours. A batch of them is one object.

mod batch;
mod events;
mod export;
mod format;
mod harmonization;
mod labels;
mod schema;
mod units;

pub(crate) use self::schema::{belongs_to_event, is_notification, read_endpoint_identifiers};
pub use batch::{BATCH_BYTES_MAX, BATCH_EVENTS_MAX, Batch};
pub use events::{EVENT_BYTES_MAX, Event, read_events};
pub use export::export_identified;
pub use format::IntelMqFormat;
pub(crate) use harmonization::is_dotted_field;
pub use labels::{SAYABLE, read_labels, write_labels};
pub(crate) use labels::{has_event_per_line, is_intelmq, read_document_labels, read_ndjson_markings};
pub use schema::INTELMQ_MEDIA_TYPE;
