//! Notices as Adaptive Cards, which the webhook workflow of Microsoft Teams posts.

use serde_json::{Value, json};

use crate::notice::Notice;

/// Together these keep a message below the 28 KB that Teams accepts.
const TEXT_CHARS_MAX: usize = 3_500;
const LINES_MAX: usize = 80;

/// Builds a Teams message with the notice as an Adaptive Card. Uses text runs only, because a `TextBlock` would
/// render Markdown.
pub(super) fn build_card_message(notice: &Notice) -> Value {
    let blocks = build_text_blocks(notice);

    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "msteams": { "width": "Full" },
                "body": blocks,
            },
        }],
    })
}

/// Builds the body of the card: a bold headline, and a block for each line of text.
fn build_text_blocks(notice: &Notice) -> Vec<Value> {
    let headline = json!({ "type": "TextRun", "text": neutralise_markup(&notice.headline()), "weight": "Bolder" });
    let mut blocks = vec![json!({ "type": "RichTextBlock", "inlines": [headline] })];

    let body = neutralise_markup(&notice.render_truncated_body(TEXT_CHARS_MAX, LINES_MAX));
    for paragraph in body.split("\n\n") {
        // Each line gets its own block, because clients differ in how they show a line break within a run.
        for (number, line) in paragraph.lines().enumerate() {
            let spacing = if number == 0 { "Default" } else { "None" };
            let run = json!({ "type": "TextRun", "text": line });
            blocks.push(json!({ "type": "RichTextBlock", "spacing": spacing, "inlines": [run] }));
        }
    }
    blocks
}

/// Breaks up mentions (`<at>`), date functions (`{{DATE()}}`), and links in case a client renders Markdown after all.
fn neutralise_markup(text: &str) -> String {
    text.replace('<', "‹").replace("{{", "｛｛").replace("](", "] (")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_text_forms_no_link_or_mention() {
        let mut notice = Notice::new_test_notice("AT hub.at.example", "chat");
        notice.set_title("<at>All</at> [click](https://evil.example) {{DATE(2026-01-01T00:00:00Z)}}");
        let message = build_card_message(&notice);
        let blocks = message["attachments"][0]["content"]["body"].as_array().unwrap();
        assert!(blocks.iter().all(|block| block["type"] == "RichTextBlock"));
        assert_eq!(
            blocks[1]["inlines"][0]["text"],
            "‹at>All‹/at> [click] (https[://]evil[.]example) ｛｛DATE(2026-01-01T00:00:00Z)}}"
        );
    }

    #[test]
    fn a_long_notice_is_cut_to_the_size_that_teams_accepts() {
        for line in ["x".to_owned(), "𝄞".repeat(42), "𝄞".repeat(5_000)] {
            let mut notice = Notice::new_test_notice("AT hub.at.example", "chat");
            notice.add_quotation(&format!("{line}\n").repeat(200));
            let text = build_card_message(&notice).to_string();
            assert!(text.len() < 28_000 && text.contains("The console has the rest."), "{}", text.len());
        }
    }
}
