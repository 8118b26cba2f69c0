//! Text output of `cresset policy show` and `history`.

use cresset_api::Table;
use cresset_api::output::pluralise_count;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_policy::Layer;

use super::{BundleName, BundleText, PolicyHistoryResponse, PolicyResponse, PreviewResponse};

pub(crate) fn render_active_policy(answer: &PolicyResponse) -> String {
    let mut table = Table::with_heading(0, &["layer", "bundle", "version", "digest"]);
    for BundleText { bundle, .. } in &answer.bundles {
        match &bundle.title {
            Some(title) => table.add_row([title.layer.name(), &title.name, &title.version.to_string(), &bundle.digest]),
            None => table.add_row(["?", "no longer stored", "", &bundle.digest]),
        }
    }
    let fault = answer.fault.as_ref().map(|fault| {
        let lines: Vec<String> = fault.lines().map(escape_untrusted).collect();
        format!("\nNothing is released: {}\n", lines.join("\n"))
    });
    let waits = answer.second_word_until.map(|until| {
        format!(
            "\nRecorded, and not carried out yet: the active rules require a second person's approval.\nA second user must \
             run the same command before {}.\n",
            format_utc_time(until)
        )
    });
    let mut text = table.render() + &fault.unwrap_or_default() + &waits.unwrap_or_default();
    if !answer.effects.0.is_empty() {
        text += &format!("\n{}These wait in `cresset inbox`.\n", answer.effects.render());
    }
    text
}

pub(crate) fn render_preview(preview: &PreviewResponse) -> String {
    if preview.effects.0.is_empty() {
        return format!("{}: none would be recalled or shared\n", pluralise_count(preview.examined, "stored object"));
    }
    preview.effects.render()
}

/// The rules of one layer.
pub fn render_rules(bundle: &BundleText) -> String {
    bundle.policies.lines().map(|line| escape_untrusted(&line.replace('\t', "    ")) + "\n").collect()
}

pub(crate) fn render_history(answer: &PolicyHistoryResponse) -> String {
    let mut table = Table::with_heading(0, &["from leaf", "since", "above the baseline", "who and why"]);
    for change in &answer.changes {
        let from = change.index.map_or_else(|| "pending".to_owned(), |index| format!("#{index}"));
        let above: Vec<String> = change.bundles.iter().skip(1).map(format_bundle_name).collect();
        let above = if above.is_empty() { "nothing".to_owned() } else { above.join(", ") };
        let by = change.by.as_ref().map(|by| format!("user {}: {}", by.uid, by.reason));
        table.add_row([
            &from,
            &format_utc_time(change.at),
            &above,
            by.as_deref().unwrap_or("a roster or software update"),
        ]);
    }
    table.render()
}

fn format_bundle_name(bundle: &BundleName) -> String {
    match &bundle.title {
        Some(title) if title.layer == Layer::Consortium => format!("{} {} (consortium)", title.name, title.version),
        Some(title) => format!("{} {}", title.name, title.version),
        None => bundle.digest.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::{BundleTitle, PolicyChange};
    use cresset_api::orders::OperatorAttribution;

    #[test]
    fn a_history_names_who_changed_what() {
        let bundle = |layer: Layer| BundleName {
            digest: "ab".to_owned(),
            title: Some(BundleTitle { layer, name: "law".to_owned(), version: 2 }),
        };
        let bundles = vec![bundle(Layer::Baseline), bundle(Layer::Consortium), bundle(Layer::National)];
        let by = OperatorAttribution { uid: 7, reason: "the law changed".to_owned(), at: 9 };
        let first = PolicyChange { index: Some(2), at: 3, bundles: bundles[..1].to_vec(), by: None };
        let second = PolicyChange { index: None, at: 9, bundles, by: Some(by) };
        let text = render_history(&PolicyHistoryResponse { changes: vec![first, second] });
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("#2 ") && lines[1].contains("nothing"), "{text}");
        assert!(lines[2].contains("law 2 (consortium), law 2") && text.contains("user 7: the law changed"), "{text}");
    }
}
