//! Searches every hub for values of the demo's event, to show who has received which.

use anyhow::{Result, bail};

use crate::fixture::{GREEN_VALUE, GROUP_VALUE, RED_VALUE, VICTIM_VALUE};
use crate::network::Network;
use crate::story::StepReporter;

/// Searches every hub for one value of each kind, checks that only the intended hubs have it, and prints the
/// table.
pub(super) fn check_and_print_search_results(story: &StepReporter, network: &Network<'_>) -> Result<()> {
    // The flags say whether Austria, Luxembourg and Estonia must have the value.
    let expected = [
        ("TLP:GREEN", GREEN_VALUE, [true, true, true]),
        ("TLP:AMBER for the group", GROUP_VALUE, [true, true, false]),
        ("TLP:RED for Estonia", RED_VALUE, [true, false, true]),
        ("the victim", VICTIM_VALUE, [true, false, false]),
    ];

    let mut header = vec!["cresset search".to_owned(), String::new()];
    header.extend(network.hubs().map(|hub| hub.site.name.clone()));
    header.push(String::new());
    let mut rows = vec![header];

    for (kind, value, expected_by_hub) in expected {
        rows.push(check_search_and_build_row(network, kind, value, &expected_by_hub)?);
    }
    story.print_table(&rows);
    Ok(())
}

/// Checks that exactly the expected hubs find `value`, and returns its row of the table.
fn check_search_and_build_row(
    network: &Network<'_>,
    kind: &str,
    value: &str,
    expected_by_hub: &[bool],
) -> Result<Vec<String>> {
    let mut row = vec![value.to_owned(), kind.to_owned()];
    for (hub, &is_expected) in network.hubs().zip(expected_by_hub) {
        let is_found = hub.count_search_hits(value)? > 0;
        if is_found != is_expected {
            let verb = if is_expected { "misses" } else { "holds" };
            bail!("{} {verb} `{value}` ({kind})", hub.site.name);
        }
        row.push(if is_found { "found" } else { "-" }.to_owned());
    }
    row.push(String::new());
    Ok(row)
}
