//! The IPsec policies of a namespace, from the kernel's XFRM interface (linux/xfrm.h).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nix::libc::{AF_INET, AF_INET6, EINVAL, EPERM, EPROTONOSUPPORT, NETLINK_XFRM};
use rtnetlink::sys::{AsyncSocket as _, AsyncSocketExt as _, TokioSocket};
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{
    IPSEC_BYPASS, IPSEC_IN, IPSEC_KERNEL, IPSEC_OUT, IPSEC_REQUIRED, IpsecPolicy, IpsecSelector,
};

use crate::error::NetError;

/// Types of messages.
const ERROR: u16 = 2;
const DONE: u16 = 3;
const GET_POLICY: u16 = 21;
const GET_DEFAULT: u16 = 40;
/// `NLM_F_REQUEST`, and that with `NLM_F_DUMP`.
const REQUEST: u16 = 1;
const DUMP: u16 = 0x301;
/// The multicast groups `XFRMNLGRP_EXPIRE` and `XFRMNLGRP_POLICY`.
const GROUPS: [u32; 2] = [2, 4];
/// Types of attributes.
const TEMPLATES: u16 = 5;
const MARK: u16 = 21;
const INTERFACE_ID: u16 = 31;
/// Sizes of `struct nlmsghdr`, `struct xfrm_userpolicy_info` and `struct xfrm_user_tmpl`.
const HEADER_LEN: usize = 16;
const POLICY_LEN: usize = 168;
const TEMPLATE_LEN: usize = 64;
/// `XFRM_POLICY_BLOCK`, and `XFRM_USERPOLICY_BLOCK`.
const BLOCK: u8 = 1;

/// The policies of the calling thread's namespace that apply to unmarked packets. Those with a mark
/// or an interface identifier belong to a tunnel device, which the programs send through.
pub async fn policies() -> Result<Vec<IpsecPolicy>, NetError> {
    match read().await {
        Err(error) if is_unavailable(&error) => Ok(Vec::new()),
        read => read.map_err(|source| NetError::System {
            action: "list the IPsec policies",
            source,
        }),
    }
}

/// A socket that gets a message when a policy changes; `None` if the kernel has no IPsec.
pub(crate) fn subscribe() -> io::Result<Option<TokioSocket>> {
    let subscribed = open().and_then(|socket| {
        (GROUPS.iter()).try_for_each(|group| socket.socket_ref().add_membership(*group))?;
        Ok(socket)
    });
    match subscribed {
        Err(error) if is_unavailable(&error) => Ok(None),
        subscribed => subscribed.map(Some),
    }
}

/// A process that may not read the policies may not load the programs either.
fn is_unavailable(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(EPROTONOSUPPORT | EPERM))
}

fn open() -> io::Result<TokioSocket> {
    let socket = TokioSocket::new(NETLINK_XFRM)?;
    socket.socket_ref().bind_auto()?;
    Ok(socket)
}

async fn read() -> io::Result<Vec<IpsecPolicy>> {
    let socket = open()?;
    let listed = request(&socket, GET_POLICY, DUMP).await?;
    let mut all: Vec<_> = listed.iter().filter_map(|it| parse_policy(it)).collect();
    match request(&socket, GET_DEFAULT, REQUEST).await {
        // Before Linux 5.15 there is no default policy.
        Err(error) if error.raw_os_error() == Some(EINVAL) => {}
        defaults => all.extend(defaults?.iter().flat_map(|it| parse_defaults(it))),
    }
    Ok(all)
}

/// The payloads of the kernel's replies.
async fn request(socket: &TokioSocket, kind: u16, flags: u16) -> io::Result<Vec<Vec<u8>>> {
    // A dump takes only attributes. The other request has three bytes, and their padding.
    let len: u8 = if flags == DUMP { 16 } else { 20 };
    let mut message = u32::from(len).to_ne_bytes().to_vec();
    message.extend([kind, flags].map(u16::to_ne_bytes).as_flattened());
    message.resize(len.into(), 0);
    socket.send(&message).await?;
    let mut payloads = Vec::new();
    loop {
        let (datagram, _) = socket.recv_from_full().await?;
        for (kind, payload) in messages(&datagram) {
            if kind != ERROR && kind != DONE {
                payloads.push(payload.to_vec());
                continue;
            }
            return match field(payload, 0).map(i32::from_ne_bytes) {
                Some(code @ ..0) => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                Some(_) | None => Ok(payloads),
            };
        }
        if flags != DUMP {
            return Ok(payloads);
        }
    }
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// The type and the payload of each record in a list. `header` reads a record's length and type.
fn records(
    mut rest: &[u8],
    header_len: usize,
    header: fn(&[u8]) -> Option<(usize, u16)>,
) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let (len, kind) = header(rest)?;
        let payload = rest.get(header_len..len)?;
        rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, payload))
    })
}

fn messages(datagram: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    records(datagram, HEADER_LEN, |it| {
        let len = u32::from_ne_bytes(field(it, 0)?).try_into().ok()?;
        Some((len, u16::from_ne_bytes(field(it, 4)?)))
    })
}

fn attribute(policy: &[u8], wanted: u16) -> Option<&[u8]> {
    let mut all = records(policy.get(POLICY_LEN..)?, 4, |it| {
        let len = u16::from_ne_bytes(field(it, 0)?).into();
        Some((len, u16::from_ne_bytes(field(it, 2)?)))
    });
    Some(all.find(|(kind, _)| *kind == wanted)?.1)
}

/// Reads `struct xfrm_userpolicy_info` with its attributes. `None` for a policy that the programs
/// need not know.
fn parse_policy(bytes: &[u8]) -> Option<IpsecPolicy> {
    let word = |bytes, offset| field(bytes, offset).map(u32::from_ne_bytes);
    let half = |offset| field(bytes, offset).map(u16::from_ne_bytes);
    let is_set = |kind| {
        attribute(bytes, kind)
            .and_then(|it| word(it, 0))
            .is_some_and(|it| it != 0)
    };
    let [direction, verdict] = field(bytes, 160)?;
    let direction = u32::from(direction);
    if ![IPSEC_IN, IPSEC_OUT].contains(&direction) || is_set(MARK) || is_set(INTERFACE_ID) {
        return None;
    }
    let address = |offset| match i32::from(half(40)?) {
        AF_INET => field::<4>(bytes, offset).map(IpAddr::from),
        AF_INET6 => field::<16>(bytes, offset).map(IpAddr::from),
        _ => None,
    };
    let [dst_len, src_len, proto] = field(bytes, 42)?;
    let mut ends = [
        ((address(0)?, dst_len), half(32)?, half(34)?),
        ((address(16)?, src_len), half(36)?, half(38)?),
    ];
    if direction == IPSEC_OUT {
        ends.reverse();
    }
    let [local, remote] = ends;
    let (action, reqid) = action(bytes, direction, verdict);
    let mut selector = IpsecSelector {
        ports_be: [local.1, remote.1],
        masks_be: [local.2, remote.2],
        reqid,
        proto,
        action,
        pad: 0,
    };
    // The programs compare neither the interface, nor what other protocols have in place of ports.
    let has_ports = [0, ipproto::TCP, ipproto::UDP].contains(&proto);
    if word(bytes, 48)? != 0 || (!has_ports && selector.masks_be != [0; 2]) {
        if action == IPSEC_BYPASS {
            return None;
        }
        selector.action = IPSEC_KERNEL;
        if !has_ports {
            selector.masks_be = [0; 2];
        }
    }
    Some(IpsecPolicy {
        direction,
        local: local.0,
        remote: remote.0,
        priority: word(bytes, 152)?,
        selector,
    })
}

/// What the programs do with the packets of a policy, and the `reqid` that it demands.
fn action(policy: &[u8], direction: u32, verdict: u8) -> (u8, u32) {
    const REQID: usize = 44;
    const OPTIONAL: usize = 50;
    let templates = attribute(policy, TEMPLATES).unwrap_or_default();
    let mut required = (templates.chunks(TEMPLATE_LEN)).filter(|it| it.get(OPTIONAL) == Some(&0));
    // The last template is the outermost, which the kernel decrypts first.
    match required.next_back() {
        _ if verdict == BLOCK => (IPSEC_KERNEL, 0),
        Some(outer) => (
            IPSEC_REQUIRED,
            field(outer, REQID).map_or(0, u32::from_ne_bytes),
        ),
        None if direction == IPSEC_OUT && !templates.is_empty() => (IPSEC_KERNEL, 0),
        None => (IPSEC_BYPASS, 0),
    }
}

/// Reads `struct xfrm_userpolicy_default`, as policies that apply after all others.
fn parse_defaults(bytes: &[u8]) -> Vec<IpsecPolicy> {
    let [input, _forward, output] = field(bytes, 0).unwrap_or_default();
    let blocked = [(IPSEC_IN, input), (IPSEC_OUT, output)].into_iter();
    let families: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let of_direction = |(direction, _)| {
        families.map(|all| IpsecPolicy {
            direction,
            local: (all, 0),
            remote: (all, 0),
            priority: u32::MAX,
            selector: IpsecSelector {
                action: IPSEC_KERNEL,
                ..IpsecSelector::default()
            },
        })
    };
    (blocked.filter(|it| it.1 == BLOCK).flat_map(of_direction)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_message_makes_the_parser_panic(
            mut bytes in proptest::collection::vec(prop_oneof![0..8_u8, any::<u8>()], 0..400),
        ) {
            prop_assert!(messages(&bytes).count() <= bytes.len() / HEADER_LEN);
            prop_assert!(parse_defaults(&bytes).len() <= 4);
            if let Some(family) = bytes.get_mut(40..42) {
                family.copy_from_slice(&2_u16.to_ne_bytes());
            }
            prop_assert!(parse_policy(&bytes).is_none_or(|it| it.local.0.is_ipv4()));
        }
    }
}
