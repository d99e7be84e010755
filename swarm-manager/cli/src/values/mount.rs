//! `--mount type=volume,source=data,target=/var/lib/data,...`.

use swarm_api::container::mount::{
    BindOptions, ImageOptions, Mount, TmpfsOptions, VolumeDriver, VolumeOptions,
};
use swarm_go::byte_size;

use super::{csv, go, input};

/// Reads one flag value.
pub(crate) fn parse(text: &str) -> Result<Mount, String> {
    let mut mount = Mount {
        kind: "volume".to_owned(),
        ..Mount::default()
    };
    for field in csv::split(text)? {
        match field.split_once('=') {
            Some((key, value)) => set(&mut mount, &key.to_lowercase(), value, &field)?,
            None => set_bare(&mut mount, &field)?,
        }
    }
    check(&mount)?;
    Ok(mount)
}

/// Keys that mean `true` when they have no value.
fn set_bare(mount: &mut Mount, field: &str) -> Result<(), String> {
    let key = field.to_lowercase();
    match key.as_str() {
        "readonly" | "ro" | "volume-nocopy" | "bind-nonrecursive" => {
            set(mount, &key, "true", field)
        }
        _ => Err(format!("invalid field '{field}' must be a key=value pair")),
    }
}

fn set(mount: &mut Mount, key: &str, value: &str, field: &str) -> Result<(), String> {
    let invalid = || format!("invalid value for {key}: {value}");
    match key {
        "type" => mount.kind = value.to_lowercase(),
        "source" | "src" => mount.source = source(value),
        "target" | "dst" | "destination" => value.clone_into(&mut mount.target),
        "readonly" | "ro" => mount.read_only = boolean(key, value)?,
        "consistency" => mount.consistency = value.to_lowercase(),
        "bind-propagation" => bind(mount).propagation = value.to_lowercase(),
        "bind-nonrecursive" => bind(mount).non_recursive = boolean(key, value)?,
        "bind-recursive" => recursive(mount, value)?,
        "volume-subpath" => value.clone_into(&mut volume(mount).subpath),
        "volume-nocopy" => volume(mount).no_copy = boolean(key, value)?,
        "volume-label" => volume(mount).labels.extend(pair(value)),
        "volume-driver" => value.clone_into(&mut driver(mount).name),
        "volume-opt" => driver(mount).options.extend(pair(value)),
        "image-subpath" => value.clone_into(&mut image(mount).subpath),
        "tmpfs-size" => tmpfs(mount).size_bytes = byte_size::parse(value).map_err(|_| invalid())?,
        "tmpfs-mode" => {
            tmpfs(mount).mode = u32::from_str_radix(value, 8).map_err(|_| invalid())?;
        }
        _ => return Err(format!("unexpected key '{key}' in '{field}'")),
    }
    Ok(())
}

fn bind(mount: &mut Mount) -> &mut BindOptions {
    mount.bind_options.get_or_insert_default()
}

/// The options of a volume. The stock client sends a driver with them, if only an empty one.
fn volume(mount: &mut Mount) -> &mut VolumeOptions {
    mount.volume_options.get_or_insert_with(|| VolumeOptions {
        driver_config: Some(VolumeDriver::default()),
        ..VolumeOptions::default()
    })
}

fn driver(mount: &mut Mount) -> &mut VolumeDriver {
    volume(mount).driver_config.get_or_insert_default()
}

fn image(mount: &mut Mount) -> &mut ImageOptions {
    mount.image_options.get_or_insert_default()
}

fn tmpfs(mount: &mut Mount) -> &mut TmpfsOptions {
    mount.tmpfs_options.get_or_insert_default()
}

fn pair(text: &str) -> Option<(String, String)> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    (!key.is_empty()).then(|| (key.to_owned(), value.to_owned()))
}

pub(crate) fn recursive(mount: &mut Mount, value: &str) -> Result<(), String> {
    match value {
        "enabled" => {}
        "disabled" => bind(mount).non_recursive = true,
        "writable" => bind(mount).read_only_non_recursive = true,
        "readonly" => bind(mount).read_only_force_recursive = true,
        _ => {
            return Err(format!(
                "invalid value for bind-recursive: {value} \
                 (must be \"enabled\", \"disabled\", \"writable\", or \"readonly\")"
            ));
        }
    }
    Ok(())
}

/// A source that starts with a dot is relative to the working directory.
pub(super) fn source(value: &str) -> String {
    if !value.starts_with('.') {
        return value.to_owned();
    }
    let absolute = std::path::absolute(value).map(|path| input::clean(&path));
    absolute.map_or_else(|_| value.to_owned(), |path| path.display().to_string())
}

fn boolean(key: &str, value: &str) -> Result<bool, String> {
    go::parse_bool(value).map_err(|_| format!("invalid value for {key}: {value}"))
}

/// Refuses a mount without type or target, and options that belong to another type of mount.
fn check(mount: &Mount) -> Result<(), String> {
    let kind = mount.kind.as_str();
    if kind.is_empty() {
        return Err("type is required".to_owned());
    }
    if mount.target.is_empty() {
        return Err("target is required".to_owned());
    }
    for (given, of) in [
        (mount.volume_options.is_some(), "volume"),
        (mount.image_options.is_some(), "image"),
        (mount.bind_options.is_some(), "bind"),
        (mount.tmpfs_options.is_some(), "tmpfs"),
    ] {
        if given && kind != of {
            return Err(format!(
                "cannot mix '{of}-*' options with mount type '{kind}'"
            ));
        }
    }
    match &mount.bind_options {
        Some(options) => check_recursive(options, mount.read_only),
        None => Ok(()),
    }
}

fn check_recursive(bind: &BindOptions, read_only: bool) -> Result<(), String> {
    let needs = |mode: &str, what: &str| {
        Err(format!(
            "option 'bind-recursive={mode}' requires '{what}' to be specified in conjunction"
        ))
    };
    if bind.read_only_non_recursive && !read_only {
        return needs("writable", "readonly");
    }
    if bind.read_only_force_recursive && !read_only {
        return needs("readonly", "readonly");
    }
    if bind.read_only_force_recursive && bind.propagation != "rprivate" {
        return needs("readonly", "bind-propagation=rprivate");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mounts_become_the_apis_objects() {
        for (text, mount) in [
            (
                "type=volume,src=vol1,dst=/v",
                json!({"Type": "volume", "Source": "vol1", "Target": "/v"}),
            ),
            (
                "type=bind,source=/a,target=/b,ro",
                json!({"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": true}),
            ),
            (
                "type=tmpfs,dst=/t,tmpfs-size=64m,tmpfs-mode=1770",
                json!({"Type": "tmpfs", "Target": "/t",
                       "TmpfsOptions": {"SizeBytes": 67_108_864, "Mode": 0o1770}}),
            ),
            (
                "dst=/v,volume-driver=local,volume-opt=type=nfs,\"volume-opt=o=a,b\"",
                json!({"Type": "volume", "Target": "/v", "VolumeOptions": {"DriverConfig":
                       {"Name": "local", "Options": {"type": "nfs", "o": "a,b"}}}}),
            ),
            (
                "dst=/v,readonly=false,volume-nocopy",
                json!({"Type": "volume", "Target": "/v",
                       "VolumeOptions": {"DriverConfig": {}, "NoCopy": true}}),
            ),
        ] {
            assert_eq!(json!(parse(text).unwrap()), mount, "{text}");
        }
    }

    #[test]
    fn bad_mounts_have_dockers_texts() {
        for (text, error) in [
            ("type=foo", "target is required"),
            ("type=bind,x", "invalid field 'x' must be a key=value pair"),
            ("foo=bar", "unexpected key 'foo' in 'foo=bar'"),
            ("dst=/x,readonly=maybe", "invalid value for readonly: maybe"),
            (
                "dst=/x,tmpfs-size=1m",
                "cannot mix 'tmpfs-*' options with mount type 'volume'",
            ),
            (
                "type=bind,dst=/x,volume-nocopy",
                "cannot mix 'volume-*' options with mount type 'bind'",
            ),
            (
                "type=tmpfs,dst=/x,tmpfs-size=abc",
                "invalid value for tmpfs-size: abc",
            ),
            (
                "type=tmpfs,dst=/x,tmpfs-mode=9",
                "invalid value for tmpfs-mode: 9",
            ),
            ("type=,dst=/x", "type is required"),
            (
                "type=bind,dst=/x,bind-recursive=writable",
                "option 'bind-recursive=writable' requires 'readonly' to be specified in conjunction",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err(), error, "{text}");
        }
    }

    #[test]
    fn a_relative_source_is_made_absolute() {
        let here = std::env::current_dir().unwrap();
        let mount = parse("type=bind,src=./a/../b,dst=/x").unwrap();
        assert_eq!(mount.source, here.join("b").to_str().unwrap());
    }
}
