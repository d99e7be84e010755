//! Repairs what another process has removed or changed: pins, links, and the state of the tasks'
//! interfaces.

use std::collections::BTreeSet;

use super::DataPath;
use crate::{
    error::DataPathError,
    host::link_state,
    programs::{
        links::{self, Hook},
        loader,
    },
};

impl DataPath {
    /// `tasks` are the host's ends of the containers' veth pairs. Returns a text for each repair.
    pub fn repair(&mut self, tasks: &BTreeSet<u32>) -> Result<Vec<String>, DataPathError> {
        let mut repairs = Vec::new();
        if !self.active {
            return Ok(repairs);
        }

        let pins = self.pins.restore(&self.config.bpffs)?;
        if pins > 0 {
            repairs.push(format!("{pins} pins of maps and programs were missing"));
        }

        let links = self.detached_links(tasks);
        if links > 0 {
            self.links.restore_directory()?;
            let mut all = self.task_interfaces()?;
            all.extend(tasks);
            self.replace_programs(all)?;
            repairs.push(format!("{links} programs were detached"));
        }

        // An interface may be gone by now.
        let names = tasks
            .iter()
            .filter_map(|ifindex| links::interface_name(*ifindex).ok());
        let raised = names.filter(|name| link_state::raise(name).unwrap_or(false));
        repairs.extend(raised.map(|name| format!("the interface {name} was down")));
        Ok(repairs)
    }

    fn detached_links(&self, tasks: &BTreeSet<u32>) -> usize {
        let nics = (self.config.nics.iter()).map(|nic| (nic.ifindex, Hook::Underlay(nic.ifindex)));
        let tasks = tasks.iter().map(|ifindex| (*ifindex, Hook::Task(*ifindex)));
        let of_interfaces = nics.chain(tasks).filter(|(ifindex, hook)| {
            self.links.is_detached(*hook) && links::interface_name(*ifindex).is_ok()
        });

        let cgroup = loader::CGROUP.map(|(name, _)| name).into_iter();
        let of_cgroup = cgroup.chain([loader::TRACK_SOCKETS]);
        of_interfaces.count()
            + of_cgroup
                .filter(|name| self.links.is_pin_detached(name))
                .count()
    }
}
