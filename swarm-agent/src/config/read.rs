//! Reads the options from flags and variables. Both are brought into one form before clap parses
//! them, so lists and empty values mean the same in each, and an error names what the user wrote.

use std::{collections::BTreeMap, error::Error as _};

use clap::{
    Arg, ArgMatches, Args as _, Command, FromArgMatches as _, builder::ValueParser,
    parser::ValueSource,
};
use swarm_go::value;
use swarm_model::{spelling::distance, types::GenericResource};

use super::{Options, log_filter};

/// The variables of the client and of the packages' scripts.
const OTHER_VARIABLES: [&str; 2] = ["SWARM_HOST", "SWARM_FORCE_REMOVE"];
/// The option whose empty value could mean all as well as none.
const ALLOW_LIST: &str = "allow_published_from";

pub(crate) type Variables = BTreeMap<String, String>;

/// The options, and what is wrong with them.
#[derive(Debug)]
pub(crate) struct Reading {
    /// An option with an invalid value has its default.
    pub(crate) options: Options,
    pub(crate) errors: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The variables that gave a value, by their flags.
    sources: BTreeMap<String, String>,
}

fn command() -> Command {
    Options::augment_args(Command::new("swarm-agent").no_binary_name(true))
}

/// The flags for a command line. They take any value, which [`read`] then parses.
pub(crate) fn flags() -> Vec<Arg> {
    let unparsed = |flag: &Arg| flag.clone().value_parser(ValueParser::string());
    command().get_arguments().map(unparsed).collect()
}

/// The variables of this process.
pub(crate) fn environment() -> Variables {
    let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
    let all = std::env::vars_os();
    all.map(|(name, value)| (text(name), text(value))).collect()
}

/// Reads each option from its flag in `given`, or else from its variable.
pub(crate) fn read(given: &ArgMatches, variables: &Variables) -> Result<Reading, clap::Error> {
    let (flags, mut parser) = (flags(), command().mut_args(|flag| flag.env(None)));
    let (mut valid, mut errors, mut sources) = (Vec::new(), Vec::new(), BTreeMap::new());
    for flag in &flags {
        let (id, variable) = (flag.get_id().as_str(), variable_of(flag));
        let long = format!("--{}", flag.get_long().unwrap_or_default());
        let (name, values) = if given.value_source(id) == Some(ValueSource::CommandLine) {
            let values = given.get_many::<String>(id).into_iter().flatten();
            (long.as_str(), values.cloned().collect::<Vec<_>>().join(","))
        } else if let Some(value) = variables.get(variable) {
            sources.insert(long.clone(), variable.to_owned());
            (variable, value.clone())
        } else {
            continue;
        };
        for entry in entries(flag, &values) {
            let word = format!("{long}={entry}");
            match parser.try_get_matches_from_mut([&word]) {
                Ok(_) => valid.push(word),
                Err(error) => errors.push(invalid(name, entry, flag, &error)),
            }
        }
    }
    let mut options = Options::from_arg_matches(&parser.try_get_matches_from(valid)?)?;
    let doubts = variables.iter().filter_map(|it| doubt(it, &flags));
    let mut warnings: Vec<String> = doubts.collect();
    let log_source = sources.get("--log").map_or("--log", String::as_str);
    warnings.extend(log_filter::warning(&options.log).map(|it| format!("{log_source}: {it}")));
    options.log = log_filter::with_default_level(&options.log);
    Ok(Reading {
        options,
        errors,
        warnings,
        sources,
    })
}

fn variable_of(flag: &Arg) -> &str {
    flag.get_env()
        .and_then(|it| it.to_str())
        .unwrap_or_default()
}

fn entries<'a>(flag: &Arg, text: &'a str) -> Vec<&'a str> {
    match flag.get_value_delimiter() {
        Some(_) if flag.get_id() == ALLOW_LIST => value::required_list(text).collect(),
        Some(_) => value::list(text).collect(),
        None => value::given(text).into_iter().collect(),
    }
}

fn invalid(name: &str, entry: &str, flag: &Arg, error: &clap::Error) -> String {
    let reason = match (error.source(), flag.get_value_names()) {
        _ if entry.is_empty() => "name the sources, or remove the option to admit all".to_owned(),
        (Some(cause), _) => cause.to_string(),
        (None, Some([form])) => format!("expected {form}"),
        (None, _) => error.kind().to_string(),
    };
    format!("invalid value {entry:?} for {name}: {reason}")
}

/// The warning about a variable that is misspelt, or that ends with what was meant as a comment.
fn doubt((name, value): (&String, &String), flags: &[Arg]) -> Option<String> {
    let upper = name.to_ascii_uppercase();
    if !upper.starts_with("SWARM_") || OTHER_VARIABLES.contains(&name.as_str()) {
        return None;
    }
    let known = flags.iter().map(variable_of);
    if known.clone().any(|it| it == name) {
        return (value.contains(" #") || value.contains("\t#")).then(|| {
            format!("the text after # is part of the value of {name}: a comment needs its own line")
        });
    }
    // A missing or added word at the end counts for less than other differences.
    let shared = |it: &str| {
        it.bytes()
            .zip(upper.bytes())
            .take_while(|(a, b)| a == b)
            .count()
    };
    let nearest = known.min_by_key(|it| distance(it, &upper) + upper.len() - shared(it))?;
    Some(format!(
        "variable {name} is not known, and has no effect: did you mean {nearest}?"
    ))
}

impl Reading {
    /// The errors of options that depend on each other, with which no agent starts.
    pub(crate) fn conflicts(&self) -> Vec<String> {
        let generic = GenericResource::parse_all(&self.options.generic_resources);
        let generic = generic.map_err(|error| format!("--node-generic-resource: {error}"));
        let devices = generic.and_then(|generic| self.options.devices.offer(&generic));
        let logs = self.options.containers.logs.check(std::iter::empty());
        let all = [devices.err(), logs.err().map(|it| format!("{it:#}"))];
        all.iter().flatten().map(|it| self.as_written(it)).collect()
    }

    /// Replaces each flag in a message by its variable, if that gave the value.
    pub(crate) fn as_written(&self, message: &str) -> String {
        let is_end = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
        let pieces = message.split_inclusive(is_end).flat_map(|piece| {
            let (word, end) = piece.split_at(piece.trim_end_matches(is_end).len());
            [self.sources.get(word).map_or(word, String::as_str), end]
        });
        pieces.collect()
    }
}

/// The options of a command line without variables, or its errors.
#[cfg(test)]
pub(crate) fn of_words(words: &[&str]) -> Result<Options, String> {
    let reading = tests::reading(words, "");
    let errors = reading.errors.concat();
    errors.is_empty().then_some(reading.options).ok_or(errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `variables` has `NAME=VALUE` without the prefix, separated by `|`.
    pub(super) fn reading(words: &[&str], variables: &str) -> Reading {
        let line = Command::new("test").no_binary_name(true).args(flags());
        let pairs = variables.split('|').filter_map(|it| it.split_once('='));
        let variables = pairs.map(|(name, value)| (format!("SWARM_{name}"), value.to_owned()));
        read(
            &line.try_get_matches_from(words).unwrap(),
            &variables.collect(),
        )
        .unwrap()
    }

    #[test]
    fn flags_and_variables_take_the_same_spellings() {
        for (name, written, plain) in [
            (
                "allow-published-from",
                " ::1, 10.0.0.0/8,",
                "::1,10.0.0.0/8",
            ),
            ("allow-device", "/dev/a, /dev/b", "/dev/a,/dev/b"),
            ("allow-privileged", "1", "true"),
            ("allow-privileged", "No", "false"),
            ("idle-connection-hours", "2d", "48"),
            ("datapath-verify-period", "1m30s", "90"),
            ("log-max-size", "1 GiB", "1g"),
            ("log", "WARNING", "warn"),
            ("log", "swarm_agent=debug", "info,swarm_agent=debug"),
        ] {
            let flag = flags()
                .into_iter()
                .find(|it| it.get_long() == Some(name))
                .unwrap();
            let variable = format!("{}={written}", &variable_of(&flag)["SWARM_".len()..]);
            let of_flag = |it| format!("{:?}", of_words(&[&format!("--{name}={it}")]).unwrap());
            assert_eq!(of_flag(written), of_flag(plain));
            assert_eq!(
                format!("{:?}", reading(&[], &variable).options),
                of_flag(plain)
            );
        }
    }

    /// The systemd unit passes options as variables only.
    #[test]
    fn every_option_has_a_variable_and_an_empty_one_is_unset() {
        let defaults = format!("{:?}", of_words(&[]).unwrap());
        for flag in flags() {
            let name = variable_of(&flag).strip_prefix("SWARM_").unwrap();
            let read = reading(&[], &format!("{name}= "));
            assert_eq!(format!("{:?}", read.options), defaults, "{name}");
            assert_eq!(read.errors.is_empty(), flag.get_id() != ALLOW_LIST);
        }
    }

    #[test]
    fn a_message_about_an_option_names_what_the_user_wrote() {
        for (variables, expected) in [
            ("ALLOW_PUBLISH_FROM=::1", "mean SWARM_ALLOW_PUBLISHED_FROM?"),
            ("METRICS=1", "mean SWARM_METRICS_ADDR?"),
            ("METRICS_ADDR=9323", "\"9323\" for SWARM_METRICS_ADDR: "),
            ("APPARMOR=off", "SWARM_APPARMOR: expected auto|disabled"),
            ("IMAGE_KEEP_DAYS=1h", "for SWARM_IMAGE_KEEP_DAYS"),
            ("CONNTRACK_MAX=0", "MAX: expected a number from 1024 to"),
            ("CONNTRACK_MAX=1000000", ""),
            ("LOG=verbose", "SWARM_LOG: verbose is not a level"),
            ("NODE_GENERIC_RESOURCES=SSD=2 # two", "its own line"),
            ("LOG_OPTS=size=1", "--log-driver or SWARM_LOG_OPTS: "),
            ("TLS_ADDR=overridden|HOST=unix:///s", ""),
            ("LOG_OPTS=max-size=1m, max-file=2,", ""),
        ] {
            let read = reading(&["--tls-addr=127.0.0.1:1"], variables);
            let said = [read.conflicts(), read.errors, read.warnings]
                .concat()
                .concat();
            assert_eq!(said.is_empty(), expected.is_empty(), "{variables}: {said}");
            assert!(said.contains(expected), "{variables}: {said}");
        }
    }
}
