//! A host's part in the sleep of idle services: the agent's watch, and the sockets and the traffic
//! that it looks at.

use std::{collections::BTreeMap, time::Duration};

use swarm_agent_core::sleep::{SleepWatch, Use};
use swarm_model::{
    assignments::{Activity, Assignments},
    id::{ServiceId, TaskId},
};

use crate::env::{Env, Sabotage, elapsed};

#[derive(Debug, Default)]
pub(crate) struct Sleepers {
    watch: SleepWatch,
    outbox: Vec<Activity>,
    pub(crate) last_traffic: Option<Duration>,
    /// The tasks of this host with a silent connection, and when that ends.
    pub(crate) open_until: BTreeMap<TaskId, Duration>,
}

impl Sleepers {
    pub(super) fn connected(&mut self) {
        self.outbox = self.watch.restart();
    }

    pub(super) fn follow(&mut self, set: &Assignments) {
        self.watch.follow(set);
    }

    /// The programs have dropped a SYN.
    pub(crate) fn signal(&mut self, service: &ServiceId) {
        (self.outbox).extend(self.watch.hold(service, "a client", elapsed()));
    }

    pub(super) fn take_reports(&mut self, env: &Env) -> Vec<Activity> {
        let now = elapsed();
        self.open_until.retain(|_, until| *until > now);
        let found = Use {
            last_traffic: self.last_traffic,
            is_busy: !self.open_until.is_empty() && env.sabotage != Some(Sabotage::SocketsIgnored),
            ports: [80].into(),
        };
        for id in self.watch.due(now) {
            self.outbox
                .extend(self.watch.report(&id, found.clone(), now));
        }
        if env.sabotage == Some(Sabotage::WakeLost) {
            self.outbox.retain(|it| it.client.is_none());
        }
        std::mem::take(&mut self.outbox)
    }
}
