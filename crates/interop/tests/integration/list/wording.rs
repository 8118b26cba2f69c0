//! Restrictions in other words, innocent text that resembles them, and pasted mail.

use cresset_interop::signs::in_text;

use super::{RenderedList, check, event, import, listed};

fn above_values(line: &str) -> RenderedList {
    import(format!("{line}\na[.]example\nb[.]example\n").as_bytes(), &[]).unwrap()
}

#[track_caller]
fn assert_all(texts: &[&str], is_right: impl Fn(&str) -> bool) {
    let wrong: Vec<_> = texts.iter().filter(|text| !is_right(text)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_known_restriction_in_a_sentence_and_an_unreadable_label_hold() {
    let lines = [
        "Die folgenden Adressen sind nur für den internen Gebrauch bestimmt.",
        "We ask that you do not forward the list.",
        "We ask that you do not\nforward the list.",
        "The addresses are confidential until Monday.",
        "Subject: Confidential",
        "Releasable to: AT",
        "TLP:×ÅÐÂÅÍÎ",
        "TLP:???????",
        "TLP:\u{fffd}\u{fffd}",
        "TLP:红色",
        "TLP: ask the duty officer",
    ];
    assert_all(&lines, |line| above_values(line).tags == "tlp:unreadable");
    let innocent = [
        "It steals confidential data.",
        "The families do not share code.",
        "Sharing: public",
        "visibility:hidden",
        "TLP: n/a",
    ];
    assert_all(&innocent, |line| above_values(line).tags.is_empty());
    assert!(event("value,note\na.example,we ask that you do not forward the name\n").contains("tlp:unreadable"));
    assert!(
        event("value,note\na.example,x\nAs agreed, we ask that you do not forward the list.\n")
            .starts_with("tlp:unreadable")
    );
}

#[test]
fn an_annotated_windows_path_is_no_table_header() {
    let rows = "a[.]example|Loader\nb[.]example|Wiper\n\n\
                # Filenames\n\nC:\\Users\\Public\\b.mp4|Wiper propaganda video\n\n\
                # URLs\n\nhxxps://a[.]example/a.rar|Attachment\n";
    let list = import(rows.as_bytes(), &[]).unwrap();
    assert!(list.layout.unread.is_empty() && list.tags.is_empty());
    assert!(event(rows).contains("b.mp4"));

    let misspelt = import(format!("TLP:AMBR\n{rows}").as_bytes(), &[]).unwrap();
    assert_eq!(misspelt.tags, "tlp:unreadable");
}

#[test]
fn a_header_that_mentions_a_windows_path_keeps_its_label_column() {
    let found = event("value,tlp,Folder (C:\\Temp)\na.example,red,one\nb.example,red,two\n");
    assert!(found.contains("tlp:red"), "{found}");
}

#[test]
fn other_prose_is_reported_legibly() {
    let lines = [
        "Merci de garder ces éléments pour vous.",
        "Please keep this within your team.",
        "Not cleared for international partners.",
        "Embargo until 15 January",
        "Bitte nicht an Dritte weitergeben.",
        "Tylko do wiadomości adresata.",
        "Graag binnen de eigen organisatie houden.",
        "Для службового користування",
        "Unntatt offentlighet",
        "# Unntatt offentlighet",
        "C2 domains (unntatt offentlighet):",
        "Domains for members only:",
        "Vertrauliche Domains",
        "Note: stays in Austria",
        "TLP:GREEN, but ask us first",
        "IOC 请勿转发",
    ];
    assert_all(&lines, |line| {
        let RenderedList { layout, notes, .. } = above_values(line);
        layout.unread.iter().map(|it| &it.text).eq([line]) && notes.iter().any(|note| note.contains(line))
    });
    assert_eq!(above_values("bell\u{7} \u{202e}back").layout.unread[0].text, "bell\\u{7} \\u{202e}back");
    let layout = import(b"value,Hinweis\na.example,nur im Team\nb.example,nur im Team\n", &[]).unwrap().layout;
    assert_eq!(layout.unread.len(), 1);
    let in_tables = [
        "Hallo, graag binnen houden\na.example,x\n",
        "value,Hinweis\na.example,Graag binnen houden.\n",
        "file name,domain\na.exe,a.example\nGraag binnen houden.,\n",
    ];
    assert_all(&in_tables, |list| import(list.as_bytes(), &[]).unwrap().layout.unread.len() == 1);
    let layout = above_values(&(0..1_003).map(|n| format!("remember this {n}")).collect::<Vec<_>>().join("\n")).layout;
    assert_eq!((layout.unread.len(), layout.unread_omitted), (1_000, 3));
}

#[test]
fn titles_headings_and_labels_ask_nothing() {
    let lines = [
        "# Phishing wave, TLP:GREEN",
        "Heron campaign, week 12",
        "Operation Grey Heron - Indicators of Compromise",
        "## C&C servers",
        "IP addresses:",
        "SHA-256 hashes",
        "tlp_amber+strict",
        "Traffic Light Protocol: RED",
        "# PAP:GREEN",
        "[Adblock Plus 2.0]",
        "# Source: https://vendor.example/12",
        "c.example  seen twice, not blocked yet",
    ];
    assert_all(&lines, |line| above_values(line).layout.unread.is_empty());
}

#[test]
fn a_handling_cell_that_is_not_understood_holds_its_row() {
    let is_held = |field: &str| {
        let (header, cell) = field.split_once('=').unwrap();
        event(&format!("indicator,{header}\na.example,{cell}\n")).contains("tlp:unreadable")
    };
    let unclear = [
        "Sharing=members only",
        "Sharing=ask first",
        "Sharing=none",
        "Sharing=Green (AT only)",
        "Weitergabe=nur nach Rücksprache",
        "restriction=need-to-know",
        "restriction=yes",
        "Classification=C3",
        "Classification=C2",
        "Handling=ORCON",
        "Handling instructions=call us",
        "Releasable to=AT only",
        "Audience=national",
        "Distribution=board",
        "TLP=???",
    ];
    assert_all(&unclear, is_held);
    let clear = [
        "restriction=public",
        "restriction=none",
        "Sharing=yes",
        "Sharing=TLP:GREEN",
        "Classification=phishing",
        "distribution=All communities",
        "TLP=n/a",
    ];
    assert_all(&clear, |field| !is_held(field));
}

#[test]
fn a_quoted_lure_passes() {
    // The hub reads each comment again in the event.
    let passes = |comment: &str| {
        !event(&format!("indicator;comment\na.example;{comment}\n")).contains("tlp:") && in_text(comment).is_empty()
    };
    let lures = [
        "Lure subject: Confidential",
        "Lure: \"Strictly Confidential\"",
        "Betreff: Vertraulich",
        "Page title: Internal Use Only",
        "Fake portal says do not share",
        "SMS text: your code, do not share it",
        "Victim: Windows users",
    ];
    assert_all(&lures, passes);
    let restrictions = [
        "Lure: \"Invoice\", do not share",
        "Lure subject: Invoice - confidential, do not share",
        "Phishing victim says do not share",
        "Phishing page: do not share",
        "Lure: TLP:RED",
        "Victim: Example Bank customers",
    ];
    assert_all(&restrictions, |comment| !passes(comment));
    check(&[
        ("value,subject\na.example,Confidential\n", "domain a.example"),
        ("value,note\na.example,Fake invoice (red)\n", "domain a.example tlp:unreadable (Fake invoice (red))"),
    ]);
}

#[test]
fn a_signature_and_plain_values_of_a_pasted_mail_are_not_for_detection() {
    let detected = |text: &str| {
        let attributes = listed(text.as_bytes()).1;
        attributes.into_iter().filter(|attribute| !attribute.starts_with('~')).collect::<Vec<_>>().join("; ")
    };
    let signature = "Malware analyst\nx@bank.example\nwww.bank.example\nhttps://bank.example/security\n\
                     Key: 0123456789ABCDEF0123456789ABCDEF01234567\n";
    assert_all(&["Kind regards", "Mit freundlichen Grüßen,", "Pozdrawiam", "-- "], |closing| {
        detected(&format!("203.0.113.1\n\n{closing}\n{signature}")) == "ip-dst 203.0.113.1"
    });
    assert_eq!(detected("Hello,\na[.]example\n10.2.0[.]1\nC2:\nhttp://203.0.113.1/a\n").matches(';').count(), 2);
    assert_eq!(detected("Hello,\na[.]example\nIt imitates\nbank.example\n"), "domain a.example");
    assert_eq!(
        detected("Hello,\na[.]example\nThanks\n\nC2 servers:\nb.example\n"),
        "domain a.example; domain b.example"
    );
}
