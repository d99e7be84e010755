//! The settings of an image that is imported or committed, and the Dockerfile instructions of
//! `--change` that modify them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_derive::docker;
use swarm_model::types::Labels;

use super::words::{expand, split};
use crate::{HttpError, container::spec::Healthcheck};

/// `config` of an image's configuration file: that part of a container's `Config` which containers
/// take from their image.
#[docker(omitempty)]
pub struct Settings {
    /// `USER`.
    pub user: String,
    /// `EXPOSE`: keys such as `80/tcp`.
    pub exposed_ports: BTreeMap<String, Value>,
    /// `ENV`: entries `NAME=value`.
    pub env: Vec<String>,
    /// `ENTRYPOINT`.
    pub entrypoint: Vec<String>,
    /// `CMD`.
    pub cmd: Vec<String>,
    /// `VOLUME`: the keys are paths.
    pub volumes: BTreeMap<String, Value>,
    /// `WORKDIR`.
    pub working_dir: String,
    /// `LABEL`.
    pub labels: Labels,
    /// `STOPSIGNAL`.
    pub stop_signal: String,
    /// `HEALTHCHECK`.
    pub healthcheck: Option<Healthcheck>,
    /// `ONBUILD`.
    pub on_build: Vec<String>,
    /// `SHELL`.
    pub shell: Vec<String>,
}

impl Settings {
    /// Takes from a container's settings what these leave out.
    pub(super) fn inherit(&mut self, mut container: Self) {
        if self.entrypoint.is_empty() {
            self.entrypoint = container.entrypoint;
            if self.cmd.is_empty() {
                self.cmd = container.cmd;
            }
        }
        for (own, other) in [
            (&mut self.user, container.user),
            (&mut self.working_dir, container.working_dir),
            (&mut self.stop_signal, container.stop_signal),
        ] {
            if own.is_empty() {
                *own = other;
            }
        }
        let is_set = |entry: &String| self.env.iter().any(|own| name(own) == name(entry));
        container.env.retain(|entry| !is_set(entry));
        self.env.extend(container.env);
        // They would make every container of the image look like that task.
        container
            .labels
            .retain(|key, _| !key.starts_with("com.docker.swarm."));
        container.labels.append(&mut self.labels);
        self.labels = container.labels;
        self.exposed_ports.extend(container.exposed_ports);
        self.volumes.extend(container.volumes);
        self.healthcheck = self.healthcheck.take().or(container.healthcheck);
    }

    /// Applies the instructions in order. Each text may have several lines.
    pub(super) fn change(&mut self, changes: &[String]) -> Result<(), HttpError> {
        let text = changes.join("\n").replace("\\\n", "");
        let lines = text.lines().map(str::trim);
        let mut has_cmd = false;
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (command, rest) = first_word(line);
            let command = command.to_uppercase();
            self.apply(&command, rest).map_err(HttpError::invalid)?;
            has_cmd |= command == "CMD";
            // The inherited arguments were meant for another entrypoint.
            if command == "ENTRYPOINT" && !has_cmd {
                self.cmd.clear();
            }
        }
        Ok(())
    }

    fn apply(&mut self, command: &str, rest: &str) -> Result<(), String> {
        match command {
            "ENV" | "EXPOSE" | "HEALTHCHECK" | "LABEL" | "ONBUILD" | "STOPSIGNAL" | "USER"
            | "VOLUME" | "WORKDIR"
                if rest.is_empty() =>
            {
                return Err(format!("{command} requires at least one argument"));
            }
            "CMD" => self.cmd = self.command_line(rest)?,
            "ENTRYPOINT" => self.entrypoint = self.command_line(rest)?,
            "ENV" => self.set_env(pairs(command, rest, &self.env)?),
            "LABEL" => self.labels.extend(pairs(command, rest, &self.env)?),
            "EXPOSE" => self.expose(rest)?,
            "VOLUME" => self.add_volumes(rest)?,
            "HEALTHCHECK" => self.healthcheck = Some(healthcheck(rest)?),
            "ONBUILD" => self.on_build.push(trigger(rest)?),
            "STOPSIGNAL" => self.stop_signal = expand(rest, &self.env)?,
            "USER" => self.user = expand(rest, &self.env)?,
            "WORKDIR" => self.working_dir = resolve(&self.working_dir, &expand(rest, &self.env)?),
            _ => return Err(format!("{command} is not a valid change command")),
        }
        Ok(())
    }

    fn command_line(&self, text: &str) -> Result<Vec<String>, String> {
        if let Some(words) = json_form(text)? {
            return Ok(words);
        }
        let mut words = match self.shell[..] {
            _ if text.is_empty() => return Ok(Vec::new()),
            [] => vec!["/bin/sh".to_owned(), "-c".to_owned()],
            _ => self.shell.clone(),
        };
        words.push(text.to_owned());
        Ok(words)
    }

    fn set_env(&mut self, variables: Vec<(String, String)>) {
        for (key, value) in variables {
            let entry = format!("{key}={value}");
            match self.env.iter_mut().find(|own| name(own) == key) {
                Some(own) => *own = entry,
                None => self.env.push(entry),
            }
        }
    }

    fn expose(&mut self, text: &str) -> Result<(), String> {
        for word in expand(text, &self.env)?.to_lowercase().split_whitespace() {
            let (range, protocol) = word.split_once('/').unwrap_or((word, "tcp"));
            if !matches!(protocol, "tcp" | "udp" | "sctp") {
                return Err(format!("Invalid proto: {protocol}"));
            }
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let ends = first.parse::<u16>().ok().zip(last.parse::<u16>().ok());
            let ends = ends.filter(|(first, last)| first <= last);
            let (first, last) = ends.ok_or_else(|| format!("Invalid containerPort: {range}"))?;
            let ports = (first..=last).map(|port| (format!("{port}/{protocol}"), json!({})));
            self.exposed_ports.extend(ports);
        }
        Ok(())
    }

    fn add_volumes(&mut self, text: &str) -> Result<(), String> {
        let paths = match json_form(text)? {
            Some(paths) => paths.iter().map(|path| expand(path, &self.env)).collect(),
            None => split(text, &self.env),
        };
        for path in paths? {
            if path.is_empty() {
                return Err("VOLUME specified can not be an empty string".to_owned());
            }
            self.volumes.insert(path, json!({}));
        }
        Ok(())
    }
}

fn name(entry: &str) -> &str {
    entry.split('=').next().unwrap_or_default()
}

fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// `None` if the text is no JSON array.
fn json_form(text: &str) -> Result<Option<Vec<String>>, String> {
    let Ok(items) = serde_json::from_str::<Vec<Value>>(text) else {
        return Ok(None);
    };
    let words = serde_json::from_value(items.into());
    words.map_err(|_| format!("{text}: a JSON array may contain only strings"))
}

/// `KEY=VALUE ...`, or the older `KEY VALUE`.
fn pairs(command: &str, text: &str, env: &[String]) -> Result<Vec<(String, String)>, String> {
    let words = split(text, env)?;
    if words.first().is_some_and(|first| !first.contains('=')) {
        return match first_word(text) {
            (_, "") => Err(format!("{command} must have two arguments")),
            (key, value) => Ok(vec![(expand(key, env)?, expand(value, env)?)]),
        };
    }
    let pair = |word: &String| match word.split_once('=') {
        Some(("", _)) => Err(format!("{command} names can not be blank")),
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err(format!(
            "{command}: \"{word}\" must be of the form name=value"
        )),
    };
    words.iter().map(pair).collect()
}

/// An absolute path without `.` and `..`.
fn resolve(current: &str, path: &str) -> String {
    let current = if path.starts_with('/') { "" } else { current };
    let mut parts = Vec::new();
    for part in current.split('/').chain(path.split('/')) {
        if part == ".." {
            parts.pop();
        } else if !matches!(part, "" | ".") {
            parts.push(part);
        }
    }
    format!("/{}", parts.join("/"))
}

fn trigger(text: &str) -> Result<String, String> {
    match first_word(text).0.to_uppercase().as_str() {
        command @ ("ONBUILD" | "FROM" | "MAINTAINER") => {
            Err(format!("{command} isn't allowed as an ONBUILD trigger"))
        }
        _ => Ok(text.to_owned()),
    }
}

/// `NONE`, or `[--OPTION=VALUE ...] CMD command`.
fn healthcheck(text: &str) -> Result<Healthcheck, String> {
    let mut check = Healthcheck::default();
    let (mut word, mut rest) = first_word(text);
    while let Some(option) = word.strip_prefix("--") {
        let (key, value) = option.split_once('=').unwrap_or((option, ""));
        let (field, number) = match key {
            "interval" => (&mut check.interval, nanoseconds(value)),
            "timeout" => (&mut check.timeout, nanoseconds(value)),
            "start-period" => (&mut check.start_period, nanoseconds(value)),
            "start-interval" => (&mut check.start_interval, nanoseconds(value)),
            "retries" => (&mut check.retries, value.parse::<u32>().ok().map(i64::from)),
            _ => return Err(format!("HEALTHCHECK: unknown flag: --{key}")),
        };
        *field = number.ok_or_else(|| format!("HEALTHCHECK: invalid value in {word}"))?;
        (word, rest) = first_word(rest);
    }
    check.test = match (word.to_uppercase().as_str(), json_form(rest)?) {
        ("NONE", _) if rest.is_empty() => vec!["NONE".to_owned()],
        ("CMD", Some(words)) if !words.is_empty() => [vec!["CMD".to_owned()], words].concat(),
        ("CMD", None) if !rest.is_empty() => vec!["CMD-SHELL".to_owned(), rest.to_owned()],
        _ => return Err("HEALTHCHECK takes NONE, or CMD and a command".to_owned()),
    };
    Ok(check)
}

/// Zero, or at least a millisecond.
fn nanoseconds(duration: &str) -> Option<i64> {
    let span: jiff::SignedDuration = if duration == "0" { "0s" } else { duration }.parse().ok()?;
    let nanoseconds = i64::try_from(span.as_nanos()).ok()?;
    (nanoseconds == 0 || nanoseconds >= 1_000_000).then_some(nanoseconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(changes: &str) -> Result<Value, String> {
        let base = json!({"Env": ["A=b"], "Cmd": ["old"], "WorkingDir": "/w"});
        let mut settings: Settings = serde_json::from_value(base).unwrap();
        let changed = settings.change(&[changes.to_owned()]);
        changed
            .map(|()| json!(settings))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn changes_are_dockerfile_instructions() {
        let check =
            json!({"Test": ["CMD-SHELL", "x y"], "Interval": 90_000_000_000_u64, "Retries": 2});
        for (changes, field, expected) in [
            ("cmd [\"a\", \"$A\"]", "Cmd", json!(["a", "$A"])),
            ("CMD ls \\\n-l", "Cmd", json!(["/bin/sh", "-c", "ls -l"])),
            ("ENTRYPOINT [\"e\"]", "Cmd", Value::Null),
            ("CMD [\"c\"]\n# why\nENTRYPOINT e", "Cmd", json!(["c"])),
            ("ENV A=1 B=\"$A c\"", "Env", json!(["A=1", "B=b c"])),
            ("ENV C x  y=z", "Env", json!(["A=b", "C=x  y=z"])),
            ("LABEL \"a b\"=c d=", "Labels", json!({"a b": "c", "d": ""})),
            (
                "EXPOSE 8 80-81/UDP",
                "ExposedPorts",
                json!({"8/tcp": {}, "80/udp": {}, "81/udp": {}}),
            ),
            (
                "VOLUME [\"/$A\"]\nVOLUME /c /d",
                "Volumes",
                json!({"/b": {}, "/c": {}, "/d": {}}),
            ),
            ("WORKDIR ../x/./$A", "WorkingDir", json!("/x/b")),
            ("USER 1:$A", "User", json!("1:b")),
            ("STOPSIGNAL SIGINT", "StopSignal", json!("SIGINT")),
            ("ONBUILD RUN x", "OnBuild", json!(["RUN x"])),
            (
                "HEALTHCHECK --interval=1m30s --retries=2 CMD x y",
                "Healthcheck",
                check,
            ),
            ("HEALTHCHECK none", "Healthcheck", json!({"Test": ["NONE"]})),
        ] {
            assert_eq!(changed(changes).unwrap()[field], expected, "{changes}");
        }
    }

    #[test]
    fn a_wrong_change_is_refused_with_the_reason() {
        for (changes, text) in [
            ("RUN x", "RUN is not a valid change command"),
            ("VOLUME", "VOLUME requires at least one argument"),
            ("ENV a", "ENV must have two arguments"),
            ("ENV a=1 b", "must be of the form name=value"),
            ("EXPOSE 9-1", "Invalid containerPort: 9-1"),
            ("EXPOSE 1/ip", "Invalid proto: ip"),
            ("CMD [1]", "only strings"),
            ("ONBUILD from x", "FROM isn't allowed"),
            (
                "HEALTHCHECK --timeout=1us CMD x",
                "invalid value in --timeout=1us",
            ),
            ("HEALTHCHECK CMD", "takes NONE, or CMD"),
        ] {
            let refusal = changed(changes).unwrap_err();
            assert!(refusal.contains(text), "{changes}: {refusal}");
        }
    }

    #[test]
    fn a_commit_inherits_what_its_request_leaves_out() {
        let settings = |value| serde_json::from_value::<Settings>(value).unwrap();
        let mut own = settings(json!({"Entrypoint": ["e"], "Env": ["A=1"], "Labels": {"a": "1"}}));
        own.inherit(settings(json!({
            "User": "u", "Cmd": ["c"], "Env": ["A=2", "B=2"],
            "Labels": {"a": "2", "b": "2", "com.docker.swarm.task.id": "t"},
        })));
        let expected = json!({
            "User": "u", "Entrypoint": ["e"], "Env": ["A=1", "B=2"], "Labels": {"a": "1", "b": "2"},
        });
        assert_eq!(json!(own), expected);
    }
}
