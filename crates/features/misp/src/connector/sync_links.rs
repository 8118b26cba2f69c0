//! Checks a server's links to other servers: pushed events must not travel further than their markings allow.

use serde_json::Value;

use super::ConnectorError;
use super::server::{MispServerClient, field_to_string, sanitise_remote_text};

/// Warnings for the operator. TLP:CLEAR may go anywhere. TLP:GREEN is stored for the server's own community, and leaves it only over
/// internal links. Anything stricter stays with the key's organisation.
pub(super) async fn collect_link_warnings(server: &MispServerClient) -> Vec<String> {
    match server.fetch_sync_links().await {
        Ok(links) => links.iter().filter_map(build_internal_link_warning).collect(),
        Err(ConnectorError::Refused { .. }) => vec![
            "its links to other servers are not shown to this key: ask its administrator whether one of them is marked `internal` and \
             pushes"
                .to_owned(),
        ],
        Err(error) => vec![format!("the server's links to other servers cannot be read: {error}")],
    }
}

fn build_internal_link_warning(link: &Value) -> Option<String> {
    let link = link.get("Server").unwrap_or(link).as_object()?;
    let name = |key: &str| sanitise_remote_text(&field_to_string(link, key));
    let is_set = |key: &str| ["1", "true"].contains(&field_to_string(link, key).as_str());
    (is_set("push") && is_set("internal")).then(|| {
        format!(
            "the server passes TLP:GREEN on to `{}` ({}), a link marked `internal`: safe only if both serve the same organisations",
            name("name"),
            name("url")
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_internal_push_links_are_reported() {
        let link = |push: Value, internal: Value| json!({ "Server": { "name": "branch", "url": "https://b.example", "push": push, "internal": internal } });
        assert!(
            build_internal_link_warning(&link(json!(true), json!(true)))
                .unwrap()
                .contains("`branch` (https://b.example)")
        );
        assert!(build_internal_link_warning(&link(json!("1"), json!(1))).is_some());
        assert!(
            [(json!(true), json!(false)), (json!(false), json!(true)), (json!(0), json!(1))]
                .into_iter()
                .all(|(push, internal)| build_internal_link_warning(&link(push, internal)).is_none())
        );
    }
}
