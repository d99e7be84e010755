//! The fields that name paths of this host: bind mounts, the files of secrets and configs, and env
//! files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{Loader, Scope, dotenv};
use crate::compose::node::{Data, Members, Node, Place, Problem};
use crate::values::env_file::{self, Entry, Invalid};
use crate::values::input;

impl Scope {
    /// An absolute path stays as it is written. `~` is the home directory.
    pub(super) fn path(&self, written: &str) -> PathBuf {
        match (written.strip_prefix('~'), self.variables.get("HOME")) {
            (Some(rest), Some(home)) => format!("{home}{rest}").into(),
            _ if written.starts_with('/') => written.into(),
            _ => input::clean(&self.directory.join(written)),
        }
    }
}

impl Loader {
    pub(super) fn make_absolute(&self, object: &mut Node, field: &str, scope: &Scope) {
        let written = object.field(field);
        let is_variable = self.shaper.has_variables && written.starts_with('$');
        if let Some(path) = object.get_mut(field)
            && !written.is_empty()
            && !is_variable
        {
            let full = scope.path(&written).display().to_string();
            *path = path.with(Data::Scalar(full.into()));
        }
    }

    /// Makes the sources of bind mounts absolute, and replaces `env_file` by the variables in its
    /// files.
    pub(super) fn resolve_paths(
        &mut self,
        service: &mut Node,
        scope: &Scope,
    ) -> Result<(), Problem> {
        let mounts = service.get_mut("volumes").and_then(Node::list_mut);
        for mount in mounts.into_iter().flatten() {
            if mount.field("type") == "bind" {
                self.make_absolute(mount, "source", scope);
            }
        }
        if let Some(files) = service.get_mut("env_file") {
            *files = self
                .env_files(files, scope)
                .map_err(|it| it.within("env_file"))?;
        }
        // As in Docker, an empty variable has the value of this process.
        for field in ["env_file", "environment"] {
            for (name, value) in service.members_mut(field) {
                let is_empty = value.is_null() || value.text() == Some("");
                if let Some(outer) = scope.variables.get(name).filter(|_| is_empty) {
                    let counted = self.expanded.add(0, outer.len());
                    counted.map_err(|text| value.problem(text).within(field))?;
                    *value = value.with(Data::Scalar(outer.as_str().into()));
                }
            }
        }
        Ok(())
    }

    fn env_files(&mut self, files: &Node, scope: &Scope) -> Result<Node, Problem> {
        // A path that is still a string has a variable that was not replaced.
        let list = files.list();
        let Some(list) = list.filter(|list| list.iter().all(|file| file.map().is_some())) else {
            return Ok(files.clone());
        };
        let mut all = Members::new();
        for (index, file) in list.iter().enumerate() {
            let path = scope.path(&file.field("path"));
            if file.field("required") == "false" && !path.exists() {
                continue;
            }
            let is_raw = file.field("format") == "raw";
            // What Docker's stacks can read has the meaning that it has there.
            let mut note = None;
            let entries = self.env_file(file, &path, |text| match env_file::parse(text) {
                Err(Invalid(line, _)) if !is_raw => dotenv::parse(text, &scope.variables)
                    .inspect(|entries| note = dialect_note(text, line, entries)),
                entries => entries,
            });
            let note = note.map(|note| format!("{}:{note}", self.shown(&path)));
            self.shaper.notes.extend(note);
            for Entry { name, value } in entries.map_err(|it| it.within(index))? {
                if let Some(value) = value.or_else(|| scope.variables.get(&name).cloned()) {
                    all.insert(name, file.scalar(value));
                }
            }
        }
        Ok(files.with(Data::Map(all)))
    }

    /// Reads the env file that `user` names.
    pub(super) fn env_file(
        &mut self,
        user: &Node,
        path: &Path,
        parse: impl FnOnce(&str) -> Result<Vec<Entry>, Invalid>,
    ) -> Result<Vec<Entry>, Problem> {
        let text = self.text(path).map_err(|text| user.problem(text))?;
        let entries = parse(&text).map_err(|Invalid(line, text)| {
            let file = self.shown(path).into();
            Place { file, line }.problem(text).at(&[])
        })?;
        let values = entries.iter().filter_map(|entry| entry.value.as_ref());
        let bytes = values.map(String::len).sum();
        let counted = self.expanded.add(entries.len(), bytes);
        counted.map_err(|text| user.problem(text))?;
        Ok(entries)
    }
}

/// Names the variables that differ from their text because `line` is in Compose's dialect. Their
/// values may be secret.
fn dialect_note(text: &str, line: usize, entries: &[Entry]) -> Option<String> {
    let read: BTreeMap<_, _> = entries
        .iter()
        .map(|it| (&*it.name, it.value.as_deref()))
        .collect();
    let mut is_changed = BTreeMap::new();
    for (before, written) in text
        .lines()
        .filter_map(|it| it.trim_start().split_once('='))
    {
        let name = before.trim_start_matches("export ").trim();
        // In a line of Compose's dialect, quotes and spaces are meant as syntax.
        let meant = if name == before {
            written
        } else {
            written.trim().trim_matches(['"', '\''])
        };
        if let Some(value) = read.get(name) {
            is_changed.insert(name, *value != Some(meant));
        }
    }
    is_changed.retain(|_, is_changed| *is_changed);
    let names = is_changed.into_keys().collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "{line}: this line is not NAME=VALUE, so the whole file is read as by Compose, with variables, quotes and comments. That changes the value of {names}"
        )
    })
}
