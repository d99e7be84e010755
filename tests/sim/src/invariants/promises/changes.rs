//! A rollback takes back one change. Each part of the application's specification has one author:
//! the pipeline changes the image, an admin the environment, and `secret update` the secret.

use swarm_model::store::{Event, Object};

use super::Count;

/// The service that has several authors.
pub(crate) const APP: &str = "m-app";
/// The tag of an image that no registry has.
pub(crate) const MISSING: &str = "missing";

/// An empty `author` is the managers themselves.
pub(super) fn check(events: &[Event], author: &str, count: Count<'_>) -> Result<(), String> {
    for event in events {
        let Event::Updated {
            old: Object::Service(old),
            new: Object::Service(new),
        } = event
        else {
            continue;
        };
        if new.spec.annotations.name != APP || old.spec == new.spec {
            continue;
        }
        let (old, new) = (&old.spec.task.container, &new.spec.task.container);
        let parts = [
            ("the release", old.image != new.image),
            ("the environment", old.env != new.env),
            ("the secret", old.secrets != new.secrets),
        ];
        let changed: Vec<&str> = parts.iter().filter(|it| it.1).map(|it| it.0).collect();
        let is_automatic = author.is_empty();
        if is_automatic {
            count("automatic rollbacks");
        }
        let spares_cause = is_automatic && old.image.contains(MISSING) && old.image == new.image;
        if changed.len() > 1 || (spares_cause && !changed.is_empty()) {
            let changed = changed.join(" and ");
            return Err(format!("a rollback of {} undoes {changed}", old.image));
        }
    }
    Ok(())
}
