//! Several machines in one thread, each with a kernel of its own.

use std::mem;

use crate::btf_maps;
use crate::kernel::{State, with};

/// A machine of its own: empty maps, no sockets.
#[derive(Debug)]
pub struct Machine {
    state: State,
    maps: btf_maps::Contents,
}

impl Default for Machine {
    fn default() -> Self {
        Self {
            state: State::new(),
            maps: btf_maps::Contents::new(),
        }
    }
}

impl Machine {
    /// Calls a function on this machine: programs, maps and the functions of `kernel` are this
    /// machine's meanwhile.
    pub fn enter<R>(&mut self, function: impl FnOnce() -> R) -> R {
        self.exchange();
        let result = function();
        self.exchange();
        result
    }

    fn exchange(&mut self) {
        with(|state| mem::swap(state, &mut self.state));
        btf_maps::exchange(&mut self.maps);
    }
}
