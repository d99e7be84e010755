//! Environment variables whose template calls `secret`. Specifications, tasks and containers keep the
//! template. Only a manager's check and the start of a container expand it, and no error has a value.

use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::cell::{Cell, RefCell};

use serde_json::Value;
use swarm_go::template::{Functions, Template};

use super::{Contents, Context, Expander, SwarmFunctions};
use crate::types::{ContainerSpec, FileData, FileReference};

/// Linux's `MAX_ARG_STRLEN`: the size of `NAME=value` with its final NUL.
const MAX_VARIABLE_BYTES: usize = 128 << 10;
/// Stands for content that is not known, or must not be quoted.
pub const PLACEHOLDER: &[u8] = b"placeholder";

const PLAIN: SwarmFunctions<'static> = SwarmFunctions { files: None };

/// Whether the template in an entry of the environment calls `secret`, in any branch.
pub(super) fn reads_secret(entry: &str) -> bool {
    struct Probe(Cell<bool>);
    impl Functions for Probe {
        fn has(&self, name: &str) -> bool {
            self.0.set(self.0.get() || name == "secret");
            PLAIN.has(name)
        }

        fn call(&self, name: &str, args: &[Value]) -> Result<Value, String> {
            PLAIN.call(name, args)
        }
    }
    let probe = Probe(Cell::new(false));
    let value = entry.split_once('=').map_or("", |it| it.1);
    if value.contains("{{") && value.contains("secret") {
        drop(Template::parse(value, &probe));
    }
    probe.0.get()
}

/// Whether a variable of the container calls `secret`.
pub fn is_used(container: &ContainerSpec) -> bool {
    container.env.iter().any(|entry| reads_secret(entry))
}

/// The entries that call `secret`, without those that a later entry overrides. Call it before the
/// other templates are expanded, whose results are no templates.
pub fn templates(container: &ContainerSpec) -> Vec<String> {
    let mut later = BTreeSet::new();
    let entries = container.env.iter().rev();
    let last = entries.filter(|entry| later.insert(entry.split('=').next()));
    last.filter(|entry| reads_secret(entry)).cloned().collect()
}

impl Context<'_> {
    /// `NAME=value` for each of the [`templates`].
    pub fn secret_env(
        &self,
        templates: &[String],
        contents: &Contents<'_>,
    ) -> Result<Vec<FileData>, String> {
        let (secrets, mut expander) = (&self.task.spec.container.secrets, self.expander());
        let entries = templates.iter().filter_map(|entry| entry.split_once('='));
        let expanded = entries.map(|(name, template)| {
            let entry = expander.secret_variable(name, template, secrets, contents);
            entry.map_err(|reason| format!("variable {name}: {reason}"))
        });
        expanded.collect()
    }
}

impl Expander {
    fn secret_variable(
        &mut self,
        name: &str,
        template: &str,
        secrets: &[FileReference],
        contents: &Contents<'_>,
    ) -> Result<FileData, String> {
        // Errors of templates quote values, so only those with a placeholder are shown.
        self.run(
            template,
            &Reader::new(secrets, &|_| Some(PLACEHOLDER.to_vec().into())),
        )?;
        let reader = Reader::new(secrets, contents);
        let value = self.run(template, &reader);
        let read = Vec::from_iter(reader.read.take()).join(", ");
        let value = value.map_err(|_| {
            let withheld = || format!("its template fails with the content of the secret {read}");
            reader.fault.take().unwrap_or_else(withheld)
        })?;
        let entry = format!("{name}={value}");
        if entry.contains('\0') {
            return Err(format!("it has a NUL byte beside the secret {read}"));
        }
        if entry.len() >= MAX_VARIABLE_BYTES {
            let limit = MAX_VARIABLE_BYTES >> 10;
            return Err(format!(
                "with the secret {read} it exceeds Linux's limit of {limit} KiB: read the secret's file instead"
            ));
        }
        Ok(entry.into_bytes().into())
    }
}

/// The functions of a variable's template.
struct Reader<'a> {
    secrets: &'a [FileReference],
    contents: &'a Contents<'a>,
    /// The names of the secrets that were read.
    read: RefCell<BTreeSet<&'a str>>,
    /// Why a secret's content cannot be in a variable.
    fault: Cell<Option<String>>,
}

impl<'a> Reader<'a> {
    fn new(secrets: &'a [FileReference], contents: &'a Contents<'a>) -> Self {
        Self {
            secrets,
            contents,
            read: RefCell::default(),
            fault: Cell::default(),
        }
    }

    /// The content without one line ending, which `echo` and editors add.
    fn secret(&self, target: &str) -> Result<String, String> {
        let Some(secret) = self.secrets.iter().find(|it| it.target == target) else {
            let targets: Vec<&str> = self.secrets.iter().map(|it| &*it.target).collect();
            let known = match targets.join(", ") {
                all if all.is_empty() => "none".to_string(),
                all => all,
            };
            return Err(format!(
                "the service has no secret with the target {target}; it has {known}"
            ));
        };
        self.read.borrow_mut().insert(&secret.name);
        let content = (self.contents)(&secret.file);
        let fault = match content.as_ref().map(|it| str::from_utf8(it.bytes())) {
            None => "was removed",
            Some(Err(_)) => "is not valid UTF-8",
            Some(Ok(text)) if text.contains('\0') => "has a NUL byte",
            Some(Ok(text)) => {
                let line = text
                    .strip_suffix("\r\n")
                    .or_else(|| text.strip_suffix('\n'));
                return Ok(line.unwrap_or(text).into());
            }
        };
        let text = format!("the secret {} {fault}", secret.name);
        self.fault.set(Some(text.clone()));
        Err(text)
    }
}

impl Functions for Reader<'_> {
    fn has(&self, name: &str) -> bool {
        name == "secret" || PLAIN.has(name)
    }

    fn call(&self, name: &str, args: &[Value]) -> Result<Value, String> {
        match (name, args) {
            ("secret", [Value::String(target)]) => self.secret(target).map(Value::String),
            _ => PLAIN.call(name, args),
        }
    }
}
