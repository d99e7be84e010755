//! The resolver's own lookups, which show whether a name still has an idle address.

use std::net::IpAddr;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};

use super::egress;
use super::reply::Transport;
use super::upstream::Upstreams;

/// The present addresses of a name. `None` unless a server has replied for both IP families.
pub(super) async fn resolve(upstreams: &Upstreams, name: &str) -> Option<Vec<IpAddr>> {
    let name = Name::from_ascii(format!("{name}.")).ok()?;
    let mut addresses = Vec::new();
    for kind in [RecordType::A, RecordType::AAAA] {
        let reply = query(upstreams, Query::query(name.clone(), kind)).await?;
        let found = egress::found(&reply, &name).addresses;
        addresses.extend(found.into_iter().map(|(address, _)| address));
    }
    Some(addresses)
}

async fn query(upstreams: &Upstreams, question: Query) -> Option<Vec<u8>> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(question);
    let request = request.to_vec().ok()?;

    for transport in [Transport::Udp, Transport::Tcp] {
        let reply = upstreams.query(&request, transport).await?;
        let metadata = Message::from_vec(&reply).ok()?.metadata;
        if !metadata.truncation {
            let code = metadata.response_code;
            return matches!(code, ResponseCode::NoError | ResponseCode::NXDomain).then_some(reply);
        }
    }
    None
}
