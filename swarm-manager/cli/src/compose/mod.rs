//! Compose files, as `stack deploy` and `stack config` read them.
//!
//! A [`Loader`] checks the files against `schema` and merges them into a [`Document`]. [`Stack`]
//! makes the objects of the swarm from that, and `dry_run` checks them with the managers' own
//! functions. Values keep their line throughout, so every error names file, line and field.

mod dry_run;
mod error_location;
mod ignored;
mod limits;
mod model;
mod mounts;
mod node;
mod plan;
mod ports;
pub(crate) mod read;
mod restrictions;
mod schema;
mod stack;
mod start_order;
#[cfg(test)]
mod tests;
mod translate;

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use indexmap::IndexSet;
use serde_json::{Map, Value};

pub(crate) use dry_run::{file_references, reworded};
use node::{Data, Members, Node};
pub(crate) use plan::{Plan, Planned};
pub(crate) use read::Loader;
pub(crate) use stack::{IMAGE, NAMESPACE, Stack, is_predefined};

/// The variables that files can refer to.
pub(crate) type Variables = BTreeMap<String, String>;

/// Reads a file of at most so many bytes.
pub(crate) type ReadFile = fn(&Path, usize) -> Result<Vec<u8>, String>;

/// The version that Docker's client takes for files without one.
const LATEST: &str = "3.13";

/// The merged files of a stack.
#[derive(Debug, Clone)]
pub(crate) struct Document {
    root: Node,
    notes: Vec<String>,
    variables: Rc<Variables>,
    read: ReadFile,
}

impl Document {
    /// Removes the services of inactive profiles. Returns the warnings so far.
    pub(crate) fn select(&mut self) -> Vec<String> {
        let profiles = self.variables.get("COMPOSE_PROFILES");
        let skipped = ignored::remove_inactive(&mut self.root, profiles.map_or("", String::as_str));
        distinct(std::mem::take(&mut self.notes).into_iter().chain(skipped))
    }

    /// Turns the fields that the files or `flags` ask for into labels.
    pub(crate) fn translate(&mut self, flags: &[&str]) -> Result<(), String> {
        translate::apply(&mut self.root, flags)
    }

    /// What `stack config` prints: the fields in the forms that Docker's client knows, so that it
    /// can deploy the result.
    pub(crate) fn printed(mut self) -> Value {
        // The command line names the stack.
        self.root.remove("name");
        for (_, service) in self.root.members_mut("services") {
            ports::expand(service);
            if let Some(needed) = service.get_mut("depends_on")
                && let Some(members) = needed.map()
            {
                let names = members.iter().map(|(name, it)| it.scalar(name.as_str()));
                *needed = needed.with(Data::List(names.collect()));
            }
            for (_, network) in service.members_mut("networks") {
                if network.map().is_some_and(Members::is_empty) {
                    *network = network.with(Data::Null);
                }
            }
        }
        let mut whole = Map::from_iter([("version".to_owned(), LATEST.into())]);
        if let Value::Object(fields) = self.root.to_json() {
            whole.extend(fields);
        }
        whole.into()
    }

    /// What a swarm honours of the files, and the warnings that name what it ignores.
    pub(crate) fn stack(mut self, name: &str) -> Result<(Stack, Vec<String>), String> {
        restrictions::check(&self.root)?;
        let notes = ignored::remove(&mut self.root)?;
        Ok((Stack::new(name, self)?, distinct(notes)))
    }
}

fn distinct(notes: impl IntoIterator<Item = String>) -> Vec<String> {
    IndexSet::<String>::from_iter(notes).into_iter().collect()
}

/// Everything that `stack config` does with one file, without reading another. Returns the objects
/// and the warnings.
#[cfg(any(test, fuzzing))]
pub(crate) fn from_bytes(
    mut bytes: &[u8],
    variables: Variables,
) -> Result<(Plan, Vec<String>), String> {
    let loader = Loader::new(variables, true, |path, _| {
        Err(format!("cannot open {}", path.display()))
    });
    let mut document = loader.load(&["-".to_owned()], &mut bytes)?;
    let skipped = document.select();
    document.translate(&[])?;
    let (stack, notes) = document.clone().stack("st")?;
    let plan = stack.plan(&[])?;
    drop(document.printed());
    Ok((plan, [skipped, notes].concat()))
}
