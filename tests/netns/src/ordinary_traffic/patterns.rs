//! The kinds of conversation, packet by packet.

use std::time::Duration;

use swarm_abi::hdr::tcp::{ACK, FIN, PSH, RST, SYN};

use self::{
    Side::{Client, Server},
    Step::{Datagram, Idle, Old, Pause, Repeat, Restart, Segment, UntilEnd},
};

/// The least time between two packets of a conversation.
pub(super) const TICK: Duration = Duration::from_millis(20);
const SECOND: u32 = 50;
const SLOW: Step = Pause(3 * SECOND);
const DATA: u8 = PSH | ACK;

pub const PUSHES: &str = "pushes";
pub const SLOW_UDP_REPLY: &str = "slow UDP reply";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Server,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// A segment with these flags, which acknowledges all that the other side has sent.
    Segment(Side, u8),
    /// A retransmission of the side's last SYN or FIN.
    Repeat(Side, u8),
    /// A segment with the numbers from before [`Restart`].
    Old(Side, u8),
    Datagram(Side),
    /// A new connection begins on the same ports.
    Restart,
    /// Silence for so many ticks.
    Pause(u32),
    /// Silence for a random time within the run.
    Idle,
    /// Silence until the churn has ended.
    UntilEnd,
}

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) name: &'static str,
    /// Its share of the table that it is in, in percent.
    pub(super) percent: u32,
    pub(super) parts: &'static [&'static [Step]],
}

impl Pattern {
    pub(super) fn is_udp(&self) -> bool {
        matches!(self.parts[0][0], Datagram(_))
    }

    pub(super) fn step(&self, mut number: usize) -> Option<Step> {
        for part in self.parts {
            if number < part.len() {
                return Some(part[number]);
            }
            number -= part.len();
        }
        None
    }
}

const fn pattern(percent: u32, name: &'static str, parts: &'static [&'static [Step]]) -> Pattern {
    Pattern {
        name,
        percent,
        parts,
    }
}

const CONNECT: Step = Segment(Client, SYN);
const ACCEPT: Step = Segment(Server, SYN | ACK);
const HANDSHAKE: &[Step] = &[CONNECT, ACCEPT, Segment(Client, ACK)];
const REQUEST: &[Step] = &[Segment(Client, DATA), Segment(Server, DATA)];
const PUSH: &[Step] = &[Segment(Server, DATA), Segment(Client, ACK)];
const QUERY: &[Step] = &[Datagram(Client), Datagram(Server)];
const CLOSE: &[Step] = &close(Client, Server);
const HALF_CLOSE: &[Step] = &[
    Segment(Client, DATA | FIN),
    Segment(Server, ACK),
    SLOW,
    Segment(Server, DATA),
    Segment(Client, ACK),
    Segment(Server, FIN | ACK),
    Segment(Client, ACK),
];
/// A TLS client sends its alert to a socket that is closed.
const CLOSE_NOTIFY: &[Step] = &[
    Segment(Server, FIN | ACK),
    Segment(Client, DATA | FIN),
    Segment(Server, RST),
];
/// The last ACK is lost beyond the host.
const REPEATED_FIN: &[Step] = &[
    Pause(SECOND / 5),
    Repeat(Server, FIN | ACK),
    Segment(Client, ACK),
];
/// The server's backlog is full.
const REPEATED_SYN: &[Step] = &[CONNECT, Pause(SECOND), Repeat(Client, SYN), ACCEPT];
/// The server still has the earlier connection, and acknowledges that.
const CHALLENGE: &[Step] = &[
    Restart,
    CONNECT,
    Old(Server, ACK),
    Old(Client, RST),
    Repeat(Client, SYN),
    ACCEPT,
];

const fn close(first: Side, second: Side) -> [Step; 3] {
    [
        Segment(first, FIN | ACK),
        Segment(second, FIN | ACK),
        Segment(first, ACK),
    ]
}

/// A reset behind data that is not yet acknowledged.
const fn abort(side: Side) -> [Step; 2] {
    [Segment(side, DATA), Segment(side, RST | ACK)]
}

/// The acknowledgement crosses that reset, and gets another one.
const fn crossing(side: Side, peer: Side) -> [Step; 2] {
    [Segment(peer, ACK), Segment(side, RST)]
}

/// Connections that stay open until the end.
#[rustfmt::skip]
pub(super) const HELD: &[Pattern] = &[
    pattern(42, "idle pool", &[HANDSHAKE, &[UntilEnd], REQUEST]),
    pattern(40, "push after silence", &[HANDSHAKE, &[UntilEnd], PUSH]),
    pattern(14, PUSHES, &[HANDSHAKE, REQUEST, &[Idle], PUSH, &[UntilEnd], PUSH]),
    pattern(2, "held after a close", &[HANDSHAKE, CLOSE, &[Restart], HANDSHAKE, &[UntilEnd], PUSH]),
    pattern(2, "held after a challenge", &[HANDSHAKE, CHALLENGE, REQUEST, &[UntilEnd], PUSH]),
];

/// Conversations that come and go meanwhile.
#[rustfmt::skip]
pub(super) const CHURN: &[Pattern] = &[
    pattern(20, "client closes", &[HANDSHAKE, REQUEST, CLOSE]),
    pattern(18, "server closes", &[HANDSHAKE, REQUEST, &close(Server, Client)]),
    pattern(2, "data after the server's close", &[HANDSHAKE, REQUEST, CLOSE_NOTIFY]),
    pattern(12, "client aborts", &[HANDSHAKE, &abort(Client)]),
    pattern(8, "server aborts", &[HANDSHAKE, &abort(Server)]),
    pattern(2, "client's abort is crossed", &[HANDSHAKE, &abort(Client), &crossing(Client, Server)]),
    pattern(2, "server's abort is crossed", &[HANDSHAKE, &abort(Server), &crossing(Server, Client)]),
    pattern(3, "health check", &[&[CONNECT, ACCEPT, Segment(Client, RST | ACK)]]),
    pattern(7, "closed port", &[&[CONNECT, Segment(Server, RST | ACK)]]),
    pattern(2, "half-close", &[HANDSHAKE, HALF_CLOSE]),
    pattern(1, "half-close in the third packet", &[&[CONNECT, ACCEPT], HALF_CLOSE]),
    pattern(1, "repeated FIN", &[HANDSHAKE, CLOSE, REPEATED_FIN]),
    pattern(1, "repeated SYN", &[REPEATED_SYN, REQUEST, CLOSE]),
    pattern(3, "distant client", &[&[CONNECT, ACCEPT, Pause(SECOND / 3)], REQUEST, CLOSE]),
    pattern(2, "port reused after a close", &[HANDSHAKE, CLOSE, &[Restart], HANDSHAKE, CLOSE]),
    pattern(2, "port reused after an abort", &[HANDSHAKE, &abort(Client), &[Restart], HANDSHAKE, CLOSE]),
    pattern(1, "port reused without a close", &[HANDSHAKE, &[Restart], HANDSHAKE, REQUEST, CLOSE]),
    pattern(1, "port reused in TIME_WAIT", &[HANDSHAKE, &close(Server, Client), CHALLENGE, REQUEST, CLOSE]),
    pattern(4, "UDP query", &[QUERY]),
    pattern(3, SLOW_UDP_REPLY, &[&[Datagram(Client), SLOW, Datagram(Server)]]),
    pattern(2, "UDP session", &[QUERY, QUERY, &[SLOW], QUERY, &[SLOW, Datagram(Server)]]),
    pattern(2, "UDP push", &[QUERY, &[SLOW, Datagram(Server)]]),
    pattern(1, "one-way UDP", &[&[Datagram(Client), SLOW, Datagram(Client)]]),
];

pub(super) fn draw(table: &'static [Pattern], random: &mut fastrand::Rng) -> &'static Pattern {
    let (drawn, mut sum) = (random.u32(..100), 0);
    let found = table.iter().find(|pattern| {
        sum += pattern.percent;
        drawn < sum
    });
    found.expect("the shares of a table add up to 100")
}
