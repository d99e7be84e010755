//! The multicast groups that the sockets of a namespace have joined.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::error::NetError;
use crate::netns::Netns;

/// The groups with the indexes of their interfaces, without those that the kernel joins by itself.
pub async fn groups(namespace: &Netns) -> Result<Vec<(u32, IpAddr)>, NetError> {
    // A kernel without one of the families lacks its file.
    let read =
        |name| fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default();
    let (ipv4, ipv6) = namespace
        .run_in_async(move || (read("igmp"), read("igmp6")))
        .await?;
    Ok(parse(&ipv4, &ipv6))
}

/// In `igmp` a line for each interface is followed by an indented one for each of its groups.
fn parse(igmp: &str, igmp6: &str) -> Vec<(u32, IpAddr)> {
    let (mut found, mut ifindex) = (Vec::new(), None);
    for line in igmp.lines() {
        let first = line.split_whitespace().next().unwrap_or_default();
        if line.starts_with('\t') {
            let group = u32::from_str_radix(first, 16).map(|it| Ipv4Addr::from(it.to_ne_bytes()));
            found.extend(ifindex.zip(group.ok().map(IpAddr::V4)));
        } else {
            ifindex = first.parse().ok();
        }
    }
    found.extend(igmp6.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let ifindex = words.next()?.parse().ok()?;
        let group = u128::from_str_radix(words.nth(1)?, 16).ok()?;
        Some((ifindex, IpAddr::V6(Ipv6Addr::from_bits(group))))
    }));
    found.retain(|(_, group)| !is_implied(*group));
    found
}

/// All hosts, interface-local groups, and those of neighbour discovery (RFC 4291 section 2.7.1).
fn is_implied(group: IpAddr) -> bool {
    match group {
        IpAddr::V4(group) => group == Ipv4Addr::new(224, 0, 0, 1),
        IpAddr::V6(group) => matches!(
            group.segments(),
            [0xff01, ..]
                | [0xff02, 0, 0, 0, 0, 0, 0, 1]
                | [0xff02, 0, 0, 0, 0, 1, 0xff00..=0xffff, _]
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_groups_that_a_socket_has_joined_are_listed() {
        let hex = |octets| format!("{:08X}", u32::from_ne_bytes(octets));
        let igmp = format!(
            "Idx\tDevice    : Count Querier\tGroup    Users Timer\tReporter\n\
             7\teth0      :     2      V3\n\t\t\t\t{}     1 0:00000000\t\t0\n\t\t\t\t{}     1 0:00000000\t\t0\n",
            hex([239, 1, 2, 3]),
            hex([224, 0, 0, 1])
        );
        let igmp6 = "7    eth0 ff0200000000000000000001ff000002     1 00000004 0\n\
                     7    eth0 ff020000000000000000000000000001     1 0000000C 0\n\
                     8    eth1 ff0200000000000000000000000000fb     1 00000004 0\n";
        let expected =
            [(7, "239.1.2.3"), (8, "ff02::fb")].map(|(index, it)| (index, it.parse().unwrap()));
        assert_eq!(parse(&igmp, igmp6), expected);
    }
}
