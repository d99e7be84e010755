//! Whether one engine's copy of a volume may replace the other's. The labels of services cannot
//! say that: a deploy drops them, and plain containers write to volumes, too.

use serde::{Deserialize, Serialize};

/// One of the two engines of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Side {
    Docker,
    Own,
}

impl Side {
    pub fn other(self) -> Self {
        match self {
            Self::Docker => Self::Own,
            Self::Own => Self::Docker,
        }
    }
}

/// One copy of a volume at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fingerprint {
    /// Differs after the volume has been removed and created again.
    pub directory: u64,
    /// Differs after any change in it.
    pub files: u64,
    pub is_empty: bool,
}

/// What the last copy has left on one node. It is stored with our volume, and goes with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeRecord {
    /// `None` while a pass writes to Docker's copy.
    docker: Option<Fingerprint>,
    /// `None` while a pass writes to ours.
    own: Option<Fingerprint>,
    /// The copy that is unfinished or discarded. Without one, both were equal.
    outdated: Option<Side>,
    /// The copier's id of the pass that has left the outdated copy.
    pass: Option<u64>,
}

/// What a copy in one direction has to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The destination has nothing of its own.
    Copy,
    /// The source has nothing new, so the destination stays as it is.
    Keep,
    /// The destination may have data of its own, which gets another name before the copy.
    SetAside,
    /// The same, because there is no record: release 0.3.0 wrote none.
    Unrecorded,
    /// Each has data that the other lacks. Only the operator knows which one counts.
    #[default]
    Conflict,
}

impl Verdict {
    /// Whether a run has to deal with the volume. `services_cross`: its services last ran with the
    /// source. If they did not, they may always go on with the copy that they had.
    pub fn is_due(self, services_cross: bool) -> bool {
        services_cross || matches!(self, Self::Copy | Self::SetAside)
    }
}

/// What has happened to a copy since it was recorded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Nothing,
    Written,
    Recreated,
    Unknown,
}

impl VolumeRecord {
    /// A fingerprint is `None` if that engine has no such volume.
    pub fn verdict(
        &self,
        to: Side,
        source: Option<Fingerprint>,
        destination: Option<Fingerprint>,
    ) -> Verdict {
        use Change::{Nothing, Recreated, Unknown, Written};
        let (source, destination) = match (source, destination) {
            (None, _) => return Verdict::Keep,
            (Some(_), None) => return Verdict::Copy,
            (Some(source), Some(destination)) => (source, destination),
        };
        let (from, is_outdated) = (to.other(), self.outdated == Some(to));
        match (self.change(from, source), self.change(to, destination)) {
            (_, Recreated) if destination.is_empty => Verdict::Copy,
            // The destination is all that is left of the volume that was copied.
            (Recreated, _) if source.is_empty => Verdict::Keep,
            (Recreated, _) if destination.is_empty => Verdict::Copy,
            (Recreated, _) | (_, Recreated) => Verdict::Conflict,
            (Written, _) if self.outdated == Some(from) => Verdict::Conflict,
            _ if self.outdated == Some(from) => Verdict::Keep,
            (Nothing, _) if !is_outdated => Verdict::Keep,
            (_, Nothing) => Verdict::Copy,
            (_, Written) if !is_outdated => Verdict::Conflict,
            _ if destination.is_empty => Verdict::Copy,
            (_, Unknown) if !is_outdated => Verdict::Unrecorded,
            (_, Unknown | Written) => Verdict::SetAside,
        }
    }

    fn change(&self, side: Side, now: Fingerprint) -> Change {
        let recorded = match side {
            Side::Docker => self.docker,
            Side::Own => self.own,
        };
        match recorded {
            None => Change::Unknown,
            Some(then) if then.directory != now.directory => Change::Recreated,
            Some(then) if then != now => Change::Written,
            Some(_) => Change::Nothing,
        }
    }

    /// The pass on which the next one can build, if the destination is as that has left it.
    pub fn base(&self, to: Side, destination: Fingerprint) -> Option<u64> {
        let is_intact = self.change(to, destination) == Change::Nothing;
        self.pass.filter(|_| is_intact && self.outdated == Some(to))
    }

    /// Must be on disk before a pass changes the destination.
    pub fn copying(to: Side, source: Fingerprint) -> Self {
        let outdated = Some(to);
        let record = Self {
            outdated,
            ..Self::default()
        };
        record.with(to.other(), Some(source))
    }

    /// After a pass that has failed, or that was not the last and has this id.
    pub fn paused(self, to: Side, destination: Fingerprint, pass: Option<u64>) -> Self {
        Self { pass, ..self }.with(to, Some(destination))
    }

    /// After the last pass.
    pub fn copied(self, to: Side, destination: Fingerprint) -> Self {
        let outdated = None;
        Self { outdated, ..self }.with(to, Some(destination))
    }

    /// After the operator has given up what was written to our copy.
    pub fn discarded(docker: Option<Fingerprint>, own: Fingerprint) -> Self {
        Self {
            docker,
            own: Some(own),
            outdated: Some(Side::Own),
            pass: None,
        }
    }

    #[cfg(test)]
    pub(super) fn outdated(&self) -> Option<Side> {
        self.outdated
    }

    fn with(self, side: Side, it: Option<Fingerprint>) -> Self {
        match side {
            Side::Docker => Self { docker: it, ..self },
            Side::Own => Self { own: it, ..self },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn print(directory: u64, files: u64) -> Fingerprint {
        Fingerprint {
            directory,
            files,
            is_empty: files == 0,
        }
    }

    #[test]
    fn only_a_copy_without_data_of_its_own_is_overwritten() {
        use Verdict::{Conflict, Copy, Keep, SetAside, Unrecorded};
        let [same, written, new, new_and_empty] = [(1, 1), (1, 2), (2, 1), (2, 0)]
            .map(|(directory, files)| Some(print(directory, files)));
        let killed = VolumeRecord::copying(Side::Own, print(1, 1));
        let paused = killed.paused(Side::Own, print(1, 1), Some(7));
        let moved = killed.copied(Side::Own, print(1, 1));
        let discarded = VolumeRecord::discarded(same, print(1, 1));
        for (record, docker, own, forth, back) in [
            (VolumeRecord::default(), same, None, Copy, Keep),
            (VolumeRecord::default(), same, same, Unrecorded, Unrecorded),
            (
                VolumeRecord::default(),
                same,
                new_and_empty,
                Copy,
                Unrecorded,
            ),
            (killed, same, written, SetAside, Keep),
            (paused, written, same, Copy, Keep),
            (paused, same, written, SetAside, Conflict),
            (discarded, same, same, Copy, Keep),
            (moved, same, same, Keep, Keep),
            (moved, same, written, Keep, Copy),
            (moved, written, same, Copy, Keep),
            (moved, written, written, Conflict, Conflict),
            (moved, None, same, Keep, Copy),
            (moved, new_and_empty, same, Keep, Copy),
            (moved, new, same, Conflict, Conflict),
        ] {
            let verdicts = [
                record.verdict(Side::Own, docker, own),
                record.verdict(Side::Docker, own, docker),
            ];
            assert_eq!(verdicts, [forth, back], "{record:?} {docker:?} {own:?}");
        }
        let bases = [(Side::Own, 1), (Side::Own, 2), (Side::Docker, 1)];
        let bases = bases.map(|(to, files)| paused.base(to, print(1, files)));
        assert_eq!(bases, [Some(7), None, None]);
    }

    #[test]
    fn the_stored_form_of_a_record_is_stable() {
        let stored = r#"{"docker":{"directory":1,"files":2,"is_empty":false},
            "own":{"directory":3,"files":0,"is_empty":true},"outdated":"own","pass":7}"#;
        let record = VolumeRecord::copying(Side::Own, print(1, 2));
        let record = record.paused(Side::Own, print(3, 0), Some(7));
        assert_eq!(
            serde_json::from_str::<VolumeRecord>(stored).unwrap(),
            record
        );
    }
}
