//! The header that the home sends before each pass of a cycle: a length, then JSON.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use swarm_agent_core::volumes::keeper::Frozen;
use swarm_model::types::{Generation, Labels};

const MAX_BYTES: u64 = 1 << 20;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Header {
    /// The space that a copy takes. Only before a live pass.
    pub(super) bytes: u64,
    /// This and the next only before the frozen pass.
    labels: Labels,
    /// Only the time and length of the freeze, and the directory.
    frozen: Generation,
}

impl Header {
    pub(super) fn of_live_pass(bytes: u64) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }

    pub(super) fn of_snapshot(frozen: Frozen) -> Self {
        let generation = Generation {
            frozen_at: frozen.at,
            freeze: frozen.length,
            directory: frozen.directory,
            ..Generation::default()
        };
        Self {
            bytes: 0,
            labels: frozen.labels,
            frozen: generation,
        }
    }

    pub(super) fn into_frozen(self) -> Frozen {
        Frozen {
            at: self.frozen.frozen_at,
            length: self.frozen.freeze,
            directory: self.frozen.directory,
            labels: self.labels,
        }
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let json = serde_json::to_vec(self)?;
        out.write_all(&(json.len() as u64).to_le_bytes())?;
        out.write_all(&json)
    }

    pub(super) fn read(input: &mut dyn Read) -> io::Result<Self> {
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        Ok(serde_json::from_reader(
            input.take(u64::from_le_bytes(length).min(MAX_BYTES)),
        )?)
    }
}
