//! What the flags do that are more than one value of the request.
#![expect(
    clippy::unnecessary_wraps,
    reason = "the rows of the table call all of these functions in the same way"
)]

use std::collections::BTreeMap;

use swarm_api::container::create::{ContainerCreate, DeviceRequest, Empty};

use crate::commands::exec;
use crate::flags::Matches;
use crate::values::env_file::{self, Entry, Invalid};
use crate::values::{container, input, pairs};

type Done = Result<(), String>;

/// `--attach` and `--interactive`. Without `--attach`, both outputs are attached.
pub(super) fn streams(request: &mut ContainerCreate, matches: &Matches) -> Done {
    let named = |stream: &str| matches.list("attach").iter().any(|name| name == stream);
    request.open_stdin = matches.on("interactive");
    request.stdin_once = request.open_stdin;
    request.attach_stdin = request.open_stdin || named("stdin");
    if matches.changed("attach") {
        (request.attach_stdout, request.attach_stderr) = (named("stdout"), named("stderr"));
    }
    Ok(())
}

pub(super) fn environment(request: &mut ContainerCreate, matches: &Matches) -> Done {
    exec::environment(matches).map(|variables| request.env = variables)
}

/// `--label` goes before `--label-file`.
pub(super) fn labels(request: &mut ContainerCreate, matches: &Matches) -> Done {
    for path in matches.list("label-file") {
        let entries = env_file::parse(&input::text(path)?)
            .map_err(|Invalid(line, why)| format!("invalid label file ({path}:{line}): {why}"))?;
        let label = |Entry { name, value }| (name, value.unwrap_or_default());
        request.labels.extend(entries.into_iter().map(label));
    }
    request.labels.extend(pairs(matches.list("label")));
    Ok(())
}

pub(super) fn volumes(request: &mut ContainerCreate, matches: &Matches) -> Done {
    let binds = &mut request.host_config.binds;
    for text in matches.list("volume") {
        match container::bind(text)? {
            Some(bind) if binds.contains(&bind) => {}
            Some(bind) => binds.push(bind),
            None => request.volumes.extend([(text.clone(), Empty {})]),
        }
    }
    Ok(())
}

/// `PATH[:OPTIONS]`.
pub(super) fn tmpfs(texts: &[String]) -> BTreeMap<String, String> {
    let pairs = texts
        .iter()
        .map(|text| text.split_once(':').unwrap_or((text, "")));
    pairs
        .map(|(path, options)| (path.to_owned(), options.to_owned()))
        .collect()
}

pub(super) fn security(request: &mut ContainerCreate, matches: &Matches) -> Done {
    let host = &mut request.host_config;
    for text in matches.list("security-opt") {
        if text == "systempaths=unconfined" {
            (host.masked_paths, host.readonly_paths) = (Some(Vec::new()), Some(Vec::new()));
        } else {
            host.security_opt.push(container::security_option(text)?);
        }
    }
    Ok(())
}

/// `--device`: paths, and one request for all CDI names.
pub(super) fn devices(request: &mut ContainerCreate, matches: &Matches) -> Done {
    let host = &mut request.host_config;
    let given = matches.list("device").iter().cloned();
    let (device_ids, paths): (Vec<_>, Vec<_>) = given.partition(|it| container::is_cdi_name(it));
    for path in paths {
        host.devices.push(container::device(&path)?);
    }
    if !device_ids.is_empty() {
        host.device_requests.push(DeviceRequest {
            driver: "cdi".to_owned(),
            device_ids,
            ..DeviceRequest::default()
        });
    }
    Ok(())
}

pub(super) fn restart(request: &mut ContainerCreate, matches: &Matches) -> Done {
    let policy = container::restart_policy(matches.text("restart"))?;
    if matches.on("rm") && !matches!(&*policy.name, "" | "no") {
        return Err("conflicting options: cannot specify both --restart and --rm".to_owned());
    }
    request.host_config.restart_policy = policy;
    Ok(())
}
