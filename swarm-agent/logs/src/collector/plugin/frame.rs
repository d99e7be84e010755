//! A line on a plugin's FIFO: a length of 4 bytes, big-endian, and a protobuf message. Its schema is
//! moby's `api/types/plugins/logdriver/entry.proto`.

use prost::Message;

use crate::collector::protocol::Line;

#[derive(Message)]
struct LogEntry {
    #[prost(string, tag = "1")]
    source: String,
    #[prost(int64, tag = "2")]
    time_nano: i64,
    #[prost(string, tag = "3")]
    line: String,
    #[prost(bool, tag = "4")]
    partial: bool,
    #[prost(message, optional, tag = "5")]
    partial_log_metadata: Option<PartialMetadata>,
}

#[derive(Message)]
struct PartialMetadata {
    #[prost(bool, tag = "1")]
    last: bool,
    #[prost(string, tag = "2")]
    id: String,
    #[prost(int32, tag = "3")]
    ordinal: i32,
}

pub(super) fn encode(line: &Line) -> Vec<u8> {
    let entry = LogEntry {
        source: line.stream().to_owned(),
        time_nano: i64::try_from(line.time.0).unwrap_or(i64::MAX),
        line: line.text.clone(),
        partial: line.part.is_some(),
        partial_log_metadata: line.part.map(|part| PartialMetadata {
            last: part.is_last,
            id: hex::encode(part.id),
            ordinal: i32::try_from(part.ordinal).unwrap_or(i32::MAX),
        }),
    };
    let message = entry.encode_to_vec();
    // Lines are split at 16 KiB.
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes()[..], &message].concat()
}

/// The length of the frames that lie wholly within the first `bytes`.
pub(super) fn whole(frames: &[Vec<u8>], bytes: usize) -> usize {
    let ends = frames.iter().scan(0, |end, frame| {
        *end += frame.len();
        Some(*end)
    });
    ends.take_while(|end| *end <= bytes).last().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_stream_begins_with_the_first_frame_that_was_not_read_to_its_end() {
        let frames = [vec![0; 3], vec![0; 2]];
        let resumed = [0, 2, 3, 4, 5].map(|read| whole(&frames, read));
        assert_eq!(resumed, [0, 0, 3, 3, 5]);
    }
}
