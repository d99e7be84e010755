use serde_json::{Value, json};

use super::*;
use crate::flags::parse;
use crate::values::shell;

const RECORDED: &str = include_str!("../../../../tests/captures/container_create.txt");

fn request_of(line: &str) -> Result<Value, String> {
    let matches = parse(&flags(), &shell::split(line).unwrap(), false);
    let mut request = json!(describe(&matches.map_err(|error| error.to_string())?)?);
    remove_empty(&mut request);
    Ok(request)
}

/// Removes the fields that mean the same when they are missing.
fn remove_empty(value: &mut Value) {
    if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(remove_empty);
    }
    let Some(fields) = value.as_object_mut() else {
        return;
    };
    fields.retain(|name, field| {
        if !matches!(&**name, "ExposedPorts" | "Volumes" | "Labels" | "Tmpfs") {
            remove_empty(field);
        }
        let empty = [
            json!(null),
            json!(""),
            json!(0),
            json!(false),
            json!({}),
            json!([]),
            json!([0, 0]),
        ];
        !empty.contains(field) || (name.ends_with("Paths") && field.is_array())
    });
}

#[test]
fn flags_make_the_request_or_the_error_of_the_stock_client() {
    let lines: Vec<&str> = RECORDED.lines().skip(1).map(str::trim).collect();
    for case in lines.chunks(2) {
        let mut expected = serde_json::from_str(case[1]).map_err(|_| case[1].to_owned());
        expected.iter_mut().for_each(remove_empty);
        assert_eq!(request_of(case[0]), expected, "{}", case[0]);
    }
}

#[test]
fn every_flag_of_the_table_is_in_a_test() {
    let mut untested: Vec<_> = table::all().into_iter().flat_map(|row| row.flags).collect();
    for line in RECORDED.lines().skip(1).step_by(2) {
        if let Ok(matches) = parse(&flags(), &shell::split(line).unwrap(), false) {
            untested.retain(|flag| flag.has_effect() && !matches.changed(flag.name));
        }
    }
    let names: Vec<&str> = untested.iter().map(|flag| flag.name).collect();
    assert_eq!(names, ["env-file", "label-file", "cidfile", "ip6"]);

    let request = request_of("--network n --ip6 fd00::5 image").unwrap();
    let endpoint = &request["NetworkingConfig"]["EndpointsConfig"]["n"];
    assert_eq!(endpoint["IPAMConfig"]["IPv6Address"], "fd00::5");

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "A=1\n# note\nB=2\n").unwrap();
    let path = file.path().to_str().unwrap();
    let line = format!("-e B=3 --env-file {path} -l B=3 --label-file {path} --cidfile id img");
    let request = request_of(&line).unwrap();
    assert_eq!(request["Env"], json!(["A=1", "B=2", "B=3"]));
    assert_eq!(request["Labels"], json!({"A": "1", "B": "3"}));
    assert_eq!(request["HostConfig"]["ContainerIDFile"], "id");
}
