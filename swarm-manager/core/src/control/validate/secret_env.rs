//! Refuses variables with secrets that no node could give to a container.

use swarm_model::{
    error::ControlError,
    id::FileId,
    spec_templates::{
        check_secret_env,
        secret_env::{PLACEHOLDER, is_used},
    },
    store::Store,
    types::{FileData, FileKind, ServiceSpec},
};

use super::invalid;

/// `new` is a version of a secret that the store does not have yet. The content of a plugin's secret
/// and of a template is known only on the node.
pub(in crate::control) fn check_contents(
    store: &Store,
    spec: &ServiceSpec,
    new: Option<(&FileId, &FileData)>,
) -> Result<(), ControlError> {
    if !is_used(&spec.task.container) {
        return Ok(());
    }
    let contents = |id: &FileId| {
        let stored = store.file(FileKind::Secret, id).map(|it| &it.spec);
        let plain = stored.filter(|it| it.driver.is_none() && !it.is_template);
        let known = new.filter(|it| it.0 == id).map(|it| it.1);
        let known = known.or_else(|| plain.map(|it| &it.data));
        Some(known.map_or_else(|| PLACEHOLDER.to_vec().into(), FileData::clone))
    };
    check_secret_env(spec, &contents).map_err(invalid)
}
