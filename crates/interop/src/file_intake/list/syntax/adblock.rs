//! The filter rules of Adblock Plus, uBlock Origin and AdGuard.

use super::statement::{Action, NameScope, Statement};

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

pub(super) fn parse_line(line: &str) -> Option<Statement<'_>> {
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
