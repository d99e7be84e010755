//! Removes passwords from a log before it goes into a bug report: the values that the node knows,
//! and text that has the form of a credential.

use alloc::{borrow::ToOwned as _, collections::BTreeSet, format, string::String};
use core::ops::Bound;

use swarm_model::types::{ContainerSpec, LogDriver, MountKind};

const MASK: &str = "[redacted]";
/// A shorter value, such as `1` or `true`, would match all over a log.
const MIN_BYTES: usize = 6;
/// The rest of a word after one of these is a credential, in any capitals.
const PREFIXES: [&str; 7] = [
    "SWMTKN-",
    "SWMKEY-",
    "#login=",
    "password=",
    "passwd=",
    "token=",
    "bearer ",
];
/// The rest of a line after one of these may have a secret in any encoding: a task's error, which can
/// quote a health check or a template, and a mistyped exec in a log of 0.6.0.
const FIELDS: [&str; 2] = [" err=", " program=Some("];

/// The values to remove.
#[derive(Default)]
pub struct Redactor {
    values: BTreeSet<String>,
    /// Whole secrets that are shorter than [`MIN_BYTES`].
    short: BTreeSet<String>,
}

impl core::fmt::Debug for Redactor {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} values", self.values.len() + self.short.len())
    }
}

impl Redactor {
    /// Adds each line of a value, also with the escapes that it has in a quoted field.
    pub fn add(&mut self, value: &str) {
        let lines = value.lines().map(str::trim);
        for line in lines.filter(|line| line.len() >= MIN_BYTES) {
            let quoted = format!("{line:?}");
            self.values.insert(quoted[1..quoted.len() - 1].to_owned());
            self.values.insert(line.to_owned());
        }
    }

    /// Adds a secret of any length. It may be a file of variables, so each value counts by itself too.
    pub fn add_secret(&mut self, content: &str) {
        self.add(content);
        for (_, value) in content.lines().filter_map(|line| line.split_once('=')) {
            self.add(value.trim().trim_matches(['"', '\'']));
        }

        let whole = content.trim();
        if (1..MIN_BYTES).contains(&whole.len()) {
            self.short.insert(whole.to_owned());
        }
    }

    /// Adds a container's environment, its registry credentials and the options of its drivers.
    pub fn add_container(&mut self, spec: &ContainerSpec, log_driver: Option<&LogDriver>) {
        for (name, value) in spec.env.iter().filter_map(|it| it.split_once('=')) {
            if value.len() >= MIN_BYTES {
                self.add(value);
            } else if !value.is_empty() {
                self.add(&format!("{name}={value}"));
            }
        }
        self.add(&spec.registry_auth);
        for mount in &spec.mounts {
            if let MountKind::Volume(volume) = &mount.kind {
                volume.options.values().for_each(|it| self.add(it));
            }
        }
        let options = log_driver.iter().flat_map(|it| it.options.values());
        options.for_each(|it| self.add(it));
    }

    /// The text with a mask in place of each confidential part.
    pub fn redact(&self, text: &str) -> String {
        let mut kept = String::with_capacity(text.len());
        for line in text.split_inclusive('\n') {
            let (mut hidden_until, mut is_masked) = (0, false);
            for (at, letter) in line.char_indices() {
                let (before, rest) = line.split_at(at);
                let hidden = self.value_len(rest).max(credential_len(before, rest));
                hidden_until = hidden_until.max(at + hidden);
                if at >= hidden_until {
                    kept.push(letter);
                } else if !is_masked {
                    kept.push_str(MASK);
                }
                is_masked = at < hidden_until;
            }
        }
        kept
    }

    /// The length of the longest value with which `rest` begins, or 0.
    fn value_len(&self, rest: &str) -> usize {
        let head = &rest[..rest.floor_char_boundary(MIN_BYTES)];
        let from_head = (Bound::Included(head), Bound::Unbounded);
        let values = self.values.range::<str, _>(from_head);
        let values = values.take_while(|value| value.starts_with(head));
        let values = values.chain(&self.short);
        let found = values.filter(|value| rest.starts_with(value.as_str()));
        found.map(String::len).max().unwrap_or(0)
    }
}

/// The length of the credential that `before` announces at the start of `rest`, or 0.
fn credential_len(before: &str, rest: &str) -> usize {
    let ends_word = |letter: char| letter.is_whitespace() || letter == '"';
    let word = || rest.split(ends_word).next().unwrap_or_default();
    let follows = |prefix: &&str| {
        let start = before.len().saturating_sub(prefix.len());
        before.as_bytes()[start..].eq_ignore_ascii_case(prefix.as_bytes())
    };
    let is_in_url = || (before.rsplit(ends_word).next()).is_some_and(|it| it.contains("://"));
    if FIELDS.iter().any(|field| before.ends_with(field)) {
        rest.trim_end().len()
    } else if PREFIXES.iter().any(follows) {
        let quoted = rest.strip_prefix('"').and_then(|it| it.find('"'));
        quoted.map_or_else(|| word().len(), |len| len + 2)
    } else if before.ends_with('?') && is_in_url() {
        // Registries redirect to URLs with a signature in the query.
        word().len()
    } else if before.ends_with("//") {
        let authority = word().split('/').next().unwrap_or_default();
        authority.rfind('@').unwrap_or(0)
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn a_log_loses_known_values_and_credentials_and_keeps_the_rest() {
        let mut redactor = Redactor::default();
        let spec = ContainerSpec {
            env: [
                "A=hunter2",
                "B=hunter22x",
                "C=r2-overlap",
                "PIN=1234",
                "D=1",
            ]
            .map(String::from)
            .into(),
            ..ContainerSpec::default()
        };
        let driver = LogDriver {
            name: "splunk".into(),
            options: vec![("key".into(), "say \"grüß\"".into())]
                .into_iter()
                .collect(),
        };
        redactor.add_container(&spec, Some(&driver));
        redactor.add("first line\r\nsecond line\n");
        redactor.add_secret("4711\n");
        redactor.add_secret("USER=app\nKEY='open sesame'\n");
        for (line, expected) in [
            ("pin 4711 of app: open sesame", "pin * of app: *"),
            (
                "task=1 program=Some(\"mysql -pX\")",
                "task=1 program=Some(*",
            ),
            ("a hunter2 b hunter22x c", "a * b * c"),
            ("xhunter2-overlap.", "x*."),
            ("PIN=1234 index=1 port=1234", "* index=1 port=1234"),
            (r#"error="say \"grüß\"" ü"#, r#"error="*" ü"#),
            (r#"said "first line\nsecond line""#, r#"said "*\n*""#),
            (
                "again name=web err=\"aHVudGVyMg==\"",
                "again name=web err=*",
            ),
            ("SWMTKN-1-a-b, SWMKEY-1-+/v7 x", "SWMTKN-* SWMKEY-* x"),
            ("http://h:2378/#login=0f a", "http://h:2378/#login=* a"),
            ("o=u,Password=p token=\"a b\" c", "o=u,Password=* token=* c"),
            ("mount //jo:p@ss@files/a@b", "mount //*@files/a@b"),
            ("https://r/blob?sig=1 why?not", "https://r/blob?* why?not"),
            (
                "http://r/web@sha256:1 error=no",
                "http://r/web@sha256:1 error=no",
            ),
        ] {
            let expected = format!("{}\nnext\n", expected.replace('*', MASK));
            let redacted = redactor.redact(&format!("{line}\nnext\n"));
            assert_eq!(redacted, expected);
            assert_eq!(redactor.redact(&redacted), expected);
        }
    }
}
