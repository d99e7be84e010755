//! Makes the requests of one `stack deploy` one release, however long they take.

use swarm_api::swarm::extensions::release::{CLOSE_PATH, OPEN_PATH, ReleaseMark};

use crate::app::App;
use crate::error::CliError;

/// The release that a deployment's changes join. A server without a history has none.
pub(super) struct OpenRelease(Option<ReleaseMark>);

impl OpenRelease {
    pub(super) async fn open(app: &App, stack: &str) -> Result<Self, CliError> {
        let request = ReleaseMark {
            stack: stack.to_owned(),
            ..ReleaseMark::default()
        };
        let mark: ReleaseMark = match app.client.post(OPEN_PATH, &[], &request).await {
            Err(error) if error.is_not_found() => return Ok(Self(None)),
            opened => opened?,
        };
        Ok(Self(Some(mark).filter(|mark| mark.number != 0)))
    }

    /// Ends the release with the outcome of its requests, and passes that on.
    pub(super) async fn close<T>(
        self,
        app: &mut App,
        outcome: Result<T, CliError>,
    ) -> Result<T, CliError> {
        let Some(mut mark) = self.0 else {
            return outcome;
        };
        mark.complete = outcome.is_ok();

        let closed = app.client.send(CLOSE_PATH, &[], &mark).await;
        if let (Err(error), true) = (closed, mark.complete) {
            app.warn(format_args!(
                "WARNING: the stack is deployed, but its history shows release {} as incomplete: {error}",
                mark.number
            ))?;
        }
        outcome
    }
}
