//! Which NICs run the XDP program. It forwards packets that only pass this node, as
//! `tc_underlay_ingress` does more slowly.

use std::str::FromStr;

use nix::net::if_::if_nameindex;

use crate::host::ethtool::driver_of;

/// Where packets for published ports are forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IngressHook {
    /// In the driver, where that is faster.
    Auto,
    /// In the driver of every interface whose driver can do it.
    Xdp,
    /// In the kernel's traffic control.
    #[default]
    Tc,
}

impl FromStr for IngressHook {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "xdp" => Ok(Self::Xdp),
            "tc" => Ok(Self::Tc),
            _ => Err("must be auto, xdp or tc"),
        }
    }
}

/// Drivers of real NICs that run XDP programs. Not among them are those of virtual machines, such
/// as `virtio_net`: they receive packets of up to 64 KiB, but only frames of the MTU once a program
/// is attached. A driver that is missing here is used with `--ingress-hook xdp`.
const NATIVE_XDP: [&str; 21] = [
    "atlantic",
    "bnxt_en",
    "ena",
    "fsl_dpaa2_eth",
    "fsl_enetc",
    "gve",
    "i40e",
    "ice",
    "igb",
    "igc",
    "ixgbe",
    "ixgbevf",
    "mana",
    "mlx4_en",
    "mlx5_core",
    "mvneta",
    "mvpp2",
    "nfp",
    "qede",
    "sfc",
    "st_gmac",
];

impl IngressHook {
    /// Whether an interface with this driver gets the program.
    pub(crate) fn uses(self, driver: &str) -> bool {
        match self {
            Self::Tc => false,
            // These get their packets from another interface, and cannot run the program.
            Self::Xdp => !["bridge", "wireguard"].contains(&driver),
            Self::Auto => NATIVE_XDP.contains(&driver),
        }
    }
}

/// The names of the interfaces whose drivers get the program, each with its driver's name.
pub fn xdp_nics(hook: IngressHook) -> Vec<(String, String)> {
    let interfaces = if_nameindex().into_iter();
    let names = interfaces.flat_map(|all| {
        let names = all
            .iter()
            .map(|one| one.name().to_string_lossy().into_owned());
        names.collect::<Vec<_>>()
    });
    let nics = names.filter_map(|name| driver_of(&name).ok().map(|driver| (name, driver)));
    nics.filter(|(_, driver)| hook.uses(driver)).collect()
}

/// The NICs whose drivers get the program, as text. The veths of tasks and VXLAN devices are left
/// out.
pub(crate) fn xdp_nic_labels(hook: IngressHook) -> Vec<String> {
    let nics = xdp_nics(hook).into_iter();
    nics.filter(|(name, driver)| !(driver == "veth" && name.starts_with("sw")) && driver != "vxlan")
        .map(|(name, driver)| format!("{name} ({driver})"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_runs_where_a_driver_gains_by_it() {
        use IngressHook::{Auto, Tc, Xdp};
        for (hook, driver, expected) in [
            (Auto, "mlx5_core", true),
            (Auto, "virtio_net", false),
            (Auto, "veth", false),
            (Xdp, "veth", true),
            (Xdp, "bridge", false),
            (Tc, "mlx5_core", false),
        ] {
            assert_eq!(hook.uses(driver), expected, "{hook:?} {driver}");
        }
    }
}
