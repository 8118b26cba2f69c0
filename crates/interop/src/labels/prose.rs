//! Labels as people write them in comments, title rows and the fields of detection rules.

use super::label::Label;

/// Longer lines are read in pieces around each `tlp`: a line of a file can have megabytes.
const LINE_BYTES_MAX: usize = 400;

/// A value that is meant as a TLP label: `green`, `TLP:GREEN`, `tlp.amber-strict`, `TLP_RED`.
pub(crate) fn tlp_label(value: &str) -> Label<'static> {
    let value = value.trim().to_ascii_lowercase();
    let colour = value.strip_prefix("tlp").map_or(&*value, |rest| rest.trim_start_matches([':', '.', '_', '-', ' ']));
    match colour.strip_prefix("amber").and_then(|rest| rest.strip_suffix("strict")) {
        Some("" | "-" | "_" | " " | ".") => Label::of_colour("amber+strict"),
        _ => Label::of_colour(colour),
    }
}

/// What a line says about handling. `TLP:GREEN` or `PAP:GREEN` is a label where it stands by itself or between punctuation; anywhere else a colour
/// only restricts.
pub(crate) fn labels_in(line: &str) -> Vec<Label<'static>> {
    let lower = line.to_ascii_lowercase();
    let mut labels = Vec::new();
    if line.len() > LINE_BYTES_MAX {
        for (at, _) in lower.match_indices("tlp").chain(lower.match_indices("pap")) {
            let around = lower.floor_char_boundary(at.saturating_sub(20))..lower.floor_char_boundary(at + 40);
            labels.extend(Label::mentioned_in(lower.get(around).unwrap_or_default()));
        }
    } else if !line.is_ascii() || ["tlp", "pap", "traffic"].iter().any(|word| lower.contains(word)) {
        for clause in lower.split(|c| ",;|()[]#*/=\"\t".contains(c)).flat_map(|clause| clause.split(" - ")) {
            if let Label::Pap(pap) = Label::of_tag(clause) {
                labels.push(Label::Pap(pap));
            }
            let Some((before, colour)) = clause.split_once("tlp") else { continue };
            let is_alone = before.trim_end().chars().next_back().is_none_or(|last| ":-".contains(last));
            let label = tlp_label(&format!("tlp{}", colour.trim_end_matches([' ', '-', '.'])));
            labels.extend((is_alone && matches!(label, Label::Tlp(_))).then_some(label));
        }
        labels.extend(Label::mentioned_in(line));
    }
    labels
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::Tlp;

    use super::*;

    #[test]
    fn a_colour_labels_only_where_it_stands_alone() {
        let label = |line: &str| labels_in(line).into_iter().find(|label| matches!(label, Label::Tlp(_)));
        for line in
            ["# TLP:GREEN", "Phishing wave, TLP GREEN", " * Sharing: TLP:green", "--- tlp-green ---", "(TLP:GREEN)"]
        {
            assert_eq!(label(line), Some(Label::Tlp(Tlp::Green)), "{line}");
        }
        assert_eq!(label("this is not TLP:CLEAR"), None);
        assert_eq!(labels_in("keep it TLP:RED for now"), [Label::AtLeast(Tlp::Red)]);
        assert_eq!(labels_in(&format!("{0} TLP:RED {0}", "x".repeat(999))), [Label::AtLeast(Tlp::Red)]);
        assert_eq!(tlp_label("tlp.amber-strict"), Label::Tlp(Tlp::AmberStrict));
    }
}
