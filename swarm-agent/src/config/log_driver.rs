//! The node's default log driver.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use clap::Args;
use swarm_model::{
    logs::driver::{DEFAULT_DRIVER, LogPlan, SPLUNK_TOKEN},
    types::LogDriver,
};

/// The log driver of containers and tasks that name none.
#[derive(Clone, derive_more::Debug, Args)]
pub(crate) struct LogDriverOptions {
    /// Log driver of new containers, and of tasks if neither their service nor the swarm has one
    #[arg(
        long,
        global = true,
        env = "SWARM_LOG_DRIVER",
        default_value = DEFAULT_DRIVER,
        value_name = "NAME"
    )]
    pub(crate) log_driver: String,
    /// Default option of that log driver (repeatable, or separated by commas)
    #[arg(
        long = "log-opt",
        global = true,
        env = "SWARM_LOG_OPTS",
        hide_env_values = true,
        value_name = "NAME=VALUE"
    )]
    #[debug(skip)]
    log_opts: Vec<String>,
}

impl LogDriverOptions {
    /// `None` for `json-file` without options.
    pub(crate) fn driver(&self) -> Option<LogDriver> {
        let is_name =
            |name: &str| (name.chars()).all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
        let mut options: Vec<(String, String)> = Vec::new();
        // Not a plain list: the values have commas, and keep the spaces after them.
        let pieces = self.log_opts.iter().flat_map(|list| list.split(','));
        for piece in pieces.filter(|piece| !piece.is_empty()) {
            let option = piece
                .trim_start()
                .split_once('=')
                .filter(|(name, _)| is_name(name));
            match (option, options.last_mut()) {
                // `\,` keeps a comma in a value, as in `loki-external-labels=a=1\,b=2`.
                (_, Some((_, value))) if value.ends_with('\\') => {
                    value.pop();
                    value.extend([",", piece]);
                }
                (Some((name, value)), _) => options.push((name.to_owned(), value.to_owned())),
                // The comma was part of a value, as in `labels=a,b`.
                (None, Some((_, value))) => value.extend([",", piece]),
                (None, None) => options.push((piece.to_owned(), String::new())),
            }
        }
        (self.log_driver != DEFAULT_DRIVER || !options.is_empty()).then(|| LogDriver {
            name: self.log_driver.clone(),
            options: BTreeMap::from_iter(options),
        })
    }

    /// `arguments` is the agent's command line.
    pub(crate) fn check(&self, mut arguments: impl Iterator<Item = String>) -> anyhow::Result<()> {
        ensure!(
            !arguments.any(|word| word.contains(&format!("{SPLUNK_TOKEN}="))),
            "every user can read {SPLUNK_TOKEN} on the command line: give the log options in SWARM_LOG_OPTS"
        );
        let plan = LogPlan::of(self.driver().as_ref());
        plan.map(drop).context("--log-driver or --log-opt")
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::testing::options;

    #[test]
    fn the_default_log_driver_is_read_and_checked() {
        let read = |words: &[&str]| {
            let given = options(Path::new("/d"), words).containers.logs;
            let checked = given.check(words.iter().map(|word| (*word).to_owned()));
            checked.map(|()| given.driver())
        };
        assert_eq!(read(&[]).unwrap(), None);
        let driver = read(&["--log-driver=local", "--log-opt=labels=a,b,max-file=2"]);
        let expected = [("labels", "a,b"), ("max-file", "2")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(driver.unwrap().unwrap().options, expected.into());
        let driver = read(&["--log-driver=loki", r"--log-opt=l=a=1\,b=2,s3_key=k"]);
        let expected = [("l", "a=1,b=2"), ("s3_key", "k")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(driver.unwrap().unwrap().options, expected.into());
        for (word, expected) in [
            ("--log-driver=gcplogs", "'gcplogs' is not supported"),
            ("--log-driver=gelf", "log opt 'gelf-address'"),
            ("--log-opt=splunk-token=t", "in SWARM_LOG_OPTS"),
        ] {
            let refused = format!("{:#}", read(&[word]).unwrap_err());
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
