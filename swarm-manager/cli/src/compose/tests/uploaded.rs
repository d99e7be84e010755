//! Uploaded files, which read nothing of the host.

use super::{Loader, Plan, json, variables, web};

fn uploaded(text: &str) -> Result<Plan, String> {
    let loader = Loader::of_upload("shop.yml", variables());
    let document = loader.load(&["-".to_owned()], &mut text.as_bytes())?;
    document.stack("st")?.0.plan(&[])
}

#[test]
fn every_way_to_read_the_host_is_refused_by_name() {
    let (files, variable) = ("cannot read other files", "variable PATH is not given");
    let path = "give an absolute path";
    let plain = "services: {web: {image: a}}";
    for (text, place, reason) in [
        (
            web("env_file: /etc/hostname"),
            "4: services.web.env_file",
            files,
        ),
        (
            web("env_file: [{path: /none, required: false}]"),
            "4: services.web.env_file",
            files,
        ),
        (
            web("extends: {file: /etc/hostname, service: a}"),
            "4: services.web.extends.file",
            files,
        ),
        (
            format!("{plain}\ninclude: [/etc/hostname]"),
            "2: include",
            files,
        ),
        (
            format!("{plain}\nsecrets: {{s: {{file: /etc/hostname}}}}"),
            "2: secrets.s.file",
            files,
        ),
        (
            format!("{plain}\nconfigs: {{c: {{file: hostname}}}}"),
            "2: configs.c.file",
            files,
        ),
        (
            format!("{plain}\nsecrets: {{s: {{environment: PATH}}}}"),
            "2: secrets.s.environment",
            "\"PATH\" is not set",
        ),
        (
            web("volumes: ['./data:/data']"),
            "4: services.web.volumes",
            path,
        ),
        (
            web("volumes: ['~/data:/data']"),
            "4: services.web.volumes",
            path,
        ),
        (web("hostname: $PATH"), "4: services.web.hostname", variable),
        (
            web("hostname: ${NONE:-${PATH}}"),
            "4: services.web.hostname",
            variable,
        ),
        (
            web("environment: [PATH]"),
            "4: services.web.environment",
            variable,
        ),
    ] {
        let error = uploaded(&text).unwrap_err();
        let is_named = error.starts_with(&format!("shop.yml:{place}")) && error.contains(reason);
        assert!(is_named, "{text}\n{error}");
    }
    assert_eq!(uploaded("").unwrap_err(), "shop.yml is empty");
}

#[test]
fn given_variables_defaults_and_inline_content_work() {
    let text = r#"
services:
  base:
    image: a
    environment: [SET, "A=${SET:-$PATH}", "B=${PATH:-default}${PATH:+x}", "C=$$PATH", "PATH="]
  web:
    extends: base
    volumes: ["/srv:/srv"]
    secrets: [s]
secrets: {s: {environment: SET}}
configs: {c: {content: text}}
"#;
    let plan = uploaded(text).unwrap();
    assert_eq!(
        json!(plan.services[1].spec)["TaskTemplate"]["ContainerSpec"]["Env"],
        json!(["A=outer", "B=default", "C=$PATH", "PATH=", "SET=outer"])
    );
    assert_eq!(plan.files.len(), 2);
}
