use serde_json::json;

use super::*;

fn config() -> PluginConfig {
    let text = json!({
        "args": {"name": "args", "settable": ["value"], "value": ["-v"]},
        "env": [
            {"name": "DEBUG", "settable": ["value"], "value": "0"},
            {"Name": "FIXED", "Settable": null, "Value": "1"},
            {"name": "KEY", "settable": ["value"]},
        ],
        "interface": {"socket": "a.sock", "types": ["docker.volumedriver/1.0"]},
        "linux": {
            "allowAllDevices": true,
            "capabilities": ["CAP_SYS_ADMIN", "CAP_NET_ADMIN"],
            "devices": [{"name": "fuse", "path": "/dev/fuse", "settable": ["path"]}],
        },
        "mounts": [{"name": "data", "source": "/a", "settable": ["source"], "type": "bind"}],
        "network": {"type": "host"},
        "pidhost": true,
        "propagatedMount": "/mnt",
    });
    PluginConfig::parse(text.to_string().as_bytes()).unwrap()
}

fn set(arguments: &[&str]) -> Result<PluginChanges, String> {
    let arguments: Vec<_> = arguments.iter().map(ToString::to_string).collect();
    config().changes(&arguments).map_err(|it| it.to_string())
}

#[test]
fn exactly_the_privileges_of_a_plugin_must_be_granted() {
    let config = config();
    let mut granted = config.privileges();
    let shown = granted.iter();
    let shown = shown.map(|it| format!("{}: {}", it.name, it.value.join(" ")));
    let expected = [
        "network: host",
        "host pid namespace: true",
        "mount: /a",
        "device: /dev/fuse",
        "allow-all-devices: true",
        "capabilities: CAP_SYS_ADMIN CAP_NET_ADMIN",
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    granted.reverse();
    granted[0].value.reverse();
    config.check_grant(&granted).unwrap();
    config.check_grant(&granted[1..]).unwrap_err();
    for index in 0..granted.len() {
        let mut other = granted.clone();
        other[index].value[0].push('x');
        config.check_grant(&other).unwrap_err();
    }
}

#[test]
fn only_settable_fields_of_a_plugin_change_and_an_upgrade_keeps_them() {
    let arguments = ["KEY=a=b", "args=-a -b", "data.source=/b", "fuse=/dev/x"];
    let changes = set(&arguments).unwrap();
    let settings = config().settings(&changes);
    assert_eq!(settings.env, ["DEBUG=0", "FIXED=1", "KEY=a=b"]);
    assert_eq!(settings.args, ["-a", "-b"]);
    assert_eq!(settings.mounts[0].source.as_deref(), Some("/b"));
    assert_eq!(settings.devices[0].path.as_deref(), Some("/dev/x"));

    let mut upgraded = config();
    upgraded.env[0].value = Some("2".into());
    upgraded.mounts[0].settable.clear();
    let settings = upgraded.settings(&changes);
    assert_eq!(settings.env, ["DEBUG=2", "FIXED=1", "KEY=a=b"]);
    assert_eq!(settings.mounts[0].source.as_deref(), Some("/a"));

    for (argument, expected) in [
        ("FIXED=2", "\"FIXED\" is not settable"),
        ("data.type=tmpfs", "\"data.type\" is not settable"),
        ("OTHER=1", "setting \"OTHER\" not found"),
        ("=1", "invalid format"),
    ] {
        let error = set(&["DEBUG=1", argument]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn plugins_are_found_by_name_before_identifier_and_filtered() {
    let all = [("ab:latest", "cd01", true), ("x/y:1", "ab01", false)];
    let all = all.into_iter().chain([("z:latest", "cd02", false)]);
    let all = all.map(|(name, id, enabled)| Plugin {
        config: config(),
        enabled,
        id: id.into(),
        name: name.into(),
        ..Plugin::default()
    });
    let all: Vec<_> = all.collect();
    for (text, expected) in [
        ("ab", Ok("cd01")),
        ("ab0", Ok("ab01")),
        ("docker.io/x/y:1", Ok("ab01")),
        ("x/y", Err(404)),
        ("", Err(404)),
        ("cd", Err(400)),
    ] {
        let found = find(all.clone(), text).map_err(|error| error.status());
        assert_eq!(found.map(|it| it.id), expected.map(str::to_owned), "{text}");
    }
    for (text, expected) in [
        (r#"{"enabled":["false"]}"#, Some(2)),
        (r#"{"enabled":["x"]}"#, None),
        (r#"{"capability":["volumedriver"]}"#, Some(3)),
        (r#"{"capability":["authz"]}"#, Some(0)),
    ] {
        let passed = filter(all.clone(), &Filters::parse(Some(text), FILTERS).unwrap());
        assert_eq!(passed.ok().map(|it| it.len()), expected, "{text}");
    }
    PluginConfig::parse(br#"{"interface": {"types": [""]}}"#).unwrap_err();
}
