//! The values of a service that restrict it, where Docker's stacks ignore them. Each takes effect or
//! is refused, because its loss would leave the tasks more exposed than the file says.

use swarm_model::labels::traffic;

use super::node::{Node, Problem, quoted};
use super::ports::{host_ip, is_on_loopback, published};

/// The value of `network_mode`, and the name of the network, with only a loopback interface.
pub(super) const NO_NETWORK: &str = "none";

/// Fields with the values that are the default or that only widen access. A value that ends in a
/// colon stands for all that begin with it.
const HARMLESS: [(&str, &[&str]); 4] = [
    ("network_mode", &[NO_NETWORK, "host", "bridge", "default"]),
    (
        "ipc",
        &["private", "shareable", "host", "service:", "container:"],
    ),
    ("isolation", &["default", "process"]),
    ("userns_mode", &["host"]),
];

/// An item of `security_opt`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SecurityOption {
    NoNewPrivileges(bool),
    /// An option that is the default, or that lifts a restriction.
    Harmless,
    /// A profile or a label, which a stack cannot have.
    Restricting,
}

impl SecurityOption {
    pub(super) fn read(text: &str) -> Self {
        let pair = text.split_once('=').or_else(|| text.split_once(':'));
        match pair.unwrap_or((text, "true")) {
            ("no-new-privileges", value) => {
                swarm_go::value::boolean(value).map_or(Self::Restricting, Self::NoNewPrivileges)
            }
            ("apparmor", "unconfined" | "docker-default")
            | ("seccomp", "unconfined" | "builtin")
            | ("systempaths", "unconfined")
            | ("label", "disable")
            | ("writable-cgroups", _) => Self::Harmless,
            _ => Self::Restricting,
        }
    }
}

/// Refuses the restrictions that no service can have.
pub(super) fn check(root: &Node) -> Result<(), Problem> {
    for (name, service) in root.members("services") {
        let checked = modes(service)
            .and_then(|()| items(service, "security_opt", security_option))
            .and_then(|()| items(service, "ports", |port| address(service, port)));
        checked.map_err(|problem| problem.at(&["services", name]))?;
    }
    Ok(())
}

fn items(
    service: &Node,
    field: &str,
    check: impl Fn(&Node) -> Result<(), String>,
) -> Result<(), Problem> {
    for (index, item) in service.items(field).iter().enumerate() {
        check(item).map_err(|text| item.problem(text).within(index).within(field))?;
    }
    Ok(())
}

fn unsupported(value: &str) -> String {
    let value = quoted(value);
    format!("{value} is not supported in a swarm, and the tasks would run without this restriction")
}

fn modes(service: &Node) -> Result<(), Problem> {
    for (field, harmless) in HARMLESS {
        let value = service.field(field);
        let is_it =
            |known: &&str| value == *known || (known.ends_with(':') && value.starts_with(*known));
        if let Some(node) = service.get(field)
            && !value.is_empty()
            && !harmless.iter().any(is_it)
        {
            return Err(node.problem(unsupported(&value)).within(field));
        }
    }

    if service.field("network_mode") == NO_NETWORK
        && let Some((_, network)) = service.members("networks").next()
    {
        let text = "cannot be combined with network_mode: none";
        return Err(network.problem(text).within("networks"));
    }
    Ok(())
}

fn security_option(item: &Node) -> Result<(), String> {
    let text = item.text().unwrap_or_default();
    match SecurityOption::read(text) {
        SecurityOption::NoNewPrivileges(_) | SecurityOption::Harmless => Ok(()),
        SecurityOption::Restricting => Err(unsupported(text)),
    }
}

fn address(service: &Node, port: &Node) -> Result<(), String> {
    let given = port.field("host_ip");
    if given.is_empty() || host_ip(port).is_some_and(|address| address.is_unspecified()) {
        return Ok(());
    }
    if !is_on_loopback(port) {
        return Err(format!(
            "cannot be published on {} alone: use 127.0.0.1, or remove the address and list the clients in the label swarm.traffic.allow",
            quoted(&given)
        ));
    }

    let numbers = published(port);
    if numbers.iter().any(|(number, _)| *number == 0) {
        return Err("needs a published port number to stay on the loopback interface".into());
    }

    let labels = service
        .get("deploy")
        .and_then(|deploy| deploy.get("labels"));
    for (number, protocol) in numbers {
        let label = traffic::port_label(number, &protocol);
        for label in [label.trim_end_matches(&format!("/{protocol}")), &label] {
            let sources = labels.map_or_default(|labels| labels.field(label));
            let mut sources = swarm_go::value::list(&sources).map(traffic::source);
            if sources.any(|source| source.is_ok_and(|source| !source.addr().is_loopback())) {
                return Err(format!(
                    "is on the loopback interface, but the label {label} admits other clients: remove one of the two"
                ));
            }
        }
    }
    Ok(())
}
