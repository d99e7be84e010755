//! The value of `--log`. To the logger, a word that is no level names a module, and a filter
//! without a level turns all other modules off.

use swarm_go::value::list;
use tracing_subscriber::{
    EnvFilter,
    filter::{LevelFilter, ParseError},
};

pub(crate) const DEFAULT: &str = "info";

/// Replaces dockerd's names of levels, and refuses what the logger would not understand.
pub(super) fn parse(text: &str) -> Result<String, ParseError> {
    let directives = list(text).map(|directive| {
        let (module, level) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
        match level.to_ascii_lowercase().as_str() {
            "warning" => format!("{module}warn"),
            "fatal" | "panic" => format!("{module}error"),
            _ => directive.to_owned(),
        }
    });
    let filter = directives.collect::<Vec<_>>().join(",");
    EnvFilter::try_new(&filter).map(|_valid| filter)
}

fn is_level(word: &str) -> bool {
    word.parse::<LevelFilter>().is_ok()
}

pub(super) fn with_default_level(filter: &str) -> String {
    let default = (!list(filter).any(is_level)).then_some(DEFAULT);
    let all: Vec<_> = default.into_iter().chain(list(filter)).collect();
    all.join(",")
}

/// Warns of a plain word that is no level.
pub(super) fn warning(filter: &str) -> Option<String> {
    let word = list(filter).find(|word| !is_level(word) && !word.contains(['=', '_', ':']))?;
    Some(format!(
        "{word} is not a level, and is read as a module: the levels are error, warn, info, debug and trace"
    ))
}
