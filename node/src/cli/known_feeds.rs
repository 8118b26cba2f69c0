//! `cresset hub config feeds`.

use std::path::Path;

use cresset_api::{ExitCode, Output, Table};
use cresset_gateway::outbound::redact_url;
use cresset_interop::KnownFeeds;
use serde::Serialize;

use crate::cli::error::NodeCommandResult;
use crate::config::{Config, ConfigError, DEFAULT_PATH};

#[derive(Serialize)]
struct KnownFeedList<'f> {
    feeds: Vec<ListedFeed<'f>>,
}

#[derive(Serialize)]
struct ListedFeed<'f> {
    name: &'f str,
    description: Option<&'f str>,
    url: Option<String>,
    every: Option<&'f str>,
    terms: Option<&'f str>,
}

/// Prints the built-in feeds and those in the configuration. It also works before `cresset hub init`.
pub(crate) fn list_known_feeds(path: &Path, output: Output) -> NodeCommandResult {
    let is_unconfigured = path == Path::new(DEFAULT_PATH) && matches!(path.try_exists(), Ok(false));
    // The file is not validated, because the error for a misspelt feed recommends this command.
    let entries = if is_unconfigured { Vec::new() } else { Config::read(path)?.0.known_feed };
    let known = KnownFeeds::with_entries(&entries).map_err(ConfigError::List)?;

    let feeds = known.entries().iter().map(|feed| ListedFeed {
        name: &feed.name,
        description: feed.description.as_deref(),
        url: feed.url.as_deref().map(redact_url),
        every: feed.every.as_deref(),
        terms: feed.terms.as_deref(),
    });
    output.print(&KnownFeedList { feeds: feeds.collect() }, render_feeds);
    Ok(ExitCode::Ok)
}

fn render_feeds(list: &KnownFeedList<'_>) -> String {
    let mut table = Table::new(0);
    for feed in &list.feeds {
        let source = match &feed.url {
            Some(url) => format!("{url}, every {}", feed.every.unwrap_or("1h")),
            None => "no address; its files are recognised".to_owned(),
        };
        table.add_row([feed.name, feed.description.unwrap_or_default()]);
        table.add_row(["", &source]);
        table.add_row(["", &format!("terms: {}", feed.terms.unwrap_or("not recorded; ask the provider"))]);
    }
    table.render()
        + "\nCheck that a feed's terms let you pass it on. Then add a [[list]] section with its name and a label.\n"
}
