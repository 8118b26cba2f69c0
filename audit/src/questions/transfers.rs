//! The `transfers` query: one row for every exported item and every import.

use cresset_federation::PartnerLinkKind;
use cresset_protocol::ids::{HubId, LogId, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;
use serde_json::Value;

use super::output::{QueryTable, Row, RowGenerator, to_time_cell};
use crate::formatting::{format_list, withdrawal_class_name};
use crate::history::AuditHistory;
use crate::membership::find_log_entry;
use crate::report::{PartnerReport, Report};
use crate::transfers::{ExportedItem, LoggedExport, LoggedImport, TransferredObjectId};

const COLUMNS: &[&str] = &[
    "time",
    "direction",
    "hub",
    "partner",
    "file",
    "item",
    "object",
    "version",
    "origin",
    "proof",
    "link",
    "format",
    "tlp",
    "class",
    "withdrawn",
    "domain",
    "partner_consortium",
    "leaf",
];
const MAIN_COLUMNS: &[&str] =
    &["time", "direction", "hub", "partner", "file", "item", "object", "version", "origin", "proof"];

#[derive(Clone, Copy)]
enum TransferEvent<'h> {
    Left(&'h LoggedExport),
    Arrived(&'h LogId, &'h TransferredObjectId, &'h LoggedImport),
}

/// Lists the exports and imports of the audited hubs during `period`, in order of time.
pub(super) fn build_table<'h>(history: &'h AuditHistory, period: &Period, report: &Report) -> QueryTable<'h> {
    let events = list_events(history, period);
    let rows: RowGenerator<'h> = Box::new(move |sink| {
        for (_, hub, _, event) in &events {
            let row = match event {
                TransferEvent::Left(export) => build_export_row(history, hub, export),
                TransferEvent::Arrived(log, object, import) => build_import_row(history, hub, log, object, import),
            };
            sink(&row)?;
        }
        Ok(())
    });

    QueryTable { summary: format_summary(history, report), columns: COLUMNS, main_columns: MAIN_COLUMNS, rows }
}

/// Returns the transfers of `period` in order, each preceded by its sort key: time, hub and leaf.
fn list_events<'h>(history: &'h AuditHistory, period: &Period) -> Vec<(u64, HubId, u64, TransferEvent<'h>)> {
    let mut events = Vec::new();
    for (id, log) in history.transfers.audited_logs() {
        for export in &log.records.exports {
            events.push((export.time, log.hub, export.leaf, TransferEvent::Left(export)));
        }
        for (object, import) in &log.records.imports {
            events.push((import.time, log.hub, import.leaf, TransferEvent::Arrived(id, object, import)));
        }
    }

    events.retain(|(time, ..)| period.contains(UnixSeconds(*time)));
    events.sort_by_key(|(time, hub, leaf, _)| (*time, *hub, *leaf));
    events
}

fn format_summary(history: &AuditHistory, report: &Report) -> String {
    let senders = history.audited_hubs();
    let hubs = history.audited_hub_names();
    if hubs.is_empty() {
        return "Unknown: the bundles contain no hub's private records.".to_owned();
    }

    let scope = report.format_scope_suffix();
    let what = if report.transfers.is_empty() { "no transfer" } else { "these transfers" };
    let mut lines = vec![format!("The records of {} show {what}{scope}.", format_list(hubs))];
    lines.extend(report.transfers.iter().map(PartnerReport::to_sentences));

    for partner in history.transfers.partners.values() {
        let absent = partner.served_by.iter().filter(|hub| !senders.contains(hub));
        let absent = format_list(absent.map(|hub| history.names.short_name(hub)));
        if !absent.is_empty() {
            let name = &partner.name;
            lines.push(format!("Unknown: what {absent} exchanged with `{name}`. Add the bundle of each such hub."));
        }
    }
    lines.join("\n")
}

/// Builds one row of the auditor's table of exchanges with other consortia, for an item that `hub` sent to one. The
/// item is either an object, or a withdrawal, which takes an object back. The cells are in the order of
/// [`COLUMNS`]. Imports share the table, and the columns that only they use stay empty.
fn build_export_row(history: &AuditHistory, hub: &HubId, export: &LoggedExport) -> Row {
    let names = &history.names;
    let receiver = &export.receiver.consortium;

    // An object has a format and an origin, the hub that published it. A withdrawal has a class of reason.
    let (item, origin, format, class) = match &export.item {
        ExportedItem::View { origin, format, .. } => {
            let origin = find_log_entry(&history.chain, origin).map(|(hub, _)| names.short_name(&hub.id));
            ("object", origin, Some(&**format), None)
        }
        ExportedItem::Withdrawal(class) => ("withdrawal", None, None, Some(withdrawal_class_name(*class))),
    };

    vec![
        to_time_cell(export.time),
        "left".into(),
        names.short_name(hub).into(),
        history.transfers.partner_name(receiver).into(),
        export.file.into(),
        item.into(),
        export.object.hyphenated().into(),
        export.version.0.into(),
        origin.into(),
        Value::Null, // proof
        export.link.as_str().into(),
        format.into(),
        Value::Null, // tlp
        class.into(),
        Value::Null, // withdrawn
        names.domain(hub).into(),
        receiver.to_string().into(),
        export.leaf.into(),
    ]
}

/// Builds one row of the auditor's table of exchanges with other consortia, for an object that `hub` received from
/// one and recorded in its `log`. The cells are in the order of [`COLUMNS`].
fn build_import_row(
    history: &AuditHistory,
    hub: &HubId,
    log: &LogId,
    (object, version, _): &TransferredObjectId,
    import: &LoggedImport,
) -> Row {
    let names = &history.names;
    let ledger = &history.transfers;

    // If the object was later taken back, find out when and for which class of reason.
    let (withdrawn, class) = history.logs.get(log).and_then(|log| log.find_withdrawal(import.latest)).unzip();

    vec![
        // When it arrived, where, from which partner, and in which numbered transfer file if that is known.
        to_time_cell(import.time),
        "arrived".into(),
        names.short_name(hub).into(),
        ledger.partner_name(&import.partner).into(),
        import.file.map(|(_, number)| number).into(),
        // What it is, which hub first published it, and whether that is proven.
        "object".into(),
        object.hyphenated().into(),
        version.0.into(),
        ledger.origin_hub_name(import).into(),
        import.proof.name().into(),
        // The kind of connection (bridge or air gap), the format, the confidentiality label, and any withdrawal.
        import.link.map(PartnerLinkKind::as_str).into(),
        Value::from(&*import.format),
        import.tlp.label().into(),
        class.map(withdrawal_class_name).into(),
        to_time_cell(withdrawn),
        // Both sides' full identifiers, and the import's position in the log.
        names.domain(hub).into(),
        import.partner.to_string().into(),
        import.leaf.into(),
    ]
}
