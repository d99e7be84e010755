//! What happens to a state file that cannot be read.

use std::{io, path::Path};

/// Warns of a file that cannot be read, and sets it aside if there is one.
pub fn report_damage(file: &Path, problem: &io::Error, consequence: &str) {
    if problem.kind() == io::ErrorKind::NotFound {
        tracing::warn!("{} is missing: {consequence}", file.display());
    } else {
        swarm_disk::set_aside(file, problem, consequence);
    }
}
