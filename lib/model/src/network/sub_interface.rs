//! Macvlan and ipvlan networks, whose containers have sub-interfaces of an interface of the host:
//! their options, with Docker's names and error texts, and who can share a parent.

use alloc::{format, string::String};

use crate::{
    network_options::{self, MAX_IFNAME, MTU},
    types::{NetworkDriver, NetworkSpec},
};

/// Option: the host's interface that carries the network's frames.
pub const PARENT: &str = "parent";
const MACVLAN_MODE: &str = "macvlan_mode";
const IPVLAN_MODE: &str = "ipvlan_mode";
const IPVLAN_FLAG: &str = "ipvlan_flag";

/// The refusal of options beside `--config-from`.
pub const OPTIONS_BESIDE_CONFIG: &str =
    "network driver options are not supported if the network depends on a configuration network";
/// The refusal of a subnet beside `--config-from`.
pub const SUBNET_BESIDE_CONFIG: &str = "user specified configurations are not supported if the network depends on a configuration network";

/// How the macvlan interfaces on one parent reach each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MacvlanMode {
    /// Directly.
    #[default]
    Bridge,
    /// Not at all.
    Private,
    /// Through the switch.
    Vepa,
    /// There is only one container, which takes the parent over.
    Passthru,
}

/// How the packets of ipvlan interfaces pass their parent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IpvlanMode {
    /// As frames of the parent's segment.
    #[default]
    L2,
    /// By the host's routes, without ARP, broadcast or multicast.
    L3,
    /// The same, and received packets pass the host's netfilter.
    L3s,
}

/// How the ipvlan interfaces on one parent reach each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IpvlanFlag {
    /// Directly.
    #[default]
    Bridge,
    /// Not at all.
    Private,
    /// Through the switch.
    Vepa,
}

/// The kind of the containers' interfaces, with the kernel's settings for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Each interface has its own settings.
    Macvlan(MacvlanMode),
    /// The settings are the parent's: a new interface changes them for all the others.
    Ipvlan(IpvlanMode, IpvlanFlag),
}

impl Mode {
    /// The default of a driver; `None` if its networks have no parent.
    fn of(driver: &NetworkDriver) -> Option<Self> {
        match driver {
            NetworkDriver::Macvlan => Some(Self::Macvlan(MacvlanMode::default())),
            NetworkDriver::Ipvlan => {
                Some(Self::Ipvlan(IpvlanMode::default(), IpvlanFlag::default()))
            }
            NetworkDriver::Bridge
            | NetworkDriver::Host
            | NetworkDriver::Null
            | NetworkDriver::Overlay
            | NetworkDriver::Plugin(_)
            | NetworkDriver::Unnamed => None,
        }
    }

    /// The options that set it.
    const fn options(self) -> &'static [&'static str] {
        match self {
            Self::Macvlan(_) => &[MACVLAN_MODE],
            Self::Ipvlan(..) => &[IPVLAN_MODE, IPVLAN_FLAG],
        }
    }

    /// Whether the interfaces have no gateway, because the host routes all that they send.
    pub const fn is_routed(self) -> bool {
        matches!(self, Self::Ipvlan(IpvlanMode::L3 | IpvlanMode::L3s, _))
    }
}

/// The host's interface on which the containers of a network have theirs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parent {
    /// Its name.
    pub name: String,
    /// Whether it is a dummy interface, because the network names none.
    pub is_dummy: bool,
    /// The mode of the containers' interfaces.
    pub mode: Mode,
}

impl Parent {
    /// The parent of the network `id`; `None` if its driver has none.
    pub fn of(id: &str, spec: &NetworkSpec) -> Option<Self> {
        let default = Mode::of(&spec.driver)?;
        let (parent, mode) = parse(spec, default).unwrap_or((None, default));
        let prefix = match mode {
            Mode::Macvlan(_) => "dm",
            Mode::Ipvlan(..) => "di",
        };
        Some(Self {
            is_dummy: parent.is_none(),
            name: parent.unwrap_or_else(|| format!("{prefix}-{id:.12}")),
            mode,
        })
    }

    /// Refuses a parent that the network `name`, which has `other`, cannot share.
    pub fn check_beside(&self, other: &Self, name: &str) -> Result<(), String> {
        let parent = &self.name;
        let reason = match (self.mode, other.mode) {
            _ if self.is_dummy || self.name != other.name => return Ok(()),
            (Mode::Macvlan(a), Mode::Macvlan(b)) if [a, b].contains(&MacvlanMode::Passthru) => {
                "cannot use mode passthru, macvlan network"
            }
            (Mode::Macvlan(_), Mode::Ipvlan(..)) => "cannot use macvlan, ipvlan network",
            (Mode::Ipvlan(..), Mode::Macvlan(_)) => "cannot use ipvlan, macvlan network",
            _ if self.would_change(other) => {
                "cannot use another ipvlan_mode or ipvlan_flag, network"
            }
            (Mode::Macvlan(_), Mode::Macvlan(_)) | (Mode::Ipvlan(..), Mode::Ipvlan(..)) => {
                return Ok(());
            }
        };
        Err(format!(
            "{reason} {name} is already using parent interface {parent}"
        ))
    }

    /// Refuses an interface that would change the mode of `present` ones, which the kernel does
    /// without an error. Networks of the swarm meet each other and local ones only on a node.
    pub fn check_among<'a>(
        &self,
        mut present: impl Iterator<Item = &'a Self>,
    ) -> Result<(), String> {
        if present.any(|other| self.would_change(other)) {
            return Err(format!(
                "parent interface {} has containers with another {IPVLAN_MODE} or {IPVLAN_FLAG}: all ipvlan networks on one parent need the same",
                self.name
            ));
        }
        Ok(())
    }

    fn would_change(&self, other: &Self) -> bool {
        let are_ipvlan = matches!(
            [self.mode, other.mode],
            [Mode::Ipvlan(..), Mode::Ipvlan(..)]
        );
        are_ipvlan && self.name == other.name && self.mode != other.mode
    }
}

/// Checks the options of a network whose driver has a parent.
pub fn check_options(spec: &NetworkSpec) -> Result<(), String> {
    Mode::of(&spec.driver).map_or(Ok(()), |default| parse(spec, default).map(drop))
}

/// Whether a driver with a parent follows this option.
pub fn is_option(driver: &NetworkDriver, name: &str) -> bool {
    Mode::of(driver)
        .is_some_and(|mode| [PARENT, MTU].contains(&name) || mode.options().contains(&name))
}

/// Whether a network's driver has a parent, and its options name none.
pub fn has_dummy_parent(spec: &NetworkSpec) -> bool {
    spec.driver.has_parent() && spec.options.get(PARENT).is_none_or(String::is_empty)
}

/// Whether a network of any driver has no route to the outside.
pub fn is_internal(spec: &NetworkSpec) -> bool {
    spec.internal || has_dummy_parent(spec)
}

/// The parent that the options name, and their mode. Those that Docker does not know either are
/// ignored.
fn parse(spec: &NetworkSpec, mut mode: Mode) -> Result<(Option<String>, Mode), String> {
    let (driver, own, mut named) = (&spec.driver, mode.options(), None);
    for (name, value) in &spec.options {
        match (name.as_str(), &mut mode) {
            (PARENT, _) => named = parent(driver, value)?,
            (MTU, _) => network_options::check_mtu(value)?,
            (MACVLAN_MODE, Mode::Macvlan(mode)) => *mode = macvlan_mode(value)?,
            (IPVLAN_MODE, Mode::Ipvlan(mode, _)) => *mode = ipvlan_mode(value)?,
            (IPVLAN_FLAG, Mode::Ipvlan(_, flag)) => *flag = ipvlan_flag(value)?,
            (name, _) if network_options::resembles_encrypted(name) => {
                return Err(format!(
                    "network option {name} is not supported: {driver} networks have the options {PARENT}, {} and {MTU}",
                    own.join(", ")
                ));
            }
            (_, _) => {}
        }
    }
    Ok((named, mode))
}

/// The rules of the kernel's `dev_valid_name`.
fn parent(driver: &NetworkDriver, name: &str) -> Result<Option<String>, String> {
    let is_forbidden = |letter: char| letter.is_whitespace() || "/:\0".contains(letter);
    match name {
        "" => Ok(None),
        "lo" => Err(format!(
            "loopback interface is not a valid {driver} parent link"
        )),
        _ if name.len() > MAX_IFNAME || name.contains(is_forbidden) => {
            Err(format!("invalid name {name:?} of the parent interface"))
        }
        _ => Ok(Some(name.into())),
    }
}

fn macvlan_mode(name: &str) -> Result<MacvlanMode, String> {
    match name {
        "" | "bridge" => Ok(MacvlanMode::Bridge),
        "private" => Ok(MacvlanMode::Private),
        "vepa" => Ok(MacvlanMode::Vepa),
        "passthru" => Ok(MacvlanMode::Passthru),
        _ => Err(format!(
            "requested macvlan mode '{name}' is not valid, 'bridge' mode is the macvlan driver default"
        )),
    }
}

fn ipvlan_mode(name: &str) -> Result<IpvlanMode, String> {
    match name {
        "" | "l2" => Ok(IpvlanMode::L2),
        "l3" => Ok(IpvlanMode::L3),
        "l3s" => Ok(IpvlanMode::L3s),
        _ => Err(format!(
            "requested ipvlan mode '{name}' is not valid, 'l2' mode is the ipvlan driver default"
        )),
    }
}

fn ipvlan_flag(name: &str) -> Result<IpvlanFlag, String> {
    match name {
        "" | "bridge" => Ok(IpvlanFlag::Bridge),
        "private" => Ok(IpvlanFlag::Private),
        "vepa" => Ok(IpvlanFlag::Vepa),
        _ => Err(format!(
            "requested ipvlan flag '{name}' is not valid, 'bridge' is the ipvlan driver default"
        )),
    }
}

/// The lower interface and the VLAN identifier of a parent that has to be created, such as
/// `eth0.10`.
pub fn vlan(parent: &str) -> Result<(&str, u16), String> {
    let parts = parent.split_once('.');
    let Some((lower, Ok(id))) = parts.map(|(lower, id)| (lower, id.parse::<i64>())) else {
        return Err(format!(
            "parent interface {parent} does not exist, and is no VLAN interface such as eth0.10 that could be created"
        ));
    };
    match u16::try_from(id) {
        Ok(id @ 1..=4094) => Ok((lower, id)),
        Ok(_) | Err(_) => Err(format!("vlan id must be between 1-4094, received: {id}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A network from its driver and options: `macvlan parent=eth0`.
    fn spec(words: &str) -> NetworkSpec {
        let mut words = words.split(' ');
        let driver = words.next().unwrap().into();
        let pairs = words.map(|word| word.split_once('=').unwrap());
        NetworkSpec {
            driver,
            options: pairs
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            ..NetworkSpec::default()
        }
    }

    fn on(words: &str) -> Parent {
        Parent::of("0123456789abcdef", &spec(words)).unwrap()
    }

    #[test]
    fn options_are_parsed_or_refused_by_name() {
        let (macvlan, ipvlan) = (Mode::Macvlan, Mode::Ipvlan);
        for (words, name, mode) in [
            (
                "macvlan parent=eth0.7 macvlan_mode=vepa",
                "eth0.7",
                macvlan(MacvlanMode::Vepa),
            ),
            (
                "macvlan parent= macvlan_mode= ipvlan_mode=l9",
                "dm-0123456789ab",
                macvlan(MacvlanMode::Bridge),
            ),
            (
                "ipvlan com.docker.network.driver.mtu=1400",
                "di-0123456789ab",
                ipvlan(IpvlanMode::L2, IpvlanFlag::Bridge),
            ),
            (
                "ipvlan parent=eth0 ipvlan_mode=l3 ipvlan_flag=vepa",
                "eth0",
                ipvlan(IpvlanMode::L3, IpvlanFlag::Vepa),
            ),
            (
                "ipvlan parent=eth0 ipvlan_mode=l3s ipvlan_flag=private",
                "eth0",
                ipvlan(IpvlanMode::L3s, IpvlanFlag::Private),
            ),
        ] {
            assert_eq!(check_options(&spec(words)), Ok(()));
            let parent = on(words);
            assert_eq!((parent.name.as_str(), parent.mode), (name, mode));
            assert_eq!(parent.is_dummy, is_internal(&spec(words)));
        }
        for (words, part) in [
            (
                "macvlan parent=lo",
                "loopback interface is not a valid macvlan",
            ),
            ("macvlan parent=../eth0", "invalid name"),
            ("macvlan parent=sixteen-letters!", "invalid name"),
            (
                "macvlan macvlan_mode=source",
                "requested macvlan mode 'source'",
            ),
            ("macvlan com.docker.network.driver.mtu=1", "invalid MTU"),
            ("macvlan encrypted=", "network option encrypted is not"),
            ("ipvlan ipvlan_mode=L2", "requested ipvlan mode 'L2'"),
            (
                "ipvlan ipvlan_flag=passthru",
                "requested ipvlan flag 'passthru'",
            ),
            ("ipvlan encrypted=", "network option encrypted is not"),
        ] {
            let refused = check_options(&spec(words)).unwrap_err();
            assert!(refused.starts_with(part), "{refused}");
        }
    }

    #[test]
    fn only_passthru_needs_its_parent_alone() {
        let on =
            |parent: &str, mode: &str| on(&format!("macvlan parent={parent} macvlan_mode={mode}"));
        for (one, other, is_allowed) in [
            (on("eth0", "bridge"), on("eth0", "vepa"), true),
            (on("eth0", "passthru"), on("eth1", "bridge"), true),
            (on("eth0", "passthru"), on("eth0", "bridge"), false),
            (on("eth0", "bridge"), on("eth0", "passthru"), false),
            (on("", "passthru"), on("", "passthru"), true),
        ] {
            assert_eq!(one.check_beside(&other, "n").is_ok(), is_allowed);
        }
    }

    #[test]
    fn ipvlan_shares_a_parent_only_with_ipvlan_of_the_same_mode() {
        let first = on("ipvlan parent=eth0");
        for (words, is_allowed, changes_first) in [
            ("ipvlan parent=eth0 ipvlan_mode=l2", true, false),
            ("ipvlan parent=eth1 ipvlan_mode=l3", true, false),
            ("ipvlan parent=eth0 ipvlan_mode=l3", false, true),
            ("ipvlan parent=eth0 ipvlan_flag=private", false, true),
            ("macvlan parent=eth0", false, false),
        ] {
            let second = on(words);
            assert_eq!(
                second.check_beside(&first, "n").is_ok(),
                is_allowed,
                "{words}"
            );
            assert_eq!(
                first.check_beside(&second, "n").is_ok(),
                is_allowed,
                "{words}"
            );
            let among = second.check_among([&first].into_iter());
            assert_eq!(among.is_err(), changes_first, "{words}");
        }
    }

    #[test]
    fn a_missing_parent_must_name_a_vlan() {
        assert_eq!(vlan("eth0.4094"), Ok(("eth0", 4094)));
        for bad in [
            "eth0",
            "eth0.",
            "eth0.1.2",
            "eth0.0",
            "eth0.4095",
            "eth0.-1",
        ] {
            assert!(vlan(bad).is_err(), "{bad}");
        }
    }
}
