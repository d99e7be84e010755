//! Finds a platform's image in an index, which may contain further indexes.

use serde::{Deserialize, Serialize};
use swarm_executor_base::{Error, PullFailure};

use super::manifest::Descriptor;

/// Manifests that one search reads at most. The registry decides how deep indexes are nested.
const MAX_MANIFESTS: usize = 32;

#[cfg(target_arch = "x86_64")]
const PLATFORM: &str = "linux/amd64";
#[cfg(target_arch = "aarch64")]
const PLATFORM: &str = "linux/arm64";

/// Go's names for the architectures of Linux, and their common aliases.
const ARCHITECTURES: &str =
    "386 aarch64 amd64 arm arm64 i386 loong64 mips64le ppc64le riscv64 s390x wasm x86-64 x86_64";

/// In an index, and at the top of an image's configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    pub(super) os: String,
    pub(super) architecture: String,
    variant: Option<String>,
}

impl Platform {
    /// `OS/ARCHITECTURE[/VARIANT]`, or an architecture or `linux` alone. Empty for this machine's.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let lowercase = text.to_lowercase();
        let parts: Vec<&str> = lowercase.split('/').collect();
        let is_word = |part: &&str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
            !part.is_empty() && part.bytes().all(is_plain)
        };
        let (os, architecture, variant) = match parts[..] {
            ["" | "linux"] => return Self::parse(PLATFORM),
            [cpu] if ARCHITECTURES.split(' ').any(|known| known == cpu) => ("linux", cpu, None),
            [os, cpu] | [os, cpu, _] if parts.iter().all(is_word) => (os, cpu, parts.get(2)),
            _ => {
                let reason = "unknown operating system or architecture";
                return Err(Error::InvalidImage(format!(
                    "invalid platform \"{text}\": {reason}"
                )));
            }
        };
        Ok(Self {
            os: os.to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.map(|variant| (*variant).to_owned()),
        })
    }

    fn name(&self) -> String {
        let os = if self.os.is_empty() {
            "linux"
        } else {
            &self.os
        };
        format!("{os}/{}", self.cpu())
    }

    /// `ARCHITECTURE[/VARIANT]` in Go's spelling, without the variant that is the baseline.
    fn cpu(&self) -> String {
        let architecture = match self.architecture.as_str() {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            "i386" => "386",
            other => other,
        };
        match (architecture, self.variant.as_deref().unwrap_or_default()) {
            (_, "") | ("amd64", "v1") | ("arm64", "v8" | "8" | "v8.0") | ("arm", "v7" | "7") => {
                architecture.to_owned()
            }
            (_, variant) => format!("{architecture}/{variant}"),
        }
    }
}

/// A platform in the one spelling that [`Search::of`] takes: empty for this machine's.
pub fn foreign_platform(text: &str) -> Result<String, Error> {
    let name = Platform::parse(text)?.name();
    Ok(if name == PLATFORM {
        String::new()
    } else {
        name
    })
}

/// What this machine runs, the best first. The baseline goes before later variants, so that all
/// nodes of one architecture run the same image.
#[cfg(target_arch = "x86_64")]
fn supported() -> Vec<&'static str> {
    use std::arch::is_x86_feature_detected as has;
    let v2 = has!("sse4.2") && has!("popcnt") && has!("cmpxchg16b");
    let v3 = v2 && has!("avx2") && has!("bmi2") && has!("fma") && has!("movbe");
    let v4 = v3 && has!("avx512bw") && has!("avx512cd") && has!("avx512dq") && has!("avx512vl");
    let later = [("amd64/v4", v4), ("amd64/v3", v3), ("amd64/v2", v2)].into_iter();
    let later = later.filter_map(|(cpu, is_supported)| is_supported.then_some(cpu));
    ["amd64"].into_iter().chain(later).chain(["386"]).collect()
}

#[cfg(target_arch = "aarch64")]
fn supported() -> Vec<&'static str> {
    vec!["arm64", "arm/v8", "arm", "arm/v6", "arm/v5"]
}

/// Yields the entries that may be the wanted image, the best first. The caller reads each one,
/// and passes those that are indexes to [`Search::descend`].
#[derive(Debug)]
pub struct Search {
    /// The best first.
    supported: Vec<String>,
    /// Other platforms are accepted, after those.
    takes_any: bool,
    /// The best last.
    pending: Vec<Descriptor>,
    visited: usize,
}

impl Search {
    /// For what this machine runs if `platform` is empty, else for exactly that platform.
    pub fn of(platform: &str) -> Self {
        let own = supported().into_iter().map(|cpu| format!("linux/{cpu}"));
        Self {
            supported: match platform {
                "" => own.collect(),
                foreign => vec![foreign.to_owned()],
            },
            takes_any: false,
            pending: Vec::new(),
            visited: 0,
        }
    }

    /// For this machine's image, or else any.
    pub fn any() -> Self {
        Self {
            takes_any: true,
            ..Self::of("")
        }
    }

    pub fn is_foreign(&self) -> bool {
        self.supported[0] != PLATFORM
    }

    pub fn descend(&mut self, entries: &[Descriptor]) {
        let images = entries.iter().filter(|entry| entry.is_image());
        let ranked = images.filter_map(|entry| match &entry.platform {
            Some(platform) if !platform.architecture.is_empty() => {
                Some((self.rank(platform)?, entry.clone()))
            }
            Some(_) | None => Some((usize::MAX, entry.clone())),
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        let entries = ranked.into_iter().rev().map(|(_, entry)| entry);
        self.pending.extend(entries);
    }

    /// Whether an entry's image is the one. If the entry names no platform, its configuration does.
    pub fn accepts(&self, entry: &Descriptor, config: &[u8]) -> bool {
        let named = entry.platform.as_ref();
        named.is_some_and(|platform| !platform.architecture.is_empty())
            || serde_json::from_slice(config).is_ok_and(|own| self.rank(&own).is_some())
    }

    /// Whether an image's configuration names a wanted platform, or none.
    pub fn allows(&self, config: &[u8]) -> bool {
        let own: Platform = serde_json::from_slice(config).unwrap_or_default();
        // Configurations often leave out the variant that their index has.
        let family = format!("{}/", own.name());
        own.architecture.is_empty()
            || self.rank(&own).is_some()
            || (own.variant.is_none() && self.supported[0].starts_with(&family))
    }

    /// The failure of a search that has found nothing.
    pub fn failure(&self) -> PullFailure {
        let wanted = self.supported[0].clone();
        PullFailure::NoPlatform { wanted }
    }

    fn rank(&self, platform: &Platform) -> Option<usize> {
        let name = platform.name();
        let rank = self.supported.iter().position(|known| *known == name);
        let is_other = self.takes_any && platform.os != "unknown";
        rank.or_else(|| is_other.then_some(self.supported.len()))
    }
}

impl Iterator for Search {
    type Item = Descriptor;

    fn next(&mut self) -> Option<Descriptor> {
        self.visited += 1;
        self.pending.pop().filter(|_| self.visited <= MAX_MANIFESTS)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An entry whose digest is its platform.
    fn entry(name: &str) -> Descriptor {
        let mut entry = json!({"digest": name});
        let parts: Vec<&str> = name.split('/').collect();
        match parts[..] {
            ["attestation"] => entry["annotations"] = json!({"vnd.docker.reference.type": "a"}),
            ["artifact"] => entry["mediaType"] = json!("application/spdx+json"),
            [os, architecture, ..] => {
                entry["platform"] =
                    json!({"os": os, "architecture": architecture, "variant": parts.get(2)});
            }
            _ => {}
        }
        serde_json::from_value(entry).unwrap()
    }

    fn search() -> Search {
        Search {
            supported: ["amd64", "amd64/v3", "amd64/v2", "386"]
                .map(|cpu| format!("linux/{cpu}"))
                .into(),
            ..Search::of("")
        }
    }

    #[test]
    fn a_platform_has_one_spelling() {
        for (text, expected) in [
            ("", Some("")),
            ("linux", Some("")),
            (PLATFORM, Some("")),
            ("s390x", Some("linux/s390x")),
            ("Linux/ARM/v7", Some("linux/arm")),
            ("linux/arm/v6", Some("linux/arm/v6")),
            ("foobar", None),
            ("linux/", None),
            ("a/b/c/d", None),
        ] {
            assert_eq!(foreign_platform(text).ok().as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn the_baseline_goes_before_variants_and_entries_without_a_platform() {
        for (entries, expected) in [
            ("linux/amd64/v3 linux/amd64", "linux/amd64 linux/amd64/v3"),
            ("linux/amd64/v4 linux/amd64/v2", "linux/amd64/v2"),
            (
                "none linux/386 linux/x86_64/v1",
                "linux/x86_64/v1 linux/386 none",
            ),
            ("windows/amd64 linux/arm64/v8 unknown/unknown", ""),
            ("attestation artifact first second", "first second"),
        ] {
            let mut search = search();
            search.descend(&entries.split(' ').map(entry).collect::<Vec<_>>());
            let found: Vec<String> = search.map(|entry| entry.digest).collect();
            assert_eq!(found.join(" "), expected, "{entries}");
        }
        let accepts = |name, config: &str| search().accepts(&entry(name), config.as_bytes());
        assert!(accepts("none", r#"{"os":"linux","architecture":"amd64"}"#));
        assert!(!accepts("none", r#"{"os":"linux","architecture":"s390x"}"#));
        assert!(!accepts("none", "{}") && accepts("linux/amd64", "{}"));
    }

    #[test]
    fn endlessly_nested_indexes_end_the_search() {
        let (mut search, mut count) = (search(), 0);
        search.descend(&[entry("index")]);
        while let Some(index) = search.next() {
            search.descend(&[index.clone(), index]);
            count += 1;
        }
        assert_eq!(count, MAX_MANIFESTS);
    }
}
