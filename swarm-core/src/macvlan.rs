//! The options of macvlan networks, with Docker's names and error texts.

use alloc::{collections::BTreeMap, format, string::String};

use crate::{
    model::NetworkSpec,
    network_options::{self, MAX_IFNAME, MTU},
};

/// Option: the host's interface that carries the network's frames.
pub const PARENT: &str = "parent";
/// Option: see [`Mode`].
pub const MODE: &str = "macvlan_mode";

/// The refusal of options beside `--config-from`.
pub const OPTIONS_BESIDE_CONFIG: &str =
    "network driver options are not supported if the network depends on a configuration network";
/// The refusal of a subnet beside `--config-from`.
pub const SUBNET_BESIDE_CONFIG: &str = "user specified configurations are not supported if the network depends on a configuration network";

/// How the containers on one parent interface reach each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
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

/// The parsed options of a macvlan network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// `None` for a network that does not leave its node.
    pub parent: Option<String>,
    /// The kernel's mode of the interfaces.
    pub mode: Mode,
}

impl Options {
    /// Parses the options, and ignores those that Docker does not know either.
    pub fn parse(options: &BTreeMap<String, String>) -> Result<Self, String> {
        let mut parsed = Self::default();
        for (name, value) in options {
            match name.as_str() {
                PARENT => parsed.parent = parent(value)?,
                MODE => parsed.mode = mode(value)?,
                MTU => network_options::check_mtu(value)?,
                name if network_options::resembles_encrypted(name) => {
                    return Err(format!(
                        "network option {name} is not supported: macvlan networks have the options {PARENT}, {MODE} and {MTU}"
                    ));
                }
                _ => {}
            }
        }
        Ok(parsed)
    }

    /// Refuses a parent that the network `name` with the options `other` cannot share.
    pub fn check_beside(&self, other: &Self, name: &str) -> Result<(), String> {
        let is_exclusive = [self.mode, other.mode].contains(&Mode::Passthru);
        match &self.parent {
            Some(parent) if is_exclusive && self.parent == other.parent => Err(format!(
                "cannot use mode passthru, macvlan network {name} is already using parent interface {parent}"
            )),
            Some(_) | None => Ok(()),
        }
    }
}

/// The host's interface on which the containers of a macvlan network have theirs.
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
    /// The parent of the network `id`; `None` if that has another driver.
    pub fn of(id: &str, spec: &NetworkSpec) -> Option<Self> {
        let options = spec.is_macvlan().then(|| Options::parse(&spec.options))?;
        let Options { parent, mode } = options.unwrap_or_default();
        Some(Self {
            is_dummy: parent.is_none(),
            name: parent.unwrap_or_else(|| format!("dm-{id:.12}")),
            mode,
        })
    }
}

/// Whether a network of any driver has no route to the outside.
pub fn is_internal(spec: &NetworkSpec) -> bool {
    spec.internal || (spec.is_macvlan() && spec.options.get(PARENT).is_none_or(String::is_empty))
}

/// The rules of the kernel's `dev_valid_name`.
fn parent(name: &str) -> Result<Option<String>, String> {
    let is_forbidden = |letter: char| letter.is_whitespace() || "/:\0".contains(letter);
    match name {
        "" => Ok(None),
        "lo" => Err("loopback interface is not a valid macvlan parent link".into()),
        _ if name.len() > MAX_IFNAME || name.contains(is_forbidden) => {
            Err(format!("invalid name {name:?} of the parent interface"))
        }
        _ => Ok(Some(name.into())),
    }
}

fn mode(name: &str) -> Result<Mode, String> {
    match name {
        "" | "bridge" => Ok(Mode::Bridge),
        "private" => Ok(Mode::Private),
        "vepa" => Ok(Mode::Vepa),
        "passthru" => Ok(Mode::Passthru),
        _ => Err(format!(
            "requested macvlan mode '{name}' is not valid, 'bridge' mode is the macvlan driver default"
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

    fn parse(pairs: &[(&str, &str)]) -> Result<Options, String> {
        let pairs = pairs.iter();
        Options::parse(
            &pairs
                .map(|&(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    #[test]
    fn options_are_parsed_or_refused_by_name() {
        let expected = Options {
            parent: Some("eth0.7".into()),
            mode: Mode::Vepa,
        };
        let given = [(PARENT, "eth0.7"), (MODE, "vepa"), (MTU, "1400")];
        assert_eq!(parse(&given), Ok(expected));
        assert_eq!(parse(&[(PARENT, ""), (MODE, "")]), Ok(Options::default()));
        for (option, part) in [
            ((PARENT, "lo"), "loopback interface"),
            ((PARENT, "../eth0"), "invalid name"),
            ((PARENT, "sixteen-letters!"), "invalid name"),
            ((MODE, "source"), "requested macvlan mode 'source'"),
            ((MTU, "1"), "invalid MTU"),
            (("encrypted", ""), "network option encrypted is not"),
        ] {
            let refused = parse(&[option]).unwrap_err();
            assert!(refused.starts_with(part), "{refused}");
        }
    }

    #[test]
    fn only_passthru_needs_its_parent_alone() {
        let on = |parent, mode| parse(&[(PARENT, parent), (MODE, mode)]).unwrap();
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
