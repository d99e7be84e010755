//! Reads the output of `iptables-save` and `ip6tables-save`.

use alloc::{borrow::ToOwned as _, format, string::String, vec, vec::Vec};
use core::{net::IpAddr, ops::RangeInclusive};

use super::{DOCKER_USER, Hook, Match, Rule, Ruleset, Test, Verdict, addresses_of, protocol_named};

/// The built-in chains that a packet to a container passes, and whether that is after DNAT.
const HOOKS: [(&str, &str, bool); 4] = [
    ("raw", "PREROUTING", false),
    ("mangle", "PREROUTING", false),
    ("mangle", "FORWARD", true),
    ("filter", "FORWARD", true),
];

/// The chains of dockerd, ufw and firewalld in `FORWARD`. dockerd accepts its published ports ahead
/// of the others, so no rule from the first of these on closes one.
const STOCK_CHAINS: [&str; 3] = ["DOCKER", "ufw", "FORWARD_"];

/// Named as nftables shows the chains of iptables-nft.
pub(super) fn chain_name(is_ipv6: bool, table: &str, chain: &str) -> String {
    let family = if is_ipv6 { "ip6" } else { "ip" };
    format!("{family} {table} {chain}")
}

/// `DOCKER-USER` counts without a jump to it: dockerd may have been stopped for good.
pub(super) fn docker_user_hooks() -> [Hook; 2] {
    [false, true].map(|is_ipv6| Hook {
        chain: chain_name(is_ipv6, "filter", DOCKER_USER),
        is_ipv6: Some(is_ipv6),
        is_after_dnat: true,
    })
}

pub(super) fn parse(text: &str, is_ipv6: bool, ruleset: &mut Ruleset) {
    let (mut table, mut is_past_docker) = ("", false);
    for line in text.lines() {
        let name = |chain: &str| chain_name(is_ipv6, table, chain);
        if let Some(next) = line.strip_prefix('*') {
            table = next;
        } else if let Some((chain, _policy)) = line.strip_prefix(':').and_then(split_word) {
            ruleset.chains.insert(name(chain), Vec::new());
        } else if let Some((chain, options)) = line.strip_prefix("-A ").and_then(split_word) {
            let words = shlex::split(options).unwrap_or_default();
            let Some((matches, flag, target)) = split_rule(&words) else {
                continue;
            };
            if (table, chain) == ("filter", "FORWARD") {
                is_past_docker |= STOCK_CHAINS.iter().any(|stock| target.starts_with(stock));
                if is_past_docker {
                    continue;
                }
            }

            let verdict = match target {
                "ACCEPT" => Verdict::Accept,
                "DROP" | "REJECT" => Verdict::Drop,
                "RETURN" => Verdict::Return,
                // Targets such as LOG and MARK let the packet go on.
                _ if !ruleset.chains.contains_key(&name(target)) => continue,
                _ if flag == "-g" => Verdict::Goto(name(target)),
                _ => Verdict::Jump(name(target)),
            };
            ruleset.chains.entry(name(chain)).or_default().push(Rule {
                matches: parse_matches(matches),
                verdict,
                text: line.to_owned(),
            });
        }
    }

    let built_in = HOOKS.map(|(table, chain, is_after_dnat)| Hook {
        chain: chain_name(is_ipv6, table, chain),
        is_ipv6: Some(is_ipv6),
        is_after_dnat,
    });
    let all = built_in.into_iter().chain(docker_user_hooks());
    let present = all.filter(|hook| ruleset.chains.contains_key(&hook.chain));
    let hooks: Vec<Hook> = present
        .filter(|hook| hook.is_ipv6 == Some(is_ipv6))
        .collect();
    ruleset.hooks.extend(hooks);
}

fn split_word(text: &str) -> Option<(&str, &str)> {
    text.split_once(' ')
}

/// A rule's matches, its `-j` or `-g`, and its target.
fn split_rule(words: &[String]) -> Option<(&[String], &str, &str)> {
    let at = (words.iter()).rposition(|word| word == "-j" || word == "-g")?;
    let (matches, [flag, target, ..]) = words.split_at(at) else {
        return None;
    };
    Some((matches, flag, target))
}

fn parse_matches(words: &[String]) -> Vec<Match> {
    let mut words = words.iter().map(String::as_str).peekable();
    let mut matches = Vec::new();
    while words.peek().is_some() {
        let is_negated = words.next_if_eq(&"!").is_some();
        let option = words.next().unwrap_or_default();
        if option == "--comment" {
            words.next();
            continue;
        }
        let is_value = |word: &&str| !word.starts_with(['-', '!']);
        let values: Vec<&str> = core::iter::from_fn(|| words.next_if(is_value)).collect();
        if option != "-m" {
            let test = parse_test(option, &values).unwrap_or(Test::Unknown);
            matches.push(Match { test, is_negated });
        }
    }
    matches
}

fn parse_test(option: &str, values: &[&str]) -> Option<Test> {
    let interface = |name: &str| vec![name.replace('+', "*")];
    Some(match (option, values) {
        ("-p", [name]) => Test::Protocol(Vec::from_iter(protocol_named(name))),
        ("-s" | "--src-range", [range]) => Test::Source(vec![addresses(range)?]),
        ("-d", [range]) => Test::Destination(vec![addresses(range)?]),
        ("-i", [name]) => Test::Input(interface(name)),
        ("-o", [name]) => Test::Output(interface(name)),
        ("--dport" | "--dports", [list]) => Test::Port(ports(list)?),
        ("--ctorigdstport", [list]) => Test::OriginalPort(ports(list)?),
        ("--match-set", [_name, "src"]) => Test::SourceSet,
        ("--state" | "--ctstate", [list]) => {
            Test::Constant((list.split(',')).any(|state| matches!(state, "NEW" | "DNAT")))
        }
        ("--limit" | "--limit-burst", _) => Test::WithinLimit,
        _ if option.starts_with("--hashlimit") && option != "--hashlimit-above" => {
            Test::WithinLimit
        }
        ("--ctdir", [direction]) => Test::Constant(*direction == "ORIGINAL"),
        ("--dst-type", [kind]) => Test::Constant(*kind == "LOCAL"),
        ("--tcp-flags", [mask, set]) => {
            Test::Constant(*set == if mask.contains("SYN") { "SYN" } else { "NONE" })
        }
        _ => return None,
    })
}

fn addresses(text: &str) -> Option<RangeInclusive<IpAddr>> {
    match text.split_once('-') {
        Some((first, last)) => Some(first.parse().ok()?..=last.parse().ok()?),
        None => text.parse().ok().map(addresses_of),
    }
}

fn ports(list: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let range = |text: &str| {
        let (first, last) = text.split_once(':').unwrap_or((text, text));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    list.split(',').map(range).collect()
}
