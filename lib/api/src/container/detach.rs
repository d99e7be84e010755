//! The key sequence with which a user leaves a container's terminal.

/// `ctrl-p,ctrl-q`.
const DEFAULT: [u8; 2] = [0x10, 0x11];

/// A name that is no key. The message is Docker's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Unknown character: '{0}'")]
pub struct UnknownKey(String);

/// Watches a terminal's input for the sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetachKeys {
    sequence: Vec<u8>,
    /// The latest input, if it is the beginning of the sequence.
    held: Vec<u8>,
}

impl DetachKeys {
    /// Parses keys such as `ctrl-a,x,DEL`. An empty text means `ctrl-p,ctrl-q`.
    pub fn parse(text: &str) -> Result<Self, UnknownKey> {
        let sequence = match text {
            "" => DEFAULT.to_vec(),
            _ => text.split(',').map(key).collect::<Result<_, _>>()?,
        };
        let held = Vec::new();
        Ok(Self { sequence, held })
    }

    /// The keys' bytes.
    pub fn sequence(&self) -> &[u8] {
        &self.sequence
    }

    /// Returns the input to pass on, and whether the sequence is complete. Its beginning is held
    /// back until a later key decides.
    pub fn filter(&mut self, input: &[u8]) -> (Vec<u8>, bool) {
        let mut passed = Vec::with_capacity(input.len());
        for byte in input {
            self.held.push(*byte);
            while !self.sequence.starts_with(&self.held) {
                passed.push(self.held.remove(0));
            }
            if self.held == self.sequence {
                self.held.clear();
                return (passed, true);
            }
        }
        (passed, false)
    }
}

fn key(name: &str) -> Result<u8, UnknownKey> {
    match name.as_bytes() {
        [byte] => Ok(*byte),
        b"DEL" => Ok(0x7f),
        [
            b'c',
            b't',
            b'r',
            b'l',
            b'-',
            letter @ (b'a'..=b'z' | b'@' | b'['..=b'_'),
        ] => Ok(letter & 0x1f),
        _ => Err(UnknownKey(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_found_across_reads_and_a_false_start_is_passed_on() {
        let mut keys = DetachKeys::parse("").unwrap();
        assert_eq!(keys.filter(b"a\x10"), (b"a".to_vec(), false));
        assert_eq!(keys.filter(b"b\x10\x10"), (b"\x10b\x10".to_vec(), false));
        assert_eq!(keys.filter(b"\x11c"), (Vec::new(), true));
    }

    #[test]
    fn keys_have_dockers_names() {
        let keys = DetachKeys::parse("ctrl-@,ctrl-z,ctrl-[,ctrl-_,x,DEL").unwrap();
        assert_eq!(keys.sequence, [0, 26, 27, 31, b'x', 127]);
        for (text, name) in [("ctrl-A", "ctrl-A"), ("a,", ""), ("é", "é")] {
            let error = DetachKeys::parse(text).unwrap_err().to_string();
            assert_eq!(error, format!("Unknown character: '{name}'"));
        }
    }
}
