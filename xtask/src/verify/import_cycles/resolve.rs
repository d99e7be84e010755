//! Follows a path through imports, re-exports and globs to the modules that it depends on.

use std::collections::BTreeSet;

use super::parse::{ModulePath, Modules, Reference};

/// The modules that a path in `from` leads through and to.
pub(super) fn imported<'a>(
    modules: &'a Modules,
    from: &'a ModulePath,
    reference: &'a Reference,
) -> Vec<&'a ModulePath> {
    let mut resolver = Resolver {
        modules,
        visited: Vec::new(),
        active: BTreeSet::new(),
    };
    resolver.path(from, &reference.segments, reference.is_use);
    resolver.visited
}

/// What a name stands for.
enum Target<'a> {
    Module(&'a ModulePath),
    /// An item, or anything of another crate.
    Other,
}

struct Resolver<'a> {
    modules: &'a Modules,
    visited: Vec<&'a ModulePath>,
    /// The look-ups in progress. Globs may import each other, and `use a::a` names itself.
    active: BTreeSet<(&'a ModulePath, &'a str)>,
}

impl<'a> Resolver<'a> {
    fn path(
        &mut self,
        from: &'a ModulePath,
        segments: &'a [String],
        may_be_module: bool,
    ) -> Target<'a> {
        let mut module = from;
        for (index, name) in segments.iter().enumerate() {
            let may_be_module = may_be_module || index + 1 < segments.len();
            let target = match name.as_str() {
                "crate" => self.module(&[]),
                "self" => self.module(module),
                "super" => module.split_last().and_then(|(_, up)| self.module(up)),
                _ => self.look_up(module, name, may_be_module),
            };
            let Some(Target::Module(next)) = target else {
                return Target::Other;
            };
            self.visited.push(next);
            module = next;
        }
        Target::Module(module)
    }

    fn module(&self, path: &[String]) -> Option<Target<'a>> {
        let (path, _) = self.modules.get_key_value(path)?;
        Some(Target::Module(path))
    }

    /// `None` if the module has no such name.
    fn look_up(
        &mut self,
        module: &'a ModulePath,
        name: &'a str,
        may_be_module: bool,
    ) -> Option<Target<'a>> {
        let child = self.module(&[module.as_slice(), &[name.to_owned()]].concat());
        if may_be_module && child.is_some() {
            return child;
        }
        if !self.active.insert((module, name)) {
            return None;
        }
        let scope = &self.modules[module];
        let target = match scope.imports.get(name) {
            Some(path) => Some(self.path(module, path, may_be_module)),
            None if scope.items.contains(name) => Some(Target::Other),
            None => self.look_up_in_globs(module, name, may_be_module),
        };
        self.active.remove(&(module, name));
        target
    }

    fn look_up_in_globs(
        &mut self,
        module: &'a ModulePath,
        name: &'a str,
        may_be_module: bool,
    ) -> Option<Target<'a>> {
        let before = self.visited.len();
        for glob in &self.modules[module].globs {
            if let Target::Module(source) = self.path(module, glob, true)
                && let Some(target) = self.look_up(source, name, may_be_module)
            {
                return Some(target);
            }
            self.visited.truncate(before);
        }
        None
    }
}
