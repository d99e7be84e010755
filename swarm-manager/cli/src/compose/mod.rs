//! Compose files, as `stack deploy` reads them.
//!
//! A file goes through these steps: YAML, variables, the long forms of all fields, `include`, `extends`. Later files are then
//! laid over earlier ones. The result is read as a [`Project`], from which [`Stack`] makes the objects of the swarm.

mod ignored;
mod interpolate;
mod long;
mod merge;
mod model;
mod mounts;
mod stack;
mod yaml;

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf, absolute};

use serde_json::{Map, Value, json};

pub(crate) use model::Project;
pub(crate) use stack::{IMAGE, NAMESPACE, Stack, is_predefined};
use yaml::Document;

/// The variables that files can refer to.
pub(crate) type Variables = BTreeMap<String, String>;

/// Reads files, and those that they name.
#[derive(Debug, Clone)]
pub(crate) struct Loader {
    pub(crate) variables: Variables,
    /// Whether variables are replaced.
    pub(crate) interpolates: bool,
    /// The files that are being read, each named by the one before.
    pub(crate) open: Vec<PathBuf>,
}

impl Loader {
    /// Reads files and lays each over the ones before it. `-` is standard input. Relative paths begin where the first file is.
    pub(crate) fn load(&self, files: &[String], input: &mut dyn Read) -> Result<Value, String> {
        let first = files.first();
        let first = first.ok_or("Specify a Compose file (with --compose-file)")?;
        let place = absolute(first).map_err(|error| error.to_string())?;
        let folder = place.parent().unwrap_or(&place);
        let mut whole = Value::Object(Map::new());
        for file in files {
            let mut text = String::new();
            let read = if file == "-" {
                input.read_to_string(&mut text).map(drop)
            } else {
                fs::read_to_string(file).map(|read| text = read)
            };
            read.map_err(|error| format!("open {file}: {error}"))?;
            merge::lay_file(&mut whole, self.document(&text, folder)?);
        }
        long::join_environments(&mut whole);
        Ok(whole)
    }

    /// Reads a file that another one names. Its relative paths begin in `folder`, or else where it is.
    fn file(&self, path: &Path, folder: Option<&Path>) -> Result<Document, String> {
        let shown = path.display();
        if self.open.iter().any(|open| open == path) {
            return Err(format!("{shown} includes or extends itself"));
        }
        let text = fs::read_to_string(path).map_err(|error| format!("open {shown}: {error}"))?;
        let mut loader = self.clone();
        loader.open.push(path.to_owned());
        let folder = folder.or_else(|| path.parent()).unwrap_or(path);
        let document = loader.document(&text, folder);
        document.map_err(|problem| format!("{shown}: {problem}"))
    }

    fn document(&self, text: &str, folder: &Path) -> Result<Document, String> {
        let mut document = yaml::parse(text)?;
        if self.interpolates {
            interpolate::all(&mut document.value, "", &self.variables)?;
        }
        long::document(&mut document.value, folder, &self.variables)?;
        let fields = document.value.as_object_mut();
        let include = fields.and_then(|fields| fields.remove("include"));
        let mut value = self.included(include.as_ref(), folder)?;
        for name in service_names(&document.value) {
            let service = self.extended(&document, &name, folder, &mut Vec::new())?;
            document.value["services"][&name] = service;
        }
        let cleared = document.cleared.clone();
        merge::lay_file(&mut value, document);
        Ok(Document { value, cleared })
    }

    /// The files that `include` lists, laid over each other.
    fn included(&self, include: Option<&Value>, folder: &Path) -> Result<Value, String> {
        let mut whole = Value::Object(Map::new());
        for entry in include.into_iter().filter_map(Value::as_array).flatten() {
            let entry = match entry.as_str() {
                Some(path) => json!({"path": path}),
                None => entry.clone(),
            };
            let mut loader = self.clone();
            for file in texts(&entry["env_file"]) {
                let file = folder.join(file).display().to_string();
                for line in crate::values::env_file::read(&file)? {
                    if let Some((name, value)) = line.split_once('=') {
                        let variable = loader.variables.entry(name.to_owned());
                        variable.or_insert_with(|| value.to_owned());
                    }
                }
            }
            let project = entry["project_directory"].as_str();
            let project = project.map(|project| folder.join(project));
            for path in texts(&entry["path"]) {
                let file = loader.file(&folder.join(path), project.as_deref())?;
                merge::lay_file(&mut whole, file);
            }
        }
        Ok(whole)
    }

    /// A service on top of the one that it extends. `below` are the services that extend it.
    fn extended(
        &self,
        document: &Document,
        name: &str,
        folder: &Path,
        below: &mut Vec<String>,
    ) -> Result<Value, String> {
        let service = document.value["services"].get(name);
        let mut service = service.cloned().ok_or_else(|| {
            let user = below.last().map_or("", String::as_str);
            format!("cannot extend service {name:?} in service {user:?}: service not found")
        })?;
        let fields = service.as_object_mut();
        let Some(extends) = fields.and_then(|fields| fields.remove("extends")) else {
            return Ok(service);
        };
        if below.iter().any(|user| user == name) {
            return Err(format!("service {name:?} extends itself"));
        }
        below.push(name.to_owned());
        let base = extends["service"].as_str().unwrap_or(name);
        let mut base = match extends["file"].as_str() {
            None => self.extended(document, base, folder, below)?,
            Some(file) => {
                let other = self.file(&folder.join(file), None)?;
                self.extended(&other, base, folder, below)?
            }
        };
        for path in &document.cleared {
            if let [kind, own, field @ ..] = path.as_slice()
                && kind == "services"
                && own == name
            {
                merge::clear(&mut base, field);
            }
        }
        merge::lay(&mut base, service, "");
        Ok(base)
    }
}

fn service_names(document: &Value) -> Vec<String> {
    let services = document.get("services").and_then(Value::as_object);
    services.into_iter().flat_map(Map::keys).cloned().collect()
}

/// One text, or a list of them.
fn texts(value: &Value) -> Vec<&str> {
    match value.as_array() {
        Some(items) => items.iter().filter_map(Value::as_str).collect(),
        None => value.as_str().into_iter().collect(),
    }
}

/// The version that Docker's client takes for files without one.
const LATEST: &str = "3.13";

/// A loaded document as `stack config` prints it: with the fields that Docker's client knows, so that it can deploy the result. Also returns
/// texts that name services that were left out.
pub(crate) fn merged(mut document: Value, profiles: &str) -> (Value, Vec<String>) {
    let notes = ignored::remove_inactive(&mut document, profiles);
    let mut whole = Map::from_iter([("version".to_owned(), LATEST.into())]);
    if let Value::Object(fields) = document {
        // The command line names the stack.
        whole.extend(fields.into_iter().filter(|(field, _)| field != "name"));
    }
    (whole.into(), notes)
}

/// Reads what a swarm honours of a loaded document. Also returns texts that name what it ignores.
pub(crate) fn read(mut document: Value, profiles: &str) -> Result<(Project, Vec<String>), String> {
    // The first is ignored by every current program, and the command line names the stack.
    for field in ["version", "name"] {
        document
            .as_object_mut()
            .and_then(|fields| fields.remove(field));
    }
    let mut notes = ignored::remove_inactive(&mut document, profiles);
    notes.extend(ignored::remove(&mut document)?);
    let text = plain(document, "").to_string();
    let project: Project = swarm_api::json::parse(text.as_bytes()).map_err(|refusal| {
        let refusal = refusal.to_string();
        let problem = refusal.strip_prefix("invalid JSON: ").unwrap_or(&refusal);
        problem.replace(" is not supported yet", " is not supported in a swarm")
    })?;
    Ok((project, notes))
}

/// Fields whose members have names of the user's choice.
const OPEN: [&str; 6] = [
    "driver_opts",
    "environment",
    "labels",
    "options",
    "services",
    "sysctls",
];

/// Removes the user's own fields, and makes texts of all scalars. `name` is the field that has the value.
fn plain(value: Value, name: &str) -> Value {
    match value {
        Value::Object(fields) => {
            let is_known = |field: &str| !field.starts_with("x-") || OPEN.contains(&name);
            let known = fields.into_iter().filter(|(field, _)| is_known(field));
            let known = known.map(|(field, value)| {
                let value = plain(value, &field);
                (field, value)
            });
            known.collect::<Map<_, _>>().into()
        }
        Value::Array(items) => items.into_iter().map(|item| plain(item, name)).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            long::scalar(&value).map_or(Value::Null, Value::String)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAIN: &str = r"
include: [{path: base.yml, env_file: base.env}]
x-common: &common
  restart: on-failure:3
services:
  web:
    <<: *common
    extends: {file: common.yml, service: page}
    environment: {LEVEL: high}
  debug: {image: tools, profiles: [debug]}
  next: {extends: web, hostname: next}
";

    /// Loads the first of some files, which may name the others.
    fn load(files: &[(&str, &str)]) -> Result<Value, String> {
        load_first(1, files)
    }

    fn load_first(count: usize, files: &[(&str, &str)]) -> Result<Value, String> {
        let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
        for (name, text) in files {
            fs::write(folder.path().join(name), text).map_err(|error| error.to_string())?;
        }
        let path = |(name, _): &(&str, &str)| folder.path().join(name).display().to_string();
        let first: Vec<String> = files[..count].iter().map(path).collect();
        let loader = Loader {
            variables: Variables::new(),
            interpolates: true,
            open: Vec::new(),
        };
        loader.load(&first, &mut std::io::empty())
    }

    /// The service `web` with the fields of a second file laid over those of a first.
    fn overlaid(base: &str, over: &str) -> Value {
        let [base, over] = [base, over].map(|fields| format!("services: {{web: {{{fields}}}}}"));
        let files = [
            ("base.yml", base.as_str()),
            ("over.yml", over.as_str()),
            ("a.env", "A=file\n"),
        ];
        load_first(2, &files).unwrap()["services"]["web"].take()
    }

    /// The request for a service with these fields.
    fn requested(fields: &str) -> Result<Value, String> {
        let rest = "secrets: {s: {external: true}}, configs: {c: {external: true}}";
        let text = format!("{{services: {{web: {{image: a, {fields}}}}}, {rest}}}");
        Ok(json!(deploy(&text)?.0.services()?[0]))
    }

    fn deploy(text: &str) -> Result<(Stack, Vec<String>), String> {
        let (project, notes) = read(load(&[("stack.yml", text)])?, "")?;
        let name = "st".to_owned();
        Ok((Stack { name, project }, notes))
    }

    #[test]
    fn files_are_included_extended_and_filtered_by_profiles() {
        let files = [
            ("main.yml", MAIN),
            ("base.yml", "services: {db: {image: 'sql:${VERSION}'}}"),
            ("base.env", "VERSION=16\n"),
            (
                "common.yml",
                "services: {page: {image: httpd, environment: [LEVEL=low, A=b]}}",
            ),
        ];
        let (project, notes) = read(load(&files).unwrap(), "").unwrap();
        assert_eq!(notes.len(), 1, "{notes:?}");
        assert!(notes[0].starts_with("Skipping service debug"), "{notes:?}");
        let name = "st".to_owned();
        let services = Stack { name, project }.services().unwrap();
        let shown = |spec: &swarm_api::service_spec::ServiceSpec| {
            let container = spec.task_template.container_spec.clone().unwrap();
            let restart = spec
                .task_template
                .restart_policy
                .clone()
                .unwrap_or_default();
            let (name, image, host) = (&spec.name, container.image, container.hostname);
            let env = container.env.join(",");
            format!("{name} {image} {env} {host} {:?}", restart.max_attempts)
        };
        assert_eq!(
            services.iter().map(shown).collect::<Vec<_>>(),
            [
                "st_db sql:16   None",
                "st_next httpd A=b,LEVEL=high next Some(3)",
                "st_web httpd A=b,LEVEL=high  Some(3)",
            ]
        );
        assert!(read(load(&files).unwrap(), "debug").unwrap().1.is_empty());
    }

    #[test]
    fn what_a_swarm_does_not_honour_is_named() {
        let text = "services: {web: {image: a, build: ., links: [b], container_name: c}}";
        let (_, notes) = deploy(text).unwrap();
        assert_eq!(notes[0], "Ignoring unsupported options: build, links\n");
        assert!(
            notes[1].contains("container_name: Setting the container name"),
            "{notes:?}"
        );
        let ports = "services: {web: {image: a, ports: ['127.0.0.1:81:80', '0.0.0.0:82:80']}}";
        let (_, notes) = deploy(ports).unwrap();
        assert_eq!(notes.len(), 1, "{notes:?}");
        assert!(notes[0].starts_with("Ignoring the address 127.0.0.1 of port 81"));
        let address = "services: {web: {image: a, networks: {n: {ipv4_address: 10.0.0.9}}}}";
        let (_, notes) = deploy(address).unwrap();
        let named = "Ignoring unsupported options of network n: ipv4_address\n";
        assert_eq!(notes, [named]);
        for (text, error) in [
            (
                "services: {web: {image: a, frobnicate: 1}}",
                "services.web.frobnicate is not supported in a swarm",
            ),
            (
                "services: {web: {image: a, deploy: {replicas: many}}}",
                "services.web.deploy.replicas: \"many\": invalid digit found in string",
            ),
            (
                "services: {web: {image: a, mem_limit: 5}}",
                "Compose file contains unsupported options:\n\nmem_limit: Set resource limits using deploy.resources\n",
            ),
            (
                "services: {web: {extends: db}, db: {extends: web}}",
                "service \"web\" extends itself",
            ),
            ("[a]", "Top-level object must be a mapping"),
        ] {
            assert_eq!(deploy(text).unwrap_err(), error, "{text}");
        }
    }

    #[test]
    fn undefined_objects_are_refused_before_anything_changes() {
        for (service, error) in [
            ("volumes: [x:/x]", "service web: undefined volume \"x\""),
            ("secrets: [x]", "service web: undefined secret \"x\""),
            ("hostname: x", "service web: no image specified"),
        ] {
            let image = if service.contains("hostname") {
                ""
            } else {
                "image: a, "
            };
            let (stack, _) = deploy(&format!("services: {{web: {{{image}{service}}}}}")).unwrap();
            assert_eq!(stack.services().unwrap_err(), error);
        }
        let (stack, _) = deploy("services: {web: {image: a, networks: [x]}}").unwrap();
        assert_eq!(stack.networks().unwrap_err(), "undefined network \"x\"");
    }

    #[test]
    fn tags_reset_and_override_what_was_said_before() {
        for (base, over, expected) in [
            (
                "ports: [80], user: u",
                "ports: !reset []",
                json!({"user": "u"}),
            ),
            ("dns: [a]", "dns: !override [b]", json!({"dns": ["b"]})),
            (
                "labels: [a=1, b=2]",
                "labels: {a: !reset null}",
                json!({"labels": {"b": "2"}}),
            ),
            (
                "extra_hosts: {a: x, b: y}",
                "extra_hosts: {a: !override z}",
                json!({"extra_hosts": ["b:y", "a:z"]}),
            ),
            (
                "env_file: a.env, environment: [B=b]",
                "environment: !override {C: c}",
                json!({"environment": {"A": "file", "C": "c"}}),
            ),
            (
                "env_file: a.env, environment: [B=b]",
                "env_file: !reset []",
                json!({"environment": {"B": "b"}}),
            ),
        ] {
            assert_eq!(overlaid(base, over), expected, "{over}");
        }
        let text = "services: {a: {dns: [x], user: u}, b: {extends: a, dns: !override [y], user: !reset ''}}";
        let services = &load(&[("stack.yml", text)]).unwrap()["services"];
        let expected = json!({"a": {"dns": ["x"], "user": "u"}, "b": {"dns": ["y"]}});
        assert_eq!(*services, expected);
    }

    #[test]
    fn tags_without_an_effect_are_refused() {
        for (fields, tag) in [("dns: !other [a]", "!other"), ("dns: [!reset a]", "!reset")] {
            let error = format!("yaml: the tag {tag} is not supported in \"services.web.dns\"");
            assert_eq!(requested(fields).unwrap_err(), error);
        }
    }

    #[test]
    fn the_variables_of_a_later_file_win_wherever_they_are_written() {
        let (file, own) = ("env_file: a.env", "environment: [A=own]");
        let both = format!("{file}, {own}");
        for (base, over, value) in [(file, own, "own"), (own, file, "file"), (own, &both, "own")] {
            assert_eq!(overlaid(base, over), json!({"environment": {"A": value}}));
        }
    }

    #[test]
    fn a_port_replaces_the_same_port_in_another_form() {
        for (base, over, count) in [
            ("'80:80'", "{published: 80, target: 8080}", 1),
            (
                "{published: '80', target: 80}",
                "{published: 80, target: 8080}",
                1,
            ),
            ("8080", "{target: '8080'}", 1),
            ("'80:80/udp'", "{published: 80, target: 8080}", 2),
            ("80", "8080", 2),
        ] {
            let web = overlaid(&format!("ports: [{base}]"), &format!("ports: [{over}]"));
            let ports = web["ports"].as_array().unwrap();
            assert_eq!(ports.len(), count, "{base} and {over}");
            assert_eq!(long::scalar(&ports[count - 1]["target"]).unwrap(), "8080");
        }
    }

    #[test]
    fn a_port_in_the_long_form_can_be_a_range() {
        let web = requested("ports: [{published: 8000-8001, target: 80, protocol: udp}]").unwrap();
        let port = |published: u16| json!({"Protocol": "udp", "TargetPort": 80, "PublishedPort": published, "PublishMode": "ingress"});
        assert_eq!(
            web["EndpointSpec"]["Ports"],
            json!([port(8000), port(8001)])
        );
        let error = requested("ports: [{published: 9-8, target: 80}]").unwrap_err();
        assert_eq!(error, "services.web.ports: invalid hostPort: 9-8");
    }

    #[test]
    fn a_mode_is_octal_with_and_without_quotes() {
        for mode in ["0440", "'0440'", "'440'", "'0o440'", "'${MODE:-0440}'"] {
            let fields = format!(
                "secrets: [{{source: s, mode: {mode}}}], configs: [{{source: c, mode: {mode}}}], \
                 volumes: [{{type: tmpfs, target: /t, tmpfs: {{mode: {mode}}}}}]"
            );
            let container = &requested(&fields).unwrap()["TaskTemplate"]["ContainerSpec"];
            for place in [
                "/Secrets/0/File",
                "/Configs/0/File",
                "/Mounts/0/TmpfsOptions",
            ] {
                let found = &container.pointer(place).unwrap()["Mode"];
                assert_eq!(*found, 0o440, "{mode} of {place}");
            }
        }
        let error = requested("secrets: [{source: s, mode: '0980'}]").unwrap_err();
        assert_eq!(
            error,
            "services.web.secrets: mode \"0980\" is not an octal number"
        );
    }

    #[test]
    fn an_anonymous_volume_keeps_its_options() {
        let web = requested("volumes: [{target: /v, volume: {nocopy: true}}]").unwrap();
        let mount = &web["TaskTemplate"]["ContainerSpec"]["Mounts"][0];
        assert_eq!(mount["VolumeOptions"]["NoCopy"], true);
    }

    #[test]
    fn restarts_and_resources_without_an_effect_are_named() {
        let notes = |fields: &str| {
            let text = format!("services: {{web: {{image: a, {fields}}}}}");
            deploy(&text).unwrap().1.concat()
        };
        assert!(notes("restart: 'no'").starts_with("Ignoring restart: \"no\""));
        let policy = "restart: 'no', deploy: {restart_policy: {condition: none}}";
        assert_eq!(notes(policy), "");
        let resources = "deploy: {resources: {reservations: {pids: 5}, limits: {pids: 9, generic_resources: []}}}";
        let named = "Ignoring unsupported options of deploy.resources: limits.generic_resources, reservations.pids\n";
        assert_eq!(notes(resources), named);
    }
}
