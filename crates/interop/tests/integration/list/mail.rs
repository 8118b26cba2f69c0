//! Lists in mails and their attachments.

use cresset_test_support::growth::assert_linear;
use data_encoding::BASE64_MIME;

use super::{check, event, import, listed, read, refusal};
use crate::samples::package;

const HEAD: &str = "From: duty@sender.example\nTo: a@desk.example, b@desk.example\nMIME-Version: 1.0\n";
const CSV: &str = "Content-Type: text/csv; name=list.csv\n\nindicator,comment\na[.]example,C2\n";

fn base64(media_type: &str, content: impl AsRef<[u8]>) -> String {
    format!("Content-Type: {media_type}\nContent-Transfer-Encoding: base64\n\n{}", BASE64_MIME.encode(content.as_ref()))
}

fn multipart(subtype: &str, parts: &[&str]) -> String {
    let parts: String = parts.iter().flat_map(|part| ["--", subtype, "\n", part, "\n"]).collect();
    format!("{HEAD}Content-Type: multipart/{subtype}; boundary={subtype}\n\n{parts}--{subtype}--\n")
}

fn tags(mail: &str) -> String {
    listed(mail.as_bytes()).0
}

#[test]
fn bodies_and_attachments_are_decoded_and_headers_give_no_values() {
    let quoted = format!("{HEAD}Content-Transfer-Encoding: quoted-printable\n\nhxxp://a[.]example/?id=\n=3D7\n");
    let flowed = format!("{HEAD}Content-Type: text/plain; format=flowed; delsp=yes\n\nhxxp://a[.]example/?i \nd=7\n");
    let encoded = format!("{HEAD}{}", base64("text/plain", "Domains:\r\na[.]example\r\n"));
    let zip = base64("application/zip", package(&[("a.txt", "a.example")]));
    let signature = base64("application/pkcs7-signature", b"\x30\x82\0\0");
    check(&[
        (&quoted, "url http://a.example/?id=7"),
        (&quoted.replace('\n', "\r\n"), "url http://a.example/?id=7"),
        (&quoted.replace('\n', "\r"), "url http://a.example/?id=7"),
        (&flowed, "url http://a.example/?id=7"),
        (&encoded, "domain a.example"),
        (&format!("From a\n{encoded}\nFrom b\n{quoted}"), "domain a.example; url http://a.example/?id=7"),
        (&multipart("mixed", &["\nTLP:GREEN", &base64("text/csv", "a.example")]), "tlp:green; domain a.example"),
        (&multipart("signed", &[&zip, &signature]), "domain a.example"),
        (&format!("Subject: [TLP:GREEN] Wave\n{HEAD}{CSV}"), "tlp:green; domain a.example (C2)"),
        (
            &format!("Subject: Fwd: Infected hosts\n{HEAD}{CSV}").replace("indicator", "host"),
            "~target-machine a.example (C2)",
        ),
    ]);
}

#[test]
fn a_link_is_read_as_where_it_leads() {
    let html = |body: &str| format!("{HEAD}Content-Type: text/html\n\n{body}\n");
    let link = "<a data-href=\"https://bank.example/\" href='https://bad.example/?a&amp;b'>https://<b>bank</b>.example/login</a>";
    let target = "url https://bad.example/?a&b";
    let forwarded = multipart("mixed", &["\nPhishing.", &format!("Content-Type: message/rfc822\n\n{}", html(link))]);
    let filtered = "<a href=https://eu.safelinks.protection.outlook.com/?url=http%3A%2F%2Fa.example>a.example</a>";
    check(&[
        (&forwarded, target),
        (&html("<a href=https://bad.example/?a&b><table><td>www.bank.example"), target),
        (&format!("{HEAD}\nhttps://bank.example/login<https://bad.example/?a&b>\n"), target),
        (&html(&format!("<p>a.example<p>Please go now to {link}")), "tlp:unreadable; domain a.example"),
        (&html(filtered), "domain a.example"),
        (&html("<a href=https://lookup.example/a.example>a[.]example</a>"), "domain a.example"),
    ]);
    assert_eq!(tags(&html("<a href=https://lookup.example/a.example>a.example</a>")), "tlp:unreadable");
    assert!(
        listed(forwarded.as_bytes()).2.iter().any(|note| note.contains("bank.example") && note.contains("bad.example"))
    );
}

#[test]
fn a_label_anywhere_in_a_mail_governs_its_attachments() {
    let red = base64("text/plain", "TLP:RED\n\nThe list is attached.");
    for mail in [
        multipart("mixed", &[&red, CSV]),
        multipart("mixed", &[CSV, &red]),
        multipart("mixed", &["\nTLP:GREEN\nb.example\n\nAttached (TLP:RED):\nc.example", CSV]),
        multipart("mixed", &[CSV, &base64("text/html", "<b>TLP&#58;</b>&nbsp;RED")]),
        multipart("mixed", &[CSV, &base64("text/html", "<img alt='TLP:RED'>")]),
        multipart("mixed", &[CSV, &base64("text/plain; charset=utf-16le", "T\0L\0P\0:\0R\0E\0D\0")]),
        multipart("mixed", &[CSV, &format!("Content-Type: message/rfc822\n\n{HEAD}{red}")]),
        multipart("mixed", &[&multipart("alternative", &[&red, &base64("text/html", "Hello")]), CSV]),
        multipart("mixed", &[CSV]) + "TLP:RED\n",
        format!("Subject: =?utf-8?B?VExQOlJFRA==?=\n{HEAD}{CSV}"),
        format!("X-TLP: red\n{HEAD}{CSV}"),
    ] {
        assert_eq!(tags(&mail), "tlp:red", "{mail}");
    }
    assert!(cresset_interop::extract::read(multipart("mixed", &[&red]).as_bytes()).text().contains("TLP:RED"));
}

#[test]
fn a_stamp_or_a_part_that_is_not_decoded_holds_the_mail() {
    for part in [
        "Content-Transfer-Encoding: quoted-printable\n\nNur f=C3=BCr den Dienstgebrauch",
        "Content-Transfer-Encoding: quoted-printable\n\nZASTRZE=AFONE",
        "Subject: We ask that you do not forward the list\n\nHello",
        "\n{\"restriction\": \"need-to-know\"}",
        "Sensitivity: Private\n\nHello",
        "msip_labels: MSIP_Label_1_Enabled=true; MSIP_Label_1_Name=Confidential\n\nHello",
        "Content-Transfer-Encoding: base64\n\nVExQ*lJF",
        "Content-Transfer-Encoding: base64\n\nVExQO",
        "Content-Transfer-Encoding: x-uuencode\n\nHello",
        "Content-Type: text/plain; charset=ebcdic\n\nHello",
        "\n> -----BEGIN PGP MESSAGE-----",
        &base64("image/png; name=scan.png", b"\x89PNG\0\0"),
        &base64("image/png\nContent-ID: <banner>", b"\x89PNG\0\0"),
        &base64("application/pdf", "%PDF-1.7"),
        &base64("application/json", r#"{"Event": {"distribution": 0}}"#),
    ] {
        assert_eq!(tags(&multipart("mixed", &[part, CSV])), "tlp:unreadable", "{part}");
    }
    let pasted = format!("See below\n{}", multipart("mixed", &[&base64("text/plain", "TLP:RED"), CSV]));
    assert_eq!(tags(&pasted), "tlp:unreadable");
}

#[test]
fn a_subject_that_is_not_understood_is_shown() {
    let layout = import(format!("Subject: For the night shift alone\n{HEAD}{CSV}").as_bytes(), &[]).unwrap().layout;
    assert_eq!((&*layout.unread[0].place, &*layout.unread[0].text), ("the subject", "For the night shift alone"));
}

#[test]
fn an_html_table_keeps_its_columns_and_merged_labels() {
    let html = "<style>p {color: red}</style><table><tr><td></td><td><p>TLP:GREEN</p>d[.]example<table>
        <tr><th>Indicator<th>Victim<th>TLP
        <tr><td><p>a[.]<wbr>example</p></td><td>&nbsp;</td><td rowspan=2>RED</td></tr>
        <tr><td>b.example<br>c.example</td><td><p>192.0.2.1</p></td></tr></table></td></tr></table>";
    assert_eq!(
        event(&multipart("alternative", &["\n192.0.2.1", &base64("text/html", html)])),
        "tlp:green; domain d.example; domain a.example tlp:red; domain b.example tlp:red; domain c.example tlp:red; ~target-machine 192.0.2.1 tlp:red"
    );
}

#[test]
fn a_forwarded_text_is_read_below_a_signature_and_labels_only_itself() {
    let quoted = "> From: c@cert.example\n> To: d@cert.example,\n> e@cert.example\n>\n> TLP:CLEAR\n> b[.]example\n";
    let mail = format!("{HEAD}\na[.]example\n\n-- \nDuty desk\n\n{quoted}");
    assert_eq!(event(&mail), "domain a.example; domain b.example tlp:clear");
}

#[test]
fn a_damaged_encrypted_or_oversized_mail_is_refused() {
    let nested = |mail: String, level: u32| multipart(&format!("level{level}"), &[&mail]);
    for (mail, cause) in [
        (multipart("mixed", &[CSV]).replace("--mixed--", ""), "the mail cannot be read: it is damaged"),
        (multipart("encrypted", &[CSV]), "it is encrypted"),
        (multipart("mixed", &[CSV; 1_001]), "too large"),
        ((0..20).fold(CSV.to_owned(), nested), "nested too deeply"),
        (format!("{HEAD}Content-Type: message/rfc822\n\n").repeat(5_000), "nested in more than 8 files"),
    ] {
        assert!(refusal(mail.as_bytes()).contains(cause), "{}", refusal(mail.as_bytes()));
    }
}

#[test]
fn the_cost_of_a_mail_is_linear() {
    for unit in ["&", "<", "<a alt ", "<style>", "<tr><td rowspan=9>a<td>b", "From: a<br>"] {
        let mail = |bytes: usize| format!("{HEAD}Content-Type: text/html\n\n{}", unit.repeat(bytes / unit.len()));
        assert_linear(unit, 1 << 14, |bytes| drop(read(mail(bytes).as_bytes())));
    }
}

#[test]
fn victims_that_a_mail_announces_or_forwards_are_victims_in_its_attachment() {
    let list = "Content-Type: text/plain; name=list.txt\nContent-Disposition: attachment\n\n198.51.100.7\n";
    for mail in [
        multipart("mixed", &["\nVictims:", list]),
        multipart("mixed", &["\nFrom: duty@other.example\nSubject: Victims\n\nHello", list]),
        multipart("mixed", &["\nHello", &list.replace("list.txt", "infected_hosts.txt")]),
    ] {
        assert!(event(&mail).contains("target-machine 198.51.100.7"), "{mail}");
    }
}

#[test]
fn a_restriction_in_a_forwarded_subject_and_struck_out_text_hold_the_mail() {
    let quoted = "\nFrom: duty@other.example\nSubject: IOCs are confidential please keep in your team\n\nb[.]example";
    assert_eq!(tags(&multipart("mixed", &["\nHello", CSV])), "");
    for part in [quoted, &base64("text/html", "<s>b[.]example</s>")] {
        assert_ne!(tags(&multipart("mixed", &[part, CSV])), "", "{part}");
    }
}

#[test]
fn a_note_with_the_headers_of_a_phishing_mail_is_a_list() {
    let note = "From: a@bad.example\nSubject: Invoice\nReturn-Path: b@bad.example\nIP: 198.51.100.7\n\n198.51.100.8\n";
    assert!(event(note).contains("198.51.100.7"));
}
