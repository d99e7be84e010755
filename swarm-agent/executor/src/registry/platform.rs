//! Finds this machine's image in an index, which may contain further indexes.

use serde::Deserialize;

use super::manifest::Descriptor;
use crate::PullFailure;

/// Manifests that one search reads at most. The registry decides how deep indexes are nested.
const MAX_MANIFESTS: usize = 32;

#[cfg(target_arch = "x86_64")]
const PLATFORM: &str = "linux/amd64";
#[cfg(target_arch = "aarch64")]
const PLATFORM: &str = "linux/arm64";

/// In an index, and at the top of an image's configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Platform {
    pub(super) os: String,
    pub(super) architecture: String,
    variant: Option<String>,
}

impl Platform {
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

/// Yields the entries that may be this machine's image, the best first. The caller reads each one,
/// and passes those that are indexes to [`Search::descend`].
#[derive(Debug)]
pub(crate) struct Search {
    supported: Vec<&'static str>,
    /// The best last.
    pending: Vec<Descriptor>,
    visited: usize,
}

impl Search {
    pub(crate) fn new() -> Self {
        Self {
            supported: supported(),
            pending: Vec::new(),
            visited: 0,
        }
    }

    pub(crate) fn descend(&mut self, entries: &[Descriptor]) {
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
    pub(crate) fn accepts(&self, entry: &Descriptor, config: &[u8]) -> bool {
        let named = entry.platform.as_ref();
        named.is_some_and(|platform| !platform.architecture.is_empty())
            || serde_json::from_slice(config).is_ok_and(|own| self.rank(&own).is_some())
    }

    /// The failure of a search that has found nothing.
    pub(crate) fn failure() -> PullFailure {
        PullFailure::NoPlatform { wanted: PLATFORM }
    }

    fn rank(&self, platform: &Platform) -> Option<usize> {
        let cpu = platform.cpu();
        let rank = self.supported.iter().position(|known| *known == cpu);
        rank.filter(|_| matches!(platform.os.as_str(), "linux" | ""))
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
            supported: vec!["amd64", "amd64/v3", "amd64/v2", "386"],
            ..Search::new()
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
