//! The control plane's rules for references and versions.

use swarm_model::{
    error::{Code, ControlError, Reason},
    types::Version,
};

pub(super) type Result<T> = core::result::Result<T, ControlError>;

pub(super) fn find<'a, T>(
    items: impl Iterator<Item = &'a T> + Clone,
    kind: &str,
    reference: &str,
    id: impl Fn(&T) -> String,
    name: impl Fn(&T) -> String,
) -> Result<&'a T> {
    if let Some(item) = items.clone().find(|item| id(item) == reference) {
        return Ok(item);
    }
    if let Some(item) = items.clone().find(|item| name(item) == reference) {
        return Ok(item);
    }
    let matches: Vec<_> = items
        .filter(|item| id(item).starts_with(reference))
        .collect();
    match matches.as_slice() {
        [item] => Ok(item),
        [] => Err(ControlError::new(
            Code::NotFound,
            format!("{kind} {reference} not found"),
        )),
        several => Err(ControlError::new(
            Code::InvalidArgument,
            format!(
                "{kind} {reference} is ambiguous ({} matches found)",
                several.len()
            ),
        )
        .because(Reason::Ambiguous)),
    }
}

pub(super) fn check(seen: Version, current: Version) -> Result<()> {
    if seen == current {
        return Ok(());
    }
    Err(ControlError::new(Code::Aborted, "update out of sequence"))
}
