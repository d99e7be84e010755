//! Hosts that half work. Each test is a row of one table: it starts a [`Site`], causes a fault, calls
//! [`Site::diagnose`] unless that heals by itself, ends the fault, and calls [`Site::until_healed`].

mod addresses;
mod clocks;
mod clones;
mod data_path;
mod hangs;
mod health;
mod managers;
mod name_servers;
mod registry;
mod saturated;
mod site;
mod slow_disks;

use site::Site;
