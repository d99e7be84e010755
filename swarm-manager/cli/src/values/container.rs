//! The values of flags that only standalone containers have: volumes, devices, restart policies
//! and security options.

use std::collections::BTreeMap;

use swarm_api::container::create::{
    DeviceMapping, DeviceRequest, RestartPolicy, ThrottleDevice, WeightDevice,
};
use swarm_api::container::spec::Ulimit;
use swarm_go::byte_size;
use swarm_model::standalone::runtime::Device;

use super::{csv, go, input, mount, pairs, publish, ulimit};

/// A value of `--attach`, in lower case.
pub(crate) fn stream(value: &str) -> Result<String, String> {
    let name = Some(value.to_lowercase());
    let name = name.filter(|name| matches!(&**name, "stdin" | "stdout" | "stderr"));
    name.ok_or_else(|| "valid streams are STDIN, STDOUT and STDERR".to_owned())
}

/// `--volume`: a value of `Binds`, or `None` for an anonymous volume. The engine reads the options.
pub(crate) fn bind(text: &str) -> Result<Option<String>, String> {
    let parts: Vec<&str> = text.split(':').collect();
    match parts.as_slice() {
        [""] => Err("invalid empty volume spec".to_owned()),
        [_] => Ok(None),
        _ if parts.contains(&"") => Err(format!(
            "invalid spec: {text}: empty section between colons"
        )),
        [source, rest @ ..] if rest.len() <= 2 => Ok(Some(format!(
            "{}:{}",
            mount::source(source),
            rest.join(":")
        ))),
        _ => Err(format!("invalid spec: {text}: too many colons")),
    }
}

/// `--expose`: the ports of a range, as `80/tcp`.
pub(crate) fn exposed(text: &str) -> Result<Vec<String>, String> {
    if text.contains(':') {
        return Err(format!("invalid port format for --expose: {text}"));
    }
    let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let invalid = || format!("invalid range format for --expose: {text}");
    let (first, last) = publish::range(numbers).ok_or_else(invalid)?;
    Ok((first..=last)
        .map(|port| format!("{port}/{protocol}"))
        .collect())
}

/// Whether a value of `--device` is a CDI name, `vendor/class=name`.
pub(crate) fn is_cdi_name(text: &str) -> bool {
    let kind = text
        .split_once('=')
        .and_then(|(kind, _)| kind.split_once('/'));
    kind.is_some_and(|(vendor, _)| vendor.starts_with(|first: char| first.is_ascii_alphabetic()))
}

/// `--device HOST[:CONTAINER][:PERMISSIONS]`.
pub(crate) fn device(text: &str) -> Result<DeviceMapping, String> {
    text.parse::<Device>().map(DeviceMapping::from)
}

/// `--gpus all`, a number, or `device=…,driver=…,capabilities=…`.
pub(crate) fn gpus(text: &str) -> Result<DeviceRequest, String> {
    let mut request = DeviceRequest::default();
    let mut capabilities = Vec::new();
    let mut seen = Vec::new();
    let list = |text: &str| text.split(',').map(str::to_owned).collect();
    for field in csv::split(text)? {
        let (key, value) = field.split_once('=').unwrap_or(("count", &field));
        if seen.iter().any(|seen| seen == key) {
            return Err(format!(
                "gpu request key '{key}' can be specified only once"
            ));
        }
        seen.push(key.to_owned());
        match (key, value) {
            ("count", "all") => request.count = -1,
            ("count", _) => {
                request.count = value.parse().map_err(|_| {
                    format!("invalid count ({value}): value must be either \"all\" or an integer: invalid syntax")
                })?;
            }
            ("driver", _) => value.clone_into(&mut request.driver),
            ("device", _) => request.device_ids = list(value),
            ("capabilities", _) => capabilities = list(value),
            ("options", _) => request.options = pairs(&csv::split(value)?),
            _ => return Err(format!("unexpected key '{key}' in '{field}'")),
        }
    }
    if !seen.iter().any(|key| key == "count" || key == "device") {
        request.count = 1;
    }
    capabilities.push("gpu".to_owned());
    request.capabilities = vec![capabilities];
    Ok(request)
}

/// `/dev/NAME:VALUE`.
fn of_device(text: &str) -> Result<(String, &str), String> {
    match text.split_once(':') {
        Some((path, value)) if path.starts_with("/dev/") => Ok((path.to_owned(), value)),
        Some(("", _)) | None => Err(format!("bad format: {text}")),
        Some(_) => Err(format!("bad format for device path: {text}")),
    }
}

pub(crate) fn device_weight(text: &str) -> Result<WeightDevice, String> {
    let (path, weight) = of_device(text)?;
    match weight.parse() {
        Ok(weight @ (0 | 10..=1000)) => Ok(WeightDevice { path, weight }),
        Ok(_) | Err(_) => Err(format!("invalid weight for device: {text}")),
    }
}

/// Bytes per second.
pub(crate) fn device_bytes(text: &str) -> Result<ThrottleDevice, String> {
    let (path, rate) = of_device(text)?;
    let rate = byte_size::parse(rate)
        .ok()
        .and_then(|rate| u64::try_from(rate).ok());
    rate.map(|rate| ThrottleDevice { path, rate }).ok_or_else(|| {
        format!(
            "invalid rate for device: {text}. The correct format is <device-path>:<number>[<unit>]. \
             Number must be a positive integer. Unit is optional and can be kb, mb, or gb"
        )
    })
}

/// Operations per second.
pub(crate) fn device_operations(text: &str) -> Result<ThrottleDevice, String> {
    let (path, rate) = of_device(text)?;
    go::parse_decimal(rate)
        .map(|rate| ThrottleDevice { path, rate })
        .map_err(|_| {
            format!(
                "invalid rate for device: {text}. The correct format is <device-path>:<number>. \
             Number must be a positive integer"
            )
        })
}

/// `NAME[:RETRIES]`. The engine knows the names.
pub(crate) fn restart_policy(text: &str) -> Result<RestartPolicy, String> {
    let invalid = |why| format!("invalid restart policy format: {why}");
    let (name, count) = match text.split_once(':').unwrap_or((text, "")) {
        _ if text.starts_with(':') => return Err(invalid("no policy provided before colon")),
        (name, "") => (name, Ok(0)),
        (name, count) => (name, count.parse()),
    };
    Ok(RestartPolicy {
        name: name.to_owned(),
        maximum_retry_count: count
            .map_err(|_| invalid("maximum retry count must be an integer"))?,
    })
}

/// `--security-opt`. A seccomp profile is a local file, whose content is sent.
pub(crate) fn security_option(text: &str) -> Result<String, String> {
    match text.split_once('=').or_else(|| text.split_once(':')) {
        _ if text.starts_with("no-new-privileges") => Ok(text.to_owned()),
        Some((_, "")) | None => Err(format!("Invalid --security-opt: {text:?}")),
        Some(("seccomp", path)) if !matches!(path, "builtin" | "unconfined") => {
            let failed = |why| format!("opening seccomp profile ({path}) failed: {why}");
            let profile: serde_json::Value =
                serde_json::from_str(&input::text(path).map_err(failed)?).map_err(|why| {
                    format!("compacting json for seccomp profile ({path}) failed: {why}")
                })?;
            Ok(format!("seccomp={profile}"))
        }
        Some(_) => Ok(text.to_owned()),
    }
}

/// The last limit of each name, sorted by name.
pub(crate) fn ulimits(texts: &[String]) -> Result<Vec<Ulimit>, String> {
    let named = |text: &String| ulimit::parse(text).map(|limit| (limit.name.clone(), limit));
    let limits: BTreeMap<_, _> = texts.iter().map(named).collect::<Result<_, _>>()?;
    Ok(limits.into_values().collect())
}

/// Lines of `/etc/hosts` as `name:address`.
pub(crate) fn extra_hosts(lines: &[String]) -> Vec<String> {
    let pairs = lines.iter().filter_map(|line| line.split_once(' '));
    pairs
        .map(|(address, name)| format!("{name}:{address}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relative_source_is_made_absolute_and_a_name_is_not() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(
            bind("./a:/b:ro").unwrap(),
            Some(format!("{}/a:/b:ro", here.display()))
        );
        assert_eq!(bind("data:/b").unwrap().unwrap(), "data:/b");
    }

    #[test]
    fn a_seccomp_profile_is_read_from_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "{ \"defaultAction\": \"SCMP_ACT_ALLOW\" }\n").unwrap();
        let option = security_option(&format!("seccomp={}", file.path().display()));
        assert_eq!(
            option.unwrap(),
            r#"seccomp={"defaultAction":"SCMP_ACT_ALLOW"}"#
        );
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text in "(/dev/)?[0-9rwmé:/=,.\\-\"]{0,12}") {
            drop((bind(&text), exposed(&text), device(&text), gpus(&text), restart_policy(&text)));
            drop((device_weight(&text), device_bytes(&text), device_operations(&text)));
        }
    }
}
