//! TCP (RFC 9293), as far as translations and resets need it.

/// Length of the header without options.
pub const LEN: usize = 20;
/// Offset of the checksum.
pub const CSUM_OFFSET: usize = 16;
/// Offset of the byte with the header's length.
pub const DATA_OFFSET: usize = 12;
/// Offset of the flags in the header.
pub const FLAGS_OFFSET: usize = 13;
/// Flag bits of [`TcpHdr::flags`].
pub const FIN: u8 = 0x01;
/// Flag bits of [`TcpHdr::flags`].
pub const SYN: u8 = 0x02;
/// Flag bits of [`TcpHdr::flags`].
pub const RST: u8 = 0x04;
/// Flag bits of [`TcpHdr::flags`].
pub const PSH: u8 = 0x08;
/// Flag bits of [`TcpHdr::flags`].
pub const ACK: u8 = 0x10;

/// Whether a packet with these TCP flags opens a connection.
#[inline(always)]
pub const fn is_syn(flags: u8) -> bool {
    flags & (SYN | ACK) == SYN
}

/// Whether a packet with these TCP flags accepts a connection that its receiver has opened.
#[inline(always)]
pub const fn is_syn_ack(flags: u8) -> bool {
    flags & (SYN | ACK) == SYN | ACK
}

/// Whether these flags accept or refuse a new connection.
#[inline(always)]
pub const fn is_syn_or_rst(flags: u8) -> bool {
    flags & (SYN | RST) != 0
}

/// The header.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TcpHdr {
    /// Source port.
    pub sport_be: u16,
    /// Destination port.
    pub dport_be: u16,
    /// Sequence number, network byte order.
    pub seq: [u8; 4],
    /// Acknowledged number, network byte order.
    pub ack: [u8; 4],
    /// Header length in words, in the upper four bits.
    pub data_offset: u8,
    /// [`FIN`], [`SYN`], [`RST`], [`ACK`].
    pub flags: u8,
    /// Window.
    pub window_be: u16,
    /// Checksum.
    pub csum_be: u16,
    /// Urgent pointer.
    pub urgent_be: u16,
}

const _: () = assert!(size_of::<TcpHdr>() == LEN);

impl TcpHdr {
    /// The reset for a segment with this header and so many bytes of payload (RFC 9293, section
    /// 3.10.7.1). Its checksum is zero.
    #[inline(always)]
    pub const fn reset(&self, content: u16) -> Self {
        let (seq, ack, flags) = if self.flags & ACK == 0 {
            let opens = (self.flags & SYN != 0) as u32;
            let closes = (self.flags & FIN != 0) as u32;
            let received = content as u32 + opens + closes;
            let next = u32::from_be_bytes(self.seq).wrapping_add(received);
            ([0; 4], next.to_be_bytes(), RST | ACK)
        } else {
            (self.ack, [0; 4], RST)
        };
        Self {
            sport_be: self.dport_be,
            dport_be: self.sport_be,
            seq,
            ack,
            data_offset: 5 << 4,
            flags,
            window_be: 0,
            csum_be: 0,
            urgent_be: 0,
        }
    }

    /// Sum of the header's words, for a checksum.
    #[inline(always)]
    pub const fn sum(&self) -> u32 {
        let [s0, s1, s2, s3] = self.seq;
        let [a0, a1, a2, a3] = self.ack;
        self.sport_be as u32
            + self.dport_be as u32
            + u16::from_ne_bytes([s0, s1]) as u32
            + u16::from_ne_bytes([s2, s3]) as u32
            + u16::from_ne_bytes([a0, a1]) as u32
            + u16::from_ne_bytes([a2, a3]) as u32
            + u16::from_ne_bytes([self.data_offset, self.flags]) as u32
            + self.window_be as u32
            + self.csum_be as u32
            + self.urgent_be as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_acknowledges_the_segment_that_caused_it() {
        let segment = |flags| TcpHdr {
            sport_be: 4000_u16.to_be(),
            dport_be: 80_u16.to_be(),
            seq: 100_u32.to_be_bytes(),
            ack: 700_u32.to_be_bytes(),
            data_offset: 8 << 4,
            flags,
            window_be: 9,
            csum_be: 9,
            urgent_be: 0,
        };
        for (flags, content, seq, ack, expected) in [
            (SYN, 0, 0, 101, RST | ACK),
            (SYN, 10, 0, 111, RST | ACK),
            (FIN, 10, 0, 111, RST | ACK),
            (ACK, 10, 700, 0, RST),
            (SYN | ACK, 0, 700, 0, RST),
        ] {
            let reset = segment(flags).reset(content);
            assert_eq!(u32::from_be_bytes(reset.seq), seq, "{flags}");
            assert_eq!(u32::from_be_bytes(reset.ack), ack, "{flags}");
            assert_eq!(reset.flags, expected, "{flags}");
            assert_eq!(reset.dport_be, 4000_u16.to_be());
        }
        let last = TcpHdr {
            seq: [0xff; 4],
            ..segment(SYN)
        };
        assert_eq!(last.reset(0).ack, [0; 4], "numbers wrap around");
    }
}
