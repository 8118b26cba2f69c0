//! Mail, HTML, code pages, ZIP, Word, PDF, n6, STIX 1 and OpenIOC as lists. Whatever is accepted must be a valid MISP event.
//!
//! The first byte chooses a wrapper, because a fuzzer cannot guess the checksums of an archive.
#![no_main]

mod seeds;

use std::io::{Cursor, Write};

use cresset_interop::intake::IntakeContext;
use cresset_interop::{FileImportOptions, Formats, extract};
use libfuzzer_sys::fuzz_target;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

const PDF: &[u8] = b"%PDF-1.7\n1 0 obj <</Type /Pages /Kids [2 0 R]>> endobj
2 0 obj <</Type /Page /Contents 3 0 R /Resources <</Font <</F <</Encoding /WinAnsiEncoding>> >> >> >> endobj
3 0 obj <<>> stream\nBT /F 9 Tf 12 TL ";
const SEEDS: [&[u8]; 9] = [
    b"-From a\nFrom: a@b.example\nSubject: =?utf-8?Q?TLP=3AGREEN?=\nSensitivity: normal\nmsip_labels: a=b
Content-Type: multipart/alternative; boundary=b\n\n--b\nContent-Type: text/plain; charset=cp1250; format=flowed; delsp=yes
Content-Transfer-Encoding: quoted-printable\n\na[.]example p=B3=\natno=9C=E6=20\nx\n> From: c@d.example\n> To: e,\n> b[.]example
--b\nContent-Type: message/rfc822\n\nFrom: c\nContent-Type: text/csv; name=a.csv\nContent-Transfer-Encoding: base64\n
YS5leGFtcGxl\n--b--\n",
    b"-TLP:\xc7\xc5\xcb\xc5\xcd\xce\r\nindicator;comment\r\na.example;Fa\xb3szywa\r\n",
    b"Zindicator,tlp\na.example,green\n",
    b"H<style>p{}</style><!-- a --><pre>a&#46;example</pre><img alt='b'><table><tr><th>Indicator<th colspan=2>TLP
<tr><td>b.example<br><td rowspan=2>RED<tr><td>c.example</table>",
    b"W<document><p><del><delText>a</delText></del><r><rPr><vanish val='0'/></rPr><t>a.example</t><tab/></r></p><tbl><tr>
<tc><t>Indicator</t></tc><tc><t>TLP</t></tc></tr><tr><tc><t>b.example</t></tc><tc><tcPr><vMerge/><gridSpan val='2'/></tcPr></tc></tr></tbl></document>",
    b"P(SHA256)' (0123456789abcdef0123456789abcdef)' (0123456789abcdef0123456789abcdef)' (hxxp://a[.]example/b-)' (c.php)'
T* [(Indicator) -9000 (Victim)] TJ (192.0.2.1)'",
    br#"-[{"restriction":"public","category":"cnc","time":"2026-01-02T03:04:05Z","status":"active","address":[{"ip":"192.0.2.1"}]}]"#,
    b"-<?xml version='1.0' encoding='latin2'?><STIX_Package><STIX_Header><Handling><Marking><Controlled_Structure>//node()</Controlled_Structure>
<Marking_Structure color='GREEN'/></Marking></Handling></STIX_Header><Indicator id='i' negate='0'><Title>a &amp; b</Title><Observable id='o'>
<Observable_Composition operator='OR'><Observable idref='o'/><Object><Properties type='URIObjectType'><Value condition='Equals'>a.example##comma##b.example</Value>
</Properties><Properties type='FileObjectType'><Hashes><Hash><Simple_Hash_Value>0123456789abcdef0123456789abcdef</Simple_Hash_Value></Hash></Hashes></Properties>
</Object></Observable_Composition></Observable></Indicator><Composite_Indicator_Expression operator='AND'><Indicator idref='i'/></Composite_Indicator_Expression></STIX_Package>",
    b"-<ioc><!-- a --><link rel='tlp'>green</link><definition><Indicator operator='OR'><IndicatorItem condition='is'>
<Context search='Network/DNS'/><Content><![CDATA[a.example]]></Content></IndicatorItem></Indicator></definition></ioc>",
];

fuzz_target!(init: seeds::write("intake", &all_seeds()), |data: &[u8]| {
    let file = wrapped(data);
    extract::read(&file);
    let about = FileImportOptions { format: Some("list"), ..FileImportOptions::default() };
    if let Ok(list) = Formats::default().import(file, about, 1 << 24) {
        let event = list.format.normalise(list.document, &IntakeContext { secret: &[0; 32], groups: &[] });
        list.format.parse(&event.expect("the event is valid").document).expect("the event parses");
    }
});

/// Each seed also comes with its wrapper, so that the wrapper is mutated too.
fn all_seeds() -> Vec<Vec<u8>> {
    SEEDS.iter().flat_map(|seed| [seed.to_vec(), [b"-".to_vec(), wrapped(seed)].concat()]).collect()
}

fn wrapped(data: &[u8]) -> Vec<u8> {
    match data.split_first() {
        Some((b'Z', member)) => archive(&[("a/list.csv", member), ("README", b"TLP:GREEN")]),
        Some((b'W', body)) => archive(&[("word/document.xml", body), ("[Content_Types].xml", b"<Types/>")]),
        Some((b'H', html)) => [b"From: a\nContent-Type: text/html\n\n", html].concat(),
        Some((b'P', text)) => [PDF, text, b"\nendstream endobj\n%%EOF\n"].concat(),
        Some((_, file)) => file.to_vec(),
        None => Vec::new(),
    }
}

fn archive(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in members {
        let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
        writer.start_file(*name, options).expect("the name is valid");
        writer.write_all(content).expect("memory is writable");
    }
    writer.finish().expect("memory is writable").into_inner()
}
