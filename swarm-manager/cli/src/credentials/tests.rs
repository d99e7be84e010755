use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};

use serde_json::{Value, json};

use super::*;

/// The name of a helper that is a path keeps the last stored request in that file. Others have
/// their name as the user, and what they were asked as the password.
const HELPER: &str = r#"case $0:$1 in
    /*:store) cat > "$0";;
    /*:erase) rm "$0" 2> /dev/null;;
    /*:get) cat "$0" 2> /dev/null || { echo credentials not found in native keychain; exit 1; };;
    locked:*) echo the store is locked; exit 1;;
    *) printf '{"Username":"%s","Secret":"%s %s"}' "$0" "$1" "$(cat)";;
    esac"#;

fn store(config: &str, variable: &str) -> (tempfile::TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.json");
    fs::write(&path, config).unwrap();
    let store = Store {
        path: Some(path),
        variable: Config::parse(variable).unwrap(),
        command: |name| {
            let mut helper = Command::new("sh");
            helper.args(["-c", HELPER, name]);
            helper
        },
    };
    (directory, store)
}

fn found(config: &str, variable: &str, registry: &str) -> Value {
    let (directory, store) = store(config, variable);
    match store.get(registry) {
        Ok(found) => json!(found),
        Err(why) => json!(why.replace(directory.path().to_str().unwrap(), "")),
    }
}

fn file(store: &Store) -> Value {
    serde_json::from_slice(&fs::read(store.path.as_ref().unwrap()).unwrap()).unwrap()
}

fn user() -> Credentials {
    Credentials {
        username: "u".to_owned(),
        password: "p".to_owned(),
        ..Credentials::default()
    }
}

#[test]
fn credentials_are_found_by_registry() {
    for (name, registry, matches) in [
        ("r.io:5000", "r.io:5000", true),
        ("r.io:5000", "r.io", false),
        ("https://r.io", "r.io", true),
        ("http://R.io/v1/", "r.io", true),
        ("r.io/team", "r.io", true),
        ("r.io.test", "r.io", false),
        ("https://index.docker.io/v1/", "docker.io", true),
        ("docker.io", "docker.io", true),
        ("https://registry-1.docker.io/v2/", "docker.io", true),
        ("", "docker.io", false),
    ] {
        let config = json!({"auths": {name: {"auth": "dTpw"}}}).to_string();
        let expected = json!(matches.then(user));
        assert_eq!(found(&config, "", registry), expected, "{name}");
    }
}

#[test]
fn every_form_of_the_file_is_read() {
    let entry = |entry: Value| json!({"auths": {"r.io": entry}}).to_string();
    let plain = entry(json!({"username": "u", "password": "p"}));
    let tokens = json!({"identitytoken": "t", "registrytoken": "r"});
    let others = r#"{"Auths": {"r.io": {}, "https://r.io": {"Username": "u", "Password": "p"}}}"#;
    let exact = r#"{"auths": {"https://r.io": {"auth": "YTpi"}, "r.io": {"auth": "dTpw"}}}"#;
    let invalid = "/config.json: \"auth\" of r.io is not USER:PASSWORD in base64";
    let truncated = "/config.json: EOF while parsing an object at line 1 column 1";
    for (config, expected) in [
        (format!("\u{feff}{plain}"), json!(user())),
        (plain, json!(user())),
        (others.into(), json!(user())),
        (exact.into(), json!(user())),
        (
            entry(json!({"auth": "dT\npw", "username": "x"})),
            json!(user()),
        ),
        (
            entry(json!({"auth": "YTpiOmM="})),
            json!({"username": "a", "password": "b:c"}),
        ),
        (entry(tokens.clone()), tokens),
        (entry(json!({})), Value::Null),
        (" \n".into(), Value::Null),
        (r#"{"auths": null}"#.into(), Value::Null),
        (entry(json!({"auth": "u:p"})), json!(invalid)),
        ("{".into(), json!(truncated)),
    ] {
        assert_eq!(found(&config, "", "r.io"), expected, "{config}");
    }
}

#[test]
fn credential_helpers_are_asked() {
    let helpers =
        json!({"token.io": "<token>", "empty.io": "/none", "locked.io": "locked", "file.io": ""});
    let auths = json!({"any.io": {}, "file.io": {"auth": "dTpw"}});
    let config = json!({"auths": auths, "credsStore": "store", "credHelpers": helpers});
    let variable = r#"{"auths": {"variable.io": {"auth": "dTpw"}}}"#;
    let locked = "docker-credential-locked: exit status: 1, out: `the store is locked`";
    let hub = "get https://index.docker.io/v1/";
    for (registry, expected) in [
        (
            "any.io",
            json!({"username": "store", "password": "get any.io"}),
        ),
        ("docker.io", json!({"username": "store", "password": hub})),
        ("token.io", json!({"identitytoken": "get token.io"})),
        ("empty.io", Value::Null),
        ("locked.io", json!(locked)),
        ("file.io", json!(user())),
        ("variable.io", json!(user())),
    ] {
        let found = found(&config.to_string(), variable, registry);
        assert_eq!(found, expected, "{registry}");
    }
}

#[test]
fn login_and_logout_change_only_their_registry_in_a_private_file() {
    let auths = json!({"other.io": {"email": "e"}, "https://r.io/v1/": {"identitytoken": "old"}});
    let mut config = json!({"future": [1], "auths": auths});
    let (directory, store) = store("", "");
    let (link, real) = (store.path.clone().unwrap(), directory.path().join("real"));
    fs::write(&real, config.to_string()).unwrap();
    fs::remove_file(&link).unwrap();
    symlink("real", &link).unwrap();
    assert_eq!(
        store.save("http://r.io/v2/", &user()),
        Ok(Some(link.clone()))
    );
    config["auths"]["r.io"] = json!({"auth": "dTpw"});
    assert_eq!(
        (file(&store), store.get("r.io")),
        (config, Ok(Some(user())))
    );
    assert_eq!(fs::metadata(&real).unwrap().mode() & 0o777, 0o600);
    assert!(link.is_symlink());
    store.erase("r.io").unwrap();
    let rest = json!({"future": [1], "auths": {"other.io": {"email": "e"}}});
    assert_eq!(file(&store), rest);
    fs::write(&real, "{damaged").unwrap();
    assert!(store.save("r.io", &user()).is_err());
    assert_eq!(fs::read_to_string(&real).unwrap(), "{damaged");
}

#[test]
fn with_a_helper_the_password_is_not_in_the_file() {
    let keychain = tempfile::tempdir().unwrap();
    let name = keychain.path().join("secret");
    let (_directory, store) = store(&json!({"credsStore": name}).to_string(), "");
    assert_eq!(store.save("", &user()), Ok(None));
    let config = json!({"credsStore": name, "auths": {DOCKER_HUB_KEY: {}}});
    assert_eq!(file(&store), config);
    assert_eq!(store.get("docker.io"), Ok(Some(user())));
    for _ in 0..2 {
        store.erase("docker.io").unwrap();
        assert_eq!(store.get("docker.io"), Ok(None));
    }
    assert_eq!(file(&store)["auths"], json!({}));
}
