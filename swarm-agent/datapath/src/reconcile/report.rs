//! What applying and verifying a plan did, as values and as text.

use std::fmt;

use crate::maps::pressure::MapPressure;

/// The outcome of applying a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ApplyReport {
    /// The generation of the maps. A plan that changes nothing leaves it as it is.
    pub generation: u64,
    /// Entries written because they were missing or different.
    pub written: usize,
    /// Entries removed.
    pub removed: usize,
    /// Maps that are full or almost full.
    pub pressure: Vec<MapPressure>,
}

/// How one entry differs from the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DifferenceKind {
    Missing,
    Changed,
    Unexpected,
    /// Missing because its map is full.
    NoRoom,
}

/// One entry that is not as the plan wants it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub map: &'static str,
    pub kind: DifferenceKind,
    /// Key and, where there is one, the value found and the value wanted.
    pub key: String,
    pub found: Option<String>,
    pub wanted: Option<String>,
}

/// The outcome of comparing the kernel's maps with a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VerifyReport {
    /// Entries compared.
    pub compared: usize,
    pub differences: Vec<Difference>,
    /// What a repair did; `None` if none was requested or needed.
    pub repair: Option<ApplyReport>,
}

impl VerifyReport {
    /// The differences that the agent has not caused itself.
    pub fn foreign(&self) -> impl Iterator<Item = &Difference> {
        let all = self.differences.iter();
        all.filter(|difference| difference.kind != DifferenceKind::NoRoom)
    }
}

impl DifferenceKind {
    fn text(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Changed => "changed",
            Self::Unexpected => "unexpected",
            Self::NoRoom => "does not fit in",
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.kind.text(), self.map, self.key)?;
        if let Some(found) = &self.found {
            write!(f, " holds {found}")?;
        }
        if let Some(wanted) = &self.wanted {
            write!(f, " should hold {wanted}")?;
        }
        Ok(())
    }
}
