//! `system`: what the host uses, what happens on it, and cleaning up.

mod dial_stdio;
mod info;
mod version;

pub(super) use info::INFO;
pub(super) use version::VERSION;

use std::fmt::Display;

use serde_json::{Map, Value};
use swarm_api::container::view::ContainerSummary;
use swarm_api::system::disk_usage::{DiskUsage, NetworksPruned};
use swarm_go::template::ABSENT;

use self::dial_stdio::DIAL_STDIO;
use super::prune::{self, Prune};
use super::{
    Arguments, Command, build, container, filter_flag, filter_query, handler, image,
    inspect_format, leaf, list_format, volume,
};
use crate::app::App;
use crate::client::each_line;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{Columns, Row, render};
use crate::format::template::{Mode, Template};
use crate::format::{append, escape, human};
use crate::values::since;

pub(super) const EVENTS: Command = leaf(
    "events",
    "Get real time events from the server",
    "[OPTIONS]",
    Arguments::None,
    (events_flags, handler!(events)),
)
.also("{} system events, {} events");

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "df",
        "Show docker disk usage",
        "[OPTIONS]",
        Arguments::None,
        (df_flags, handler!(df)),
    ),
    DIAL_STDIO,
    EVENTS,
    INFO,
    leaf(
        "prune",
        "Remove unused data",
        "[OPTIONS]",
        Arguments::None,
        (prune_flags, handler!(run_prune)),
    ),
];

const COLUMNS: Columns = Columns {
    headers: &[
        ("Active", "ACTIVE"),
        ("Reclaimable", "RECLAIMABLE"),
        ("Size", "SIZE"),
        ("TotalCount", "TOTAL"),
        ("Type", "TYPE"),
    ],
    table: "table {{.Type}}\\t{{.TotalCount}}\\t{{.Active}}\\t{{.Size}}\\t{{.Reclaimable}}",
    raw: "type: {{.Type}}\\ntotal: {{.TotalCount}}\\nactive: {{.Active}}\\nsize: {{.Size}}\\nreclaimable: {{.Reclaimable}}\\n",
};

fn df_flags() -> Vec<Flag> {
    let verbose = "Show detailed information on space usage";
    vec![
        flag("verbose", Kind::Bool, verbose).short('v'),
        list_format(),
    ]
}

async fn df(app: &mut App, matches: &Matches) -> Outcome {
    let usage: DiskUsage = app.client.get("/system/df", &[]).await?;
    if !matches.on("verbose") {
        return app.put(&render(
            &COLUMNS,
            matches.text("format"),
            false,
            &summary(&usage),
        )?);
    }
    if matches.changed("format") {
        return Err(CliError::refused(
            "the verbose and the format options conflict",
        ));
    }
    let images = image::with_sizes(&usage.images, app)?;
    let containers = container::with_sizes(&usage.containers, app)?;
    let volumes = volume::with_sizes(&usage.volumes)?;
    let cache = human::decimal_bytes(build_cache(&usage).size);
    app.put(&format!(
        "Images space usage:\n\n{images}\nContainers space usage:\n\n{containers}\n\
         Local Volumes space usage:\n\n{volumes}\nBuild cache usage: {cache}\n\n"
    ))
}

/// A row of the table: what there is, what of it is in use, and how many bytes that is.
struct Usage {
    kind: &'static str,
    total: usize,
    active: usize,
    size: i64,
    free: i64,
}

impl Usage {
    fn row(&self) -> Row {
        let reclaimable = human::decimal_bytes(self.free);
        let share = (self.free * 100).checked_div(self.size);
        let fields = [
            ("Active", self.active.to_string()),
            (
                "Reclaimable",
                share.map_or_else(
                    || reclaimable.clone(),
                    |share| format!("{reclaimable} ({share}%)"),
                ),
            ),
            ("Size", human::decimal_bytes(self.size)),
            ("TotalCount", self.total.to_string()),
            ("Type", self.kind.to_owned()),
        ];
        let fields = fields.into_iter();
        fields
            .map(|(key, value)| (key.to_owned(), value.into()))
            .collect()
    }
}

fn summary(usage: &DiskUsage) -> Vec<Row> {
    let layers = i64::try_from(usage.layers_size).unwrap_or(i64::MAX);
    let used = usage.images.iter().filter(|image| image.containers > 0);
    let used_bytes: i64 = used
        .clone()
        .map(|image| i64::try_from(image.size).unwrap_or(i64::MAX) - image.shared_size)
        .sum();
    let images = Usage {
        kind: "Images",
        total: usage.images.len(),
        active: used.count(),
        size: layers,
        free: layers - used_bytes,
    };
    let runs = |container: &&ContainerSummary| {
        matches!(&*container.state, "running" | "paused" | "restarting")
    };
    let written = |container: &ContainerSummary| container.size_rw;
    let stopped = usage.containers.iter().filter(|found| !runs(found));
    let containers = Usage {
        kind: "Containers",
        total: usage.containers.len(),
        active: usage.containers.iter().filter(runs).count(),
        size: usage.containers.iter().map(written).sum(),
        free: stopped.map(written).sum(),
    };
    let volumes = usage.volumes.iter().filter_map(|volume| volume.usage_data);
    let size = |unused: bool| {
        let counted = volumes
            .clone()
            .filter(|data| !unused || data.ref_count == 0);
        counted.map(|data| data.size.max(0)).sum()
    };
    let volumes = Usage {
        kind: "Local Volumes",
        total: usage.volumes.len(),
        active: volumes.clone().filter(|data| data.ref_count > 0).count(),
        size: size(false),
        free: size(true),
    };
    [images, containers, volumes, build_cache(usage)]
        .iter()
        .map(Usage::row)
        .collect()
}

/// A record that is shared with an image counts there.
fn build_cache(usage: &DiskUsage) -> Usage {
    let own = usage.build_cache.iter().filter(|it| !it.shared);
    Usage {
        kind: "Build Cache",
        total: usage.build_cache.len(),
        active: usage.build_cache.iter().filter(|it| it.in_use).count(),
        size: own.clone().map(|it| it.size).sum(),
        free: own.filter(|it| !it.in_use).map(|it| it.size).sum(),
    }
}

fn events_flags() -> Vec<Flag> {
    vec![
        flag(
            "since",
            Kind::Text,
            "Show all events created since timestamp",
        ),
        flag("until", Kind::Text, "Stream events until this timestamp"),
        filter_flag(),
        Flag {
            short: None,
            ..inspect_format()
        },
    ]
}

async fn events(app: &mut App, matches: &Matches) -> Outcome {
    let template = match matches.text("format") {
        "" => None,
        "json" => Some(Template::parse("{{json .}}").map_err(CliError::TemplateSyntax)?),
        source => Some(Template::parse(source).map_err(CliError::TemplateSyntax)?),
    };
    let filters = filter_query(matches);
    let mut query = Vec::new();
    for name in ["since", "until"] {
        let Some(text) = matches.given_text(name) else {
            continue;
        };
        let moment = since::parse(text, app.now(), &app.terminal.zone);
        let refuse = || CliError::refused(format!("invalid value for {name:?}: {text:?}"));
        query.push((name, moment.ok_or_else(refuse)?));
    }
    query.extend(filters.map(|filters| ("filters", filters)));
    let query: Vec<(&str, &str)> = query
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    let response = app.client.stream("/events", &query).await?;
    each_line(response, |event: Value| match &template {
        Some(template) => app.put(&(template.execute(&as_structure(event), Mode::Rows)? + "\n")),
        None => app.say(escape::line(&describe(&event).to_string())),
    })
    .await
}

/// Lets templates use Go's names of an event's fields, as `.TimeNano` for `timeNano`. Three fields
/// are empty except for containers and images.
fn as_structure(mut event: Value) -> Value {
    if let Value::Object(fields) = &mut event {
        let optional = ["Status", "ID", "From"].into_iter();
        let absent = optional.filter(|name| !fields.contains_key(&name.to_lowercase()));
        let absent: Map<_, _> = absent.map(|name| (name.into(), "".into())).collect();
        fields.insert(ABSENT.to_owned(), Value::Object(absent));
    }
    event
}

/// An event on one line, with its time and what is known about its object.
fn describe(event: &Value) -> impl Display {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let at = event["timeNano"].as_i64().unwrap_or_default();
    let at = jiff::Timestamp::from_nanosecond(at.into()).unwrap_or_default();
    let attributes = event["Actor"]["Attributes"].as_object();
    let attributes = attributes.into_iter().flatten();
    let attributes: Vec<String> = attributes
        .map(|(key, value)| format!("{key}={}", text(value)))
        .collect();
    let attributes = match attributes.as_slice() {
        [] => String::new(),
        some => format!(" ({})", some.join(", ")),
    };
    format!(
        "{at:.9} {} {} {}{attributes}",
        text(&event["Type"]),
        text(&event["Action"]),
        text(&event["Actor"]["ID"])
    )
}

fn prune_flags() -> Vec<Flag> {
    let all = "Remove all unused images not just dangling ones";
    let filter = "Provide filter values (e.g. \"label=<key>=<value>\")";
    let mut flags = prune::flags(Some(all), filter);
    flags.push(flag("volumes", Kind::Bool, "Prune anonymous volumes"));
    flags
}

async fn run_prune(app: &mut App, matches: &Matches) -> Outcome {
    let mut kinds: Vec<for<'a> fn(&'a App, &'a Matches) -> Prune<'a>> =
        vec![container::remove_stopped, remove_networks];
    let mut warning = String::from(
        "This will remove:\n  - all stopped containers\n  - all networks not used by at least one container\n",
    );
    if matches.on("volumes") {
        if matches
            .list("filter")
            .iter()
            .any(|it| it.starts_with("until="))
        {
            let text = "ERROR: The \"until\" filter is not supported with \"--volumes\"";
            return Err(CliError::refused(text));
        }
        warning += "  - all anonymous volumes not used by at least one container\n";
        kinds.push(volume::remove_anonymous);
    }
    warning += if matches.on("all") {
        "  - all images without at least one container associated to them\n  - all build cache\n"
    } else {
        "  - all dangling images\n  - unused build cache\n"
    };
    kinds.push(image::remove_unused);
    kinds.push(build::remove_cache);
    if matches.changed("filter") {
        let filters = matches.list("filter").join("\n  - ");
        append(
            &mut warning,
            format_args!("\n  Items to be pruned will be filtered with:\n  - {filters}\n"),
        );
    }
    prune::run(app, matches, &warning, &kinds).await
}

/// Removes networks that no service uses.
pub(super) fn remove_networks<'a>(app: &'a App, matches: &'a Matches) -> Prune<'a> {
    Box::pin(async move {
        let pruned: NetworksPruned = prune::request(app, matches, "/networks/prune", None).await?;
        let names = pruned.networks_deleted.unwrap_or_default().into_iter();
        let lines: String = names.map(|name| name + "\n").collect();
        Ok((prune::list("Networks", &lines), 0))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_event_has_the_fields_of_go_in_a_template_and_those_of_the_api_in_json() {
        let event = json!({"scope": "swarm", "time": 1, "timeNano": 2});
        let template = Template::parse("{{.Scope}} {{.Time}} {{.TimeNano}} {{json .}}").unwrap();
        let text = template.execute(&as_structure(event.clone()), Mode::Rows);
        assert_eq!(text.unwrap(), format!("swarm 1 2 {event}"));
    }

    #[test]
    fn the_fields_of_a_containers_event_are_empty_in_others() {
        let template = Template::parse("{{.Status}}/{{.ID}}/{{.From}}").unwrap();
        let events = [
            json!({"status": "start", "id": "abc", "from": "nginx"}),
            json!({"Type": "service"}),
        ];
        let texts = events.map(|event| template.execute(&as_structure(event), Mode::Rows).unwrap());
        assert_eq!(texts, ["start/abc/nginx", "//"]);
    }
}
