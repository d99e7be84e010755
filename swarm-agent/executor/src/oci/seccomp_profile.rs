//! Profiles of system calls that users bring, in Docker's format: rules with conditions about
//! architecture, kernel and capabilities. The runtime knows no conditions, so only the rules that
//! hold for this container are handed on.

use std::fmt::Display;

use oci_spec::runtime::{
    Capability, LinuxSeccomp, LinuxSeccompArg, LinuxSeccompOperator, LinuxSyscall,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::seccomp;
use crate::Error;

/// Actions and architectures stay text until they are needed: those for other hosts may be unknown.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: String,
    default_errno_ret: Option<u32>,
    #[serde(default)]
    architectures: Vec<String>,
    #[serde(default)]
    arch_map: Vec<Family>,
    #[serde(default)]
    syscalls: Vec<Rule>,
}

/// An architecture and those whose binaries it runs as well.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Family {
    architecture: String,
    #[serde(default)]
    sub_architectures: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    #[serde(default)]
    name: String,
    #[serde(default)]
    names: Vec<String>,
    action: String,
    errno_ret: Option<u32>,
    args: Option<Vec<Map<String, Value>>>,
    #[serde(default)]
    includes: Condition,
    #[serde(default)]
    excludes: Condition,
}

/// With its keys in lower case. Go ignores their case, and takes a missing number for 0.
#[derive(Deserialize)]
struct Argument {
    index: Option<usize>,
    value: Option<u64>,
    #[serde(rename = "valuetwo")]
    value_two: Option<u64>,
    op: LinuxSeccompOperator,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition {
    caps: Vec<String>,
    arches: Vec<String>,
    min_kernel: String,
}

/// This architecture's name in conditions, and in the filter.
#[cfg(target_arch = "x86_64")]
const ARCH: (&str, &str) = ("amd64", "SCMP_ARCH_X86_64");
#[cfg(target_arch = "aarch64")]
const ARCH: (&str, &str) = ("arm64", "SCMP_ARCH_AARCH64");

/// The filter that a profile means for a container with these capabilities on a kernel of this
/// release. A profile without an action or rules means none.
pub(super) fn read(
    profile: &[u8],
    capabilities: &[Capability],
    kernel: &str,
) -> Result<Option<LinuxSeccomp>, Error> {
    let mut profile: Profile = serde_json::from_slice(profile).map_err(failed)?;
    let names: Vec<_> = capabilities.iter().map(|it| format!("CAP_{it}")).collect();
    let holds =
        |rule: &Rule| rule.includes.hold(&names, kernel) && !rule.excludes.any(&names, kernel);
    profile.syscalls.retain(holds);
    profile.into_runtime()
}

/// The filter in a stored runtime specification, which is a profile without conditions.
pub(super) fn read_stored(filter: Value) -> Result<Option<LinuxSeccomp>, Error> {
    typed::<Profile>(filter)?.into_runtime()
}

fn typed<T: DeserializeOwned>(value: impl Into<Value>) -> Result<T, Error> {
    serde_json::from_value(value.into()).map_err(failed)
}

fn failed(reason: impl Display) -> Error {
    Error::Seccomp {
        reason: reason.to_string(),
    }
}

impl Profile {
    fn into_runtime(self) -> Result<Option<LinuxSeccomp>, Error> {
        if self.default_action.is_empty() && self.syscalls.is_empty() {
            return Ok(None);
        }
        let mut families = self.arch_map.into_iter();
        let architectures = match families.find(|family| family.architecture == ARCH.1) {
            Some(family) => [vec![family.architecture], family.sub_architectures].concat(),
            None => self.architectures,
        };
        let rules = self.syscalls.into_iter().map(Rule::into_runtime);
        Ok(Some(seccomp::filter(
            typed(self.default_action)?,
            self.default_errno_ret,
            typed(architectures)?,
            rules.collect::<Result<_, _>>()?,
        )))
    }
}

impl Rule {
    fn into_runtime(mut self) -> Result<LinuxSyscall, Error> {
        if !self.name.is_empty() {
            self.names.push(self.name);
        }
        let arguments = self
            .args
            .map(|all| all.into_iter().map(argument).collect::<Result<_, _>>());
        let (action, arguments) = (typed(self.action)?, arguments.transpose()?);
        Ok(seccomp::rule(self.names, action, self.errno_ret, arguments))
    }
}

fn argument(members: Map<String, Value>) -> Result<LinuxSeccompArg, Error> {
    let members = members.into_iter();
    let members = members.map(|(key, value)| (key.to_ascii_lowercase(), value));
    let read: Argument = typed(members.collect::<Map<_, _>>())?;
    let (index, value) = (read.index.unwrap_or(0), read.value.unwrap_or(0));
    seccomp::argument(index, read.op, value, read.value_two)
}

impl Condition {
    /// Whether everything that is named here holds.
    fn hold(&self, capabilities: &[String], kernel: &str) -> bool {
        let has = |name: &String| capabilities.contains(name);
        self.caps.iter().all(has)
            && (self.arches.is_empty() || self.arches.iter().any(|arch| arch == ARCH.0))
            && (self.min_kernel.is_empty() || is_at_least(kernel, &self.min_kernel))
    }

    /// Whether anything that is named here holds.
    fn any(&self, capabilities: &[String], kernel: &str) -> bool {
        let has = |name: &String| capabilities.contains(name);
        self.caps.iter().any(has)
            || self.arches.iter().any(|arch| arch == ARCH.0)
            || (!self.min_kernel.is_empty() && is_at_least(kernel, &self.min_kernel))
    }
}

/// Compares the first two numbers of releases such as `6.1.0-13-amd64`.
fn is_at_least(kernel: &str, wanted: &str) -> bool {
    let numbers = |release: &str| {
        let mut parts = release.split(|letter: char| !letter.is_ascii_digit());
        let mut next = || parts.next().and_then(|part| part.parse::<u32>().ok());
        (next(), next())
    };
    numbers(kernel) >= numbers(wanted)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::oci::tests::written;

    #[test]
    fn only_the_rules_whose_conditions_hold_reach_the_runtime() {
        let profile = json!({
            "defaultAction": "SCMP_ACT_ERRNO",
            "defaultErrnoRet": 1,
            "archMap": [{ "architecture": ARCH.1, "subArchitectures": ["SCMP_ARCH_X86"] },
                        { "architecture": "SCMP_ARCH_OF_THE_FUTURE" }],
            "syscalls": [
                { "names": ["read"], "action": "SCMP_ACT_ALLOW", "args": null, "comment": "" },
                { "name": "write", "action": "SCMP_ACT_ALLOW" },
                { "names": ["a"], "action": "SCMP_ACT_ALLOW", "includes": { "caps": ["CAP_BPF"] } },
                { "names": ["b"], "action": "SCMP_ACT_ALLOW", "excludes": { "caps": ["CAP_KILL"] } },
                { "names": ["c"], "action": "SCMP_ACT_ALLOW", "includes": { "arches": ["s390x"] } },
                { "names": ["d"], "action": "SCMP_ACT_ALLOW", "includes": { "minKernel": "6.2" } },
                { "names": ["e"], "action": "SCMP_ACT_ERRNO", "errnoRet": 38,
                  "includes": { "minKernel": "4.8", "arches": [ARCH.0] } },
            ],
        });
        let profile = profile.to_string();
        let filter = read(profile.as_bytes(), &[Capability::Kill], "6.1.0-13-amd64").unwrap();
        assert_eq!(
            written(&filter),
            json!({
                "defaultAction": "SCMP_ACT_ERRNO",
                "defaultErrnoRet": 1,
                "architectures": [ARCH.1, "SCMP_ARCH_X86"],
                "syscalls": [
                    { "names": ["read"], "action": "SCMP_ACT_ALLOW" },
                    { "names": ["write"], "action": "SCMP_ACT_ALLOW" },
                    { "names": ["e"], "action": "SCMP_ACT_ERRNO", "errnoRet": 38 },
                ],
            })
        );
        assert!(read(b"{}", &[], "6.1").is_err());
    }

    #[test]
    fn an_unknown_action_is_refused_and_an_empty_profile_filters_nothing() {
        let unknown = read(br#"{"defaultAction": "SCMP_ACT_ALOW"}"#, &[], "6.1");
        let error = unknown.unwrap_err().to_string();
        assert!(error.contains("unknown variant `SCMP_ACT_ALOW`"), "{error}");
        assert_eq!(read(br#"{"defaultAction": ""}"#, &[], "6.1").unwrap(), None);
    }
}
