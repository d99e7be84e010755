//! Rejects packets to a service that has no backend. Otherwise a client would time out after
//! minutes.
//!
//! TCP gets a reset, UDP "port unreachable" (RFC 1122, section 4.1.3.1), as from a host whose port
//! is closed. The packet itself becomes the reply, so there is never more to send than was
//! received. `rate_limit` limits how many there are.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::csum;
use swarm_common::hdr::{EthHdr, TcpHdr, ipproto, tcp};
use swarm_common::verdict::{DropReason, Verdict};

use crate::ip::{Family, Ip};
use crate::packet::{CsumChange, Packet, Parsed};
use crate::rate_limit::{self, Sender};

/// The whole reset.
const LEN: usize = Ip::L4 + tcp::LEN;

/// Sends the reply instead of the packet, which is as its client has sent it.
#[inline(always)]
pub fn send(packet: Packet, parsed: &Parsed, sender: Sender) -> Result<Verdict, DropReason> {
    let is_tcp = parsed.tuple.proto == ipproto::TCP;
    // A RST never gets a reply, and a ping only from a backend.
    if parsed.tcp_flags & tcp::RST != 0 || !(is_tcp || parsed.tuple.proto == ipproto::UDP) {
        return Err(DropReason::NoBackend);
    }
    rate_limit::check_reply(sender, parsed.tuple.src)?;
    let failed = if is_tcp {
        reset_client(packet.skb())
    } else {
        Ip::send_port_unreachable(packet)
    };
    if failed == 0 {
        Ok(Verdict::Refused)
    } else {
        Err(DropReason::NoBackend)
    }
}

/// Global, so that the verifier checks it once (`conntrack::Kind`).
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn reset_client(skb: *mut __sk_buff) -> u32 {
    u32::from(reset(Packet::new(black_box(skb))).is_err())
}

/// Reads each header only where it is replaced: all at once they would not fit the stack.
#[inline(always)]
fn reset(packet: Packet) -> Result<(), DropReason> {
    let mut reset = {
        let len = Ip::load_len(packet)?;
        let segment: TcpHdr = packet.load(Ip::L4)?;
        let headers = (Ip::HEADER_LEN as u16) + u16::from(segment.data_offset >> 4) * 4;
        segment.reset(len.saturating_sub(headers))
    };
    packet.resize(LEN as u32)?;
    packet.make_linear(LEN);
    let ethernet: EthHdr = packet.load(0)?;
    packet.store(
        0,
        &EthHdr {
            dst: ethernet.src,
            src: ethernet.dst,
            ether_type_be: Ip::ETHER_TYPE_BE,
        },
    )?;
    let pseudo_header = Ip::write_reply_header(packet, ipproto::TCP, tcp::LEN as u16)?;
    let rest = reset.sum();
    reset.csum_be = csum::fold(pseudo_header);
    packet.store(Ip::L4, &reset)?;
    // A packet whose checksum the sender has left unfinished stays one: its field holds the sum of
    // the pseudo header, and the kernel ignores the change. Any other packet gets the whole
    // checksum, because this change turns `!s` into `!(!s + 2s + rest)`.
    let change = csum::fold(u32::from(reset.csum_be) * 2 + rest);
    let kind = CsumChange::word(false);
    packet.replace_l4(Ip::L4 + tcp::CSUM_OFFSET, 0, change.into(), kind)?;
    Packet::redirect(packet.ifindex());
    Ok(())
}
