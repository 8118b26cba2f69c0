//! The metrics of transfers, with the labels `name` and `direction`.

use cresset_transfer::TransferStatus;
use cresset_transfer::import::ImportProblemKind;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::values::{Labels, saturate_to_i64};

/// Adds the Prometheus metrics for transfers, which carry objects to or from another consortium as numbered files.
/// Each configured transfer gets series labelled with its name and direction. The registry is built anew for each
/// scrape, so counters start at zero and are raised to the totals in `status`.
pub(super) fn register_transfer_metrics(registry: &mut Registry, status: &TransferStatus) {
    let [files, objects, withdrawals, skipped] = std::array::from_fn(|_| Family::<Labels, Counter>::default());
    let [last_file, missing, set_aside] = std::array::from_fn(|_| Family::<Labels, Gauge>::default());

    for export in &status.outgoing {
        let labels = transfer_labels(&export.target.name, "out");
        files.get_or_create(&labels).inc_by(export.files);
        objects.get_or_create(&labels).inc_by(export.sent);
        withdrawals.get_or_create(&labels).inc_by(export.withdrawn);
        last_file.get_or_create(&labels).set(saturate_to_i64(export.last_written.unwrap_or(0)));
    }

    for import in &status.incoming {
        let labels = transfer_labels(&import.target.name, "in");
        files.get_or_create(&labels).inc_by(import.totals.files);
        objects.get_or_create(&labels).inc_by(import.totals.objects);
        withdrawals.get_or_create(&labels).inc_by(import.totals.withdrawals);
        last_file.get_or_create(&labels).set(saturate_to_i64(import.last_imported.unwrap_or(0)));

        // Only the receiving side can skip objects, notice a gap in the file numbers, or refuse a file.
        skipped.get_or_create(&labels).inc_by(import.totals.skipped);
        missing.get_or_create(&labels).set(saturate_to_i64(import.missing_file_count()));
        set_aside.get_or_create(&labels).set(saturate_to_i64(import.set_aside.len() as u64));
    }

    registry.register("transfer_files", "Transfer files written or imported", files);
    registry.register("transfer_objects", "Versions of objects sent or imported", objects);
    registry.register("transfer_withdrawals", "Withdrawals sent or carried out", withdrawals);
    registry.register("transfer_skipped", "Objects in valid files that were not imported", skipped);
    registry.register("transfer_last_file_timestamp_seconds", "POSIX time of the last file; 0 for none", last_file);
    registry.register("transfer_missing_files", "Files whose numbers were not imported", missing);
    registry.register("transfer_set_aside_files", "Refused files that are still in the directory", set_aside);

    register_import_problems(registry, status);
}

/// Registers how many incoming transfers have each kind of problem.
fn register_import_problems(registry: &mut Registry, status: &TransferStatus) {
    // All series are always exported, so that alert rules can rely on them.
    let trouble = Family::<Labels, Gauge>::default();
    for (kind, reason) in ImportProblemKind::ALL {
        let count = status.incoming.iter().filter(|import| import.has_problem(kind)).count();
        trouble.get_or_create(&vec![("reason", reason.to_owned())]).set(saturate_to_i64(count as u64));
    }

    registry.register(
        "transfer_trouble",
        "Incoming transfers that are stopped by a fork, fail, have files set aside, miss files or are silent \
         (docs/guides/transfers.md has the metrics of each transfer)",
        trouble,
    );
}

fn transfer_labels(name: &str, direction: &str) -> Labels {
    vec![("name", name.to_owned()), ("direction", direction.to_owned())]
}

#[cfg(test)]
mod tests {
    use cresset_transfer::import::{ImportStatus, MissingFiles};

    use super::*;

    #[test]
    fn a_transfer_has_its_counts_and_its_troubles() {
        let missing = MissingFiles { sender: "lu".into(), files: 3, gaps: vec![(4, 6)], resend: String::new() };
        let mut import = ImportStatus { last_imported: Some(17), missing: vec![missing], ..ImportStatus::default() };
        (import.target.name, import.totals.objects) = ("north".into(), 5);
        let mut registry = Registry::default();
        let mut text = String::new();
        register_transfer_metrics(
            &mut registry,
            &TransferStatus { incoming: vec![import], ..TransferStatus::default() },
        );
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            r#"transfer_objects_total{name="north",direction="in"} 5"#,
            r#"transfer_missing_files{name="north",direction="in"} 3"#,
            r#"transfer_last_file_timestamp_seconds{name="north",direction="in"} 17"#,
            r#"transfer_trouble{reason="missing"} 1"#,
            r#"transfer_trouble{reason="fork"} 0"#,
        ] {
            assert!(text.lines().any(|have| have == line), "no `{line}` in\n{text}");
        }
    }
}
