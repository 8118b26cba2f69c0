//! What one line of a block list says, and how ad blockers, firewalls, resolvers and proxies write it.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;

use crate::file_intake::list::entry::is_sink_address;
use crate::file_intake::list::hint::has_word;
use crate::values::observable::DomainName;

/// What a rule does with its targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::file_intake::list) enum Action {
    Block,
    /// Blocks only some requests, such as those from one site.
    BlockSometimes,
    /// Maps names to this address. That blocks them only if a hosts file maps all names to it.
    Map(IpAddr),
    /// An exception, which a more specific rule overrides.
    Allow,
    /// An exception that also overrides the rules for names below its own.
    AllowAll,
    /// Takes back the same rule elsewhere in the list.
    Cancel,
    /// A directive, or a rule that is not about blocking.
    Nothing,
    /// A rule that a block list cannot express, such as a regular expression.
    Unsupported,
}

/// Which names a rule for a name covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::file_intake::list) enum NameScope {
    /// The syntax cannot say. As in a plain list, a registered domain covers the names below it.
    Unstated,
    Exact,
    WithSubdomains,
}

pub(in crate::file_intake::list) struct Statement<'t> {
    pub(in crate::file_intake::list) action: Action,
    pub(super) targets: Vec<Cow<'t, str>>,
    pub(super) scope: NameScope,
    /// The comment, which is shared with the values.
    pub(in crate::file_intake::list) comment: &'t str,
    /// Text that describes the values and is not shared, such as the name of a set.
    pub(in crate::file_intake::list) description: &'t str,
    /// Whether the line can mean nothing else, so that it is also read in a text of another syntax or of none.
    pub(super) is_unmistakable: bool,
}

impl<'t> Statement<'t> {
    pub(super) fn new<T: Into<Cow<'t, str>>>(
        action: Action,
        scope: NameScope,
        targets: impl IntoIterator<Item = T>,
    ) -> Self {
        let targets = targets.into_iter().map(Into::into).collect();
        Self { action, targets, scope, comment: "", description: "", is_unmistakable: false }
    }

    pub(super) fn directive() -> Self {
        Self::new(Action::Nothing, NameScope::Unstated, None::<&str>)
    }

    pub(super) fn unsupported() -> Self {
        Self { action: Action::Unsupported, ..Self::directive() }
    }

    pub(super) fn into_unmistakable(self) -> Self {
        Self { is_unmistakable: true, ..self }
    }
}

/// The longest name in the DNS.
const NAME_BYTES_MAX: usize = 253;
/// Options with which a rule still applies to its host on every site.
const UNCONDITIONAL_OPTIONS: [&str; 9] =
    ["3p", "all", "doc", "document", "important", "network", "popup", "reason", "third-party"];

/// Whether a line is the first of a filter list, such as `[Adblock Plus 2.0]`.
pub(super) fn is_header(line: &str) -> bool {
    let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else { return false };
    ["adblock", "adguard", "ublock"].iter().any(|program| name.to_ascii_lowercase().starts_with(program))
}

pub(super) fn parse_adblock_line(line: &str) -> Option<Statement<'_>> {
    if is_header(line) || is_cosmetic_rule(line) {
        return Some(Statement { is_unmistakable: !line.starts_with('#'), ..Statement::directive() });
    }
    if line.starts_with(['#', '!'])
        || !line.starts_with(['/', '.', '-', '_', '&', '@']) && !line.contains(['|', '^', '$'])
    {
        return None;
    }

    let (rule, description) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let exception = rule.strip_prefix("@@");
    let rule = exception.unwrap_or(rule);
    let (pattern, options) = rule.rsplit_once('$').unwrap_or((rule, ""));

    let target = parse_pattern(pattern);
    let is_exact = is_exact_name(pattern);
    let statement = match (target, choose_action(options, target.unwrap_or_default(), exception.is_some())) {
        (Some(_), Action::Nothing) => Statement::directive(),
        (Some(target), action) if is_exact => Statement::new(action, NameScope::Exact, [target]),
        (Some(target), action) => Statement::new(action, NameScope::WithSubdomains, [target]),
        (None, _) if description.is_empty() => Statement::unsupported(),
        (None, _) => return None,
    };
    // Wikis begin the header of a table with two bars too.
    let is_unmistakable = rule.starts_with("||") && !line.ends_with("||") && pattern.contains(['.', '^']);
    Some(Statement { description, is_unmistakable, ..statement })
}

/// `shop.example##.banner` only hides a part of that site's pages.
fn is_cosmetic_rule(line: &str) -> bool {
    let Some((sites, rest)) = line.split_once('#') else { return false };
    let Some(selector) = rest.trim_start_matches(['@', '?', '$', '%']).strip_prefix('#') else { return false };
    if sites.is_empty() {
        // Unlike the heading `## Hosts` or `##Victims`.
        let selector = selector.trim_end_matches(':');
        let has_punctuation = selector.contains(['.', '[', '>', '-', '_', '(']);
        return has_punctuation && selector.trim_start_matches('#').starts_with(|c: char| !c.is_whitespace());
    }
    sites.contains('.') && sites.contains(char::is_alphabetic) && !sites.contains([' ', '\t', '/'])
}

/// In AdGuard Home, `|name^` matches that name without its subdomains.
fn is_exact_name(pattern: &str) -> bool {
    let name = pattern.strip_prefix('|').and_then(|rest| rest.trim_end_matches('|').strip_suffix('^'));
    name.is_some_and(|name| name.contains('.') && !name.contains(['|', '/', '*']))
}

/// The host or URL that a pattern is anchored to, unless it matches others too.
fn parse_pattern(pattern: &str) -> Option<&str> {
    let target = match pattern.strip_prefix("||") {
        Some(target) => target,
        None => pattern.strip_prefix('|').filter(|url| url.contains("://") || is_exact_name(pattern))?,
    };
    // Without a separator after it, `||ads.shop.` matches any top-level domain.
    if target.ends_with('.') {
        return None;
    }

    let target = target.trim_end_matches(['^', '|']);
    let target = target.strip_suffix('/').filter(|host| !host.contains('/')).unwrap_or(target);
    let is_literal = !target.is_empty() && !target.trim_start_matches("*.").contains(['*', '^', '|']);
    is_literal.then_some(target)
}

fn choose_action(options: &str, target: &str, is_exception: bool) -> Action {
    let effective = || options.split(',').filter(|option| !exempts_only_other_domains(option, target));
    let names = || effective().filter_map(|option| option.split('=').next()).filter(|name| !name.is_empty());
    let is_conditional =
        names().any(|name| !UNCONDITIONAL_OPTIONS.iter().any(|known| known.eq_ignore_ascii_case(name)));
    match (is_exception, is_conditional) {
        (true, true) => Action::Nothing,
        (true, false) => Action::AllowAll,
        (false, true) if names().any(|name| name == "badfilter") => Action::Cancel,
        (false, true) => Action::BlockSometimes,
        (false, false) => Action::Block,
    }
}

/// Whether an option is a `denyallow` that changes nothing for `target`. Some lists use that as a comment.
fn exempts_only_other_domains(option: &str, target: &str) -> bool {
    let Some(domains) = option.strip_prefix("denyallow=").filter(|_| target.len() <= NAME_BYTES_MAX) else {
        return false;
    };
    let host = target.trim_start_matches("*.").to_ascii_lowercase();
    let is_within = |name: &str, parent: &str| {
        name.strip_suffix(parent).is_some_and(|start| start.is_empty() || start.ends_with('.'))
    };
    let is_unrelated = |domain: &str| !is_within(domain, &host) && !is_within(&host, domain);

    // Other characters belong to a URL, a wildcard or a name in another script, which cannot be compared as text.
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-|".contains(&byte));
    is_plain(&host) && is_plain(domains) && domains.to_ascii_lowercase().split('|').all(is_unrelated)
}

/// Parses a line of ipset, iptables, nftables, pf, RouterOS, Cisco IOS, nginx, Apache, `hosts.deny` or `ip route`.
pub(super) fn parse_firewall_line(line: &str) -> Option<Statement<'_>> {
    let (code, comment) = split_comment_option(line);
    let is_separator = |c: char| c.is_whitespace() || "\",;{}=".contains(c);
    let written: Vec<&str> =
        code.into_iter().flat_map(|part| part.split(is_separator)).filter(|word| !word.is_empty()).collect();
    let words = match written.as_slice() {
        ["sudo", "ipset", rest @ ..] | ["sudo" | "ipset" | "nft" | ":do", rest @ ..] => rest,
        all => all,
    };

    let statement = parse_iptables_rule(words)
        .or_else(|| parse_routeros_entry(words))
        .or_else(|| parse_set_statement(words))
        .or_else(|| parse_access_rule(words))?;
    Some(Statement { comment, ..statement })
}

/// Splits a line into the code on both sides of `comment "text"` or `comment=text`, and that text.
fn split_comment_option(line: &str) -> ([&str; 2], &str) {
    for (start, end) in [("comment \"", '"'), ("comment=\"", '"'), ("comment=", ' '), ("--comment ", ' ')] {
        if let Some((before, rest)) = line.split_once(start) {
            let (comment, after) = rest.split_once(end).unwrap_or((rest, ""));
            return ([before, after], comment);
        }
    }
    ([line, ""], "")
}

fn parse_iptables_rule<'t>(words: &[&'t str]) -> Option<Statement<'t>> {
    let Some(jump) = find_option(words, &["-j", "--jump"]) else {
        let is_directive = matches!(words, ["*filter" | "*raw" | "COMMIT"] | [_, "-N" | "-F" | "-X", _]);
        return is_directive.then(Statement::directive);
    };
    let action = match jump.first() {
        Some(&("ACCEPT" | "RETURN")) => Action::Allow,
        Some(chain) if chain.contains("DROP") || chain.contains("REJECT") => Action::Block,
        _ => return Some(Statement::unsupported()),
    };

    // In a rule with both ends, one is the network that it protects.
    let source = find_option(words, &["-s", "--src", "--source", "--src-range"]);
    let destination = find_option(words, &["-d", "--dst", "--destination", "--dst-range"]);

    // In these chains, one end is always the machine itself.
    let is_in = |chains: [&str; 2]| words.iter().any(|word| chains.contains(word));
    let is_own_address =
        if source.is_some() { is_in(["OUTPUT", "POSTROUTING"]) } else { is_in(["INPUT", "PREROUTING"]) };
    match source.xor(destination) {
        Some(addresses) if !is_own_address && !words.contains(&"!") => build_rule(action, addresses, ""),
        _ => Some(Statement::unsupported()),
    }
}

/// `add list=blocked address=192.0.2.1`, or a static DNS entry, whose address is only the answer.
fn parse_routeros_entry<'t>(words: &[&'t str]) -> Option<Statement<'t>> {
    if !words.contains(&"add") {
        return words.first()?.starts_with("/ip").then(Statement::directive);
    }
    let value = |name: &str| find_option(words, &[name])?.first().copied();
    if value("disabled") == Some("yes") {
        return Some(Statement::directive());
    }
    if let Some(name) = value("name") {
        let scope =
            if value("match-subdomain") == Some("yes") { NameScope::WithSubdomains } else { NameScope::Unstated };
        let action = if value("type") == Some("FWD") { Action::Allow } else { Action::Block };
        return Some(Statement::new(action, scope, [name]));
    }
    Some(Statement {
        description: value("list")?,
        ..Statement::new(Action::Block, NameScope::Unstated, [value("address")?])
    })
}

/// The sets of ipset and nftables, and the tables of pf.
fn parse_set_statement<'t>(words: &[&'t str]) -> Option<Statement<'t>> {
    match words {
        ["elements", members @ ..] => Some(build_rule(Action::Block, members, "")?.into_unmistakable()),
        ["add", "element", _, _, set, members @ ..]
        | ["define", set, members @ ..]
        | ["table", set, "persist" | "const", members @ ..] => {
            Some(build_rule(Action::Block, members, set)?.into_unmistakable())
        }
        ["add" | "-A", set, member, options @ ..] => {
            let action = if options.contains(&"nomatch") { Action::Allow } else { Action::Block };
            build_rule(action, &[*member], set)
        }
        ["del" | "-D", set, member, ..] => build_rule(Action::Cancel, &[*member], set),
        ["create" | "-N", _, kind, ..] if kind.contains("hash") => Some(Statement::directive()),
        [] | ["flush" | "destroy", _] | ["swap", _, _] => Some(Statement::directive()),
        _ => None,
    }
}

fn parse_access_rule<'t>(words: &[&'t str]) -> Option<Statement<'t>> {
    let (keyword, arguments) = match words {
        ["access-list", _, "extended", rest @ ..] | ["access-list", _, rest @ ..] | ["ufw", rest @ ..] => {
            rest.split_first()?
        }
        _ => words.split_first()?,
    };
    let (action, addresses) = match (keyword.to_ascii_lowercase().as_str(), arguments) {
        ("order", [_, _])
        | ("allow" | "deny", ["all"] | ["from", "all"])
        | ("require", ["all", _])
        | ("permit", ["ip", "any", "any"]) => {
            return Some(Statement::directive());
        }
        ("deny" | "all:" | "sshd:", rest)
        | ("require", ["not", "ip", rest @ ..])
        | ("ip", ["route", "add", "blackhole", rest @ ..]) => (Action::Block, rest),
        ("allow" | "permit", rest) | ("require", ["ip", rest @ ..]) => (Action::Allow, rest),
        _ => return None,
    };

    // `hosts.deny` can end a rule with `: allow`.
    let action = if addresses.iter().any(|word| word.eq_ignore_ascii_case("allow")) { Action::Allow } else { action };
    let start = addresses.iter().position(|word| !["from", "ip", "host", "any"].contains(word))?;
    let addresses = addresses.get(start..)?;
    if let [address, mask, ..] = addresses
        && let Some(network) = parse_masked_network(address, mask)
    {
        return Some(Statement::new(action, NameScope::Unstated, [network.to_string()]));
    }
    build_rule(action, addresses, "")
}

/// An address with a mask, which Cisco IOS inverts.
fn parse_masked_network(address: &str, mask: &str) -> Option<Ipv4Net> {
    let mask: Ipv4Addr = mask.parse().ok()?;
    let is_inverted = matches!(mask.octets(), [0, ..]);
    Ipv4Net::with_netmask(address.parse().ok()?, if is_inverted { !mask } else { mask }).ok()
}

/// PeerGuardian's `Name:192.0.2.0-192.0.2.255`.
pub(super) fn parse_named_range(line: &str) -> Option<Statement<'_>> {
    let (name, range) = line.rsplit_once(':')?;
    let (_, last) = range.split_once('-')?;
    last.parse::<Ipv4Addr>().ok()?;
    build_rule(Action::Block, &[range], name)
}

/// Tor's `exit-addresses`. The fingerprint of a node looks like a file's hash.
pub(super) fn parse_tor_line(line: &str) -> Option<Statement<'_>> {
    let (keyword, rest) = line.split_once(char::is_whitespace)?;
    match keyword {
        "ExitAddress" => {
            let (address, time) = rest.trim_start().split_once(char::is_whitespace)?;
            Some(build_rule(Action::Block, &[address], time)?.into_unmistakable())
        }
        "ExitNode" | "Published" | "LastStatus" | "Downloaded" | "@type" => Some(Statement::directive()),
        _ => None,
    }
}

/// The words after the first of these options.
fn find_option<'w, 't>(words: &'w [&'t str], names: &[&str]) -> Option<&'w [&'t str]> {
    words.get(words.iter().position(|word| names.contains(word))? + 1..)
}

/// A rule for the addresses, networks and ranges with which `words` begin.
fn build_rule<'t>(action: Action, words: &[&'t str], description: &'t str) -> Option<Statement<'t>> {
    let is_address = |word: &&str| word.split(['/', '-']).next().is_some_and(|first| first.parse::<IpAddr>().is_ok());
    let rule = Statement::new(action, NameScope::Unstated, words.iter().copied().take_while(is_address));
    (!rule.targets.is_empty()).then_some(Statement { description, ..rule })
}

/// Unbound's types of zone that keep a query from being resolved.
const BLOCKING_ZONE_TYPES: &str = "always_deny always_nodata always_null always_nxdomain always_refuse deny inform_deny inform_redirect redirect refuse static";
/// How many lines of a BIND `zone` statement are searched for its type.
const ZONE_LINES_MAX: usize = 8;

/// `0.0.0.0 a.example b.example`.
pub(super) fn parse_hosts_line(line: &str) -> Option<Statement<'_>> {
    let (address, rest) = line.split_once(char::is_whitespace)?;
    // Some lists shorten `0.0.0.0` to `0`, and macOS adds an interface, as in `fe80::1%lo0`.
    let is_short = address == "0";
    let address: IpAddr = if is_short { [0, 0, 0, 0].into() } else { address.split('%').next()?.parse().ok()? };

    let mut names = Vec::new();
    let mut rest = rest.trim_start();
    let mut has_local_name = false;
    loop {
        let (word, after) =
            rest.split_at(rest.find(|c: char| c.is_whitespace() || "#,;".contains(c)).unwrap_or(rest.len()));
        if is_local_name(word) {
            has_local_name = true;
        } else if word.contains('.') {
            names.push(word);
        } else {
            break;
        }
        rest = after.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
    }

    let is_sink = is_sink_address(address);
    let is_mapping =
        (rest.is_empty() || rest.starts_with('#')) && names.iter().all(|name| DomainName::read(name).is_some());
    let action = match names.is_empty() {
        true if has_local_name || is_sink => Action::Nothing,
        false if is_sink => Action::Block,
        false if is_mapping => Action::Map(address),
        _ => return None,
    };
    let comment = rest.trim_start_matches(['#', ';', '/', '-', ' ']);
    Some(Statement {
        comment,
        is_unmistakable: is_sink && !is_short,
        ..Statement::new(action, NameScope::Unstated, names)
    })
}

fn is_local_name(name: &str) -> bool {
    matches!(name, "localhost" | "local" | "broadcasthost" | "0.0.0.0")
        || name.contains(".localdomain")
        || name.starts_with("ip6-") && !name.contains('.')
}

/// `address=/a.example/b.example/0.0.0.0`, `local=/a.example/` and `server=/a.example/`. SmartDNS has a space for `=`.
pub(super) fn parse_dnsmasq_line(line: &str) -> Option<Statement<'_>> {
    let (key, value) = line.split_once('/')?;
    let option = key.strip_suffix(['=', ' '])?.trim_end_matches(['=', ' ']).to_ascii_lowercase();
    let (value, description) = value.split_once(char::is_whitespace).unwrap_or((value, ""));
    let (names, answer) = value.rsplit_once('/')?;

    let action = match option.as_str() {
        "address" if answer == "-" => Action::Allow,
        "address" => Action::Block,
        "server" | "local" if answer.is_empty() || answer.parse().is_ok_and(is_sink_address) => Action::Block,
        // The names are passed on to another server.
        "server" | "local" => Action::Allow,
        _ => return None,
    };
    let names = names.split('/').map(|name| name.trim_start_matches('.'));
    Some(Statement {
        description,
        is_unmistakable: key.contains('='),
        ..Statement::new(action, NameScope::WithSubdomains, names)
    })
}

/// `local-zone: "a.example" always_nxdomain` and `local-data: "a.example A 0.0.0.0"`.
pub(super) fn parse_unbound_line(line: &str) -> Option<Statement<'_>> {
    let (key, value) = line.split_once(':')?;
    let mut words = split_unquoted_words(value);
    let statement = match (key.to_ascii_lowercase().as_str(), words.next()) {
        ("server", None) => return Some(Statement::directive()),
        ("local-data", Some(name)) => Statement::new(Action::Block, NameScope::Exact, [name]),
        ("local-zone", Some(name)) => match words.next()?.to_ascii_lowercase().as_str() {
            "always_transparent" | "transparent" | "typetransparent" => {
                Statement::new(Action::Allow, NameScope::WithSubdomains, [name])
            }
            kind if has_word(BLOCKING_ZONE_TYPES, kind) => {
                Statement::new(Action::Block, NameScope::WithSubdomains, [name])
            }
            _ => Statement::unsupported(),
        },
        _ => return None,
    };
    Some(statement.into_unmistakable())
}

/// `zone "a.example" { type master; file "null.zone"; };`, which can go on in the lines `below`.
pub(super) fn parse_bind_line<'t>(line: &'t str, below: &[&'t str]) -> Option<Statement<'t>> {
    let mut words = split_unquoted_words(line);
    match words.next() {
        Some(keyword) if keyword.eq_ignore_ascii_case("zone") => {}
        // The boot file of BIND 4 and Windows: `PRIMARY a.example blocked.dns`.
        Some("PRIMARY" | "primary") => {
            let name = words.next()?;
            return (words.count() == 1).then(|| Statement::new(Action::Block, NameScope::WithSubdomains, [name]));
        }
        None | Some("type" | "file" | "notify" | "forward" | "forwarders" | "allow-query" | "allow-update") => {
            return line.ends_with([';', '{']).then(Statement::directive);
        }
        _ => return None,
    }

    let name = words.next()?;
    let words = words.chain(below.iter().take(ZONE_LINES_MAX).flat_map(|line| split_unquoted_words(line)));
    let kind = words.take_while(|word| *word != "zone").skip_while(|word| !word.eq_ignore_ascii_case("type")).nth(1)?;
    if !has_word("master primary", &kind.to_ascii_lowercase()) || name.trim_end_matches('.').ends_with(".arpa") {
        return Some(Statement::unsupported());
    }
    Some(Statement::new(Action::Block, NameScope::WithSubdomains, [name]))
}

/// `.a.example` of Squid and rbldnsd, `-d a.example` of tracking protection lists, and `DOMAIN-SUFFIX,a.example,REJECT` of
/// Clash and Surge.
pub(super) fn parse_proxy_line(line: &str) -> Option<Statement<'_>> {
    if matches!(line, "msFilterList" | "payload:") || line.starts_with(": Expires") || line.starts_with(":127.") {
        return Some(Statement::directive());
    }
    for (prefix, action) in
        [(".", Action::Block), ("+.", Action::Block), ("-d ", Action::Block), ("+d ", Action::AllowAll)]
    {
        if let Some(name) = line.strip_prefix(prefix) {
            let is_name = name.contains('.') && !name.contains([' ', '\t', '/', ',', ';']);
            return is_name.then(|| Statement::new(action, NameScope::WithSubdomains, [name]));
        }
    }

    let mut fields =
        line.trim_start_matches(['-', ' ']).split(',').map(str::trim).filter(|field| *field != "no-resolve");
    let scope = match fields.next()? {
        "DOMAIN-SUFFIX" | "HOST-SUFFIX" => NameScope::WithSubdomains,
        "DOMAIN" | "IP-CIDR" | "IP-CIDR6" => NameScope::Exact,
        "DOMAIN-KEYWORD" | "DOMAIN-REGEX" => return Some(Statement::unsupported()),
        _ => return None,
    };
    let target = fields.next()?;
    let action = match (fields.next(), fields.next()) {
        (None | Some("REJECT" | "REJECT-DROP" | "reject"), None) => Action::Block,
        (Some("DIRECT" | "PROXY"), None) => Action::Allow,
        _ => return None,
    };
    Some(Statement::new(action, scope, [target]))
}

fn split_unquoted_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "\"'“”{};".contains(c)).filter(|word| !word.is_empty())
}
