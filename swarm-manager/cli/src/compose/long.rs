//! The long forms of the fields that Compose files may have in short ones: `8080:80` for a port, `data:/var/lib` for a volume,
//! `[A=b]` for `{A: b}`. A value of the wrong type stays as it is and is refused later, by name.

#![expect(
    clippy::unnecessary_wraps,
    reason = "all functions of the table have one type"
)]

use std::path::{Path, absolute};

use serde_json::{Map, Value, json};
use swarm_api::endpoint::PortConfig;

use super::Variables;
use crate::values::{env_file, key, publish, shell};

/// Makes a field's long form.
type Long = fn(Value) -> Result<Value, String>;

const SERVICE: &[(&str, Long)] = &[
    ("command", words),
    ("configs", sources),
    ("configs", modes),
    ("depends_on", keys),
    ("dns", list),
    ("dns_opt", list),
    ("dns_search", list),
    ("entrypoint", words),
    ("env_file", list),
    ("environment", pairs),
    ("extends", service_reference),
    ("extra_hosts", hosts),
    ("labels", pairs),
    ("networks", names),
    ("ports", ports),
    ("ports", port_ranges),
    ("secrets", sources),
    ("secrets", modes),
    ("sysctls", pairs),
    ("tmpfs", list),
    ("ulimits", limits),
    ("volumes", volumes),
    ("volumes", modes),
];

/// Gives every field of a file its long form. `folder` is where relative paths begin.
pub(super) fn document(
    document: &mut Value,
    folder: &Path,
    variables: &Variables,
) -> Result<(), String> {
    for (name, service) in objects(document, "services") {
        let named = |problem: String| format!("services.{name}.{problem}");
        for (field, long) in SERVICE {
            change(service, field, *long).map_err(named)?;
        }
        if let Some(deploy) = service.get_mut("deploy") {
            change(deploy, "labels", pairs)?;
        }
        if let Some(check) = service.get_mut("healthcheck") {
            change(check, "test", check_command)?;
        }
        environment(service, folder, variables).map_err(named)?;
        let volumes = service.get_mut("volumes").and_then(Value::as_array_mut);
        for volume in volumes.into_iter().flatten() {
            if volume["type"] == "bind" {
                full_path(volume, "source", folder, variables);
            }
        }
    }
    for kind in ["networks", "volumes", "secrets", "configs"] {
        for (_, object) in objects(document, kind) {
            change(object, "labels", pairs)?;
            full_path(object, "file", folder, variables);
            // `external: {name: x}` is the form of old files.
            let name = object
                .get("external")
                .and_then(|external| external.get("name"));
            if let Some(name) = name.cloned() {
                object["name"] = name;
                object["external"] = true.into();
            }
        }
    }
    Ok(())
}

fn objects<'a>(
    document: &'a mut Value,
    kind: &str,
) -> impl Iterator<Item = (&'a String, &'a mut Value)> {
    let objects = document.get_mut(kind).and_then(Value::as_object_mut);
    objects.into_iter().flatten()
}

fn change(object: &mut Value, field: &str, long: Long) -> Result<(), String> {
    if let Some(value) = object.get_mut(field) {
        *value = long(value.take()).map_err(|problem| format!("{field}: {problem}"))?;
    }
    Ok(())
}

/// Replaces each item of a list. Other values stay.
fn each(value: Value, long: impl Fn(&str) -> Result<Vec<Value>, String>) -> Result<Value, String> {
    let Value::Array(items) = value else {
        return Ok(value);
    };
    let mut changed = Vec::new();
    for item in items {
        match scalar(&item) {
            Some(text) => changed.extend(long(&text)?),
            None => changed.push(item),
        }
    }
    Ok(changed.into())
}

/// The text of a scalar.
pub(super) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(set) => Some(set.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn list(value: Value) -> Result<Value, String> {
    Ok(if value.is_string() {
        json!([value])
    } else {
        value
    })
}

fn words(value: Value) -> Result<Value, String> {
    match value.as_str() {
        Some(text) => Ok(shell::split(text)?.into()),
        None => Ok(value),
    }
}

fn check_command(value: Value) -> Result<Value, String> {
    Ok(match value.as_str() {
        Some(command) => json!(["CMD-SHELL", command]),
        None => value,
    })
}

fn service_reference(value: Value) -> Result<Value, String> {
    Ok(match value.as_str() {
        Some(service) => json!({"service": service}),
        None => value,
    })
}

fn map(value: Value, pair: impl Fn(&str) -> (String, Value)) -> Value {
    match value.as_array() {
        Some(items) => {
            let texts = items.iter().filter_map(scalar);
            texts.map(|text| pair(&text)).collect::<Map<_, _>>().into()
        }
        None => value,
    }
}

fn pairs(value: Value) -> Result<Value, String> {
    Ok(map(value, |text| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), value.into()),
        None => (text.to_owned(), Value::Null),
    }))
}

fn names(value: Value) -> Result<Value, String> {
    Ok(map(value, |name| (name.to_owned(), Value::Null)))
}

/// The names alone, of a list or a map.
fn keys(value: Value) -> Result<Value, String> {
    let Value::Object(fields) = value else {
        return Ok(value);
    };
    Ok(fields.into_iter().map(|(name, _)| name).collect())
}

fn sources(value: Value) -> Result<Value, String> {
    each(value, |name| Ok(vec![json!({"source": name})]))
}

/// Makes numbers of the modes that are texts. They are octal; YAML has read those without quotes.
fn modes(mut value: Value) -> Result<Value, String> {
    for item in value.as_array_mut().into_iter().flatten() {
        for place in ["/mode", "/tmpfs/mode"] {
            let Some(mode) = item.pointer_mut(place) else {
                continue;
            };
            // Variables are left if they are not to be replaced.
            if let Some(text) = mode
                .as_str()
                .filter(|text| !text.is_empty() && !text.contains('$'))
            {
                let number = u32::from_str_radix(text.trim_start_matches("0o"), 8);
                let number = number.map_err(|_| format!("mode {text:?} is not an octal number"))?;
                *mode = number.into();
            }
        }
    }
    Ok(value)
}

fn limits(value: Value) -> Result<Value, String> {
    let Value::Object(limits) = value else {
        return Ok(value);
    };
    let long = |(name, limit): (String, Value)| {
        let limit = if limit.is_object() {
            limit
        } else {
            json!({"soft": limit, "hard": limit})
        };
        (name, limit)
    };
    Ok(limits.into_iter().map(long).collect::<Map<_, _>>().into())
}

/// `name:address`, also for `name=address` and maps. IPv6 addresses may be in brackets.
fn hosts(value: Value) -> Result<Value, String> {
    let line = |name: &str, address: &str| {
        let address = address.trim_start_matches('[').trim_end_matches(']');
        Value::from(format!("{name}:{address}"))
    };
    if let Value::Object(hosts) = value {
        let mut lines = Vec::new();
        for (name, addresses) in hosts {
            let addresses = list(addresses)?;
            let addresses = addresses
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(scalar);
            lines.extend(addresses.map(|address| line(&name, &address)));
        }
        return Ok(lines.into());
    }
    each(value, |text| {
        let pair = text.split_once('=').or_else(|| text.split_once(':'));
        let (name, address) = pair.ok_or_else(|| format!("bad format for add-host: {text:?}"))?;
        Ok(vec![line(name, address)])
    })
}

/// A port may begin with an address, which `ignored.rs` names.
fn ports(value: Value) -> Result<Value, String> {
    each(value, |text| {
        let mut parts = text.rsplitn(3, ':');
        let (_target, _published) = (parts.next(), parts.next());
        let address = parts.next().filter(|_| !text.contains('='));
        let ports = match address {
            Some(address) => publish::parse(&text[address.len() + 1..])?,
            None => publish::parse(text)?,
        };
        let port = |port: PortConfig| {
            let mut long = json!({
                "mode": port.publish_mode,
                "target": port.target_port,
                "published": port.published_port,
                "protocol": port.protocol,
            });
            if let Some(address) = address {
                long["host_ip"] = address.into();
            }
            long
        };
        Ok(ports.into_iter().map(port).collect())
    })
}

/// A range in the long form stands for all of its ports, as in the short form.
fn port_ranges(value: Value) -> Result<Value, String> {
    let Value::Array(items) = value else {
        return Ok(value);
    };
    let mut ports = Vec::new();
    for item in items {
        let number = |field| item.get(field).and_then(scalar).unwrap_or_default();
        let short = format!("{}:{}", number("published"), number("target"));
        if !short.contains('-') || short.contains('$') {
            ports.push(item);
            continue;
        }
        for port in publish::parse(&short)? {
            let mut single = item.clone();
            single["published"] = port.published_port.into();
            single["target"] = port.target_port.into();
            ports.push(single);
        }
    }
    Ok(ports.into())
}

fn volumes(value: Value) -> Result<Value, String> {
    each(value, |text| volume(text).map(|volume| vec![volume]))
}

/// `[SOURCE:]TARGET[:OPTION,...]`.
fn volume(text: &str) -> Result<Value, String> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts.as_slice() {
        [target] => (None, *target, ""),
        [source, target] => (Some(*source), *target, ""),
        [source, target, options] => (Some(*source), *target, *options),
        _ => return Err(format!("invalid spec: {text}: too many colons")),
    };
    if target.is_empty() || source == Some("") {
        return Err(format!(
            "invalid spec: {text}: empty section between colons"
        ));
    }
    let is_path = source.is_some_and(|source| source.starts_with(['.', '/', '~']));
    let kind = if is_path { "bind" } else { "volume" };
    let mut volume = json!({"type": kind, "target": target});
    if let Some(source) = source {
        volume["source"] = source.into();
    }
    for option in options.split(',') {
        match option {
            // The last four have no meaning on Linux without SELinux.
            "" | "rw" | "z" | "Z" | "cached" | "delegated" => {}
            "ro" => volume["read_only"] = true.into(),
            "nocopy" => volume["volume"] = json!({"nocopy": true}),
            "shared" | "rshared" | "private" | "rprivate" | "slave" | "rslave" => {
                volume["bind"] = json!({"propagation": option});
            }
            _ => return Err(format!("invalid spec: {text}: unknown option {option:?}")),
        }
    }
    Ok(volume)
}

/// Replaces a path in a field by an absolute one. `~` is the home directory.
fn full_path(object: &mut Value, field: &str, folder: &Path, variables: &Variables) {
    let Some(Value::String(path)) = object.get_mut(field) else {
        return;
    };
    let home = variables.get("HOME");
    if let (Some(rest), Some(home)) = (path.strip_prefix('~'), home) {
        *path = format!("{home}{rest}");
    }
    if let Ok(full) = absolute(folder.join(&*path)) {
        *path = full.display().to_string();
    }
}

/// Replaces `env_file` by the variables in its files. A variable without a value has that of this process.
fn environment(service: &mut Value, folder: &Path, variables: &Variables) -> Result<(), String> {
    let mut all = Map::new();
    let files = service
        .as_object_mut()
        .and_then(|fields| fields.remove("env_file"));
    for file in files.iter().filter_map(Value::as_array).flatten() {
        let path = scalar(file.get("path").unwrap_or(file)).unwrap_or_default();
        let path = folder.join(path);
        if file.get("required") == Some(&Value::Bool(false)) && !path.exists() {
            continue;
        }
        for line in env_file::read(&path.display().to_string())? {
            let value = line.split_once('=').map_or("", |(_, value)| value);
            all.insert(key(&line).to_owned(), value.into());
        }
    }
    if !all.is_empty() {
        service["env_file"] = all.into();
    }
    for field in ["env_file", "environment"] {
        let given = service.get_mut(field).and_then(Value::as_object_mut);
        for (name, value) in given.into_iter().flatten() {
            if let (true, Some(outer)) = (value.is_null() || *value == "", variables.get(name)) {
                *value = outer.as_str().into();
            }
        }
    }
    Ok(())
}

/// Lays the `environment` of every service over the variables of its files. This is the last step, because a later document can
/// reset one of them and keep the other.
pub(super) fn join_environments(document: &mut Value) {
    for (_, service) in objects(document, "services") {
        let fields = service.as_object_mut();
        let files = fields.and_then(|fields| fields.shift_remove("env_file"));
        if let Some(Value::Object(mut all)) = files {
            if let Value::Object(own) = service["environment"].take() {
                all.extend(own);
            }
            service["environment"] = all.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_forms_become_long_ones() {
        let mut written = json!({
            "services": {"web": {
                "command": "run 'a b'",
                "ports": [80, "8080:80/udp", "127.0.0.1:81:81", {"target": 1}],
                "volumes": ["data:/d:ro", "./x:/x", "~/y:/y", "/anonymous"],
                "environment": ["A=b", "SET", "NONE"],
                "networks": ["back"],
                "secrets": ["key"],
                "extra_hosts": ["a:1.2.3.4", "b=[::1]"],
                "ulimits": {"nproc": 5, "nofile": {"soft": 1, "hard": 2}},
                "healthcheck": {"test": "true"},
                "dns": "9.9.9.9",
                "depends_on": {"db": {"condition": "service_started"}},
            }},
            "volumes": {"data": {"external": {"name": "real"}}},
            "configs": {"c": {"file": "./c.txt", "labels": ["a=b"]}},
        });
        let variables = [("HOME", "/home/u"), ("SET", "outer")];
        let variables = variables.map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        document(&mut written, Path::new("/stack"), &variables).unwrap();
        let expected = json!({
            "services": {"web": {
                "command": ["run", "a b"],
                "ports": [
                    {"mode": "ingress", "target": 80, "published": 0, "protocol": "tcp"},
                    {"mode": "ingress", "target": 80, "published": 8080, "protocol": "udp"},
                    {"mode": "ingress", "target": 81, "published": 81, "protocol": "tcp", "host_ip": "127.0.0.1"},
                    {"target": 1},
                ],
                "volumes": [
                    {"type": "volume", "target": "/d", "source": "data", "read_only": true},
                    {"type": "bind", "target": "/x", "source": "/stack/x"},
                    {"type": "bind", "target": "/y", "source": "/home/u/y"},
                    {"type": "volume", "target": "/anonymous"},
                ],
                "environment": {"A": "b", "SET": "outer", "NONE": null},
                "networks": {"back": null},
                "secrets": [{"source": "key"}],
                "extra_hosts": ["a:1.2.3.4", "b:::1"],
                "ulimits": {"nproc": {"soft": 5, "hard": 5}, "nofile": {"soft": 1, "hard": 2}},
                "healthcheck": {"test": ["CMD-SHELL", "true"]},
                "dns": ["9.9.9.9"],
                "depends_on": ["db"],
            }},
            "volumes": {"data": {"external": true, "name": "real"}},
            "configs": {"c": {"file": "/stack/c.txt", "labels": {"a": "b"}}},
        });
        assert_eq!(written, expected);
    }

    #[test]
    fn wrong_volumes_say_why() {
        for (text, error) in [
            ("a:b:c:d", "invalid spec: a:b:c:d: too many colons"),
            (":/x", "invalid spec: :/x: empty section between colons"),
            ("a:/x:rx", "invalid spec: a:/x:rx: unknown option \"rx\""),
        ] {
            assert_eq!(volume(text).unwrap_err(), error);
        }
    }
}
