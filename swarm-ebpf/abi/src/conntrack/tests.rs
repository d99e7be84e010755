use super::port_reuse::{ATTEMPTS, Rank};
use super::table::{Hash, Way, tick};
use super::tcp_state::{after_forward, after_reply, confirms, initial, is_closed, is_reopened};
use super::tcp_window::{self, is_syn_unaccepted, is_valid_first_reply};
use super::timeout::{Expiry, is_stale};
use crate::config::spill_port;
use crate::hdr::{ipproto, tcp};
use crate::maps::{
    FLOW_CONTINUED, FLOW_DSR, FLOW_FIN_FORWARD, FLOW_FIN_REPLY, FLOW_REPLIED, FLOW_RESUMED,
    FLOW_RST, FLOW_SYN_DATA, Flow, FlowValue,
};

#[test]
fn only_a_bare_syn_reopens_a_closing_flow() {
    for (state, flags, of_task, of_outside) in [
        (0, tcp::SYN, false, false),
        (FLOW_FIN_FORWARD, tcp::SYN, true, false),
        (FLOW_FIN_REPLY, tcp::SYN, true, false),
        (FLOW_FIN_FORWARD | FLOW_FIN_REPLY, tcp::SYN, true, true),
        (FLOW_FIN_FORWARD | FLOW_DSR, tcp::SYN, true, false),
        (FLOW_RST, tcp::SYN, true, true),
        (FLOW_RST, tcp::SYN | tcp::ACK, false, false),
        (FLOW_FIN_FORWARD | FLOW_FIN_REPLY, tcp::ACK, false, false),
    ] {
        let found = [false, true].map(|is_outside| is_reopened(state, flags, is_outside));
        assert_eq!(found, [of_task, of_outside], "{state} {flags}");
    }
}

#[test]
fn a_syn_is_accepted_only_by_a_reply_that_acknowledges_it_or_if_it_had_data() {
    const OTHER: u32 = 1 << 24;
    for (state, reply_acked, seq, expected) in [
        (0, 7, 7, true),
        (FLOW_REPLIED, 8, 7, false),
        (FLOW_REPLIED, 0, u32::MAX, false),
        (FLOW_REPLIED, 8, OTHER, true),
        (FLOW_DSR, 7, 7, false),
        (FLOW_DSR, 7, OTHER, true),
        (FLOW_REPLIED | FLOW_CONTINUED, 8, OTHER, false),
        (FLOW_SYN_DATA, 7, 7, false),
    ] {
        let flow = Flow {
            state,
            reply_acked,
            ..Flow::default()
        };
        assert_eq!(is_syn_unaccepted(&flow, seq), expected, "{flow:?} {seq}");
    }
}

#[test]
fn a_connection_that_others_have_opened_is_kept() {
    let state = initial(tcp::SYN | tcp::ACK);
    assert!(!is_closed(state) && !is_reopened(state, tcp::SYN, false));
    assert!(!is_stale(&flow(state, ipproto::TCP, 0), 24 * HOUR));
    assert_eq!(initial(tcp::SYN), 0);
}

#[test]
fn states_accumulate() {
    let state = after_forward(0, tcp::FIN | tcp::ACK);
    assert_eq!(state, FLOW_FIN_FORWARD);
    assert_eq!(
        after_reply(state, tcp::FIN),
        FLOW_FIN_FORWARD | FLOW_FIN_REPLY | FLOW_REPLIED
    );
    assert_eq!(after_reply(0, tcp::RST), FLOW_RST | FLOW_REPLIED);
    assert_eq!(after_reply(state, tcp::ACK), state | FLOW_REPLIED);
}

#[test]
fn a_flow_is_established_by_the_packet_after_the_first_reply() {
    for (state, proto, flags, expected) in [
        (0, ipproto::TCP, tcp::ACK, false),
        (FLOW_REPLIED, ipproto::TCP, tcp::SYN, false),
        (FLOW_REPLIED, ipproto::TCP, tcp::ACK, true),
        (FLOW_REPLIED, ipproto::TCP, 0, false),
        (FLOW_REPLIED, ipproto::TCP, tcp::SYN | tcp::ACK, false),
        (FLOW_REPLIED | FLOW_RST, ipproto::TCP, tcp::ACK, false),
        (FLOW_REPLIED | FLOW_FIN_REPLY, ipproto::TCP, tcp::ACK, true),
        (0, ipproto::UDP, 0, false),
        (FLOW_REPLIED, ipproto::UDP, 0, true),
        (FLOW_REPLIED, ipproto::ICMP, 0, false),
    ] {
        let found = confirms(state, proto, flags);
        assert_eq!(found, expected, "{state} {proto} {flags}");
    }
}

#[test]
fn only_both_fins_or_a_reset_end_a_connection() {
    for (state, expected) in [
        (FLOW_REPLIED, false),
        (FLOW_FIN_FORWARD, false),
        (FLOW_FIN_REPLY, false),
        (FLOW_FIN_FORWARD | FLOW_FIN_REPLY, true),
        (FLOW_RST, true),
    ] {
        assert_eq!(is_closed(state), expected, "{state}");
    }
}

#[test]
fn a_connection_that_goes_on_was_not_reset() {
    let state = FLOW_RST | FLOW_REPLIED;
    for (flags, expected) in [
        (tcp::ACK, FLOW_REPLIED),
        (tcp::ACK | tcp::FIN, FLOW_REPLIED | FLOW_FIN_FORWARD),
        (tcp::ACK | tcp::RST, state),
        (tcp::SYN, FLOW_REPLIED),
    ] {
        assert_eq!(after_forward(state, flags), expected, "{flags}");
    }
}

#[test]
fn only_sequence_numbers_in_the_window_are_accepted() {
    for (seq, expected, is_in_window) in [
        (1000, 1000, true),
        (999, 1000, true),
        (1000 + (1 << 22), 1000, true),
        (1001 + (1 << 22), 1000, false),
        (5, u32::MAX, true),
        (u32::MAX, 5, true),
        (0, 1 << 17, false),
        (1 << 31, 1000, false),
    ] {
        let found = tcp_window::is_in_window(seq, expected);
        assert_eq!(found, is_in_window, "{seq} {expected}");
    }
}

#[test]
fn a_flow_has_a_window_only_after_its_client_has_continued() {
    for (state, has_window) in [
        (0, false),
        (FLOW_REPLIED, false),
        (FLOW_CONTINUED, true),
        (FLOW_DSR, false),
        (FLOW_DSR | FLOW_CONTINUED, true),
    ] {
        let flow = Flow {
            state,
            acked: u32::MAX,
            ..Flow::default()
        };
        let found = [u32::MAX, 0, 1, u32::MAX - 1, 1 << 31].map(|number| {
            let other = 1 << 30;
            if state & FLOW_DSR == 0 {
                tcp_window::is_of_flow(&flow, tcp::ACK, other, number)
            } else {
                tcp_window::is_of_flow(&flow, tcp::ACK, number, other)
            }
        });
        let expected = [true, true, has_window, has_window, false];
        assert_eq!(found, expected, "{state}");
    }
}

#[test]
fn the_first_reply_acknowledges_what_was_sent() {
    for (flags, acked, expected) in [
        (tcp::SYN | tcp::ACK, 1001, true),
        (tcp::RST | tcp::ACK, 1001, true),
        (tcp::RST, 1001, false),
        (tcp::SYN | tcp::ACK, 1 << 30, false),
    ] {
        assert_eq!(
            is_valid_first_reply(flags, acked, 1000),
            expected,
            "{flags} {acked}"
        );
    }
}

const HOUR: u32 = 3600;

fn flow(state: u8, proto: u8, seen_s: u32) -> Flow {
    Flow {
        proto,
        state,
        seen_s,
        ..Flow::default()
    }
}

#[test]
fn idle_flows_expire_by_their_kind() {
    let seen = |state| FlowValue {
        state,
        seen_s: 1000,
        ..FlowValue::default()
    };
    for (state, proto, idle_s, idle, stale) in [
        (FLOW_REPLIED, ipproto::TCP, 20 * HOUR, false, false),
        (FLOW_REPLIED, ipproto::TCP, 25 * HOUR, true, false),
        (
            FLOW_REPLIED | FLOW_FIN_REPLY,
            ipproto::TCP,
            301,
            true,
            false,
        ),
        (0, ipproto::TCP, 121, false, true),
        (FLOW_REPLIED, ipproto::UDP, 120, false, false),
        (FLOW_REPLIED, ipproto::UDP, 181, true, true),
    ] {
        let (value, now_s) = (seen(state), 1000 + idle_s);
        let connection_s = 24 * HOUR;
        let expiry = Expiry {
            now_s,
            connection_s,
            is_crowded: false,
        };
        let found = (
            expiry.is_expired(&value, proto),
            is_stale(&flow(state, proto, 1000), now_s),
        );
        assert_eq!(found, (idle, stale), "{state} {proto} {idle_s}");
    }
    let short = Expiry {
        now_s: 1000 + 2 * HOUR,
        connection_s: HOUR,
        is_crowded: false,
    };
    assert!(short.is_expired(&seen(FLOW_REPLIED), ipproto::TCP));
}

#[test]
fn a_closing_connection_is_probed_before_it_is_removed() {
    let expiry = Expiry {
        now_s: 1000,
        connection_s: 24 * HOUR,
        is_crowded: false,
    };
    for (state, proto, idle_s, expected) in [
        (FLOW_REPLIED | FLOW_FIN_REPLY, ipproto::TCP, 241, true),
        (FLOW_REPLIED | FLOW_RST, ipproto::TCP, 241, true),
        (FLOW_REPLIED | FLOW_FIN_REPLY, ipproto::TCP, 240, false),
        (FLOW_REPLIED, ipproto::TCP, 241, false),
    ] {
        let value = FlowValue {
            state,
            seen_s: 1000 - idle_s,
            ..FlowValue::default()
        };
        assert_eq!(
            expiry.needs_probe(&value, proto),
            expected,
            "{state} {idle_s}"
        );
        assert!(!expiry.is_expired(&value, proto), "too late to probe");
    }
}

#[test]
fn unconfirmed_flows_expire_unless_their_connection_is_open() {
    const OPEN: u8 = FLOW_REPLIED | FLOW_CONTINUED;
    for (state, proto, limit_s) in [
        (0, ipproto::TCP, 120),
        (FLOW_REPLIED, ipproto::TCP, 120),
        (OPEN | FLOW_RST, ipproto::TCP, 120),
        (OPEN | FLOW_FIN_FORWARD | FLOW_FIN_REPLY, ipproto::TCP, 120),
        (OPEN, ipproto::UDP, 120),
        (OPEN | FLOW_FIN_FORWARD, ipproto::TCP, 300),
        (OPEN | FLOW_DSR, ipproto::TCP, HOUR),
        (FLOW_REPLIED | FLOW_RESUMED, ipproto::TCP, HOUR),
    ] {
        let value = flow(state, proto, 0).forward().value;
        let found = [limit_s, limit_s + 1].map(|now_s| {
            let expiry = Expiry {
                now_s,
                connection_s: HOUR,
                is_crowded: false,
            };
            expiry.is_unconfirmed_expired(&value, proto)
        });
        assert_eq!(found, [false, true], "{state} {proto}");
    }
}

#[test]
fn udp_expires_earlier_in_a_crowded_table() {
    let found = [false, true].map(|is_crowded| {
        let expiry = Expiry {
            now_s: 121,
            connection_s: HOUR,
            is_crowded,
        };
        expiry.is_expired(&FlowValue::default(), ipproto::UDP)
    });
    assert_eq!(found, [false, true]);
}

#[test]
fn the_search_for_a_port_lasts_the_longer_the_likelier_its_flow_gets_a_packet() {
    const FINS: u8 = FLOW_REPLIED | FLOW_FIN_FORWARD | FLOW_FIN_REPLY;
    let used = Way::forward(Hash(1), 0, 0);
    for (proto, state, way, idle_s, expected) in [
        (ipproto::UDP, 0, used, 30, Some(248)),
        (ipproto::UDP, 0, used, 31, Some(16)),
        (ipproto::UDP, 0, used, 121, Some(0)),
        (ipproto::UDP, FLOW_REPLIED, used, 30, Some(64)),
        (ipproto::UDP, FLOW_REPLIED, used, 31, Some(0)),
        (ipproto::TCP, FLOW_REPLIED, used, 3, Some(248)),
        (ipproto::TCP, FINS, used, 0, Some(64)),
        (ipproto::TCP, FINS, used.spent(0), 1, Some(64)),
        (ipproto::TCP, FINS, used.spent(0), 2, Some(16)),
        (ipproto::TCP, FLOW_REPLIED, used.established(), HOUR, None),
    ] {
        let now = tick(u64::from(idle_s) * 1_000_000_000);
        let rank = Rank::of(&flow(state, proto, 0), way, idle_s, now);
        let found = (0..ATTEMPTS).find(|attempts| rank.suffices(*attempts));
        assert_eq!(found, expected, "{proto} {state} {idle_s}");
    }
}

#[test]
fn no_spill_port_is_one_that_the_host_prefers_or_azure_reserves() {
    for (first, last) in [(32_768, 60_999), (1_024, 65_535), (1_025, 65_535)] {
        for number in 0..70_000 {
            let port = u32::from(spill_port(number, first, last < 61_000));
            let is_preferred = (first..=last).contains(&port) && port % 2 == first % 2;
            assert!(port >= 1_024 && port != 65_330 && !is_preferred, "{port}");
        }
    }
}

#[test]
fn a_flow_with_a_packet_after_the_clock_was_read_is_not_idle() {
    let value = FlowValue {
        seen_s: 1001,
        ..FlowValue::default()
    };
    let expiry = Expiry {
        now_s: 1000,
        connection_s: 0,
        is_crowded: false,
    };
    assert!(!expiry.is_expired(&value, ipproto::TCP));
    assert!(!is_stale(&flow(0, ipproto::TCP, 1001), 1000));
}
