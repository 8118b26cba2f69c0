use super::parse;

const MAIL: &str = "smtp = 'mail.example:587'\nfrom = 'hub@cert.example'\nto = ['duty@cert.example']";
const WEBHOOK: &str = "url = 'https://chat.example/hooks/secret'\nkey_file = 'absent.key'";

#[test]
fn a_bad_setting_is_named() {
    let with = |base: &str, more: &str| format!("{base}\n{more}");
    for (settings, expected) in [
        (String::new(), "`url`: set either"),
        (with(MAIL, WEBHOOK), "`url`: set either"),
        (with(MAIL, "tls = 'none'"), "`tls`: `none` is for loopback only"),
        (with(MAIL, "user = 'hub'"), "`user`: set both"),
        (with(MAIL, "token_url = 'https://login.example/token'"), "`token_url`: needs `client_id`"),
        (with(MAIL, "client_id = 'hub'"), "`client_id`: needs `token_url`"),
        (with(MAIL, "proxy = 'http://proxy.example:3128'"), "`proxy`: applies to webhooks and `token_url` only"),
        (with(MAIL, "format = 'teams'"), "`format`: applies to webhooks only"),
        (with(WEBHOOK, "token_url = 'https://login.example/token'"), "`token_url`: applies to mail only"),
        (with(MAIL, "ceiling = 'red'"), "`ceiling`: TLP:RED is never sent"),
        (with(MAIL, "ceiling = 'blue'"), "invalid label: expected clear"),
        (with(MAIL, "sectors = ['enrgy']"), "unknown sector `enrgy`"),
        (with(MAIL, "subscribe = ['alert']"), "unknown variant `alert`"),
        (with(MAIL, "subscribe = ['early-warning', 'overdue']"), "a channel of its own"),
        (with(MAIL, "watch = ['cert.example']"), "`watch`: list values here"),
        (MAIL.replace(":587", ""), "`smtp`: invalid server `mail.example`"),
        (MAIL.replace("'duty@cert.example'", "\"a@cert.example\\r\\nBcc: b\""), "`to`: invalid address"),
        (WEBHOOK.replace("https", "http"), "`url`: use https"),
        (WEBHOOK.replace("key_file", "#"), "`key_file`: missing; generate a signing key with `echo whsec_"),
        (with(WEBHOOK, "to = ['duty@cert.example']"), "`to`: applies to mail only"),
        (with(MAIL, &with("[[notify]]\nname = 'duty'", MAIL)), "`name`: two channels have this name"),
    ] {
        let error = parse(&format!("[[notify]]\nname = 'duty'\n{settings}")).unwrap_err();
        assert!(error.contains(expected) && !error.contains("secret"), "{settings}: {error}");
    }
}

#[test]
fn a_missing_file_is_named() {
    let configs = parse(&format!("[[notify]]\nname = 'chat'\n{WEBHOOK}")).unwrap();
    let error = crate::check_key_and_certificate_files(&configs).unwrap_err().to_string();
    assert!(error.starts_with("[[notify]] `chat`: `key_file`: cannot read `absent.key`"), "{error}");
}

#[test]
fn the_example_is_valid() {
    let example = include_str!("../../../../../deploy/config/cresset.toml");
    let sections = example.split("\n\n").filter_map(|block| block.split_once("# [[notify]]"));
    let settings: String = sections.map(|(_, keys)| format!("[[notify]]{}\n", keys.replace("\n# ", "\n"))).collect();
    assert_eq!(parse(&settings).unwrap().len(), 3);
}
