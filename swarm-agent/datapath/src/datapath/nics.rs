//! Attaches the ingress programs to the host's NICs, and keeps their LRO off.

use swarm_agent_core::datapath::Nic;

use super::DataPath;
use crate::{
    error::DataPathError,
    host::{ethtool, fib_lookup, lro},
    programs::{
        links::{self, Hook},
        loader,
    },
};

impl DataPath {
    /// Attaches the ingress programs to these interfaces of the host, and detaches them from all
    /// others. An interface that cannot be used is logged and does not keep the others from
    /// working.
    pub fn set_nics(&mut self, nics: Vec<Nic>) -> Result<(), DataPathError> {
        let former = std::mem::replace(&mut self.config.nics, nics);
        for nic in former {
            if !self.has_nic(nic.ifindex) {
                self.detach_nic(nic.ifindex)?;
            }
        }
        if self.active {
            self.attach_nics()?;
        }
        Ok(())
    }

    fn has_nic(&self, ifindex: u32) -> bool {
        self.config.nics.iter().any(|nic| nic.ifindex == ifindex)
    }

    /// Attaching again replaces the program in place, and finds out whether the interface still is
    /// the one that had it.
    pub(super) fn attach_nics(&mut self) -> Result<(), DataPathError> {
        fib_lookup::enable_fib_lookup();
        self.keep_lro_off();
        self.xdp_warnings.clear();
        for nic in self.config.nics.clone() {
            // A plugin's veth is on the host only until its container takes it.
            if let Err(error) = self.attach_nic(nic)
                && links::interface_name(nic.ifindex).is_ok()
            {
                tracing::warn!(finding = "event", %error, ifindex = nic.ifindex, "cannot attach the ingress program; tasks are unreachable through this interface");
            }
        }
        // A former agent may have used others.
        for hook in self.links.hooks()? {
            if let Hook::Underlay(ifindex) = hook
                && !self.has_nic(ifindex)
            {
                self.detach_nic(ifindex)?;
            }
        }
        Ok(())
    }

    pub(super) fn keep_lro_off(&mut self) {
        let failure = |nic: &Nic| {
            let name = links::interface_name(nic.ifindex).ok()?;
            let error = lro::turn_off(&name, &self.config.lro_record).err()?;
            Some(format!(
                "cannot turn LRO off for {name}, so uploads through this node may stall: {error}"
            ))
        };
        self.lro_warnings = self.config.nics.iter().filter_map(failure).collect();
    }

    fn attach_nic(&mut self, nic: Nic) -> Result<(), DataPathError> {
        let underlay = Hook::Underlay(nic.ifindex);
        let tunnel = Hook::Tunnel(nic.ifindex);
        let name = loader::UNDERLAY_INGRESS;
        self.links
            .attach(&mut self.programs.classifier(name)?, name, underlay)?;
        if nic.has_ethernet {
            self.attach_driver(nic.ifindex)?;
            return Ok(());
        }
        let name = loader::TUNNEL_INGRESS;
        self.links
            .attach(&mut self.programs.classifier(name)?, name, tunnel)
    }

    /// Attaches the XDP program in the NIC's driver if that is configured and possible. Without it,
    /// tc forwards the packets.
    fn attach_driver(&mut self, ifindex: u32) -> Result<(), DataPathError> {
        let interface = links::interface_name(ifindex)?;
        let driver = ethtool::driver_of(&interface).unwrap_or_default();
        if !self.config.ingress_hook.uses(&driver) {
            return self.links.detach(Hook::Driver(ifindex));
        }
        let is_new = !self.links.is_pinned(Hook::Driver(ifindex));
        let attached = self.programs.xdp().and_then(|mut program| {
            self.links
                .attach_driver(&mut program, loader::XDP_INGRESS, ifindex)
        });
        match attached {
            Ok(()) if is_new => {
                tracing::info!(interface, "published ports are forwarded by XDP");
            }
            Ok(()) => {}
            Err(error) => {
                let text = format!(
                    "published ports of {interface} are forwarded by tc, because its driver refuses the XDP program: {error}"
                );
                self.xdp_warnings.insert(ifindex, text);
            }
        }
        Ok(())
    }

    pub(super) fn detach_nic(&self, ifindex: u32) -> Result<(), DataPathError> {
        self.links.detach(Hook::Driver(ifindex))?;
        self.links.detach(Hook::Tunnel(ifindex))?;
        self.links.detach(Hook::Underlay(ifindex))
    }

    /// The NICs that run the XDP program, each as `NAME (DRIVER)`.
    pub fn xdp_nics(&self) -> Vec<String> {
        let nics = self.config.nics.iter();
        nics.filter(|nic| self.config.has_xdp() && self.links.is_pinned(Hook::Driver(nic.ifindex)))
            .filter_map(|nic| links::interface_name(nic.ifindex).ok())
            .filter_map(|name| Some(format!("{name} ({})", ethtool::driver_of(&name).ok()?)))
            .collect()
    }
}
