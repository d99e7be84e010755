//! Printing objects as the server sent them: indented, on one line, or through a template.

use serde::de::DeserializeOwned;

use crate::app::App;
use crate::client::decode;
use crate::error::{CliError, Outcome, join};
use crate::format::json;
use crate::format::template::Template;

/// Prints the objects that were found, in the form that `--format` asks for, then fails with the
/// errors of the others. `T` is the objects' type, which gives templates the fields that were left
/// out.
pub(super) fn print<T: DeserializeOwned>(
    app: &mut App,
    format: &str,
    found: Vec<Result<String, CliError>>,
) -> Outcome {
    let template = match format {
        "" | "json" => None,
        source => Some(Template::parse(source)?),
    };
    let show = |text: String| match &template {
        Some(template) => Ok(template.execute_over::<T>(decode("inspect", &text)?)?),
        None if format == "json" => Ok(json::compact(&decode("inspect", &text)?)),
        None => Ok(text.trim().to_owned()),
    };
    let (mut shown, mut errors) = (Vec::new(), Vec::new());
    for object in found {
        match object.and_then(show) {
            Ok(text) => shown.push(text),
            Err(error) => errors.push(error),
        }
    }
    let text = match format {
        "" => json::indent(&format!("[{}]", shown.join(","))),
        "json" => format!("[{}]", shown.join(",")),
        _ => shown.join("\n"),
    };
    app.put(&(text + "\n"))?;
    join(errors)
}
