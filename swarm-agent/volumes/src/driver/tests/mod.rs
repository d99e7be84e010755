//! Fails or interrupts each step of a move, a cycle and a backup in turn, and restarts the agent
//! after it. Keeper, jobs, copier and files are the real ones; `world` has the rest.

mod world;

use std::{collections::BTreeMap, time::Duration};

use swarm_agent_core::volumes::{keeper::BackupGroup, standby};
use swarm_model::{
    types::{MovePhase, Standby, Volume, VolumeData, VolumeMove},
    volumes::VolumeFact,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::world::{Fault, HOME, Step, TARGET, World, node_id, rows};

const GROUP: [&str; 2] = ["db", "wal"];

/// Runs a scenario without a fault, and then with each fault at each of its steps.
async fn with_every_fault(
    volumes: &[&str],
    scenario: impl AsyncFn(&mut World, Option<(Step, Fault)>),
) {
    let mut world = World::new(volumes);
    scenario(&mut world, None).await;
    let steps = world.steps();
    assert!(steps.len() > 10, "{steps:?}");

    for step in steps {
        for fault in step.faults() {
            let mut world = World::new(volumes);
            scenario(&mut world, Some((step.clone(), fault))).await;
            assert!(
                world.has_restarted() || step.is_optional(),
                "{fault:?} has not met {step:?}"
            );
        }
    }
}

/// The leader's part in a move. It aborts one that has failed.
fn lead_move(volume: &mut Volume, fact: &VolumeFact) {
    let Some(moving) = &mut volume.moving else {
        if *fact == VolumeFact::Present {
            volume.data = VolumeData::Present;
        }
        return;
    };

    match (moving.phase, fact) {
        (MovePhase::Checking, VolumeFact::Measured { .. }) => moving.phase = MovePhase::Copying,
        (MovePhase::Copying, VolumeFact::Copied(_)) => moving.phase = MovePhase::Sealing,
        (MovePhase::Sealing, VolumeFact::Sealed) => moving.phase = MovePhase::Final,
        (MovePhase::Final, VolumeFact::Synced) => {
            volume.node = node_id(TARGET);
            volume.arrived = volume.epoch;
            volume.data = VolumeData::Arriving;
            volume.moving = None;
            volume.epoch += 1;
        }
        (phase, VolumeFact::Failed(_)) => {
            if phase >= MovePhase::Sealing {
                volume.aborted = volume.epoch;
            }
            volume.moving = None;
            volume.epoch += 1;
        }
        _ => {}
    }
}

/// The nodes on which a container could mount the volume.
fn unsealed_on(world: &World) -> Vec<usize> {
    let is_unsealed = |node: &usize| {
        let copy = world.disk(*node).read("db").unwrap().copy;
        copy.is_some_and(|copy| copy.stamp.is_none_or(|stamp| stamp.sealed == 0))
    };
    [HOME, TARGET].into_iter().filter(is_unsealed).collect()
}

#[tokio::test]
async fn a_move_leaves_the_data_whole_and_in_one_place_whichever_step_fails() {
    with_every_fault(&["db"], async |world, fault| {
        world.arm(fault);
        loop {
            let volume = &mut world.records[0];
            let is_at_rest = volume.moving.is_none() && volume.data == VolumeData::Present;
            let has_arrived = volume.node == node_id(TARGET);
            if is_at_rest && has_arrived {
                break;
            }
            let may_write = !has_arrived && volume.phase() < Some(MovePhase::Sealing);
            if is_at_rest {
                volume.epoch += 1;
                volume.moving = Some(VolumeMove {
                    target: node_id(TARGET),
                    ..VolumeMove::default()
                });
            }
            if may_write && unsealed_on(world) == [HOME] {
                world.write_row();
            }

            for report in world.run().await {
                if report.epoch == world.records[0].epoch {
                    lead_move(&mut world.records[0], &report.fact);
                }
            }
            let unsealed = unsealed_on(world);
            assert!(unsealed.len() <= 1, "two nodes have the volume: {world:?}");
            for node in unsealed {
                assert_eq!(rows(&world.data(node, "db")), world.rows(), "{world:?}");
            }
        }

        assert_eq!(unsealed_on(world), [TARGET], "{world:?}");
        assert_eq!(world.disk(TARGET).read("db").unwrap().incoming, None);
    })
    .await;
}

/// The cycle of the target's good copy, which must be the state of the whole group at one freeze.
fn checked_good_cycle(world: &World) -> u64 {
    let disk = world.disk(TARGET);
    let [first, second] = GROUP.map(|name| {
        let cycle = disk.good_copy(name).unwrap()?.cycle;
        let slot = standby::of_cycle(&disk.slots(name).unwrap(), cycle)?;
        Some((cycle, rows(&disk.slot_data(name, slot).unwrap())))
    });
    assert_eq!(first, second, "{world:?}");

    let Some((cycle, copied)) = first else {
        return 0;
    };
    assert!(world.frozen_states().contains(&copied), "{world:?}");
    cycle
}

/// Runs cycles until one has made a copy. The good copy never gets older meanwhile.
async fn renew_standby(world: &mut World) {
    let mut good = checked_good_cycle(world);
    loop {
        world.write_row();
        let mut cycle = 0;
        for volume in &mut world.records {
            let standby = volume.standby.get_or_insert_with(|| Standby {
                node: node_id(TARGET),
                group: GROUP.map(String::from).into(),
                max_freeze: Duration::from_mins(1),
                ..Standby::default()
            });
            standby.cycle += 1;
            cycle = standby.cycle;
        }

        let mut error = None;
        while error.is_none() {
            error = world.run().await.into_iter().find_map(|report| {
                let VolumeFact::CycleEnded {
                    cycle: ended,
                    error,
                    ..
                } = report.fact
                else {
                    return None;
                };
                (ended == cycle).then_some(error)
            });
            let before = std::mem::replace(&mut good, checked_good_cycle(world));
            assert!(good >= before, "{world:?}");
        }

        for standby in world
            .records
            .iter_mut()
            .flat_map(|volume| &mut volume.standby)
        {
            standby.ended = cycle;
        }
        if error.is_some_and(|error| error.is_empty()) {
            return assert_eq!(good, cycle, "{world:?}");
        }
    }
}

#[tokio::test]
async fn a_standby_keeps_one_whole_generation_of_its_group_whichever_step_fails() {
    with_every_fault(&GROUP, async |world, fault| {
        // The third cycle writes into the slot of the first.
        renew_standby(world).await;
        renew_standby(world).await;
        world.arm(fault);
        renew_standby(world).await;

        for name in GROUP {
            assert_eq!(rows(&world.data(HOME, name)), world.rows(), "{world:?}");
            assert_eq!(world.disk(TARGET).read(name).unwrap().copy, None);
        }
    })
    .await;
}

/// Asks for the local copies until the keeper has made them.
async fn copy_for_backup(world: &mut World) {
    let records = world.records.iter();
    let volumes: BTreeMap<_, _> = records
        .map(|volume| (volume.name.clone(), volume.id.clone()))
        .collect();
    let group = BackupGroup {
        volumes,
        max_freeze: Duration::from_mins(1),
    };

    loop {
        world.write_row();
        let keeper = world.keeper(HOME);
        let group = group.clone();
        let copying = tokio::spawn(async move {
            let never = CancellationToken::new();
            keeper
                .copy_for_backup(group, watch::Sender::default(), &never)
                .await
        });
        while !copying.is_finished() {
            world.run().await;
        }

        if let Ok(snapshots) = copying.await.unwrap() {
            let frozen = world.frozen_states().pop().unwrap();
            assert_eq!(snapshots.len(), GROUP.len());
            for snapshot in snapshots {
                let copy = world.disk(HOME).local_copy(&snapshot.volume).unwrap();
                assert_eq!(rows(&copy.join("_data")), frozen, "{world:?}");
                assert_eq!(snapshot.files, frozen.len() as u64);
                assert!(copy.join("labels.json").exists());
            }
            return;
        }
    }
}

#[tokio::test]
async fn a_backup_copies_its_group_at_one_instant_whichever_step_fails() {
    with_every_fault(&GROUP, async |world, fault| {
        for volume in &mut world.records {
            volume.backup.get_or_insert_default().is_covered = true;
        }
        world.run().await;
        copy_for_backup(world).await;
        world.arm(fault);
        copy_for_backup(world).await;

        for name in GROUP {
            assert_eq!(rows(&world.data(HOME, name)), world.rows(), "{world:?}");
        }
    })
    .await;
}
