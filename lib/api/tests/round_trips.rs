//! What goes in comes back from `inspect`, and what is made again from that is the same. The
//! requests are parts of those in `requests/`, which set every field.
#![expect(clippy::unwrap_used, reason = "tests: a failure is a report")]

use std::collections::BTreeSet;

use proptest::{prelude::*, sample::subsequence};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use swarm_api::{
    container::{Container, Standalone, create::ContainerCreate, view},
    json::{is_empty, parse},
    swarm::service_spec::ServiceSpec,
    version,
};
use swarm_samples::{TEXT, samples};

use crate::properties::read;

/// Objects whose keys are the user's.
const MAPS: &str = "Labels Sysctls Options DriverOpts Annotations Config Tmpfs Volumes ExposedPorts \
    PortBindings EndpointsConfig";

fn is_in(words: &str, word: &str) -> bool {
    words.split(' ').any(|it| it == word)
}

fn whole_service() -> Value {
    serde_json::from_str(include_str!("requests/service.json")).unwrap()
}

fn whole_container() -> Value {
    serde_json::from_str(include_str!("requests/container.json")).unwrap()
}

/// The pointers of all members of structs, the outer ones first.
fn members(value: &Value, at: &str) -> Vec<String> {
    let is_map = is_in(MAPS, name(at));
    let mut found = Vec::new();
    for (key, member) in value.as_object().into_iter().flatten() {
        let below = format!("{at}/{}", if is_map { TEXT } else { key });
        found.extend((!is_map).then(|| below.clone()));
        found.extend(members(member, &below));
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        found.extend(members(item, &format!("{at}/{index}")));
    }
    found
}

fn name(pointer: &str) -> &str {
    pointer.rsplit('/').next().unwrap()
}

fn remove(value: &mut Value, pointer: &str) {
    let (parent, name) = pointer.rsplit_once('/').unwrap();
    if let Some(parent) = value.pointer_mut(parent).and_then(Value::as_object_mut) {
        parent.remove(name);
    }
}

/// The names of the outermost fields of a type that a request does not set.
fn unset<T: Serialize + DeserializeOwned>(request: &Value) -> BTreeSet<String> {
    let places = |value: &Value| -> BTreeSet<String> {
        let is_name = |part: &&str| part.parse::<usize>().is_err();
        let place = |it: &String| it.split('/').filter(is_name).collect::<Vec<_>>().join("/");
        members(value, "").iter().map(place).collect()
    };
    let all = places(&json!(samples::<T>().unwrap()[0]));
    let set = places(request);
    let missing: Vec<_> = all.difference(&set).collect();
    let is_inner = |it: &str| missing.iter().any(|of| it.starts_with(&format!("{of}/")));
    let outermost = missing.iter().filter(|it| !is_inner(it));
    outermost.map(|it| name(it).to_owned()).collect()
}

#[test]
fn the_requests_set_every_field() {
    let names = |words: &str| words.split(' ').map(str::to_owned).collect::<BTreeSet<_>>();
    // These are refused, are no settings, or exclude a field that is set.
    assert_eq!(
        unset::<ServiceSpec>(&whole_service()),
        names(
            "CredentialSpec ImageOptions Runtime Consistency Networks Global GlobalJob \
             ReplicatedJob NamedResourceSpec"
        )
    );
    assert_eq!(
        unset::<ContainerCreate>(&whole_container()),
        names("ImageOptions IOMaximumIOps IOMaximumBandwidth IPAddress GlobalIPv6Address")
    );
}

/// Whether Docker shows this member of a service although the request lacks it.
fn is_added(name: &str, value: &Value) -> bool {
    let defaults = json!({
        "Labels": [{}], "Runtime": ["container"], "Isolation": ["default"], "Condition": ["any"],
        "Mode": ["default", "vip", {"Replicated": {"Replicas": 1}}], "Replicated": [{"Replicas": 1}],
        "Replicas": [1], "FailureAction": ["pause"], "Order": ["stop-first"], "Protocol": ["tcp"],
        "PublishMode": ["ingress"], "UID": ["0"], "GID": ["0"],
    });
    let is_default = defaults[name]
        .as_array()
        .is_some_and(|it| it.contains(value));
    is_default || !value.is_object() && is_empty(value)
}

/// Where a service is shown otherwise than it was sent.
fn differences(sent: &Value, shown: &Value) -> Vec<String> {
    let mut both: BTreeSet<_> = members(sent, "").into_iter().collect();
    both.extend(members(shown, ""));
    let differs = |at: &String| match (sent.pointer(at), shown.pointer(at)) {
        (Some(sent), Some(shown)) => {
            let is_struct = sent.is_object() && !is_in(MAPS, name(at));
            !is_struct && !sent[0].is_object() && sent != shown
        }
        (Some(sent), None) => {
            !is_empty(sent) || !is_in(MAPS, name(at)) && name(at) != "BindOptions"
        }
        (None, shown) => shown.is_some_and(|shown| !is_added(name(at), shown)),
    };
    both.into_iter().filter(differs).collect()
}

/// Removes a member of a service, or empties it. What says what a list's entry is stays.
fn reduce(request: &mut Value, pointer: &str, only_empty: bool) {
    let Some(member) = request.pointer_mut(pointer) else {
        return;
    };
    if only_empty && member.is_object() {
        *member = json!({});
    } else if !is_in("Type File Spread", name(pointer)) {
        remove(request, pointer);
    }
}

/// Returns whether the request was accepted.
fn check_service(sent: &Value) -> bool {
    let Ok(spec) = read(sent) else {
        return false;
    };
    let shown = json!(ServiceSpec::from_core(&spec, false));
    assert_eq!(differences(sent, &shown), [""; 0], "{sent}\n{shown}");
    assert_eq!(read(&shown), Ok(spec));
    true
}

#[test]
fn a_service_without_any_one_member_comes_back_as_it_was_sent() {
    let whole = whole_service();
    assert!(check_service(&whole));
    let mut refused = BTreeSet::new();
    for pointer in members(&whole, "") {
        for only_empty in BTreeSet::from([false, whole.pointer(&pointer).unwrap().is_object()]) {
            let mut request = whole.clone();
            reduce(&mut request, &pointer, only_empty);
            if !check_service(&request) {
                refused.insert(name(&pointer).to_owned());
            }
        }
    }
    let needed = "ContainerSpec DiscreteResourceSpec TaskTemplate";
    assert_eq!(refused, needed.split(' ').map(str::to_owned).collect());
}

#[test]
fn another_notation_of_a_service_has_the_same_tasks() {
    let service = |mount: Value, more: Value| {
        let mut request = json!({"TaskTemplate": more});
        request["TaskTemplate"]["ContainerSpec"] =
            json!({"Image": "i", "Mounts": [mount, {"Source": "/a"}]});
        read(&request).unwrap()
    };
    let short = service(json!({"Type": "volume"}), json!({}));
    let long = service(
        json!({"Type": "volume", "VolumeOptions": {"DriverConfig": {"Name": "local"}}}),
        json!({"Resources": {"Limits": {}}, "Placement": {}}),
    );
    assert_ne!(short, long);
    assert_eq!(short.task, long.task);
}

/// The inspection of a container whose image has no settings, unless the request is refused.
fn inspection(request: &Value) -> Option<Value> {
    let request: ContainerCreate = parse(request.to_string().as_bytes()).unwrap();
    let (definition, _) = request.definition().ok()?;
    let spec = definition.spec;
    let container = Container {
        id: "0123456789abcdef".to_owned(),
        name: "web".to_owned(),
        command: [&spec.command[..], &spec.args[..]].concat(),
        entrypoint_words: spec.command.len(),
        labels: spec.labels.clone(),
        spec,
        image_volumes: definition.runtime.volumes,
        resources: definition.resources,
        standalone: Some(Box::new(Standalone {
            request,
            networking: definition.networking,
            ..Standalone::default()
        })),
        ..Container::default()
    };
    Some(view::inspect(&container, version::DEFAULT))
}

/// The request that tools make of an inspection. They leave out a hostname that was not chosen.
fn made_again(shown: &Value) -> Value {
    let mut request = shown["Config"].clone();
    if request["Hostname"] == "0123456789ab" {
        remove(&mut request, "/Hostname");
    }
    request["HostConfig"] = shown["HostConfig"].clone();
    request["NetworkingConfig"] = json!({"EndpointsConfig": shown["NetworkSettings"]["Networks"]});
    request
}

/// The members of `Config` and of `HostConfig` that a request may lack. Swap needs `Memory`.
fn settings() -> Vec<String> {
    let mut all = members(&whole_container(), "");
    all.retain(|it| it.trim_start_matches("/HostConfig").matches('/').count() == 1);
    all.retain(|it| !is_in("Image Memory", name(it)));
    all
}

/// Returns whether a request with these settings was accepted.
fn check_container(kept: &[String]) -> bool {
    let mut sent = whole_container();
    for pointer in settings().iter().filter(|it| !kept.contains(it)) {
        remove(&mut sent, pointer);
    }
    let Some(shown) = inspection(&sent) else {
        return false;
    };
    let again = made_again(&shown);
    let has_network = sent.get("NetworkDisabled").is_none();
    let endpoint =
        |request: &Value| request["NetworkingConfig"]["EndpointsConfig"]["front"].clone();
    for pointer in kept {
        match name(pointer) {
            // Docker shows them with the endpoint, or as paths.
            "Links" => {}
            "NetworkingConfig" | "MacAddress" if !has_network => {}
            "NetworkingConfig" => {
                for (name, value) in endpoint(&sent).as_object().unwrap() {
                    assert_eq!(endpoint(&again)[name], *value, "{name}");
                }
            }
            _ => assert_eq!(again.pointer(pointer), sent.pointer(pointer), "{pointer}"),
        }
    }
    assert_eq!(inspection(&again), Some(shown), "{again}");
    true
}

#[test]
fn each_setting_of_a_container_comes_back_as_it_was_sent() {
    for setting in settings() {
        assert!(check_container(std::slice::from_ref(&setting)), "{setting}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_part_of_a_service_comes_back_as_it_was_sent(
        pointers in subsequence(members(&whole_service(), ""), 0..30),
        only_empty: [bool; 30],
    ) {
        let mut request = whole_service();
        for (pointer, only_empty) in pointers.iter().zip(only_empty) {
            reduce(&mut request, pointer, only_empty);
        }
        prop_assume!(check_service(&request));
    }

    #[test]
    fn any_settings_of_a_container_come_back_as_they_were_sent(
        kept in subsequence(settings(), 0..50),
    ) {
        prop_assume!(check_container(&kept));
    }
}
