//! `[[known_feed]]`, and the `[[list]]` sections that name a known feed.

use cresset_feeds::ListSourceConfig;
use cresset_hub::duration::parse_seconds;
use cresset_interop::{KnownFeed, KnownFeeds};

/// Completes `lists`, and makes this process read lists with the operator's `entries`. `text` is the configuration file.
pub(super) fn apply_known_feeds(
    entries: &[KnownFeed],
    lists: &mut [ListSourceConfig],
    text: &str,
) -> Result<(), String> {
    if entries.is_empty() && lists.is_empty() {
        return Ok(());
    }

    let known = KnownFeeds::with_entries(entries)?;
    for entry in entries {
        if let Some(every) = &entry.every {
            parse_seconds(every)
                .map_err(|reason| format!("[[known_feed]] `{}` cannot be used: {reason}", entry.name))?;
        }
    }

    // A parsed section does not show whether its interval is stated or the default.
    let file: toml::Table = toml::from_str(text).map_err(|error| error.to_string())?;
    let sections = file.get("list").and_then(toml::Value::as_array).into_iter().flatten();
    for (list, section) in lists.iter_mut().zip(sections) {
        list.apply_known_feed(&known, section.get("every").is_some())?;
    }

    known.install();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete(section: &str) -> Result<ListSourceConfig, String> {
        let mut lists = [toml::from_str(section).unwrap()];
        apply_known_feeds(&[], &mut lists, &format!("[[list]]\n{section}"))?;
        ListSourceConfig::check_all(&lists)?;
        Ok(lists[0].clone())
    }

    #[test]
    fn a_known_feed_needs_only_its_name_and_a_label() {
        for feed in KnownFeeds::with_entries(&[]).unwrap().entries() {
            match complete(&format!("name = '{}'\nlabel = 'green'", feed.name)) {
                Ok(list) => {
                    assert_eq!(Ok(list.every), parse_seconds(feed.every.as_ref().unwrap()));
                    assert_eq!((Some(list.url), list.pap.as_deref()), (feed.url.clone(), Some("green")));
                }
                Err(reason) => assert!(feed.url.is_none() && reason.contains("add `url`"), "{reason}"),
            }
        }
        assert!(complete("name = 'other'").unwrap_err().contains("cresset hub config feeds"));
    }

    #[test]
    fn what_a_section_states_prevails() {
        let list = complete("name = 'openphish'\nlabel = 'green'\nevery = '1h'\npap = 'red'").unwrap();
        assert_eq!((list.every, list.pap.as_deref()), (3_600, Some("red")));
        assert_eq!(complete("name = 'openphish'\nlabel = 'amber'").unwrap().pap, None);

        let own = complete("name = 'openphish'\nlabel = 'green'\nurl = 'https://lists.example/a'").unwrap();
        assert_eq!((own.every, own.pap), (3_600, None));
    }
}
