//! What crossed to other consortia and isolated networks, and what came from them.

use super::html::{escape, prose, section};
use crate::report::PartnerReport;
use crate::words::thousands;

const COLUMNS: [&str; 5] = ["Partner", "Items sent", "Withdrawals sent", "Items received", "Origin verified"];

pub(super) fn render(partners: &[PartnerReport]) -> String {
    if partners.is_empty() {
        return String::new();
    }
    let headings = COLUMNS.map(|column| format!("<th scope=\"col\">{column}</th>")).concat();
    let rows: String = partners.iter().map(row).collect();
    let mut body =
        format!("<table class=\"list\">\n<thead><tr>{headings}</tr></thead>\n<tbody>\n{rows}</tbody></table>\n");
    for partner in partners {
        body += &format!("<p>{}</p>\n", prose(&partner.sentences()));
    }
    let lead = "Items cross to other consortia and to isolated networks as files. Each brings a proof of the hub that first shared \
                it. <code>cresset-audit transfers</code> lists them all.";
    section("Transfers", lead, &body)
}

fn row(partner: &PartnerReport) -> String {
    let figures = [partner.objects_left, partner.withdrawals_left, partner.objects_arrived, partner.origins_verified];
    let cells = std::iter::once(format!("<b>{}</b>", escape(&partner.partner))).chain(figures.map(thousands));
    let cell = |(column, cell): (&&str, String)| format!("<td data-label=\"{column}\"><div>{cell}</div></td>");
    format!("<tr>{}</tr>\n", COLUMNS.iter().zip(cells).map(cell).collect::<String>())
}
