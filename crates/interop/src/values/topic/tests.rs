//! Tests for the topics of tags.

use super::parse_topic_tag;

#[test]
fn a_producers_own_tag_names_an_actor_and_a_taxonomy_of_actors_does_not() {
    for (tag, expected) in [
        ("vendor:threat-actor=Grey Heron", Some("Grey Heron")),
        (r#"vendor:intrusion_set="APT-91""#, Some("APT-91")),
        ("Threat Actor: Grey Heron", Some("Grey Heron")),
        (r#"veris:actor:motive="Espionage""#, None),
        (r#"actor:type="state""#, None),
        ("threat-actor", None),
    ] {
        assert_eq!(parse_topic_tag(tag).map(|topic| topic.name).as_deref(), expected, "{tag}");
    }
}
