//! TODO

#[cfg(test)]
mod corruption;
#[cfg(test)]
mod crash;
#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod openraft_suite;
#[cfg(test)]
mod releases;
