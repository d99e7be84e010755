//! The host's routing rules and tc filters, which the agent only reads.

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
}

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
            }
        }
        rule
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
