//! The metrics of transfers, with the labels `name` and `direction`.

use cresset_transfer::TransferStatus;
use cresset_transfer::import::ImportProblemKind;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::values::{Labels, signed};

pub(super) fn register(registry: &mut Registry, status: &TransferStatus) {
    let [files, objects, withdrawals, skipped] = std::array::from_fn(|_| Family::<Labels, Counter>::default());
    let [last_file, missing, set_aside, trouble] = std::array::from_fn(|_| Family::<Labels, Gauge>::default());
    let common = |name: &str, direction: &str, totals: [u64; 3], last: Option<u64>| {
        let labels: Labels = vec![("name", name.to_owned()), ("direction", direction.to_owned())];
        for (family, total) in [&files, &objects, &withdrawals].into_iter().zip(totals) {
            family.get_or_create(&labels).inc_by(total);
        }
        last_file.get_or_create(&labels).set(signed(last.unwrap_or(0)));
        labels
    };
    for export in &status.outgoing {
        common(&export.target.name, "out", [export.files, export.sent, export.withdrawn], export.last_written);
    }
    for import in &status.incoming {
        let totals = [import.totals.files, import.totals.objects, import.totals.withdrawals];
        let labels = common(&import.target.name, "in", totals, import.last_imported);
        skipped.get_or_create(&labels).inc_by(import.totals.skipped);
        missing.get_or_create(&labels).set(signed(import.missing_files()));
        set_aside.get_or_create(&labels).set(signed(import.set_aside.len() as u64));
    }
    // All series are always exported, so that alert rules can rely on them.
    for (kind, reason) in ImportProblemKind::ALL {
        let count = status.incoming.iter().filter(|import| import.has(kind)).count();
        trouble.get_or_create(&vec![("reason", reason.to_owned())]).set(signed(count as u64));
    }
    registry.register("transfer_files", "Transfer files written or imported", files);
    registry.register("transfer_objects", "Versions of objects sent or imported", objects);
    registry.register("transfer_withdrawals", "Withdrawals sent or carried out", withdrawals);
    registry.register("transfer_skipped", "Objects in valid files that were not imported", skipped);
    registry.register("transfer_last_file_timestamp_seconds", "POSIX time of the last file; 0 for none", last_file);
    registry.register("transfer_missing_files", "Files whose numbers were not imported", missing);
    registry.register("transfer_set_aside_files", "Refused files that are still in the directory", set_aside);
    registry.register(
        "transfer_trouble",
        "Incoming transfers that are stopped by a fork, fail, have files set aside, miss files or are silent \
         (docs/guides/transfers.md has the metrics of each transfer)",
        trouble,
    );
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
        register(&mut registry, &TransferStatus { incoming: vec![import], ..TransferStatus::default() });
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
