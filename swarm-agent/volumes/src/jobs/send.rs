//! Sends one pass from the home of a volume to the target of its move or its standby's cycle.

use std::io::Write;

use swarm_agent_copier as copier;
use swarm_agent_core::volumes::keeper::{FreezePurpose, Sending};

use super::{Jobs, error::JobError, freeze::LivePass, header::Header};

impl Jobs {
    /// Returns the number of the pass, or 0 for a snapshot, on which the home builds nothing. Blocks.
    pub(super) fn send(
        &self,
        name: &str,
        sending: Sending,
        out: &mut dyn Write,
    ) -> Result<u64, JobError> {
        let number = match sending {
            Sending::Move { base, is_last } => {
                let pass = copier::Pass {
                    base: (base != 0).then_some(base),
                    is_last,
                };
                let volume = self.volume(name)?;
                copier::send(&volume.mountpoint, &self.disk.index(name)?, pass, out)?.id
            }
            Sending::Live { slot, base } => self.send_live(name, slot, base, out)?,
            Sending::Frozen => {
                let held = self.held.take_frozen(FreezePurpose::Standby, name)?;
                Header::of_snapshot(held.facts).write(out)?;
                held.snapshot.send(out)?;
                0
            }
        };

        out.flush()?;
        Ok(number)
    }

    fn send_live(
        &self,
        name: &str,
        slot: u8,
        base: u64,
        out: &mut dyn Write,
    ) -> Result<u64, JobError> {
        self.held.forget(FreezePurpose::Standby, name);
        let volume = self.volume(name)?;
        self.check_standby_reserve()?;

        Header::of_live_pass(copier::uncompressed_bytes(&volume.mountpoint)).write(out)?;
        let index = self.disk.standby_index(name, slot)?;
        let live = LivePass::send(volume, index, base, out)?;

        let number = live.id;
        self.held.hold_live(FreezePurpose::Standby, live);
        Ok(number)
    }
}
