//! Docker's `config.json`. What a command does not change is written back as it was read.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize as _;
use serde_json::ser::{PrettyFormatter, Serializer};
use serde_json::{Map, Value, json};
use swarm_disk::Survives;

use super::Credentials;

use crate::values::input;

type Object = Map<String, Value>;

#[derive(Default)]
pub(crate) struct Config(Object);

impl Config {
    pub(super) fn parse(text: &str) -> io::Result<Self> {
        let text = text.trim();
        if text.is_empty() {
            return Ok(Self::default());
        }
        // Through `Value`, because the error for a wrong type would quote the text.
        match serde_json::from_str(text)? {
            Value::Null => Ok(Self::default()),
            Value::Object(all) if field(&all, "auths").is_none_or(Value::is_object) => {
                Ok(Self(all))
            }
            Value::Object(_) => Err(io::Error::other("\"auths\" is not an object")),
            Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
                Err(io::Error::other("not a JSON object"))
            }
        }
    }

    /// A missing file is an empty one.
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        if !path.try_exists()? {
            return Ok(Self::default());
        }
        Self::parse(&input::text(&path.to_string_lossy()).map_err(io::Error::other)?)
    }

    /// Replaces the file, or the file that it links to, by one that only its owner can read.
    pub(crate) fn change(path: &Path, change: impl FnOnce(&mut Self)) -> io::Result<()> {
        let directory = path.parent().unwrap_or(path);
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(directory)?;
        // Logins to several registries may run side by side.
        let lock = File::open(directory)?;
        if let Err(error) = lock.lock()
            && error.raw_os_error() != Some(nix::libc::EBADF)
        {
            // EBADF: NFS locks only what is open for writing.
            return Err(error);
        }
        let linked = || fs::read_link(path).map_or_else(|_| path.into(), |to| directory.join(to));
        let path: PathBuf = path.canonicalize().unwrap_or_else(|_| linked());
        let mut config = Self::read(&path)?;
        change(&mut config);
        let mut text = Vec::new();
        let tabs = PrettyFormatter::with_indent(b"\t");
        (config.0).serialize(&mut Serializer::with_formatter(&mut text, tabs))?;
        let before = fs::metadata(&path);
        swarm_disk::replace(&path, &text, 0o600, Survives::PowerCut)?;
        match before {
            // Under sudo the file may be another user's.
            Ok(before) if nix::unistd::geteuid().is_root() => {
                chown(&path, Some(before.uid()), Some(before.gid()))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The text at a path of field names.
    pub(crate) fn setting(&self, path: &[&str]) -> Option<&str> {
        let (name, sections) = path.split_last()?;
        let mut object = &self.0;
        for section in sections {
            object = field(object, section)?.as_object()?;
        }
        field(object, name)?.as_str()
    }

    /// Sets the text at a path of field names, or removes it.
    pub(crate) fn put(&mut self, path: &[&str], text: Option<&str>) {
        put(&mut self.0, path, text);
    }

    /// The texts of a list.
    pub(crate) fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        let list = field(&self.0, name).and_then(Value::as_array);
        list.into_iter().flatten().filter_map(Value::as_str)
    }

    /// The names in a section.
    pub(super) fn names(&self, section: &str) -> impl Iterator<Item = &String> {
        let section = field(&self.0, section).and_then(Value::as_object);
        section.into_iter().flat_map(Object::keys)
    }

    /// The name of the registry's credential helper, or else of the one for all registries.
    pub(super) fn helper(&self, key: &str) -> Option<&str> {
        let own = self.entries("credHelpers", key).next();
        let name = own.or_else(|| field(&self.0, "credsStore"))?.as_str();
        name.filter(|name| !name.is_empty())
    }

    /// The credentials in the file itself.
    pub(super) fn credentials(&self, key: &str) -> Result<Option<Credentials>, String> {
        for entry in self.entries("auths", key).filter_map(Value::as_object) {
            let invalid = || format!("\"auth\" of {key} is not USER:PASSWORD in base64");
            let found = decode(entry).ok_or_else(invalid)?;
            if found != Credentials::default() {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// `None` leaves an empty entry, which says that a helper has the credentials.
    pub(super) fn set(&mut self, key: &str, user: Option<&Credentials>) {
        let mut entry = json!({});
        if let Some(user) = user {
            let pair = format!("{}:{}", user.username, user.password);
            entry["auth"] = STANDARD.encode(pair).into();
            if !user.identity_token.is_empty() {
                entry["identitytoken"] = user.identity_token.as_str().into();
            }
        }
        self.auths()[key] = entry;
    }

    /// Removes the registry under all its names, and returns whether it was there.
    pub(super) fn remove(&mut self, key: &str) -> bool {
        let was_there = self.entries("auths", key).next().is_some();
        if let Some(auths) = self.auths().as_object_mut() {
            auths.retain(|name, _| !names(name, key));
        }
        was_there
    }

    fn auths(&mut self) -> &mut Value {
        let name = self
            .0
            .keys()
            .find(|name| name.eq_ignore_ascii_case("auths"));
        let name = name.map_or("auths", String::as_str).to_owned();
        self.0.entry(name).or_insert_with(|| json!({}))
    }

    /// A registry's values in a section: the one under its key, then those under other spellings.
    fn entries<'a>(&'a self, section: &str, key: &str) -> impl Iterator<Item = &'a Value> {
        let section = field(&self.0, section).and_then(Value::as_object);
        let all = section.into_iter().flatten();
        let mut found: Vec<_> = all.filter(|(name, _)| names(name, key)).collect();
        found.sort_by_key(|(name, _)| *name != key);
        found.into_iter().map(|(_, value)| value)
    }
}

/// Whether a name in the file means the registry. Clients have stored URLs, with and without a
/// path.
fn names(name: &str, key: &str) -> bool {
    !name.is_empty() && super::key(name).eq_ignore_ascii_case(key)
}

/// Go reads names in any capitals, and `null` as a missing field.
fn field<'a>(object: &'a Object, name: &str) -> Option<&'a Value> {
    let found = object
        .iter()
        .find(|(key, _)| key.eq_ignore_ascii_case(name));
    found
        .map(|(_, value)| value)
        .filter(|value| !value.is_null())
}

/// A section that becomes empty is removed too.
fn put(object: &mut Object, path: &[&str], text: Option<&str>) {
    let Some((name, rest)) = path.split_first() else {
        return;
    };
    let value = if rest.is_empty() {
        text.map(Value::from)
    } else {
        let section = field(object, name).and_then(Value::as_object);
        let mut section = section.cloned().unwrap_or_default();
        put(&mut section, rest, text);
        (!section.is_empty()).then(|| section.into())
    };
    object.retain(|key, _| !key.eq_ignore_ascii_case(name));
    object.extend(value.map(|value| ((*name).to_owned(), value)));
}

/// An entry of `auths`; `auth` goes before `username` and `password`.
fn decode(entry: &Object) -> Option<Credentials> {
    let text = |name| {
        let text = field(entry, name).and_then(Value::as_str);
        text.unwrap_or_default().to_owned()
    };
    // `base64` breaks long lines.
    let auth = text("auth").replace(['\r', '\n'], "");
    let (username, password) = if auth.is_empty() {
        (text("username"), text("password"))
    } else {
        let pair = String::from_utf8(STANDARD.decode(auth).ok()?).ok()?;
        let (username, password) = pair.split_once(':')?;
        (username.to_owned(), password.trim_matches('\0').to_owned())
    };
    Some(Credentials {
        username,
        password,
        identity_token: text("identitytoken"),
        registry_token: text("registrytoken"),
    })
}
