//! `cresset concerns`: lists the accounts whose assets an object mentions, or the objects that mention an account's assets.

use clap::Args;
use cresset_api::client::{ControlClient, QueryStringBuilder, percent_encode};
use cresset_api::output::counted;
use cresset_api::{CommandResult, Output};
use cresset_hub::text::{clean, time};
use cresset_protocol::ids::UnixSeconds;
use serde::Serialize;

use crate::control::{ConcernedAccountsResponse, ConcernsResponse, PreviewRequest, PreviewResponse};
use crate::item::{ObjectHead, ReasonVisibility};
use crate::preview::{PREVIEWED_MAX, ProductPreview};
use crate::reason::AssetMatchReason;

/// Default number of accounts in text output, and of asset matches per account. `--json` shows all.
const ACCOUNTS_SHOWN: usize = 50;
const REASONS_SHOWN: usize = 10;
const PREVIEW_ROUTE: &str = "/v1/concerns/products";

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset concerns e21db18b-332f-5164-9687-cd8ae1690fa4",
    "cresset concerns --account 3fa9c1d2e4b5a678 --since 2026-12-01",
    "cresset concerns --product S7-1500",
];

/// The arguments of `cresset concerns`.
#[derive(Debug, Args)]
pub struct ConcernsArguments {
    /// List the constituents whose networks, domains or products this object names.
    #[arg(value_name = "UUID", required_unless_present_any = ["account", "product"], conflicts_with = "account")]
    object: Option<String>,
    /// List the objects that concern this account instead, newest first. Give its id or name.
    #[arg(long, value_name = "ID")]
    account: Option<String>,
    /// Say what this product would match, without registering it. Repeat it for several.
    #[arg(long, conflicts_with_all = ["object", "account", "since", "cursor", "limit"])]
    product: Vec<String>,
    /// Only objects that were stored since then: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "DATE", conflicts_with = "object", value_parser = cresset_cli::period::start)]
    since: Option<UnixSeconds>,
    /// Continue an earlier list of objects.
    #[arg(long, conflicts_with = "object")]
    cursor: Option<String>,
    /// At most this many accounts or objects [default: 50 accounts, or all with --json; 20 objects].
    #[arg(long)]
    limit: Option<usize>,
}

/// Runs `cresset concerns`.
pub fn run(client: &ControlClient, arguments: &ConcernsArguments, output: Output) -> CommandResult {
    if !arguments.product.is_empty() {
        let response: PreviewResponse =
            client.post(PREVIEW_ROUTE, &PreviewRequest { products: arguments.product.clone() })?;
        return output.finish(&response, |response| previews(&response.matches));
    }

    if let Some(object) = &arguments.object {
        let query =
            QueryStringBuilder::default().with("limit", arguments.limit.or((!output.json).then_some(ACCOUNTS_SHOWN)));
        let path = format!("/v1/objects/{}/constituents", percent_encode(object));
        return output.finish(&client.get_with::<ConcernedAccountsResponse>(&path, query)?, audience);
    }

    let query = QueryStringBuilder::default()
        .with("account", arguments.account.as_ref())
        .with("since", arguments.since.map(|since| since.0))
        .with("cursor", arguments.cursor.as_ref())
        .with("limit", arguments.limit);
    output.finish(&client.get_with::<ConcernsResponse>("/v1/concerns", query)?, objects)
}

/// Prints the answer of a command that has registered `products`, and then what they match; in JSON as `matches`.
pub fn finish_registration<T: Serialize>(
    client: &ControlClient,
    output: Output,
    answer: &T,
    text: String,
    products: &[String],
) -> CommandResult {
    #[derive(Serialize)]
    struct Registration<'a, T> {
        #[serde(flatten)]
        answer: &'a T,
        matches: Vec<ProductPreview>,
    }

    if products.is_empty() {
        return output.finish(answer, |_| text);
    }

    let request = PreviewRequest { products: products.iter().take(PREVIEWED_MAX).cloned().collect() };
    let matches = match client.post::<PreviewResponse>(PREVIEW_ROUTE, &request) {
        Ok(found) => found.matches,
        // The registration has succeeded, so the command must not fail.
        Err(error) => {
            return output
                .finish(answer, |_| format!("{}\nwarning: cannot check the products: {error}", text.trim_end()));
        }
    };

    let mut text = format!("{}\n\n{}", text.trim_end(), previews(&matches));
    if products.len() > PREVIEWED_MAX {
        let others = counted(products.len() - PREVIEWED_MAX, "further product");
        text += &format!("Check the {others} with `cresset concerns --product NAME`.\n");
    }
    output.finish(&Registration { answer, matches }, |_| text)
}

fn previews(found: &[ProductPreview]) -> String {
    found
        .iter()
        .map(|preview| format!("{}\n  {}\n", clean(&preview.product), clean(&preview.to_string())))
        .collect::<Vec<_>>()
        .concat()
}

fn audience(response: &ConcernedAccountsResponse) -> String {
    let mut text = format!("{}\nIt concerns {}", heading(&response.object), counted(response.total, "account"));
    text += &match response.excluded {
        0 => ".\n".to_owned(),
        excluded => format!("; {excluded} of them may not read it.\n"),
    };
    for account in &response.constituents {
        let name =
            if account.name == account.organisation { String::new() } else { format!(", {}", clean(&account.name)) };
        text += &format!(
            "\n{}{name} ({}){}\n",
            clean(&account.organisation),
            account.account,
            remark(Some(account.readable))
        );
        text += &reasons(&account.reasons);
    }
    if response.total > response.constituents.len() {
        text += &format!("\nand {} more: raise --limit\n", response.total - response.constituents.len());
    }
    text
}

fn objects(response: &ConcernsResponse) -> String {
    let name = format!("{} ({})", clean(&response.organisation), response.account);
    if response.assets == 0 {
        return format!("{name} has no assets. `cresset account assets {}` registers them.\n", response.account);
    }

    let mut text = format!("{name}: {}\n", counted(response.found.items.len(), "object"));
    for item in &response.found.items {
        text += &format!("\n{}{}\n{}", heading(&item.object), remark(item.readable), reasons(&item.reasons));
    }

    if !response.found.exploited.is_empty() {
        text += "\nKnown exploited vulnerabilities. The lists give no versions, so check the vendor's advisory.\n";
    }
    for reason in response.found.exploited.iter().map(|concern| &concern.reason) {
        let line = format!("{}: {} (registered: {})", reason.value, reason.vulnerability_ids(), reason.asset);
        text += &format!("  {}\n", clean(&line));
    }
    if response.found.more {
        text += &format!("\nTo see older objects, add --cursor {}\n", response.found.cursor);
    }
    text
}

fn heading(object: &ObjectHead) -> String {
    format!("{}  {}  {}\n{}", object.uuid, time(object.stored), object.tlp, clean(&object.title))
}

fn remark(readable: Option<ReasonVisibility>) -> &'static str {
    match readable {
        Some(ReasonVisibility::Nothing) => "  [may not read it, and is not told]",
        Some(ReasonVisibility::Part) => "  [may read a part]",
        Some(ReasonVisibility::All) | None => "",
    }
}

fn reasons(reasons: &[AssetMatchReason]) -> String {
    let mut text = String::new();
    for reason in reasons.iter().take(REASONS_SHOWN) {
        text += &format!("  {}\n", clean(&reason.to_string()));
        for fix in &reason.fixes {
            text += &format!("    {}\n", clean(&fix.to_string().replace(['\r', '\n', '\t'], " ")));
        }
    }
    if reasons.len() > REASONS_SHOWN {
        text += &format!("  and {} more: use --json to see all\n", reasons.len() - REASONS_SHOWN);
    }
    text
}
