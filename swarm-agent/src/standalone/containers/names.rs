//! The names of standalone containers: each belongs to one, and one without a name gets one.

use std::collections::btree_map::Entry as Slot;

use swarm_agent_engine_api::HostError;
use swarm_agent_executor::ContainerId;

use super::{Containers, error::conflict};

const ADJECTIVES: &str = "agile amber bold brave brisk calm clever cosy deft eager fair fleet \
    gentle glad hardy jolly keen kind lively lucky merry mild nimble noble plucky proud quiet \
    rapid steady sunny swift tidy vivid warm wise witty";
const ANIMALS: &str = "avocet badger beaver bison crane curlew dolphin egret falcon ferret finch \
    gecko heron ibex kestrel lemur lynx magpie marmot marten newt ocelot osprey otter panda petrel \
    plover puffin quail raven robin salmon stoat tapir walrus wren";

impl Containers {
    /// Gives a name to a container, unless another one has it.
    pub(super) fn reserve(&self, name: &str, id: &ContainerId) -> Result<(), HostError> {
        match self.index().names.entry(name.to_owned()) {
            Slot::Vacant(free) => {
                free.insert(id.clone());
                Ok(())
            }
            Slot::Occupied(taken) => Err(conflict(format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{}\". You have to remove (or rename) that container to be able to reuse that name.",
                taken.get()
            ))),
        }
    }

    /// Gives a container a free name such as `brisk_otter`.
    pub(super) fn reserve_any(&self, id: &ContainerId, seed: [u8; 2]) -> Result<String, HostError> {
        let name = format!("{}_{}", pick(ADJECTIVES, seed[0]), pick(ANIMALS, seed[1]));
        if self.reserve(&name, id).is_ok() {
            return Ok(name);
        }
        let name = format!("{name}_{}", id.short());
        self.reserve(&name, id).map(|()| name)
    }

    pub(super) fn release(&self, name: &str) {
        self.index().names.remove(name);
    }
}

fn pick(words: &str, seed: u8) -> &str {
    let mut endless = words.split_whitespace().cycle();
    endless.nth(seed.into()).unwrap_or_default()
}
