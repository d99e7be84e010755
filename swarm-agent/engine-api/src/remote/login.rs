//! A client that has shown who it is. The leader says for each request what a user may do, and a
//! connection ends when its user does.

use std::{collections::BTreeSet, future::ready, time::Duration};

use futures::{FutureExt as _, Stream, StreamExt as _};
use swarm_api::{
    HttpError,
    system::{events::Event, facts::Membership},
};
use swarm_model::{error::Code, id::NodeId, requests::Grant};
use tokio::time::{Instant, timeout};

use super::{End, Quota};
use crate::{
    Api,
    http::request::now,
    preconditions::{NotManager, check_manager},
    state::page::UserKey,
};

/// How long the leader may take to say what a user may do.
const GRANT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the leader is asked about an open connection, in case an event is lost.
const RECHECK_PERIOD: Duration = Duration::from_secs(10);
/// How long a connection outlasts the leader's last reply. An election ends none, but a manager
/// that is cut off from the others does not go on serving a removed user.
const UNCONFIRMED_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub(crate) struct Login {
    pub(crate) name: String,
    pub(crate) rights: Rights,
    /// The users that have made this session's link, or a link that it is derived from.
    pub(crate) makers: BTreeSet<UserKey>,
}

#[derive(Clone, Debug)]
pub(crate) enum Rights {
    /// Those of the user with this certificate, by its fingerprint.
    OfUser(String),
    /// Those that an admin has given a session of the page. The host has another
    /// node ID in any other swarm, where they do not count.
    Fixed(Grant, NodeId),
}

/// Fails unless this node has the role of a manager, whether or not its manager responds.
pub(crate) fn check_role(membership: &Membership) -> Result<(), NotManager> {
    if membership.manager {
        Ok(())
    } else {
        check_manager(membership)
    }
}

impl Login {
    pub(crate) const fn new(name: String, rights: Rights) -> Self {
        Self {
            name,
            rights,
            makers: BTreeSet::new(),
        }
    }

    /// The users with whom the rights end.
    pub(super) fn sources(&self) -> BTreeSet<UserKey> {
        let mut sources = self.makers.clone();
        if let Rights::OfUser(fingerprint) = &self.rights {
            sources.insert(UserKey {
                name: self.name.clone(),
                fingerprint: fingerprint.clone(),
            });
        }
        sources
    }

    /// Admits a connection, which counts against the quota until its end is dropped.
    pub(crate) async fn admit(&self, api: &Api, quota: &Quota) -> Result<(Grant, End), HttpError> {
        // Before the leader is asked, so that no removal is missed.
        let events = api.events.subscribe(false, true);
        let grant = self.grant(api).await?;
        let slot = quota.connection(&self.name)?;
        let (login, api, admitted) = (self.clone(), api.clone(), grant.clone());
        let end = async move {
            login.until_revoked(&api, &admitted, events).await;
            drop(slot);
        };
        Ok((grant, end.boxed()))
    }

    /// The status 401 means that the user has ended for good.
    pub(crate) async fn grant(&self, api: &Api) -> Result<Grant, HttpError> {
        let membership = api.swarm.membership().await;
        let mut grant = match &self.rights {
            Rights::OfUser(fingerprint) => {
                of_user(api, &membership, &self.name, fingerprint).await?
            }
            Rights::Fixed(_, node) if *node != membership.node_id && membership.manager => {
                let text = "this session is of a swarm that the node has left";
                return Err(HttpError::new(401, text));
            }
            Rights::Fixed(grant, _) => check_role(&membership).map(|()| grant.clone())?,
        };
        for UserKey { name, fingerprint } in &self.makers {
            let of_maker = of_user(api, &membership, name, fingerprint).await?;
            grant.expires_at = grant.expires_at.min(of_maker.expires_at);
        }
        Ok(grant)
    }

    /// Also returns when this node is demoted, because it would not learn of a removal then.
    async fn until_revoked(
        &self,
        api: &Api,
        grant: &Grant,
        events: impl Stream<Item = Event> + Unpin,
    ) {
        let node = api.swarm.membership().await.node_id;
        let is_demotion = |event: &Event| {
            event.kind == "node"
                && event.id == node.as_str()
                && event.attributes.contains_key("role.new")
        };
        let sources = self.sources();
        let is_own =
            |event: &Event| event.kind == "user" && sources.iter().any(|it| it.name == event.id);
        let mut changes = events.filter(|event| ready(is_own(event) || is_demotion(event)));
        let (mut confirmed, mut expires_at) = (Instant::now(), grant.expires_at);
        while confirmed.elapsed() < UNCONFIRMED_TIMEOUT {
            // The leader's clock decides about the expiry, and may be behind.
            let left = expires_at.since(now());
            let wait = left.clamp(Duration::from_millis(500), RECHECK_PERIOD);
            let event = timeout(wait, changes.next()).await.unwrap_or_default();
            if event.as_ref().is_some_and(is_demotion) {
                return;
            }
            match self.grant(api).await {
                // The user may have been renewed.
                Ok(grant) => (confirmed, expires_at) = (Instant::now(), grant.expires_at),
                Err(error) if error.status() == 401 => return,
                Err(_) if !api.swarm.membership().await.manager => return,
                Err(_) => {}
            }
        }
    }
}

async fn of_user(
    api: &Api,
    membership: &Membership,
    name: &str,
    fingerprint: &str,
) -> Result<Grant, HttpError> {
    check_manager(membership)?;
    let unavailable =
        |reason: &str| HttpError::new(503, format!("cannot check the user {name}: {reason}"));
    match timeout(GRANT_TIMEOUT, api.control.grant(name, fingerprint)).await {
        Ok(Ok(grant)) => Ok(grant),
        Ok(Err(error)) if error.code == Code::Unauthenticated => {
            Err(HttpError::new(401, error.message))
        }
        Ok(Err(error)) => Err(unavailable(&error.message)),
        Err(_) => Err(unavailable("the swarm does not have a leader")),
    }
}
