//! The stream of JSON messages with which the engine reports a pull, push, load, import or build.

use std::io::Write;

use hyper::Response;
use hyper::body::Incoming;
use serde_json::Value;

use crate::client::each_line;
use crate::error::CliError;
use crate::progress::{Line, Screen};

/// Writes the messages to `out`, which is a terminal if it has a `width`. Returns the identifier of
/// the image that was built, if any.
pub(in crate::commands) async fn show(
    response: Response<Incoming>,
    out: &mut dyn Write,
    width: Option<usize>,
) -> Result<Option<String>, CliError> {
    let mut screen = Screen::new(width);
    let mut built = None;
    each_line(response, |message: Value| {
        if let Some(error) = failure(&message) {
            return Err(error);
        }
        if let Some(id) = message["aux"]["ID"].as_str() {
            built = Some(id.to_owned());
        }
        if let Some(output) = message["stream"].as_str() {
            screen = Screen::new(width);
            out.write_all(output.as_bytes())?;
        } else if message["status"].is_string() {
            out.write_all(screen.draw(&line(&message)).as_bytes())?;
        }
        Ok(out.flush()?)
    })
    .await?;
    Ok(built)
}

/// A failed step of a build has the exit code of its command.
fn failure(message: &Value) -> Option<CliError> {
    let detail = &message["errorDetail"];
    let text = detail["message"]
        .as_str()
        .or_else(|| message["error"].as_str())?;
    let code = detail["code"]
        .as_u64()
        .and_then(|code| u8::try_from(code).ok());
    Some(CliError::Exit {
        code: code.unwrap_or_default().max(1),
        text: text.to_owned(),
    })
}

fn line(message: &Value) -> Line {
    let text = |field: &str| message[field].as_str().unwrap_or_default();
    let progress = &message["progressDetail"];
    let [current, total] = ["current", "total"].map(|field| progress[field].as_u64());
    let percent = current.unwrap_or_default().saturating_mul(100);
    let percent = percent.checked_div(total.unwrap_or_default());
    Line {
        bar: percent.map(|percent| (u32::try_from(percent).unwrap_or(100), 100)),
        lasting: progress.is_null(),
        ..Line::new(text("id"), text("status"))
    }
}
