//! The links that have not been used, and the sessions that links have begun. Secrets are looked up
//! and compared by their digests, so the time that this takes tells nothing about them.
//!
//! A session has two. Scripts cannot read its cookie, but a browser sends that to every port of the
//! host. Its key is in the page's `localStorage`, which only this port's scripts can read.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use swarm_model::{
    id::{NodeId, ServiceId},
    requests::Grant,
    time::Timestamp,
};
use tokio_util::sync::CancellationToken;

use crate::{
    Role,
    remote::{Login, Quota, Rights},
    state::page::UserKey,
};

pub(super) const LINK_LIFETIME: Duration = Duration::from_mins(5);
pub(super) const SESSION_LIFETIME: Duration = Duration::from_hours(12);
/// How long a session without TLS outlasts its last connection. Its browser sends both secrets to
/// whichever program next has the local port of a closed tunnel.
const TUNNEL_GRACE: Duration = Duration::from_mins(1);
/// Of a user's links, and of its sessions. A further one ends the oldest.
const MAX_PER_USER: usize = 16;

type Digest = [u8; 32];

fn digest(secret: &str) -> Digest {
    Sha256::digest(secret).into()
}

/// Whom a link logs in.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    pub(super) login: Login,
    /// For the audit log. The rights of a request come from the login.
    pub(super) role: Role,
}

impl Holder {
    /// Any user can make links for itself, so what these take from the agent is bounded together.
    fn is_same_user(&self, other: &Self) -> bool {
        matches!(self.login.rights, Rights::OfUser(_)) && self.login.name == other.login.name
    }
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) holder: Holder,
    pub(super) expires_at: Timestamp,
    pub(super) quota: Quota,
    /// Cancelled at the logout.
    pub(super) ended: CancellationToken,
    key: Digest,
    connections: Mutex<Connections>,
}

#[derive(Debug)]
struct Connections {
    open: usize,
    /// The end of the last one, or else the start of the session.
    last_ended: Timestamp,
}

impl Session {
    pub(super) fn connect(&self) {
        self.connections.lock().open += 1;
    }

    pub(super) fn disconnect(&self, now: Timestamp) {
        let mut connections = self.connections.lock();
        connections.open = connections.open.saturating_sub(1);
        connections.last_ended = now;
    }

    fn is_abandoned(&self, now: Timestamp) -> bool {
        let connections = self.connections.lock();
        connections.open == 0 && now.since(connections.last_ended) >= TUNNEL_GRACE
    }
}

/// A session as it is saved. Neither of its secrets can be derived from it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedSession {
    cookie: Digest,
    key: Digest,
    expires_at: Timestamp,
    name: String,
    role: Role,
    rights: SavedRights,
    makers: BTreeSet<UserKey>,
}

#[derive(Debug, Serialize, Deserialize)]
enum SavedRights {
    OfUser(String),
    Fixed {
        services: Vec<ServiceId>,
        node: NodeId,
    },
}

#[derive(Debug)]
pub(super) struct Sessions(Mutex<Tables>);

#[derive(Debug, Default)]
struct Tables {
    /// By token, with their expiry.
    links: BTreeMap<Digest, (Holder, Timestamp)>,
    /// By cookie.
    sessions: BTreeMap<Digest, Arc<Session>>,
    /// Whether the port lacks TLS, so that browsers of other machines come through tunnels.
    is_tunnelled: bool,
}

impl Tables {
    fn insert(
        &mut self,
        holder: Holder,
        [cookie, key]: [Digest; 2],
        expires_at: Timestamp,
        now: Timestamp,
    ) -> Arc<Session> {
        let own = (self.sessions.iter()).filter(|(_, it)| it.holder.is_same_user(&holder));
        let quota = own.clone().next().map(|(_, it)| it.quota.clone());
        for oldest in surplus(own.map(|(cookie, it)| (it.expires_at, *cookie))) {
            self.end(&oldest);
        }
        let session = Arc::new(Session {
            holder,
            expires_at,
            quota: quota.unwrap_or_default(),
            ended: CancellationToken::new(),
            key,
            connections: Mutex::new(Connections {
                open: 0,
                last_ended: now,
            }),
        });
        self.sessions.insert(cookie, session.clone());
        session
    }

    fn end(&mut self, cookie: &Digest) {
        if let Some(session) = self.sessions.remove(cookie) {
            session.ended.cancel();
        }
    }
}

/// The entries of a user, given with their expiry, that make room for one more.
fn surplus(own: impl Iterator<Item = (Timestamp, Digest)>) -> Vec<Digest> {
    let mut own: Vec<_> = own.collect();
    own.sort_unstable_by_key(|entry| Reverse(entry.0));
    let oldest = own.into_iter().skip(MAX_PER_USER - 1);
    oldest.map(|(_, digest)| digest).collect()
}

impl Sessions {
    pub(super) fn new(has_tls: bool) -> Self {
        Self(Mutex::new(Tables {
            is_tunnelled: !has_tls,
            ..Tables::default()
        }))
    }

    /// The tables without what has expired.
    fn at(&self, now: Timestamp) -> MutexGuard<'_, Tables> {
        let mut tables = self.0.lock();
        tables.links.retain(|_, (_, expires_at)| now < *expires_at);
        let is_tunnelled = tables.is_tunnelled;
        tables.sessions.retain(|_, session| {
            now < session.expires_at && !(is_tunnelled && session.is_abandoned(now))
        });
        tables
    }

    pub(super) fn add_link(&self, token: &str, holder: Holder, now: Timestamp) {
        let mut tables = self.at(now);
        let own = (tables.links.iter()).filter(|(_, link)| link.0.is_same_user(&holder));
        for oldest in surplus(own.map(|(token, link)| (link.1, *token))) {
            tables.links.remove(&oldest);
        }
        let link = (holder, now + LINK_LIFETIME);
        tables.links.insert(digest(token), link);
    }

    pub(super) fn link(&self, token: &str, now: Timestamp) -> Option<Holder> {
        Some(self.at(now).links.get(&digest(token))?.0.clone())
    }

    /// Uses a link up for a session with this cookie and this key. It ends with its present rights at
    /// the latest, so that the renewal of an expired user revives no session.
    pub(super) fn begin(
        &self,
        token: &str,
        secrets: [&str; 2],
        grant: &Grant,
        now: Timestamp,
    ) -> Option<Arc<Session>> {
        let mut tables = self.at(now);
        let (holder, _) = tables.links.remove(&digest(token))?;
        let expires_at = grant.expires_at.min(now + SESSION_LIFETIME);
        Some(tables.insert(holder, secrets.map(digest), expires_at, now))
    }

    pub(super) fn find(&self, [cookie, key]: [&str; 2], now: Timestamp) -> Option<Arc<Session>> {
        let found = self.at(now).sessions.get(&digest(cookie)).cloned();
        found.filter(|session| session.key == digest(key))
    }

    /// Ends the session of a cookie, with its streams.
    pub(super) fn end(&self, cookie: &str, now: Timestamp) {
        self.at(now).end(&digest(cookie));
    }

    pub(super) fn saved(&self, now: Timestamp) -> Vec<SavedSession> {
        let saved = |(cookie, session): (&Digest, &Arc<Session>)| {
            let Holder { login, role } = session.holder.clone();
            SavedSession {
                cookie: *cookie,
                key: session.key,
                expires_at: session.expires_at,
                name: login.name,
                role,
                rights: match login.rights {
                    Rights::OfUser(fingerprint) => SavedRights::OfUser(fingerprint),
                    Rights::Fixed(Grant { services, .. }, node) => {
                        SavedRights::Fixed { services, node }
                    }
                },
                makers: login.makers,
            }
        };
        self.at(now).sessions.iter().map(saved).collect()
    }

    pub(super) fn restore(&self, saved: SavedSession, now: Timestamp) {
        let (role, expires_at) = (saved.role, saved.expires_at);
        let rights = match saved.rights {
            SavedRights::OfUser(fingerprint) => Rights::OfUser(fingerprint),
            SavedRights::Fixed { services, node } => {
                let grant = Grant {
                    role,
                    services,
                    expires_at,
                    ..Grant::default()
                };
                Rights::Fixed(grant, node)
            }
        };
        let mut login = Login::new(saved.name, rights);
        login.makers = saved.makers;
        let secrets = [saved.cookie, saved.key];
        self.at(now)
            .insert(Holder { login, role }, secrets, expires_at, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lasting() -> Grant {
        Grant {
            expires_at: Timestamp(u64::MAX),
            ..Grant::default()
        }
    }

    #[test]
    fn a_link_expires_after_five_minutes_and_its_session_after_twelve_hours() {
        let at = |seconds| Timestamp::default() + Duration::from_secs(seconds);
        let sessions = Sessions::new(true);
        for token in ["early", "late"] {
            let (name, rights) = (token.to_owned(), Rights::OfUser(String::new()));
            let (login, role) = (Login::new(name, rights), Role::View);
            sessions.add_link(token, Holder { login, role }, at(0));
        }
        assert!(
            sessions
                .begin("early", ["a", "b"], &lasting(), at(299))
                .is_some()
        );
        assert!(sessions.link("late", at(299)).is_some());
        assert!(
            sessions
                .begin("late", ["c", "d"], &lasting(), at(300))
                .is_none()
        );
        let name = |now| Some(sessions.find(["a", "b"], now)?.holder.login.name.clone());
        assert_eq!(name(at(298 + 12 * 3600)).as_deref(), Some("early"));
        assert_eq!(name(at(299 + 12 * 3600)), None);
    }

    #[test]
    fn a_session_without_tls_ends_a_minute_after_its_last_connection() {
        let at = |seconds| Timestamp::default() + Duration::from_secs(seconds);
        let sessions = Sessions::new(false);
        let (login, role) = (
            Login::new("jo".into(), Rights::OfUser(String::new())),
            Role::View,
        );
        sessions.add_link("link", Holder { login, role }, at(0));
        let session = sessions
            .begin("link", ["a", "b"], &lasting(), at(0))
            .unwrap();
        let lasts = |seconds| sessions.find(["a", "b"], at(seconds)).is_some();

        session.connect();
        session.connect();
        session.disconnect(at(10));
        assert!(lasts(3600));

        session.disconnect(at(3600));
        assert!(lasts(3659) && !lasts(3660));
    }

    #[test]
    fn a_users_seventeenth_link_or_session_ends_its_oldest_and_none_of_another_user() {
        let at = |seconds| Timestamp::default() + Duration::from_secs(seconds);
        let sessions = Sessions::new(true);
        let add = |name: &str, token: &str, second| {
            let login = Login::new(name.to_owned(), Rights::OfUser(String::new()));
            let role = Role::View;
            sessions.add_link(token, Holder { login, role }, at(second));
        };
        add("al", "al", 0);
        let other = sessions.begin("al", ["al", ""], &lasting(), at(0)).unwrap();
        let begin = |second: u64| {
            let token = second.to_string();
            add("jo", &token, second);
            sessions
                .begin(&token, [&token, ""], &lasting(), at(second))
                .unwrap()
        };
        let own: Vec<_> = (1..=17).map(begin).collect();
        let ended = [&other, &own[0], &own[1]].map(|it| it.ended.is_cancelled());
        assert_eq!(ended, [false, true, false]);
        for second in 21..=37_u64 {
            add("jo", &second.to_string(), second);
        }
        let valid = ["21", "22"].map(|token| sessions.link(token, at(37)).is_some());
        assert_eq!(valid, [false, true]);
    }
}
