//! Log plugins. The node reads only the options of its buffer and its files. The plugin gets all
//! options, and checks them when a container starts.

use alloc::format;

use super::{
    LogPlan, LogRefusal, LogTarget, NO_LOG, Options, UNSUPPORTED, UNSUPPORTED_DRIVERS, blocks,
    buffer_bytes, drivers, switch,
};
use crate::types::LogDriver;

/// The plugin that a driver names. As in Docker, no plugin can replace a built-in driver.
pub fn plugin(driver: &LogDriver) -> Option<&str> {
    let name = driver.name.as_str();
    let mut reserved = drivers().chain(UNSUPPORTED_DRIVERS).chain([NO_LOG, ""]);
    reserved.all(|other| other != name).then_some(name)
}

impl LogPlan {
    pub(super) fn of_plugin(
        driver: &LogDriver,
        option: Options<'_, '_>,
    ) -> Result<Self, LogRefusal> {
        let name = driver.name.clone();
        if name.contains(|letter: char| letter.is_whitespace() || letter.is_control()) {
            return Err(LogRefusal::Driver(name));
        }
        if let Some(given) = UNSUPPORTED.iter().find(|it| option(it).is_some()) {
            return Err(LogRefusal::Unsupported(format!("log opt '{given}'")));
        }
        let mut plan = Self {
            target: LogTarget::Plugin(name),
            buffer_bytes: buffer_bytes(option)?,
            blocks: blocks(option),
            no_files: switch("cache-disabled", option)?.unwrap_or(false),
            ..Self::default()
        };
        plan.read_rotation("cache-", false, option)?;
        Ok(plan)
    }
}
