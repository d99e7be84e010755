//! The manager's binary as the command line, run as the manager's user.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use swarm_agent_engine_api::CommandLine;

use super::user::ManagerUser;
use crate::config::Options;

#[derive(Debug)]
pub(crate) struct ManagerCommandLine {
    binary: PathBuf,
    user: Option<String>,
    run_dir: PathBuf,
}

impl ManagerCommandLine {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            binary: options.manager_binary_path(),
            user: options.manager_user.clone(),
            run_dir: options.run_dir.clone(),
        }
    }
}

impl CommandLine for ManagerCommandLine {
    fn command(&self) -> io::Result<Command> {
        let user = ManagerUser::find(self.user.as_deref());
        let user = user.ok_or_else(|| io::Error::other("the manager's user does not exist"))?;
        let mut command = Command::new(&self.binary);
        user.run_as(&mut command);
        Ok(command)
    }

    fn socket_directory(&self) -> &Path {
        &self.run_dir
    }
}
