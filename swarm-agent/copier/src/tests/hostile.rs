//! Streams that no sender of ours writes.

use std::os::unix::fs::symlink;

use proptest::prelude::{ProptestConfig, any, proptest};

use super::*;
use crate::attributes;
use crate::frame::{Frame, length_of};

/// A destination in which `dir` and `file` are links to the source, which must not change.
fn with_links_out() -> Pair {
    let pair = Pair::new();
    fs::write(pair.from("secret"), "of the host").unwrap();
    symlink(pair.from(""), pair.to("dir")).unwrap();
    symlink(pair.from("secret"), pair.to("file")).unwrap();
    pair
}

fn receive_without_harm(pair: &Pair, frames: &[u8]) -> io::Result<Summary> {
    let outside = || {
        let links = fs::metadata(pair.from("secret")).unwrap().nlink();
        (
            listing(&pair.from("")),
            links,
            fs::read_dir(&pair.top).unwrap().count(),
        )
    };
    let before = outside();
    let received = pair.receive(&[&length_of(frames), frames].concat());
    assert_eq!(outside(), before);
    received
}

fn encode(frames: &[Frame<'_>]) -> Vec<u8> {
    let end = Frame::End(Summary {
        id: 1,
        ..Summary::default()
    });
    let (begin, leave) = (
        Frame::Begin { is_full: false },
        Frame::Leave { attributes: b"" },
    );
    let mut bytes = Vec::new();
    for frame in [&[begin], frames, &[leave, end]].concat() {
        frame.encode(&mut bytes);
    }
    bytes
}

fn attributes_of(path: &Path) -> Vec<u8> {
    let file = File::open(path).unwrap();
    attributes::read(&file, &file.metadata().unwrap()).unwrap()
}

#[test]
fn names_links_lengths_and_orders_that_lead_astray_are_refused() {
    let remove = |name| Frame::Remove { name };
    let link = |target| Frame::Link { name: b"x", target };
    let data = |offset| Frame::Data {
        offset,
        bytes: b"ab",
    };
    let (is_full, length, old_length) = (false, 11, 11);
    let (file, leave) = (
        Frame::File { name: b"x", length },
        Frame::Leave { attributes: b"" },
    );
    let cases: [(&[Frame<'_>], &str); 15] = [
        (&[remove(b"..")], "bad file name"),
        (&[remove(b"dir/secret")], "bad file name"),
        (&[remove(b"")], "bad file name"),
        (&[link(b"../from/secret")], "bad target"),
        (&[link(b"/from")], "bad target"),
        (&[link(b"dir/secret")], "Not a directory"),
        (
            &[Frame::Enter {
                name: b"dir",
                is_full,
            }],
            "has changed",
        ),
        (
            &[Frame::Patch {
                name: b"file",
                old_length,
                length,
            }],
            "has changed",
        ),
        (&[remove(b"b"), remove(b"a")], "out of order"),
        (&[leave, remove(b"from")], "after the top"),
        (
            &[Frame::Enter {
                name: b"x",
                is_full: true,
            }],
            "frames are missing",
        ),
        (&[data(0)], "unexpected frame"),
        (&[file, data(10)], "out of range"),
        (&[file, data(u64::MAX)], "out of range"),
        (&[file, Frame::Zeros { start: 5, end: 4 }], "out of range"),
    ];
    for (frames, reason) in cases {
        let error = receive_without_harm(&with_links_out(), &encode(frames)).unwrap_err();
        assert!(error.to_string().contains(reason), "{frames:?}: {error}");
    }
    let huge = Pair::new().receive(&[0xff; 9]).unwrap_err();
    assert_eq!(huge.kind(), io::ErrorKind::InvalidData);
}

#[test]
fn a_full_pass_writes_through_no_link_of_the_destination() {
    let pair = with_links_out();
    fs::hard_link(pair.from("secret"), pair.to("hard")).unwrap();
    let other = Pair::new();
    fs::create_dir(other.from("dir")).unwrap();
    for name in ["dir/secret", "file", "hard"] {
        fs::write(other.from(name), "of the peer").unwrap();
    }
    let before = listing(&pair.from(""));
    pair.receive(&other.send(false).1).unwrap();
    assert_eq!(listing(&pair.to("")), listing(&other.from("")));
    assert_eq!(listing(&pair.from("")), before);
}

#[test]
fn a_truncated_stream_is_an_error() {
    let pair = Pair::new();
    fs::write(pair.from("file"), "text").unwrap();
    let (_, stream) = pair.send(false);
    for length in 0..stream.len() {
        let error = pair.receive(&stream[..length]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn random_frames_and_bytes_do_no_harm(
        choices in proptest::collection::vec(any::<(u8, u8, u8)>(), 0..8),
        damage in proptest::collection::vec(any::<(u16, u8)>(), 0..3),
    ) {
        let pair = with_links_out();
        let attributes = &attributes_of(&pair.from("secret"))[..];
        let names: [&[u8]; 6] = [b"dir", b"file", b"secret", b"x", b"dir/secret", b".."];
        let frames = choices.iter().map(|&(kind, first, second)| {
            let [name, target] = [first % 4, second % 6].map(|it| names[usize::from(it)]);
            let length = u64::from(second % 12);
            match kind % 9 {
                0 => Frame::Enter { name, is_full: second < 200 },
                1 => Frame::Leave { attributes },
                2 => Frame::Remove { name },
                3 => Frame::File { name, length },
                4 => Frame::Patch { name, old_length: length, length },
                5 => Frame::Data { offset: length, bytes: name },
                6 => Frame::Close { attributes },
                7 => Frame::Special { name, target, attributes },
                _ => Frame::Link { name, target },
            }
        });
        let mut bytes = encode(&frames.collect::<Vec<_>>());
        for (place, byte) in damage {
            let place = usize::from(place) % bytes.len();
            bytes[place] = byte;
        }
        drop(receive_without_harm(&pair, &bytes));
    }
}
