//! The host's routing rules and tc filters, which the agent only reads.

use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::rule::{RuleAttribute, RuleFlags, RuleMessage};
use netlink_packet_route::tc::{TcAttribute, TcMessage};

use crate::error::NetError;
use crate::netlink::{Netlink, failed};

/// An `ip rule`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rule {
    pub priority: u32,
    pub is_inverted: bool,
    /// 0 if it looks up none.
    pub table: u32,
    /// The firewall mark that it selects; 0 for none.
    pub mark: u32,
    pub tos: u8,
    /// The name of the input interface that it selects.
    pub input: Option<String>,
    /// The sources that it selects, as an address and a prefix length.
    pub from: Option<(IpAddr, u8)>,
    /// The same for destinations.
    pub to: Option<(IpAddr, u8)>,
}

/// `RT_TABLE_MAIN`.
const MAIN_TABLE: u32 = 254;

impl Rule {
    fn read(message: &RuleMessage) -> Self {
        let mut rule = Self {
            is_inverted: message.header.flags.contains(RuleFlags::Invert),
            tos: message.header.tos,
            ..Self::default()
        };
        for attribute in &message.attributes {
            if let RuleAttribute::Priority(priority) = attribute {
                rule.priority = *priority;
            } else if let RuleAttribute::Table(table) = attribute {
                rule.table = *table;
            } else if let RuleAttribute::FwMark(mark) = attribute {
                rule.mark = *mark;
            } else if let RuleAttribute::IifName(name) = attribute {
                rule.input = Some(name.clone());
            } else if let RuleAttribute::Source(address) = attribute {
                rule.from = Some((*address, message.header.src_len));
            } else if let RuleAttribute::Destination(address) = attribute {
                rule.to = Some((*address, message.header.dst_len));
            }
        }
        rule
    }

    /// Whether it sends a packet past the main table because of its source address.
    pub(crate) fn diverts(&self, source: IpAddr, destination: IpAddr) -> bool {
        let covers = |(network, length), address| {
            IpNet::new(network, length).is_ok_and(|subnet| subnet.contains(&address))
        };
        let Some(from) = self
            .from
            .filter(|from| from.0.is_ipv4() == source.is_ipv4())
        else {
            return false;
        };

        let selects = covers(from, source)
            && self.to.is_none_or(|to| covers(to, destination))
            && self.mark == 0
            && self.input.as_deref().is_none_or(|name| name == "lo");
        self.table != MAIN_TABLE && selects != self.is_inverted
    }
}

impl Netlink {
    /// The routing rules of both families. A kernel without rules for a family refuses the request.
    pub async fn rules(&self) -> Vec<Rule> {
        let mut all = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let listed = self.list(|handle| handle.rule().dump().match_family(family).execute());
            all.extend(listed.await.iter().flatten().map(Rule::read));
        }
        all
    }

    /// The priority and the kind of each tc filter on the ingress of an interface.
    pub async fn ingress_filters(&self, ifindex: u32) -> Result<Vec<(u32, String)>, NetError> {
        let listed = self.list(|handle| {
            let mut filters = handle.traffic_filter().dump().parent_ingress();
            filters.message_mut().header.index = ifindex.cast_signed();
            filters.execute()
        });
        let listed = listed
            .await
            .map_err(failed("list the filters of", ifindex))?;
        let read = |filter: &TcMessage| {
            let kind = filter.attributes.iter().find_map(|it| {
                let TcAttribute::Kind(kind) = it else {
                    return None;
                };
                Some(kind.clone())
            });
            (filter.header.info >> 16, kind.unwrap_or_default())
        };
        Ok(listed.iter().map(read).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rule_by_source_for_another_table_diverts_a_container() {
        let subnet = |text: &str| {
            let subnet: IpNet = text.parse().ok()?;
            Some((subnet.addr(), subnet.prefix_len()))
        };
        let (source, server) = ([172, 30, 0, 2].into(), [192, 0, 2, 53].into());

        for (from, to, table, is_inverted, expected) in [
            ("172.30.0.0/24", "", 100, false, true),
            ("172.30.0.0/24", "192.0.2.0/24", 100, false, true),
            ("172.30.0.0/24", "100.64.0.0/10", 52, false, false),
            ("172.30.0.0/24", "", MAIN_TABLE, false, false),
            ("172.31.0.0/24", "", 100, false, false),
            ("192.0.2.11/32", "", 100, true, true),
            ("fd00::/64", "", 100, true, false),
            ("", "", 52, false, false),
        ] {
            let rule = Rule {
                from: subnet(from),
                to: subnet(to),
                table,
                is_inverted,
                ..Rule::default()
            };
            assert_eq!(rule.diverts(source, server), expected, "{rule:?}");
        }
    }
}
