//! Profiles of system calls that users bring, in Docker's format: rules with conditions about
//! architecture, kernel and capabilities. The runtime knows no conditions, so only the rules that
//! hold for this container are handed on.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::Error;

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
    args: Option<Value>,
    #[serde(default)]
    includes: Condition,
    #[serde(default)]
    excludes: Condition,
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
/// release.
pub(super) fn read(profile: &[u8], capabilities: &[&str], kernel: &str) -> Result<Value, Error> {
    let profile: Profile = serde_json::from_slice(profile).map_err(|error| Error::Seccomp {
        reason: error.to_string(),
    })?;
    let native = profile.arch_map.into_iter();
    let mut native = native.filter(|family| family.architecture == ARCH.1);
    let architectures = match native.next() {
        Some(family) => [vec![family.architecture], family.sub_architectures].concat(),
        None => profile.architectures,
    };
    let rules = profile.syscalls.into_iter();
    let rules = rules.filter(|rule| {
        rule.includes.hold(capabilities, kernel) && !rule.excludes.any(capabilities, kernel)
    });
    let mut filter = json!({
        "defaultAction": profile.default_action,
        "architectures": architectures,
        "syscalls": rules.map(Rule::into_runtime).collect::<Vec<_>>(),
    });
    if let Some(number) = profile.default_errno_ret {
        filter["defaultErrnoRet"] = number.into();
    }
    Ok(filter)
}

impl Rule {
    fn into_runtime(mut self) -> Value {
        if !self.name.is_empty() {
            self.names.push(self.name);
        }
        let mut rule = json!({ "names": self.names, "action": self.action });
        if let Some(number) = self.errno_ret {
            rule["errnoRet"] = number.into();
        }
        if let Some(args) = self.args.filter(|args| !args.is_null()) {
            rule["args"] = args;
        }
        rule
    }
}

impl Condition {
    /// Whether everything that is named here holds.
    fn hold(&self, capabilities: &[&str], kernel: &str) -> bool {
        let has = |name: &String| capabilities.contains(&name.as_str());
        self.caps.iter().all(has)
            && (self.arches.is_empty() || self.arches.iter().any(|arch| arch == ARCH.0))
            && (self.min_kernel.is_empty() || is_at_least(kernel, &self.min_kernel))
    }

    /// Whether anything that is named here holds.
    fn any(&self, capabilities: &[&str], kernel: &str) -> bool {
        let has = |name: &String| capabilities.contains(&name.as_str());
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
    use super::*;

    #[test]
    fn only_the_rules_whose_conditions_hold_reach_the_runtime() {
        let profile = json!({
            "defaultAction": "SCMP_ACT_ERRNO",
            "defaultErrnoRet": 1,
            "archMap": [{ "architecture": ARCH.1, "subArchitectures": ["SCMP_ARCH_X86"] },
                        { "architecture": "SCMP_ARCH_S390X" }],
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
        let filter = read(profile.as_bytes(), &["CAP_KILL"], "6.1.0-13-amd64").unwrap();
        assert_eq!(
            filter,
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
}
