//! The volumes of plugins. Their data stays where it is: each engine only records their names.

use swarm_model::types::VolumeDriver;

use super::plugins::has_plugin;
use super::service::{Candidate, mounts};
use super::world::World;

/// Names the plugins in a service's mounts, and refuses it if our nodes lack them.
pub(super) fn take_along(service: &mut Candidate, world: &World) {
    for name in service.record.volumes.clone() {
        let hosts = world.hosts.iter();
        let found = hosts.filter_map(|host| Some((host, host.volume(&name)?.plugin()?)));
        for (index, (host, plugin)) in found.enumerate() {
            let mut nodes = world.own.nodes.iter();
            if !nodes.any(|node| node.id == host.id && has_plugin(node, "Volume", plugin)) {
                let node = &host.name;
                service.refusals.push(format!(
                    "its volume {name} needs the plugin {plugin}, which this swarm lacks on {node}"
                ));
            }
            if index == 0 {
                name_plugin(service, &name, plugin);
            }
        }
    }
    let options = mounts(&service.spec).filter_map(|it| it.volume_options.as_ref());
    let drivers = options.filter_map(|it| it.driver_config.as_ref());
    let drivers: Vec<_> = drivers.map(|it| VolumeDriver::named(&it.name)).collect();
    for plugin in drivers.iter().filter_map(VolumeDriver::plugin) {
        let text = format!("needs the plugin {plugin}");
        let is_refused = service.refusals.iter().any(|it| it.contains(&text));
        if !is_refused
            && !world
                .own
                .nodes
                .iter()
                .any(|it| has_plugin(it, "Volume", plugin))
        {
            (service.refusals).push(format!("it {text}, which no node of this swarm has"));
        }
    }
}

/// Without the driver, a task on a node that lacks the plugin would get a local directory.
fn name_plugin(service: &mut Candidate, volume: &str, plugin: &str) {
    service.notes.push(format!(
        "volume {volume} is not copied: the plugin {plugin} of this swarm must reach the same data"
    ));
    let container = service.spec.task_template.container_spec.iter_mut();
    let mounts = container.flat_map(|it| &mut it.mounts);
    for mount in mounts.filter(|it| it.kind == "volume" && it.source == volume) {
        let options = mount.volume_options.get_or_insert_default();
        let driver = options.driver_config.get_or_insert_default();
        if driver.name.is_empty() {
            plugin.clone_into(&mut driver.name);
        }
    }
}
