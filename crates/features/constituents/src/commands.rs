//! `cresset object concerns`: lists the accounts whose assets an object mentions, or the objects that mention an account's assets.

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandResult, Output};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::ids::UnixSeconds;
use serde::Serialize;

use crate::audience::ConcernedAccount;
use crate::control::{
    self, ConcernedAccountsQuery, ConcernedAccountsResponse, ConcernsQuery, ConcernsResponse, PREVIEWED_MAX,
    PreviewRequest, ProductPreview,
};
use crate::feed::{ObjectHead, ReasonVisibility};
use crate::reason::AssetMatchReason;

/// Default number of accounts in text output, and of asset matches per account. `--json` shows all.
const ACCOUNTS_SHOWN: usize = 50;
const REASONS_SHOWN: usize = 10;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset object concerns e21db18b-332f-5164-9687-cd8ae1690fa4",
    "cresset object concerns --account 3fa9c1d2e4b5a678 --since 2026-12-01",
    "cresset object concerns --product S7-1500",
];

/// The arguments of `cresset object concerns`.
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
    #[arg(long, value_name = "DATE", conflicts_with = "object", value_parser = cresset_cli::period::parse_start)]
    since: Option<UnixSeconds>,
    /// Continue an earlier list of objects.
    #[arg(long, conflicts_with = "object")]
    cursor: Option<String>,
    /// At most this many accounts or objects [default: 50 accounts, or all with --json; 20 objects].
    #[arg(long)]
    limit: Option<usize>,
}

/// Runs `cresset object concerns`.
pub fn run_concerns_command(client: &ControlClient, arguments: &ConcernsArguments, output: Output) -> CommandResult {
    if !arguments.product.is_empty() {
        let response = client.call(control::PREVIEW, &PreviewRequest { products: arguments.product.clone() })?;
        return output.print_success(&response, |response| format_previews(&response.matches));
    }

    if let Some(object) = &arguments.object {
        let query = ConcernedAccountsQuery {
            offset: None,
            limit: arguments.limit.or((!output.json).then_some(ACCOUNTS_SHOWN)),
        };
        let accounts = client.call(control::CONCERNED_ACCOUNTS.at(object), &query)?;
        return output.print_success(&accounts, format_concerned_accounts);
    }

    let query = ConcernsQuery {
        account: arguments.account.clone().unwrap_or_default(),
        since: arguments.since.map(|since| since.0),
        cursor: arguments.cursor.clone(),
        limit: arguments.limit,
    };
    output.print_success(&client.call(control::ACCOUNT_CONCERNS, &query)?, format_account_asset_matches)
}

/// Prints the result of a command that has registered the `products` that an organisation uses, followed by the
/// advisories that they match. A misspelt name would silently match nothing, and this lets the user notice. `text`
/// is the result for people, and `answer` the one for JSON output, which gains a field `matches`.
pub fn fetch_previews_and_print_registration<T: Serialize>(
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
        return output.print_success(answer, |_| text);
    }

    // Ask the hub what they match. One request takes only a limited number of products.
    let request = PreviewRequest { products: products.iter().take(PREVIEWED_MAX).cloned().collect() };
    let matches = match client.call(control::PREVIEW, &request) {
        Ok(found) => found.matches,
        // The registration has succeeded, so the command must not fail.
        Err(error) => {
            return output.print_success(answer, |_| {
                format!("{}\nwarning: cannot check the products: {error}", text.trim_end())
            });
        }
    };

    // Append the matches, and say how to check the products that did not fit into the request.
    let mut text = format!("{}\n\n{}", text.trim_end(), format_previews(&matches));
    if products.len() > PREVIEWED_MAX {
        let others = pluralise_count(products.len() - PREVIEWED_MAX, "further product");
        text += &format!("Check the {others} with `cresset object concerns --product NAME`.\n");
    }
    output.print_success(&Registration { answer, matches }, |_| text)
}

fn format_previews(found: &[ProductPreview]) -> String {
    found
        .iter()
        .map(|preview| {
            format!("{}\n  {}\n", escape_untrusted(&preview.product), escape_untrusted(&preview.to_string()))
        })
        .collect::<Vec<_>>()
        .concat()
}

fn format_concerned_accounts(response: &ConcernedAccountsResponse) -> String {
    let mut text = format!(
        "{}\nIt concerns {}",
        format_object_heading(&response.object),
        pluralise_count(response.total, "account")
    );
    text += &match response.excluded {
        0 => ".\n".to_owned(),
        excluded => format!("; {excluded} of them may not read it.\n"),
    };

    for account in &response.constituents {
        text += &format_account_heading(account);
        text += &format_reasons(&account.reasons);
    }
    if response.total > response.constituents.len() {
        text += &format!("\nand {} more: raise --limit\n", response.total - response.constituents.len());
    }
    text
}

/// Names an account's organisation, and the account too if its name differs.
fn format_account_heading(account: &ConcernedAccount) -> String {
    let name = if account.name == account.organisation {
        String::new()
    } else {
        format!(", {}", escape_untrusted(&account.name))
    };
    format!(
        "\n{}{name} ({}){}\n",
        escape_untrusted(&account.organisation),
        account.account,
        visibility_remark(Some(account.readable))
    )
}

/// Formats, for the terminal, the reports and exploited vulnerabilities that match one account's assets.
fn format_account_asset_matches(response: &ConcernsResponse) -> String {
    let name = format!("{} ({})", escape_untrusted(&response.organisation), response.account);
    if response.assets == 0 {
        return format!("{name} has no assets. `cresset account assets {}` registers them.\n", response.account);
    }

    let mut text = format!("{name}: {}\n", pluralise_count(response.found.items.len(), "object"));
    for item in &response.found.items {
        text += &format!(
            "\n{}{}\n{}",
            format_object_heading(&item.object),
            visibility_remark(item.readable),
            format_reasons(&item.reasons)
        );
    }

    text += &format_exploited_section(response);

    if response.found.more {
        text += &format!("\nTo see older objects, add --cursor {}\n", response.found.cursor);
    }
    text
}

/// Lists the exploited vulnerabilities of an account's products under a heading. Empty if there are none.
fn format_exploited_section(response: &ConcernsResponse) -> String {
    let mut text = String::new();
    if !response.found.exploited.is_empty() {
        text += "\nKnown exploited vulnerabilities. The lists give no versions, so check the vendor's advisory.\n";
    }
    for reason in response.found.exploited.iter().map(|concern| &concern.reason) {
        let line = format!("{}: {} (registered: {})", reason.value, reason.join_vulnerability_ids(), reason.asset);
        text += &format!("  {}\n", escape_untrusted(&line));
    }
    text
}

fn format_object_heading(object: &ObjectHead) -> String {
    format!("{}  {}  {}\n{}", object.uuid, format_utc_time(object.stored), object.tlp, escape_untrusted(&object.title))
}

fn visibility_remark(readable: Option<ReasonVisibility>) -> &'static str {
    match readable {
        Some(ReasonVisibility::Nothing) => "  [may not read it, and is not told]",
        Some(ReasonVisibility::Part) => "  [may read a part]",
        Some(ReasonVisibility::All) | None => "",
    }
}

fn format_reasons(reasons: &[AssetMatchReason]) -> String {
    let mut text = String::new();
    for reason in reasons.iter().take(REASONS_SHOWN) {
        text += &format!("  {}\n", escape_untrusted(&reason.to_string()));
        for fix in &reason.fixes {
            text += &format!("    {}\n", escape_untrusted(&fix.to_string().replace(['\r', '\n', '\t'], " ")));
        }
    }
    if reasons.len() > REASONS_SHOWN {
        text += &format!("  and {} more: use --json to see all\n", reasons.len() - REASONS_SHOWN);
    }
    text
}
