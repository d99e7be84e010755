//! The frames that the programs copy during a capture.

use aya::maps::{Array, MapData, RingBuf};
use swarm_abi::Addr;
use swarm_abi::maps::{CaptureKey, CaptureValue, Frame, MAX_SNAP_LEN, Traced, names};
use swarm_abi::verdict::Program;
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, ip};
use swarm_tests_bpf::world::{CLIENT, FAR, NODE_B, ONE, PUBLISHED, TWO};

struct Capture {
    bench: Bench,
    traced: Array<MapData, Traced>,
    ring: RingBuf<MapData>,
}

impl Capture {
    /// The first side has two tasks and a published port.
    fn new() -> Self {
        let mut bench = Bench::new(Program::TaskIngress);
        for (addr, (proto, port), flags) in [
            (Addr::v4(TWO), (0, 0), 1),
            (Addr::v4(FAR), (0, 0), 1),
            (Addr::NONE, (6, PUBLISHED), 1),
            (Addr::v4(NODE_B), (0, 0), CaptureValue::NODE),
        ] {
            let key = CaptureKey {
                addr,
                port_be: u16::to_be(port),
                proto,
                pad: 0,
            };
            bench
                .fixture
                .put(names::CAPTURED, key, CaptureValue { flags })
                .unwrap();
        }
        bench.run(&segment(TWO, 80)); // loads the program
        let mut take = |name| bench.fixture.ebpf.take_map(name).unwrap();
        Self {
            traced: take(names::TRACED).try_into().unwrap(),
            ring: take(names::STEPS).try_into().unwrap(),
            bench,
        }
    }

    fn frames(&mut self, traced: Traced, packet: &[u8], times: usize) -> Vec<Vec<u8>> {
        self.traced.set(0, &traced, 0).unwrap();
        for _ in 0..times {
            self.bench
                .fixture
                .pass(Program::TaskIngress.text(), packet)
                .unwrap();
        }
        let mut frames = Vec::new();
        while let Some(record) = self.ring.next() {
            let (header, bytes) = record.split_at(size_of::<Frame>());
            let copied = u32::from_ne_bytes(*header.last_chunk().unwrap());
            frames.push(bytes[..copied as usize].to_vec());
        }
        frames
    }
}

fn segment(to: [u8; 4], port: u16) -> Vec<u8> {
    ip(ONE, to, Body::Tcp(5000, port, ACK)).sent()
}

#[test]
fn the_selected_packets_are_copied_up_to_the_length_or_counted_as_lost() {
    let mut capture = Capture::new();
    let both = Traced {
        wanted: Traced::COPIED,
        snap_len: MAX_SNAP_LEN,
        sides: 1,
        ..Traced::default()
    };
    let once = Traced {
        is_distinct: 1,
        ..both
    };
    let of_port = Traced {
        port_be: 80_u16.to_be(),
        ..once
    };
    for (name, traced, to, port, expected) in [
        ("off", Traced::default(), TWO, 80, 0),
        ("before and after", both, TWO, 80, 2),
        ("before and inside VXLAN", both, FAR, 80, 2),
        ("unchanged", once, TWO, 80, 1),
        ("encapsulated", once, FAR, 80, 1),
        ("the port", of_port, TWO, 80, 1),
        ("another port", of_port, TWO, 81, 0),
        ("one of two sides", Traced { sides: 3, ..both }, TWO, 80, 0),
        ("the published port", both, NODE_B, PUBLISHED, 2),
        ("a node's other port", both, NODE_B, 22, 0),
        ("that port outside", both, CLIENT, PUBLISHED, 0),
    ] {
        let frames = capture.frames(traced, &segment(to, port), 1);
        assert_eq!(frames.len(), expected, "{name}");
    }
    let mut long = segment(TWO, 80);
    long.extend((0..=250).cycle().take(3000));
    for snap_len in [1, 128, 129, 256, 2048, 2049, MAX_SNAP_LEN] {
        let frames = capture.frames(Traced { snap_len, ..once }, &long, 1);
        assert_eq!(frames, [&long[..long.len().min(snap_len as usize)]]);
    }
    let kept = capture.frames(once, &long, 1500).len() as u64;
    let lost = capture.traced.get(&0, 0).unwrap().lost;
    assert!(lost > 0 && kept + lost == 1500, "{kept} kept, {lost} lost");
}
