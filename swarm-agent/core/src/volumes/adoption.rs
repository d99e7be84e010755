//! Decides which of a node's copies `volume adopt` takes. A standby or a sealed copy lacks later
//! writes, so it replaces a home that serves only with `--force`.

use alloc::{
    format,
    string::{String, ToString as _},
};

use swarm_model::{
    agent_call::ReplyItem,
    requests::{VolumeChange, Word, port_conflicts::name as hostname},
    time::Timestamp,
    types::{Generation, Node, Volume, VolumeData},
};

/// A request, and the swarm's state after the node has listed its copies.
#[derive(Clone, Copy, Debug)]
pub struct Adoption<'a> {
    pub name: &'a str,
    pub node: &'a Node,
    pub is_empty: bool,
    pub is_forced: bool,
    pub is_pinned: bool,
    pub volumes: &'a [Volume],
    pub nodes: &'a [Node],
    pub now: Timestamp,
}

/// The change with a warning, which may be empty, or the refusal.
type Verdict = Result<(VolumeChange, String), String>;

impl Adoption<'_> {
    /// `found` has the node's volume of the name, and then its standby copy. Beside a standby, that
    /// volume counts only if it is known to have a service's data: `docker run` makes an empty one.
    pub fn decide(&self, found: &[ReplyItem]) -> Verdict {
        let (name, host) = (self.name, hostname(self.node));
        let has_data = self.is_known() && matches!(found, [ReplyItem::Volume(_), ..]);
        match found {
            [ReplyItem::Volume(copy), ..] if copy.has_options => Err(format!(
                "volume {name} has driver options or a plugin on {host}, and needs no home"
            )),
            _ if self.is_forced && self.is_empty => {
                Err("--force adopts an older copy, and cannot be combined with --empty".into())
            }
            _ if self.is_empty => Ok((self.change(), String::new())),
            [.., ReplyItem::Standby(copy)] if self.is_forced || !has_data => self.promote(copy),
            [ReplyItem::Volume(copy)] if copy.is_sealed && !has_data => self.unseal(),
            _ if self.is_forced => Err(format!(
                "{host} has no standby copy of volume {name}: `volume ls --all-nodes` shows where one is"
            )),
            [] => Err(format!(
                "{host} has no volume {name}: `volume move` copies it there, and --empty begins without the data"
            )),
            _ => Ok((self.change(), String::new())),
        }
    }

    fn change(&self) -> VolumeChange {
        VolumeChange::Adopt {
            node: self.node.id.to_string(),
            is_empty: self.is_empty,
            is_pinned: self.is_pinned,
        }
    }

    fn record(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|it| it.name == name)
    }

    fn is_known(&self) -> bool {
        let id = &self.node.id;
        self.record(self.name).is_some_and(|it| {
            let was_found = it.search.iter().any(|it| it.node == *id && it.has_copy);
            it.node == *id || it.other_copy(id).is_some() || was_found
        })
    }

    fn is_served(&self, volume: &Volume) -> bool {
        volume.is_served_by(self.nodes.iter().find(|it| it.id == volume.node))
    }

    fn promote(&self, copy: &Generation) -> Verdict {
        let own = self.record(self.name);
        // A home that has lost one volume of the group serves none of them.
        let lost_on = own
            .filter(|it| it.data == VolumeData::Missing)
            .map(|it| &it.node);
        let group = copy.group.iter().filter_map(|name| self.record(name));
        let served = own
            .into_iter()
            .chain(group)
            .find(|it| self.is_served(it) && Some(&it.node) != lost_on);
        let warning = self.check("standby", &format!("is {} old", copy.age(self.now)), served)?;
        if own.is_none() && !self.is_forced {
            return Err(format!(
                "{warning}. The volume's home is unknown: switch it off, and add --force"
            ));
        }
        let (node, copy) = (self.node.id.to_string(), copy.clone());
        Ok((VolumeChange::Promote { node, copy }, warning))
    }

    fn unseal(&self) -> Verdict {
        let own = self.record(self.name);
        let mut copies = own.into_iter().flat_map(|it| &it.old_copies);
        let age = match copies.find(|it| it.node == self.node.id && it.epoch != 0) {
            Some(copy) => {
                // An epoch is the start of its move, in milliseconds.
                let frozen_at = Timestamp(copy.epoch.saturating_mul(1_000_000));
                format!(
                    "is {} old",
                    Generation {
                        frozen_at,
                        ..Generation::default()
                    }
                    .age(self.now)
                )
            }
            None => "is from an earlier move".into(),
        };
        let served = own.filter(|it| self.is_served(it) && !it.is_unconfirmed());
        Ok((self.change(), self.check("sealed", &age, served)?))
    }

    /// The warning about an older copy, or its refusal in favour of the home of `served`.
    fn check(&self, kind: &str, age: &str, served: Option<&Volume>) -> Result<String, String> {
        let (name, host) = (self.name, hostname(self.node));
        let warning =
            format!("the {kind} copy of volume {name} on {host} {age}, and lacks all later writes");
        match served.filter(|_| !self.is_forced) {
            Some(Volume { name, hostname, .. }) => Err(format!(
                "{warning}. The home {hostname} is not down, and has the current data: `volume move {name} {}` loses nothing. To return to the older copy, add --force",
                Word(host)
            )),
            None => Ok(warning),
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::{
        agent_call::VolumeCopy,
        types::{
            NodeState::{self, Down, Ready, Unknown},
            OldCopy,
            VolumeData::{Missing, Present},
        },
    };

    use super::*;
    use crate::fixtures::{id, node};

    /// Adopts on n1, which has a standby of the second 90, or which the volume has left at 40.
    fn adopt(copies: &str, home: NodeState, data: VolumeData, is_forced: bool) -> Verdict {
        let mut nodes = [node("n1"), node("n2")];
        nodes[1].status.state = home;
        let left = OldCopy {
            node: id("n1"),
            epoch: 40_000,
            ..OldCopy::default()
        };
        let volumes = [("db", data), ("wal", Present)].map(|(name, data)| Volume {
            name: name.into(),
            node: id("n2"),
            data,
            old_copies: [left.clone()].into(),
            ..Volume::default()
        });
        let item = |kind| match kind {
            "standby" => ReplyItem::Standby(Generation {
                group: ["db".into(), "wal".into()].into(),
                frozen_at: Timestamp(90_000_000_000),
                ..Generation::default()
            }),
            kind => ReplyItem::Volume(VolumeCopy {
                is_sealed: kind == "sealed",
                ..VolumeCopy::default()
            }),
        };
        let adoption = Adoption {
            name: "db",
            node: &nodes[0],
            is_empty: false,
            is_forced,
            is_pinned: false,
            volumes: &volumes,
            nodes: &nodes,
            now: Timestamp(100_000_000_000),
        };
        adoption.decide(&copies.split(' ').map(item).collect::<alloc::vec::Vec<_>>())
    }

    #[test]
    fn an_older_copy_replaces_a_home_that_serves_only_by_force_and_its_age_is_named() {
        for (copies, age) in [
            ("standby", "10s old"),
            ("plain standby", "10s old"),
            ("sealed standby", "10s old"),
            ("sealed", "1m0s old"),
        ] {
            for home in [Ready, Unknown] {
                let refusal = adopt(copies, home, Present, false).unwrap_err();
                assert!(
                    refusal.contains(age) && refusal.ends_with("add --force"),
                    "{refusal}"
                );
            }
            for (home, data, is_forced) in [
                (Ready, Present, true),
                (Down, Present, true),
                (Down, Present, false),
                (Ready, Missing, false),
            ] {
                let (change, warning) = adopt(copies, home, data, is_forced).unwrap();
                assert_eq!(
                    matches!(change, VolumeChange::Promote { .. }),
                    copies != "sealed"
                );
                assert!(warning.contains(age), "{warning}");
            }
        }
    }

    #[test]
    fn an_ordinary_copy_needs_no_force_and_is_never_taken_for_a_standby() {
        assert_eq!(adopt("plain", Ready, Present, false).unwrap().1, "");
        assert!(
            adopt("plain", Down, Present, true)
                .unwrap_err()
                .contains("has no standby copy")
        );
    }
}
