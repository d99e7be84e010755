//! Templates in service specs, such as `--hostname "{{.Node.Hostname}}-{{.Task.Slot}}"`, and in
//! secrets and configs. Managers validate them when a service is created, and agents expand them
//! for each task. The placeholders are Docker's.

pub mod secret_env;

use alloc::{
    borrow::ToOwned,
    format,
    string::{String, ToString},
    vec::Vec,
};

use serde_json::{Value, json};
use swarm_go::template::{Budget, Functions, MAX_TEMPLATE_BYTES, Template, go_function, show};

use crate::{
    id::{FileId, NodeId, ServiceId, TaskId},
    types::{
        ContainerSpec, FileData, FileReference, Mount, MountKind, NodeDescription, Platform,
        ServiceSpec, Task,
    },
};

/// Stands for identifiers while a specification is checked.
const EXAMPLE_ID: &str = "examplexexamplexexamplex1";

/// Returns the content of a secret or config of the task.
pub type Contents<'a> = dyn Fn(&FileId) -> Option<FileData> + 'a;

/// The task and the node that templates name.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The task.
    pub task: &'a Task,
    /// The node that runs it.
    pub node: &'a NodeDescription,
}

impl Context<'_> {
    /// The container's specification with its templates filled in. Docker has them in the hostname,
    /// in the values of the environment, and in mounts. Those of [`secret_env`] stay as they are.
    pub fn container(&self) -> Result<ContainerSpec, String> {
        let mut spec = self.task.spec.container.clone();
        let mut expander = self.expander();
        for entry in (spec.env.iter_mut()).filter(|it| !secret_env::reads_secret(it)) {
            if let Some((name, value)) = entry.split_once('=') {
                let value = expander.expand(value).map_err(|error| {
                    format!("expanding env failed: expanding env {entry:?}: {error}")
                })?;
                *entry = format!("{name}={value}");
            }
        }
        for mount in &mut spec.mounts {
            let failed = |error| format!("expanding mounts failed: {error}");
            expander.expand_mount(mount).map_err(failed)?;
        }
        spec.hostname = expander.hostname(&spec.hostname)?;
        Ok(spec)
    }

    /// The hostname that the user wants for the container. Empty if there is none.
    pub fn hostname(&self) -> Result<String, String> {
        self.expander().hostname(&self.task.spec.container.hostname)
    }

    /// A text of the specification with its templates filled in.
    pub fn text(&self, template: &str) -> Result<String, String> {
        self.expander().expand(template)
    }

    /// The content of a secret or config that is a template. It can contain others of the same
    /// task, and the task's environment.
    pub fn file(&self, template: &FileData, contents: &Contents<'_>) -> Result<FileData, String> {
        let functions = SwarmFunctions {
            files: Some((&self.task.spec.container, contents)),
        };
        let expanded = self.expander().run(text(template)?, &functions)?;
        Ok(expanded.into_bytes().into())
    }

    fn expander(&self) -> Expander {
        Expander {
            data: self.data(),
            budget: Budget::default(),
        }
    }

    fn data(&self) -> Value {
        let (task, platform) = (self.task, &self.node.platform);
        json!({
            "Service": {
                "ID": task.service,
                "Name": task.service_annotations.name,
                "Labels": task.service_annotations.labels,
            },
            "Node": {
                "ID": task.node,
                "Hostname": self.node.hostname,
                "Platform": {"Architecture": platform.architecture, "OS": platform.os},
            },
            "Task": {
                "ID": task.id,
                "Name": task.container_name(),
                "Slot": match task.slot {
                    0 => task.node.to_string(),
                    slot => slot.to_string(),
                },
            },
        })
    }
}

/// Expands templates that share one work budget, however many they are.
struct Expander {
    data: Value,
    budget: Budget,
}

impl Expander {
    fn hostname(&mut self, template: &str) -> Result<String, String> {
        let hostname = self.expand(template);
        hostname.map_err(|error| format!("expanding hostname failed: {error}"))
    }

    fn expand_mount(&mut self, mount: &mut Mount) -> Result<(), String> {
        self.replace("mount target", &mut mount.target)?;
        match &mut mount.kind {
            MountKind::Bind(bind) => self.replace("mount source", &mut bind.source),
            MountKind::Volume(volume) => {
                self.replace("mount source", &mut volume.source)?;
                self.replace("volume subpath", &mut volume.subpath)?;
                let labels = volume.labels.values_mut();
                let mut values = labels.chain(volume.options.values_mut());
                values.try_for_each(|value| self.replace("volume label or option", value))
            }
            MountKind::Tmpfs(_) => Ok(()),
        }
    }

    fn replace(&mut self, what: &str, text: &mut String) -> Result<(), String> {
        let expanded = self.expand(text);
        *text = expanded.map_err(|error| format!("expanding {what} {text:?}: {error}"))?;
        Ok(())
    }

    fn expand(&mut self, text: &str) -> Result<String, String> {
        if text.contains("{{") {
            self.run(text, &SwarmFunctions { files: None })
        } else {
            Ok(text.to_owned())
        }
    }

    fn run(&mut self, source: &str, functions: &dyn Functions) -> Result<String, String> {
        Template::parse(source, functions)
            .and_then(|template| template.execute_within(&self.data, functions, &mut self.budget))
            .map_err(|error| error.describe(NAME))
    }
}

/// Fills in the templates of a service as for a task of it, so that mistakes are found before there
/// is one.
pub fn example(service: &ServiceSpec) -> Result<ContainerSpec, String> {
    with_example(service, |context| context.container())
}

/// Checks the variables of [`secret_env`] with these contents.
pub fn check_secret_env(service: &ServiceSpec, contents: &Contents<'_>) -> Result<(), String> {
    let templates = secret_env::templates(&service.task.container);
    with_example(service, |context| context.secret_env(&templates, contents)).map(drop)
}

fn with_example<T>(service: &ServiceSpec, expand: impl FnOnce(Context<'_>) -> T) -> T {
    let task = Task {
        id: EXAMPLE_ID.parse::<TaskId>().unwrap_or_default(),
        service: EXAMPLE_ID.parse::<ServiceId>().unwrap_or_default(),
        node: EXAMPLE_ID.parse::<NodeId>().unwrap_or_default(),
        service_annotations: service.annotations.clone(),
        slot: 1,
        spec: service.task.clone(),
        ..Task::default()
    };
    let node = NodeDescription {
        hostname: String::from("hostname"),
        platform: Platform {
            architecture: String::from("architecture"),
            os: String::from("os"),
        },
        ..NodeDescription::default()
    };
    let (task, node) = (&task, &node);
    expand(Context { task, node })
}

/// Checks that the content of a new secret or config is a template.
pub fn check_file(template: &FileData) -> Result<(), String> {
    let (container, contents) = (ContainerSpec::default(), |_: &FileId| None);
    let functions = SwarmFunctions {
        files: Some((&container, &contents)),
    };
    let parsed = Template::parse(text(template)?, &functions);
    parsed.map(drop).map_err(|error| error.describe(NAME))
}

/// The name of these templates in errors, as SwarmKit has it.
const NAME: &str = "expansion";

fn text(content: &FileData) -> Result<&str, String> {
    let read = core::str::from_utf8(content.bytes());
    read.map_err(|_| "the content is not valid UTF-8".to_owned())
}

/// What SwarmKit adds to the functions of Go's templates.
struct SwarmFunctions<'a> {
    /// What templates in secrets and configs can read besides.
    files: Option<(&'a ContainerSpec, &'a Contents<'a>)>,
}

impl Functions for SwarmFunctions<'_> {
    fn has(&self, name: &str) -> bool {
        let in_files = self.files.is_some() && matches!(name, "secret" | "config" | "env");
        in_files || matches!(name, "join" | "index")
    }

    fn call(&self, name: &str, args: &[Value]) -> Result<Value, String> {
        match (name, args, self.files) {
            ("join", [Value::String(separator), texts @ ..], _) => {
                if separator.len().saturating_mul(texts.len()) > MAX_TEMPLATE_BYTES {
                    let limit = MAX_TEMPLATE_BYTES >> 20;
                    return Err(format!("the text is too long: the limit is {limit} MiB"));
                }
                let texts: Vec<_> = texts.iter().map(show).collect();
                Ok(texts.join(separator).into())
            }
            // Only labels can be missing, and Go's zero value of a text is empty.
            ("index", ..) => {
                let found = go_function(name, args)?;
                Ok(if found.is_null() { "".into() } else { found })
            }
            ("env", [Value::String(variable)], Some((container, _))) => {
                let mut entries = container.env.iter();
                let value =
                    entries.find_map(|entry| entry.strip_prefix(variable)?.strip_prefix('='));
                Ok(value.unwrap_or_default().into())
            }
            ("secret", [Value::String(target)], Some((container, contents))) => {
                content("secret", &container.secrets, target, contents)
            }
            ("config", [Value::String(target)], Some((container, contents))) => {
                content("config", &container.configs, target, contents)
            }
            _ => Err(format!("wrong number or type of args for {name}")),
        }
    }
}

/// The content of the task's secret or config with this target.
fn content(
    kind: &str,
    references: &[FileReference],
    target: &str,
    contents: &Contents<'_>,
) -> Result<Value, String> {
    let mut references = references.iter();
    let found = references.find(|reference| reference.target == target);
    let found = found.and_then(|reference| contents(&reference.file));
    let content = found.ok_or_else(|| format!("{kind} target {target} not found"))?;
    Ok(text(&content)?.into())
}

#[cfg(test)]
mod tests;
