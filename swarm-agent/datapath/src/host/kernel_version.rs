//! The version of the running kernel.

use nix::sys::utsname::uname;

/// The release of the running kernel; empty if it is unknown.
pub(crate) fn release() -> String {
    let release = uname().map(|names| names.release().to_string_lossy().into_owned());
    release.unwrap_or_default()
}

pub(crate) fn is_at_least(release: &str, wanted: (u32, u32)) -> bool {
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= wanted,
        _ => false,
    }
}
