//! The words in which lists name alerts and messages. None has TLP:RED content.

use cresset_api::output::join_abridged;
use cresset_hub::text::title_with_exercise_marker;
use cresset_interop::alert::{AlertKind, MessageKind};
use cresset_ui::text::{humanise_identifier, humanise_sector_name};

use crate::views::{AlertEntry, MessageEntry};

const EXCERPT_CHARS: usize = 140;

/// The name of a kind of alert, for display.
pub fn name_alert_kind(kind: AlertKind) -> String {
    match kind {
        AlertKind::LargeScale => "Large-scale incident".to_owned(),
        AlertKind::Sensor => "Sensor report".to_owned(),
        other => humanise_identifier(other),
    }
}

impl AlertEntry {
    /// The title, or a placeholder if the alert is unopened TLP:RED or policy withheld the title.
    pub fn title_or_placeholder(&self) -> &str {
        match &self.alert {
            None => "TLP:RED alert",
            Some(alert) if alert.title.trim().is_empty() => "Alert with a withheld title",
            Some(alert) => &alert.title,
        }
    }

    /// Sender, kind and sectors.
    pub fn describe_origin(&self) -> String {
        let mut parts = vec![self.from.country_name()];
        if let Some(alert) = &self.alert {
            parts.push(name_alert_kind(alert.kind));
            parts.extend(
                (!alert.sectors.is_empty()).then(|| join_abridged(alert.sectors.iter().map(humanise_sector_name), 3)),
            );
        }
        parts.join(" · ")
    }
}

impl MessageEntry {
    /// The UUID under which its thread is shown: that of the request, for an answer.
    pub fn thread_id(&self) -> &str {
        let request = if self.kind == MessageKind::Answer { self.about.as_ref() } else { None };
        request.unwrap_or(&self.id)
    }

    /// The beginning of the text, or a placeholder if the message is unopened TLP:RED or policy withheld the text.
    pub fn excerpt_or_placeholder(&self) -> String {
        let text = match &self.message {
            None => "Open TLP:RED message (logged)".to_owned(),
            Some(message) if message.text.trim().is_empty() => "Message with a withheld text".to_owned(),
            Some(message) => match message.text.char_indices().nth(EXCERPT_CHARS) {
                Some((end, _)) => format!("{}…", message.text.get(..end).unwrap_or_default()),
                None => message.text.clone(),
            },
        };
        title_with_exercise_marker(&text, self.message.as_ref().is_some_and(|message| message.exercise))
    }
}
