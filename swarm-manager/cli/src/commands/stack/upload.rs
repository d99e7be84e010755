//! The hidden command with which the agent plans or deploys a stack file that a client has uploaded.

use swarm_api::swarm::extensions::stack::{DEPLOY, StackUpload};

use super::deploy::{Options, deploy};
use super::{checked, prepared, stack};
use crate::app::App;
use crate::commands::plan::Format;
use crate::compose::Loader;
use crate::error::{CliError, Outcome};

pub(crate) async fn run(app: &mut App, words: &[String]) -> Outcome {
    let upload = serde_json::from_reader(&mut app.terminal.input);
    let upload: StackUpload = upload.map_err(|error| CliError::refused(error.to_string()))?;
    let name = checked(&upload.name)?;
    let loader = Loader::of_upload(&upload.file_name, upload.variables);
    let document = loader.load(&["-".to_owned()], &mut upload.content.as_bytes());
    let document = prepared(app, document, &[])?;
    let stack = stack(app, document, name)?;
    let options = Options {
        prune: upload.prune,
        resolve: "always",
        sends_credentials: false,
        dry_run: (words != [DEPLOY]).then_some(Format::Json),
        token: Some(upload.token.as_str()).filter(|token| !token.is_empty()),
    };
    deploy(app, &stack, &options).await.map(drop)
}
