//! Streams an event into a response, portion by portion.

use std::io::{self, Write};

use cresset_interop::misp::portions::CONTENT;
use cresset_interop::misp::served::{Fields, ServedEvent};
use cresset_interop::misp::wrapper::WRAPPER;
use serde_json::Value;

/// Writes an event's elements as they arrive. Event-level fields come last, once all attributes have been counted.
#[derive(Debug)]
pub struct DocumentWriter<W> {
    out: W,
    /// The lists started so far. The last one is still open.
    lists: Vec<&'static str>,
    /// Fields of the last portion that are not written yet.
    fields: Fields,
}

impl<W: Write> DocumentWriter<W> {
    /// Begins `{"Event": {..}}`.
    pub fn new(mut out: W) -> io::Result<Self> {
        write!(out, "{{\"{WRAPPER}\":{{")?;
        Ok(Self { out, lists: Vec::new(), fields: Fields::new() })
    }

    /// Writes the elements of a portion. Portions come in the order in which they are made.
    pub fn add(&mut self, portion: ServedEvent) -> io::Result<()> {
        self.fields = portion.into_fields();
        for list in CONTENT {
            let members = match self.fields.get_mut(list) {
                Some(Value::Array(members)) => std::mem::take(members),
                _ => continue,
            };
            members.into_iter().try_for_each(|member| self.write_list_member(list, &member))?;
        }
        Ok(())
    }

    /// Writes one element. All members of a list come one after the other.
    pub(crate) fn write_list_member(&mut self, list: &'static str, member: &Value) -> io::Result<()> {
        if self.lists.last() == Some(&list) {
            self.out.write_all(b",")?;
        } else {
            self.out.write_all(if self.lists.is_empty() { b"" } else { b"]," })?;
            write!(self.out, "\"{list}\":[")?;
            self.lists.push(list);
        }
        Ok(serde_json::to_writer(&mut self.out, member)?)
    }

    /// Writes the event-level fields, then the fields in `beside` next to the `Event` wrapper.
    pub fn finish(mut self, beside: &Fields) -> io::Result<()> {
        let mut is_first = self.lists.is_empty();
        self.out.write_all(if is_first { b"" } else { b"]" })?;

        let Self { mut out, lists, fields } = self;
        for (key, value) in fields.iter().filter(|(key, _)| !lists.contains(&key.as_str())) {
            out.write_all(if std::mem::take(&mut is_first) { b"" } else { b"," })?;
            write_field(&mut out, key, value)?;
        }
        out.write_all(b"}")?;

        for (key, value) in beside {
            out.write_all(b",")?;
            write_field(&mut out, key, value)?;
        }
        out.write_all(b"}")
    }
}

fn write_field(out: &mut impl Write, key: &str, value: &Value) -> io::Result<()> {
    serde_json::to_writer(&mut *out, key)?;
    out.write_all(b":")?;
    Ok(serde_json::to_writer(out, value)?)
}
