//! The long forms of values that have short ones: `8080:80` for a port, `data:/var/lib` for a
//! mount, `[A=b]` for `{A: b}`. A value in another form is returned as it is, and checked against
//! the long form.

use std::net::IpAddr;

use crate::compose::limits::Size;
use crate::compose::node::{Data, Members, Node, Problem, quoted};
use crate::compose::schema::PROPAGATIONS;
use crate::values::{publish, shell};

type Long = Result<Node, Problem>;
type Notes = Vec<String>;

/// Replaces a scalar by what `long` makes of its text.
fn of_text(node: &Node, long: impl FnOnce(&str) -> Result<Node, String>) -> Long {
    match node.text() {
        Some(text) => long(text).map_err(|text| node.problem(text)),
        None => Ok(node.clone()),
    }
}

/// Replaces a list of scalars by the mapping to which `add` has added each.
fn of_list(node: &Node, add: impl Fn(&mut Members, &Node, &str) -> Result<(), String>) -> Long {
    let Some(items) = node.list() else {
        return Ok(node.clone());
    };
    let mut members = Members::new();
    for (index, item) in items.iter().enumerate() {
        let added = match item.text() {
            Some(text) => add(&mut members, item, text).map_err(|text| item.problem(text)),
            None => Err(item.must_be("a string")),
        };
        added.map_err(|problem| problem.within(index))?;
    }
    Ok(node.with(Data::Map(members)))
}

fn only_field(node: &Node, name: &str) -> Long {
    of_text(node, |text| Ok(node.mapping([(name, node.scalar(text))])))
}

pub(in crate::compose) fn context(node: &Node, _: &mut Notes) -> Long {
    only_field(node, "context")
}

pub(in crate::compose) fn path(node: &Node, _: &mut Notes) -> Long {
    only_field(node, "path")
}

pub(in crate::compose) fn service(node: &Node, _: &mut Notes) -> Long {
    only_field(node, "service")
}

pub(in crate::compose) fn source(node: &Node, _: &mut Notes) -> Long {
    only_field(node, "source")
}

/// Docker's client reads only the short form, so both stay.
pub(in crate::compose) fn device(node: &Node, _: &mut Notes) -> Long {
    if node.text().is_none() && node.get("source").and_then(Node::text).is_none() {
        return Err(node.must_be("a string or a mapping with a source"));
    }
    Ok(node.clone())
}

pub(in crate::compose) fn list(node: &Node, _: &mut Notes) -> Long {
    of_text(node, |text| {
        Ok(node.with(Data::List(vec![node.scalar(text)])))
    })
}

pub(in crate::compose) fn words(node: &Node, _: &mut Notes) -> Long {
    of_text(node, |text| {
        let words = shell::split(text)
            .map_err(|_| format!("{} ends within quotes or after a backslash", quoted(text)))?;
        Size::default().add(words.len(), 0)?;
        let words = words.into_iter().map(|word| node.scalar(word));
        Ok(node.with(Data::List(words.collect())))
    })
}

pub(in crate::compose) fn shell_command(node: &Node, _: &mut Notes) -> Long {
    of_text(node, |text| {
        let words = ["CMD-SHELL", text].map(|word| node.scalar(word));
        Ok(node.with(Data::List(words.into())))
    })
}

pub(in crate::compose) fn ulimit(node: &Node, _: &mut Notes) -> Long {
    of_text(node, |_| {
        Ok(node.mapping([("soft", node.clone()), ("hard", node.clone())]))
    })
}

pub(in crate::compose) fn pairs(node: &Node, _: &mut Notes) -> Long {
    of_list(node, |members, item, text| {
        let (name, value) = match text.split_once('=') {
            Some((name, value)) => (name, item.scalar(value)),
            None => (text, item.with(Data::Null)),
        };
        match name {
            // What is left of `- ${OPTIONAL:+NAME=value}`.
            "" if text.is_empty() => {}
            "" => return Err("is a value without a name".to_owned()),
            name => drop(members.insert(name.to_owned(), value)),
        }
        Ok(())
    })
}

pub(in crate::compose) fn names(node: &Node, _: &mut Notes) -> Long {
    of_list(node, |members, item, name| {
        members.insert(name.to_owned(), item.with(Data::Null));
        Ok(())
    })
}

/// `name:address` or `name=address`. The long form has the addresses of each name.
pub(in crate::compose) fn hosts(node: &Node, _: &mut Notes) -> Long {
    of_list(node, |members, item, text| {
        let pair = text.split_once('=').or_else(|| text.split_once(':'));
        let wrong = || format!("must be NAME:ADDRESS, not {}", quoted(text));
        let (name, address) = pair.ok_or_else(wrong)?;
        let addresses = members.entry(name.to_owned());
        let addresses = addresses.or_insert_with(|| item.with(Data::List(Vec::new())));
        if let Some(addresses) = addresses.list_mut() {
            addresses.push(item.scalar(address));
        }
        Ok(())
    })
}

/// `external: {name: x}` is the form of old files.
pub(in crate::compose) fn external(node: &Node, _: &mut Notes) -> Long {
    let mut long = node.clone();
    let Some(external) = node.get("external").filter(|it| it.map().is_some()) else {
        return Ok(long);
    };
    for (field, name) in node.members("external") {
        let problem = match (field.as_str(), name.text()) {
            (own, _) if own.starts_with("x-") => continue,
            ("name", Some(text)) if ["", text].contains(&&*node.field("name")) => {
                long.set("name", name.clone());
                continue;
            }
            ("name", Some(_)) => name.problem("conflicts with name: use only name"),
            ("name", None) => name.must_be("a string"),
            _ => name.problem("is an unknown field"),
        };
        return Err(problem.within(field).within("external"));
    }
    long.set("external", external.scalar("true"));
    Ok(long)
}

/// `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`. A range stays one item.
pub(in crate::compose) fn port(node: &Node, _: &mut Notes) -> Long {
    of_text(node, |text| {
        let address = text.rsplitn(3, ':').nth(2).filter(|_| !text.contains('='));
        let ports = publish::ranges(address.map_or(text, |it| &text[it.len() + 1..]))?;
        let range = |(first, last)| node.scalar(format!("{first}-{last}"));
        let mut long = node.mapping([
            ("mode", node.scalar(ports.mode)),
            ("target", range(ports.targets)),
            ("published", range(ports.published)),
            ("protocol", node.scalar(ports.protocol)),
        ]);
        if let Some(address) = address.filter(|address| !address.is_empty()) {
            let address = address.trim_matches(['[', ']']);
            let parsed = address.parse::<IpAddr>();
            parsed.map_err(|_| format!("invalid IP address: {address}"))?;
            long.set("host_ip", node.scalar(address));
        }
        Ok(long)
    })
}

/// `[SOURCE:]TARGET[:OPTION,...]`.
pub(in crate::compose) fn mount(node: &Node, _: &mut Notes) -> Long {
    of_text(node, |text| {
        let invalid = |why: &str| format!("invalid spec: {text}: {why}");
        let (source, target, options) = match *text.splitn(4, ':').collect::<Vec<_>>() {
            [target] => (None, target, ""),
            [source, target] => (Some(source), target, ""),
            [source, target, options] if !options.contains('/') => (Some(source), target, options),
            _ => return Err(invalid("too many colons")),
        };
        if target.is_empty() || source == Some("") {
            return Err(invalid("empty section between colons"));
        }
        let is_path = source.is_some_and(|source| source.starts_with(['.', '/', '~']));
        let kind = if is_path { "bind" } else { "volume" };
        let mut long = node.mapping([("type", node.scalar(kind))]);
        if let Some(source) = source {
            long.set("source", node.scalar(source));
        }
        long.set("target", node.scalar(target));
        // An unknown option may be a misspelt `ro`.
        let mut options = options.split(',');
        match options.find(|option| !set_mount_option(&mut long, option)) {
            Some(unknown) => Err(invalid(&format!("unknown option {}", quoted(unknown)))),
            None => Ok(long),
        }
    })
}

/// Returns whether the option is known.
fn set_mount_option(mount: &mut Node, option: &str) -> bool {
    let within = |name, value| mount.mapping([(name, mount.scalar(value))]);
    let (field, value) = match option {
        // These have no effect on Linux without SELinux.
        "" | "z" | "Z" | "cached" | "consistent" | "delegated" => return true,
        "rw" => {
            mount.remove("read_only");
            return true;
        }
        "ro" => ("read_only", mount.scalar("true")),
        "nocopy" => ("volume", within("nocopy", "true")),
        _ if PROPAGATIONS.contains(&option) => ("bind", within("propagation", option)),
        _ => return false,
    };
    mount.set(field, value);
    true
}
