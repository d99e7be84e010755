//! Block lists as they are published: an address, a subnet or a range in each line's first column,
//! or Spamhaus's JSON lines.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};
use serde_json::Value;
use swarm_model::limits::MAX_BANS;
use swarm_model::types::AddressRange;

use crate::format::text::ellipsis;

/// The most lines of a title and a header before the first entry.
const HEADER_LINES: usize = 3;
const MAX_WARNINGS: usize = 10;
const AMBIGUOUS: &str =
    "write a range as FIRST-LAST, a subnet as ADDRESS/N, or one address on each line";

#[derive(Debug, Default)]
pub(crate) struct BlockList {
    pub(crate) ranges: Vec<AddressRange>,
    pub(crate) warnings: Vec<String>,
}

/// Reads the text of the file `name`. It stops after more ranges than a swarm can ban.
pub(crate) fn parse(name: &str, text: &str) -> Result<BlockList, String> {
    let (mut list, mut headers) = (BlockList::default(), Vec::new());
    for (number, line) in (1_u64..).zip(text.lines().map(str::trim)) {
        let located = |text: &str| format!("{name}:{number}: {text}");
        let mut warn = |text: &str| list.warnings.push(located(text));
        let is_at_top = list.ranges.is_empty() && headers.len() < HEADER_LINES;
        let (content, comment) = split_comment(line);
        let partial = format!("only the first address is read: {AMBIGUOUS}");
        match entry(content) {
            Ok(ranges) => {
                let field = comment.split(';').next().unwrap_or_default().trim();
                if !ranges.is_empty() && field.parse::<AddressRange>().is_ok() {
                    warn(&partial);
                }
                list.ranges.extend(ranges);
            }
            Err(error) if is_at_top && !columns(line).any(resembles_address) => {
                warn("skipped as a header");
                headers.push(located(&error));
            }
            Err(error) => {
                // A semicolon also begins a comment, which may have any text.
                let first = line.split_once(';').and_then(|it| it.0.trim().parse().ok());
                list.ranges.push(first.ok_or_else(|| located(&error))?);
                warn(&partial);
            }
        }
        if list.ranges.len() > MAX_BANS {
            break;
        }
    }
    if let more @ 1.. = list.warnings.len().saturating_sub(MAX_WARNINGS) {
        list.warnings.truncate(MAX_WARNINGS);
        list.warnings
            .push(format!("{name}: {more} more such lines"));
    }
    let is_no_list = list.ranges.is_empty();
    headers
        .into_iter()
        .find(|_| is_no_list)
        .map_or(Ok(list), Err)
}

/// A semicolon begins a comment, except between two columns that have no spaces.
fn split_comment(line: &str) -> (&str, &str) {
    let split = line.split_once(';').filter(|(before, after)| {
        let field = after.split([';', '#']).next().unwrap_or_default();
        before.ends_with(char::is_whitespace) || field.trim_end().contains(char::is_whitespace)
    });
    split
        .filter(|_| !line.starts_with('{'))
        .unwrap_or((line, ""))
}

fn columns(line: &str) -> impl Iterator<Item = &str> {
    let content = line.split('#').next().unwrap_or_default();
    let all = content.split(|it: char| it.is_whitespace() || ",;|\"'".contains(it));
    all.filter(|column| !column.is_empty())
}

fn resembles_address(column: &str) -> bool {
    column.contains("::") || column.matches(['.', ':']).count() >= 3 || column.starts_with('{')
}

fn entry(line: &str) -> Result<Vec<AddressRange>, String> {
    let single = |text: &str| {
        let parsed = ellipsis(text, 80).parse::<AddressRange>();
        parsed.map(|it| vec![it]).map_err(|it| it.to_string())
    };
    if line.starts_with('{') {
        let object: Value = serde_json::from_str(line).unwrap_or_default();
        return match object["cidr"].as_str() {
            Some(text) => single(text),
            None if object["type"] == "metadata" => Ok(Vec::new()),
            None => Err("a line of JSON must be an object with the member \"cidr\"".to_owned()),
        };
    }
    let is_comment = line.trim_start_matches('"').starts_with(';');
    let is_address = |text: &str| text.trim_start_matches('-').parse::<AddressRange>().is_ok();
    match columns(line).take(3).collect::<Vec<_>>()[..] {
        _ if is_comment => Ok(Vec::new()),
        [] => Ok(Vec::new()),
        [first, "-" | "–" | "to", last] if is_address(last) => between(first, last),
        [first, second, ..] if is_address(second) || is_prefix_length(second) => {
            single(first)?;
            let ranges = between(first, second).ok().filter(|it| is_aligned(it));
            ranges.ok_or_else(|| format!("the second column is ambiguous: {AMBIGUOUS}"))
        }
        [first, ..] => {
            (first.split_once('-')).map_or_else(|| single(first), |it| between(it.0, it.1))
        }
    }
}

fn is_prefix_length(column: &str) -> bool {
    column
        .strip_prefix('/')
        .is_some_and(|it| it.bytes().all(|it| it.is_ascii_digit()))
}

/// Whether two columns are the ends of a range, and neither two clients nor a netmask.
fn is_aligned(ranges: &[AddressRange]) -> bool {
    let is_block = |it: &AddressRange| it.prefix_len <= if it.address.is_ipv4() { 24 } else { 64 };
    let is_mask = |it: &AddressRange| it.last() == IpAddr::from([255; 4]);
    ranges.len() == 1 || (ranges.iter().all(is_block) && !ranges.iter().any(is_mask))
}

/// The fewest subnets that cover a range exactly.
fn between(first: &str, last: &str) -> Result<Vec<AddressRange>, String> {
    let subnets: Vec<IpNet> = match (first.parse(), last.parse()) {
        (Ok(IpAddr::V4(a)), Ok(IpAddr::V4(b))) if a <= b => {
            Ipv4Subnets::new(a, b, 0).map(IpNet::V4).collect()
        }
        (Ok(IpAddr::V6(a)), Ok(IpAddr::V6(b))) if a <= b => {
            Ipv6Subnets::new(a, b, 0).map(IpNet::V6).collect()
        }
        _ => {
            return Err(format!(
                "\"{first:.50}-{last:.50}\" is not a range such as 203.0.113.5-203.0.113.9"
            ));
        }
    };
    let range = |it: IpNet| AddressRange {
        address: it.addr(),
        prefix_len: it.prefix_len(),
    };
    Ok(subnets.into_iter().map(range).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_lists_are_read_as_they_are_published() {
        for (text, expected, warnings) in [
            (
                "# a\n; b\n\n 192.0.2.0/24 ; SBL1\n::1 # c",
                "192.0.2.0/24 ::1",
                0,
            ),
            (
                "{\"cidr\":\"::2/127\"}\n{\"type\":\"metadata\"}",
                "::2/127",
                0,
            ),
            (
                "ip,reason\n\"192.0.2.1\",\"a, b\"\n,\n::1\t24",
                "192.0.2.1 ::1",
                1,
            ),
            (
                "192.0.2.1-192.0.2.3\n::2 - ::3",
                "192.0.2.1 192.0.2.2/31 ::2/127",
                0,
            ),
            ("192.0.2.0;192.0.4.255;XX", "192.0.2.0/23 192.0.4.0/24", 0),
            ("192.0.2.1 ; 192.0.2.9", "192.0.2.1", 1),
            ("192.0.2.0 ; 192.0.3.255", "192.0.2.0", 1),
            ("192.0.2.0 ; 192.0.3.255 was its peer", "192.0.2.0", 0),
            ("192.0.2.0;192.0.3.255 was its peer", "192.0.2.0", 0),
            ("192.0.2.0; to 192.0.3.255", "192.0.2.0", 0),
            ("192.0.2.0 # 192.0.3.255", "192.0.2.0", 0),
        ] {
            let list = parse("list", text).unwrap();
            let found: Vec<_> = list.ranges.iter().map(ToString::to_string).collect();
            assert_eq!(
                (&*found.join(" "), list.warnings.len()),
                (expected, warnings)
            );
        }
        for (text, expected) in [
            ("::1\n192.0.2.1,203.0.113.9", "list:2: the second column"),
            ("192.0.2.0 255.255.255.255", "list:1: the second column"),
            ("192.0.2.0 /24", "list:1: the second column"),
            ("192.0.2.9-192.0.2.1", "is not a range"),
            ("192.0.2.300\n::1", "list:1: \"192.0.2.300\" is not"),
            ("Too many requests", "list:1: \"Too\" is not"),
            ("{\"cidr\":\"::1", "a line of JSON"),
        ] {
            let error = parse("list", text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_range_becomes_subnets_without_gaps(a: u32, b: u32) {
            let [first, last] = [a.min(b), a.max(b)].map(std::net::Ipv4Addr::from);
            let ranges = parse("list", &format!("{first}-{last}")).unwrap().ranges;
            let size: u64 = ranges.iter().map(|it| 1_u64 << (32 - it.prefix_len)).sum();
            assert_eq!((ranges[0].address, size), (first.into(), u64::from(a.abs_diff(b)) + 1));
        }
    }
}
