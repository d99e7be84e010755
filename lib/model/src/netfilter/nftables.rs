//! Reads the JSON of `nft`, whose schema is in libnftables-json(5).

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString as _},
    vec,
    vec::Vec,
};
use core::{net::IpAddr, ops::RangeInclusive, slice};

use ipnet::IpNet;
use serde_json::Value;

use super::{Hook, Match, Rule, Ruleset, Test, Verdict, addresses_of, protocol_named};

/// The priority `dstnat`, at which dockerd translates a published port.
const DNAT_PRIORITY: i64 = -100;
/// The tables of firewalld and dockerd, which let published ports pass.
const STOCK_TABLES: [&str; 2] = ["firewalld", "docker-bridges"];

/// The most elements of a set of addresses that are read.
const MAX_CLIENTS: usize = 256;

/// The elements of sets, by the full names of those.
type Sets<'a> = BTreeMap<String, &'a Value>;

/// The family, table and name of each set of ports or of admitted clients in a terse listing, which
/// omits the elements. Ban lists are left out, because they are large and close no port.
pub fn needed_sets(listing: &str) -> Vec<[String; 3]> {
    let documents = [serde_json::from_str(listing).unwrap_or_default()];
    let admitting: BTreeSet<String> = objects(&documents, "rule")
        .flat_map(admitted_sets)
        .collect();

    let sets = objects(&documents, "set").filter(|set| {
        set["type"] == "inet_service" || admitting.contains(&full_name(set, text(&set["name"])))
    });
    sets.map(|set| ["family", "table", "name"].map(|key| text(&set[key]).to_owned()))
        .collect()
}

/// The sets of sources that a rule accepts, or excepts from its verdict.
fn admitted_sets(rule: &Value) -> impl Iterator<Item = String> {
    let statements = items(&rule["expr"]);
    let mut verdicts = statements
        .iter()
        .filter_map(|statement| verdict(rule, statement));
    let accepts = verdicts.any(|found| matches!(found, Verdict::Accept | Verdict::Return));

    let tests = statements.iter().map(|statement| &statement["match"]);
    tests
        .filter(move |test| accepts || test["op"] == "!=")
        .filter(|test| test["left"]["payload"]["field"] == "saddr")
        .filter_map(|test| Some(full_name(rule, text(&test["right"]).strip_prefix('@')?)))
}

pub(super) fn parse(listings: &[String], ruleset: &mut Ruleset) {
    let documents = listings.iter().map(|json| serde_json::from_str(json));
    let documents: Vec<Value> = documents.map(Result::unwrap_or_default).collect();
    let listed = objects(&documents, "set").filter(|set| {
        let count = set["elem"].as_array().map(Vec::len);
        count.is_some_and(|count| count <= MAX_CLIENTS || set["type"] == "inet_service")
    });
    let sets: Sets<'_> = listed
        .map(|set| (full_name(set, text(&set["name"])), &set["elem"]))
        .collect();

    // The chains of iptables-nft are read already, with the matches that nft cannot show.
    let mut own = BTreeSet::new();
    for chain in objects(&documents, "chain") {
        let name = full_name(chain, text(&chain["name"]));
        if !ruleset.chains.contains_key(&name) && !STOCK_TABLES.contains(&text(&chain["table"])) {
            ruleset.hooks.extend(hook(chain, &name));
            own.insert(name);
        }
    }

    for rule in objects(&documents, "rule") {
        let chain = full_name(rule, text(&rule["chain"]));
        if own.contains(&chain) {
            let rules = ruleset.chains.entry(chain).or_default();
            rules.extend(parse_rule(rule, &sets));
        }
    }
}

fn objects<'a>(documents: &'a [Value], kind: &'a str) -> impl Iterator<Item = &'a Value> {
    let all = documents.iter().flat_map(|json| items(&json["nftables"]));
    all.filter_map(move |object| object.get(kind))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of an anonymous set or a list, or a single value.
fn items(value: &Value) -> &[Value] {
    let list = value.get("set").unwrap_or(value);
    list.as_array()
        .map_or_else(|| slice::from_ref(list), Vec::as_slice)
}

/// The name of a chain or set in the table of `object`.
fn full_name(object: &Value, name: &str) -> String {
    let [family, table] = ["family", "table"].map(|key| text(&object[key]));
    format!("{family} {table} {name}")
}

fn hook(chain: &Value, name: &str) -> Option<Hook> {
    let is_ipv6 = match text(&chain["family"]) {
        "ip" => Some(false),
        "ip6" => Some(true),
        "inet" | "netdev" => None,
        _ => return None,
    };
    let is_after_dnat = match text(&chain["hook"]) {
        "ingress" => false,
        "prerouting" => chain["prio"].as_i64()? > DNAT_PRIORITY,
        "forward" => true,
        _ => return None,
    };
    Some(Hook {
        chain: name.to_owned(),
        is_ipv6,
        is_after_dnat,
    })
}

/// One rule for each verdict: a verdict map has several, and a rule that only counts has none.
fn parse_rule(rule: &Value, sets: &Sets<'_>) -> Vec<Rule> {
    let chain = full_name(rule, text(&rule["chain"]));
    let new = |matches, statement: &Value| {
        Some(Rule {
            matches,
            verdict: verdict(rule, statement)?,
            text: format!("handle {} of chain {chain}", rule["handle"]),
        })
    };
    let resolve = |value: &Value| {
        let name = text(value).strip_prefix('@');
        let set = name.and_then(|name| sets.get(&full_name(rule, name)));
        set.copied().unwrap_or(value).clone()
    };

    let mut matches = Vec::new();
    for statement in items(&rule["expr"]) {
        if let Some(test) = statement.get("match") {
            let right = resolve(&test["right"]);
            matches.extend(parse_match(&test["left"], text(&test["op"]), &right));
        } else if let Some(map) = statement.get("vmap") {
            let entries = items(&map["data"]).iter().filter_map(|entry| {
                let key = parse_match(&map["key"], "==", &entry[0]);
                new([matches.clone(), key].concat(), &entry[1])
            });
            return entries.collect();
        } else if let Some(rule) = new(matches.clone(), statement) {
            return vec![rule];
        } else if statement
            .get("limit")
            .is_some_and(|limit| limit["inv"] != true)
        {
            matches.push(Test::WithinLimit.into());
        } else if !["counter", "log"]
            .iter()
            .any(|key| statement.get(key).is_some())
        {
            matches.push(Test::Unknown.into());
        }
    }
    Vec::new()
}

fn verdict(rule: &Value, statement: &Value) -> Option<Verdict> {
    let (kind, body) = statement.as_object()?.iter().next()?;
    let target = || full_name(rule, text(&body["target"]));
    Some(match kind.as_str() {
        "accept" => Verdict::Accept,
        "drop" | "reject" => Verdict::Drop,
        "return" => Verdict::Return,
        "jump" => Verdict::Jump(target()),
        "goto" => Verdict::Goto(target()),
        _ => return None,
    })
}

/// A test, and before it the one that it implies: `tcp dport` matches only TCP.
fn parse_match(left: &Value, operator: &str, right: &Value) -> Vec<Match> {
    let implied = match text(&left["payload"]["protocol"]) {
        "ip" => Some(Match {
            test: Test::Ipv6,
            is_negated: true,
        }),
        "ip6" => Some(Test::Ipv6.into()),
        "" | "th" => None,
        name => Some(Test::Protocol(Vec::from_iter(protocol_named(name))).into()),
    };
    let test = Match {
        test: parse_test(left, operator, right).unwrap_or(Test::Unknown),
        is_negated: operator == "!=",
    };
    implied.into_iter().chain([test]).collect()
}

fn parse_test(left: &Value, operator: &str, right: &Value) -> Option<Test> {
    let (kind, selector) = left.as_object()?.iter().next()?;
    let field = selector.get("field").or_else(|| selector.get("key"));
    let names = || items(right).iter().map(text);
    let interfaces = || names().map(str::to_owned).collect();
    let is_set = text(right).starts_with('@');

    Some(match (kind.as_str(), field.map_or("", text)) {
        ("payload", "dport") => Test::Port(ports(operator, right)?),
        ("ct", "proto-dst") if selector["dir"] == "original" => {
            Test::OriginalPort(ports(operator, right)?)
        }
        ("payload", "saddr") if is_set => Test::SourceSet,
        _ if is_set => return None,
        ("payload", "saddr") => Test::Source(addresses(right)?),
        ("payload", "daddr") => Test::Destination(addresses(right)?),
        ("payload", "protocol" | "nexthdr") | ("meta", "l4proto") => {
            // Without /etc/protocols, nft prints numbers.
            let name = |item: &Value| {
                item.as_str()
                    .map_or_else(|| item.to_string(), str::to_owned)
            };
            let all = items(right).iter().map(name);
            Test::Protocol(all.filter_map(|name| protocol_named(&name)).collect())
        }
        ("meta", "nfproto") if *right == "ipv6" => Test::Ipv6,
        ("meta", "iif" | "iifname") => Test::Input(interfaces()),
        ("meta", "oif" | "oifname") => Test::Output(interfaces()),
        ("ct", "state") => Test::Constant(names().any(|state| state == "new")),
        ("ct", "status") => Test::Constant(names().any(|status| status == "dnat")),
        ("payload", "flags") => Test::Constant(names().any(|flag| flag == "syn")),
        ("fib", _) if selector["result"] == "type" => Test::Constant(*right == "local"),
        _ => return None,
    })
}

fn ports(operator: &str, right: &Value) -> Option<Vec<RangeInclusive<u16>>> {
    let number = |value: &Value| u16::try_from(value.as_u64()?).ok();
    let range = |item: &Value| {
        if let Some(ends) = item.get("range") {
            return Some(number(&ends[0])?..=number(&ends[1])?);
        }
        let port = number(item)?;
        Some(match operator {
            "<" => 0..=port.checked_sub(1)?,
            "<=" => 0..=port,
            ">" => port.checked_add(1)?..=u16::MAX,
            ">=" => port..=u16::MAX,
            _ => port..=port,
        })
    };
    items(right).iter().map(range).collect()
}

fn addresses(right: &Value) -> Option<Vec<RangeInclusive<IpAddr>>> {
    let address = |value: &Value| text(value).parse::<IpAddr>().ok();
    let range = |item: &Value| {
        // An element with a comment, a counter or a timeout.
        let item = item["elem"].get("val").unwrap_or(item);
        if let Some(prefix) = item.get("prefix") {
            let length = u8::try_from(prefix["len"].as_u64()?).ok()?;
            return Some(addresses_of(
                IpNet::new(address(&prefix["addr"])?, length).ok()?,
            ));
        }
        let ends = item
            .get("range")
            .map_or([item, item], |ends| [&ends[0], &ends[1]]);
        Some(address(ends[0])?..=address(ends[1])?)
    };
    items(right).iter().map(range).collect()
}
