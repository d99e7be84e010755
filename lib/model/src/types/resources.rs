//! What tasks need of a node, and what nodes have.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

/// Limits and reservations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceRequirements {
    /// Limits that the kernel enforces.
    pub limits: Resources,
    /// Maximal number of processes. 0 means no limit.
    pub pids_limit: i64,
    /// Swap space in bytes, beside the memory limit. -1 means no limit, and `None` as much swap as
    /// memory.
    pub swap_bytes: Option<i64>,
    /// How readily the kernel moves the task's memory to the swap space, from 0 to 100. `None` and
    /// -1 mean the node's value.
    pub memory_swappiness: Option<i64>,
    /// Amounts that the scheduler reserves on the node.
    pub reservations: Resources,
    /// User-defined resources that the task gets for itself. Only numbers of items, no names.
    pub generic_reservations: Vec<GenericResource>,
}

/// Amounts of CPU time and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// CPU time in billionths of a core.
    pub nano_cpus: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
}

/// A user-defined resource, such as a GPU: what operators say that a node has, and what tasks get
/// of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GenericResource {
    /// One item with a name.
    Named {
        /// Kind of the resource.
        #[serde(default)]
        kind: String,
        /// Name of the item.
        #[serde(default)]
        name: String,
    },
    /// Items that differ in nothing.
    Counted {
        /// Kind of the resource.
        #[serde(default)]
        kind: String,
        /// How many.
        #[serde(default)]
        count: i64,
    },
}

/// The devices and privileges that a node's operator allows tasks to ask for by label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceOffer {
    /// Whether tasks may be privileged.
    pub privileged: bool,
    /// Paths and CDI names.
    pub allowed: Vec<String>,
    /// Those of them, and the CDI devices among its generic resources, that the host lacks now.
    pub missing: Vec<String>,
}

impl DeviceOffer {
    /// Whether the node has not opted in, and lacks nothing.
    pub const fn is_empty(&self) -> bool {
        !self.privileged && self.allowed.is_empty() && self.missing.is_empty()
    }
}

/// Whether a text names a device of the Container Device Interface: `vendor/class=name`.
pub fn is_cdi_name(text: &str) -> bool {
    let is_word = |word: &str, more: &str| {
        let is_valid = |letter: char| letter.is_ascii_alphanumeric() || more.contains(letter);
        !word.is_empty() && word.chars().all(is_valid)
    };
    let (kind, name) = text.split_once('=').unwrap_or_default();
    let (vendor, class) = kind.split_once('/').unwrap_or_default();
    is_word(vendor, "_-.") && is_word(class, "_-.") && is_word(name, "_-.:")
}

impl Default for GenericResource {
    fn default() -> Self {
        Self::Counted {
            kind: String::new(),
            count: 0,
        }
    }
}

impl GenericResource {
    /// The kind, for example `GPU`.
    pub fn kind(&self) -> &str {
        match self {
            Self::Named { kind, .. } | Self::Counted { kind, .. } => kind,
        }
    }

    /// The device that its task gets, if its name is a CDI name. Releases before 0.4.0 refuse such
    /// names, so the items of their nodes keep their meaning.
    pub fn cdi_device(&self) -> Option<&str> {
        match self {
            Self::Named { name, .. } if is_cdi_name(name) => Some(name),
            Self::Named { .. } | Self::Counted { .. } => None,
        }
    }

    /// Reads texts such as `SSD=2`, `GPU=first` and `GPU=second`, with Docker's rules: a kind has
    /// either one number or names. The result is in the order of the kinds.
    pub fn parse_all<T: AsRef<str>>(texts: &[T]) -> Result<Vec<Self>, String> {
        let mut kinds: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for text in texts.iter().map(AsRef::as_ref) {
            let pair = text
                .split_once('=')
                .filter(|(_, value)| !value.contains('=') || is_cdi_name(value.trim()));
            let (kind, value) = pair.ok_or_else(|| {
                format!("could not parse GenericResource: incorrect term {text}, missing '=' or malformed expression")
            })?;
            kinds.entry(kind.trim()).or_default().push(value.trim());
        }
        let mut all = Vec::new();
        for (kind, values) in kinds {
            let numbers = values.iter().filter_map(|value| value.parse::<i64>().ok());
            match (numbers.clone().count(), values.as_slice()) {
                (1, [_]) => all.push(counted(kind, numbers.sum())?),
                (0, names) => all.extend(names.iter().map(|name| Self::Named {
                    kind: kind.to_string(),
                    name: (*name).to_string(),
                })),
                (_, mixed) => {
                    return Err(format!(
                        "could not parse GenericResource: mixed discrete and named resources in expression '{kind}=[{}]'",
                        mixed.join(" ")
                    ));
                }
            }
        }
        Ok(all)
    }
}

fn counted(kind: &str, count: i64) -> Result<GenericResource, String> {
    if count < 0 {
        return Err(format!(
            "could not parse GenericResource: cannot ask for negative resource {kind}"
        ));
    }
    Ok(GenericResource::Counted {
        kind: kind.to_string(),
        count,
    })
}

/// The variables that list a container's user-defined resources:
/// `DOCKER_RESOURCE_GPU=first,second`.
pub fn resource_variables(given: &[GenericResource]) -> Vec<String> {
    let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for resource in given {
        let value = match resource {
            GenericResource::Named { name, .. } => name.clone(),
            GenericResource::Counted { count, .. } => count.to_string(),
        };
        let kind = resource.kind().to_uppercase();
        values.entry(kind).or_default().push(value);
    }
    let variables = values.into_iter();
    variables
        .map(|(kind, values)| format!("DOCKER_RESOURCE_{kind}={}", values.join(",")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_defined_resources_have_dockers_forms_and_errors() {
        let named = |name: &str| GenericResource::Named {
            kind: "GPU".into(),
            name: name.into(),
        };
        let ssds = GenericResource::Counted {
            kind: "SSD".into(),
            count: 2,
        };
        let all = GenericResource::parse_all(&["SSD=2", "GPU=a", " GPU = b"]).unwrap();
        assert_eq!(all, [named("a"), named("b"), ssds]);
        assert_eq!(
            resource_variables(&all),
            ["DOCKER_RESOURCE_GPU=a,b", "DOCKER_RESOURCE_SSD=2"]
        );
        for (texts, problem) in [
            (
                &["GPU"][..],
                "incorrect term GPU, missing '=' or malformed expression",
            ),
            (
                &["GPU=a=b"],
                "incorrect term GPU=a=b, missing '=' or malformed expression",
            ),
            (&["GPU=-1"], "cannot ask for negative resource GPU"),
            (
                &["GPU=1", "GPU=a"],
                "mixed discrete and named resources in expression 'GPU=[1 a]'",
            ),
        ] {
            let expected = format!("could not parse GenericResource: {problem}");
            assert_eq!(GenericResource::parse_all(texts), Err(expected));
        }
    }
}
