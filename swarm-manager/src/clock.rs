//! The clock and the random numbers of this process. The core gets both as arguments.

use swarm_model::id::Random;
pub(crate) use swarm_proto::now;

/// The operating system's random number generator.
#[derive(Debug)]
pub(crate) struct SystemRandom;

impl Random for SystemRandom {
    fn fill(&mut self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the kernel's random generator works once the system is up");
    }
}
