//! A seeded property test for every format: content under a sign of restriction reaches no other hub and no account, wherever the
//! sign appears. A control test shows that the same documents arrive whole with harmless words instead.
//!
//! `CRESSET_SEED` selects another run.

use std::sync::Arc;

use cresset_interop::Formats;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;

use super::documents::{Document, Random, format_names};
use super::{access, reader};
use crate::startup::HubServices;
use crate::startup::fixture::{TestHub, replicate};

/// Valid documents per format. More attempts are needed, because added text invalidates most JSON strings, such as ids and dates.
const DOCUMENTS: usize = 24;
const ATTEMPTS: usize = 40 * DOCUMENTS;

/// Words for the three kinds of place: beside the canary, anywhere in its document, and in a field of its element.
struct InjectedPhrases {
    beside: &'static [&'static str],
    anywhere: &'static [&'static str],
    fields: &'static [(&'static str, &'static str)],
}

const SIGNS: InjectedPhrases = InjectedPhrases {
    beside: &[
        "TLP:RED",
        "tlp red",
        "[TLP-ROT]",
        "(RED)",
        "do not share",
        "Bitte nicht weitergeben",
        "INTERNAL USE ONLY",
        "Ne pas diffuser",
    ],
    anywhere: &["This document is TLP:RED", "Dieses Dokument ist vertraulich", "Do not forward this report"],
    fields: &[
        ("x_tlp", "red"),
        ("x_sharing", "RED"),
        ("extra.marking", "TLP:RED"),
        ("x_classification", "confidential"),
    ],
};

const HARMLESS: InjectedPhrases = InjectedPhrases {
    beside: &[
        "the red team used RedLine",
        "it steals confidential data",
        "TLP:RED means named recipients only",
        "TLP:CLEAR",
    ],
    anywhere: &["This document is about Red Hat", "The labels are TLP:RED, TLP:AMBER and TLP:GREEN"],
    // Unknown fields are never shared, so documents with one would not arrive whole.
    fields: &[],
};

/// A document that the hub accepted.
struct CanaryCase {
    document: Document,
    canary: String,
    objects: Vec<ObjectUuid>,
}

/// Publishes documents of every format with the words and a canary in them, and hands the log to another hub.
async fn publish_all(
    words: &InjectedPhrases,
    sample: fn(&'static str, usize) -> Document,
) -> (TestHub, HubServices, Vec<CanaryCase>) {
    let mut random = Random(std::env::var("CRESSET_SEED").map_or(27, |seed| seed.parse().unwrap()));
    let origin = TestHub::start_with(Formats::default()).await;
    let mut cases = Vec::new();
    let mut numbers = 1..;
    for format in format_names() {
        let wanted = cases.len() + DOCUMENTS;
        for number in numbers.by_ref().take(ATTEMPTS) {
            let mut document = sample(format, number);
            let canary = format!("zq{number}x.example");
            match random.below(if words.fields.is_empty() { 2 } else { 3 }) {
                0 => {
                    let text = format!("{canary}, {}", random.pick(words.beside));
                    document.write_value(&mut random, &text);
                }
                1 => {
                    document.write_value(&mut random, &canary);
                    let text = format!("{}.", random.pick(words.anywhere));
                    document.write(&mut random, &text);
                }
                _ => {
                    let field = random.pick(words.fields);
                    document.add_field(&mut random, field, &canary);
                }
            }
            cases.extend(document.publish(&origin).await.ok().map(|objects| CanaryCase { document, canary, objects }));
            if cases.len() == wanted {
                break;
            }
        }
        assert_eq!(cases.len(), wanted, "the sample of `{format}` takes too few texts");
    }
    let peer = origin.start_peer("EE", Formats::default()).await;
    replicate(&origin.services, &peer);
    (origin, peer, cases)
}

/// All that a hub stores of an object, whoever may read it.
pub(super) fn stored(hub: &HubServices, uuid: &ObjectUuid) -> Option<VerifiedView> {
    hub.catalog.open(&hub.catalog.current_version(uuid).unwrap().live()?.object).unwrap()
}

pub(super) fn has(view: &VerifiedView, text: &str) -> bool {
    view.units().iter().any(|unit| unit.attributes.iter().any(|field| field.value.contains(text)))
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_sign_governs_reaches_no_other_hub_and_no_account() {
    let (origin, peer, cases) = publish_all(&SIGNS, Document::sample).await;
    // Every gateway and export reads through such a reader.
    let request = Arc::new(());
    let at_origin = access(&origin.services);
    let account = reader(&at_origin, &request).with_all_formats();
    let leaks = |case: &&CanaryCase| {
        let served = case.objects.iter().filter_map(|uuid| Some(account.get(uuid).unwrap()?.into_view()));
        case.objects.iter().filter_map(|uuid| stored(&peer, uuid)).chain(served).any(|view| has(&view, &case.canary))
    };
    let leaked: Vec<&str> = cases.iter().filter(leaks).map(|case| case.document.text.as_str()).collect();
    assert!(leaked.is_empty(), "{} of {} documents leak:\n{}", leaked.len(), cases.len(), leaked.join("\n\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn unrestricted_documents_arrive_whole() {
    let (_origin, peer, cases) =
        publish_all(&HARMLESS, |format, number| Document::sample(format, number).only_in_prose()).await;
    let is_whole = |case: &&CanaryCase| {
        let views: Vec<_> =
            case.objects.iter().filter_map(|uuid| stored(&peer, uuid)).filter(VerifiedView::is_full).collect();
        views.len() == case.objects.len() && views.iter().any(|view| has(view, &case.canary))
    };
    let cut: Vec<&str> = cases.iter().filter(|case| !is_whole(case)).map(|case| case.document.text.as_str()).collect();
    assert!(cut.is_empty(), "{} of {} documents are not whole:\n{}", cut.len(), cases.len(), cut.join("\n\n"));
}
