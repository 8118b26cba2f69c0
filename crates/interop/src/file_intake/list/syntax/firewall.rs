//! The statements with which firewalls, routers and servers block addresses, and Tor's list of exits.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;

use super::statement::{Action, NameScope, Statement};

/// Parses a line of ipset, iptables, nftables, pf, RouterOS, Cisco IOS, nginx, Apache, `hosts.deny` or `ip route`.
pub(super) fn parse_line(line: &str) -> Option<Statement<'_>> {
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
