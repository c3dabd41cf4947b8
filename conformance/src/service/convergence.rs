//! Finds the reason why a cluster has not converged.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use gossip_net::{Handle, Name, Node, Readiness, Status};

use super::checkpoint::CatchUp;

/// How long attributes must differ without a break before they count as changing continuously.
const ATTRIBUTE_GRACE: Duration = Duration::from_secs(5);

/// The state of one wait for convergence.
pub(super) struct Wait {
    deadline: Duration,
    /// Runs while the nodes agree on the membership, but not on the data.
    catch_up: Option<CatchUp>,
}

/// The progress of a [`Wait`].
pub(super) enum Progress {
    Equal,
    /// The nodes differ only in changes that were made during the wait.
    CaughtUp,
    Behind(Divergence),
}

impl Wait {
    pub(super) const fn until(deadline: Duration) -> Self {
        Self {
            deadline,
            catch_up: None,
        }
    }

    pub(super) fn poll(&mut self, now: Duration, running: &[Handle]) -> Progress {
        match Divergence::find(running) {
            Some(cause) if cause.is_in_data() => {
                let catch_up = self
                    .catch_up
                    .get_or_insert_with(|| CatchUp::begin(now, running));
                catch_up
                    .poll_missing()
                    .map_or(Progress::CaughtUp, Progress::Behind)
            }
            other => {
                self.catch_up = None;
                other.map_or(Progress::Equal, Progress::Behind)
            }
        }
    }

    /// Whether attributes have had their time to become equal.
    pub(super) fn is_grace_over(&self, now: Duration) -> bool {
        (self.catch_up.as_ref())
            .is_some_and(|it| now >= self.deadline.min(it.began + ATTRIBUTE_GRACE))
    }
}

/// The first difference between the running nodes.
pub(super) enum Divergence {
    NotReady(Name, Readiness),
    /// A viewer, a member, and what is wrong with that view.
    Member(Name, Name, &'static str),
    /// A viewer, and the member whose attributes it lacks.
    Attributes(Name, Name),
    Map(Handle, Handle),
}

impl Divergence {
    /// Differences in membership come before those in data.
    pub(super) fn find(running: &[Handle]) -> Option<Self> {
        Self::in_membership(running)
            .or_else(|| Self::in_attributes(running))
            .or_else(|| Self::in_map(running))
    }

    const fn is_in_data(&self) -> bool {
        matches!(self, Self::Attributes(..) | Self::Map(..))
    }

    fn in_membership(nodes: &[Handle]) -> Option<Self> {
        if let Some(node) = nodes.iter().find(|it| !it.readiness().is_ready()) {
            return Some(Self::NotReady(node.name(), node.readiness()));
        }
        let own = nodes
            .iter()
            .map(|it| (it.id(), (it, it.read(Node::generation))));
        let running = BTreeMap::from_iter(own);
        nodes.iter().find_map(|viewer| {
            let wrong = |member, what| Some(Self::Member(viewer.name(), member, what));
            let mut missing = running.clone();
            for member in viewer
                .members()
                .into_iter()
                .filter(|it| it.status == Status::Up)
            {
                match missing.remove(&member.id) {
                    None => return wrong(member.name, "is up, although it has stopped"),
                    Some((_, generation)) if generation == member.generation => {}
                    Some(_) => return wrong(member.name, "has an outdated generation"),
                }
            }
            wrong(missing.values().next()?.0.name(), "is not up")
        })
    }

    fn in_attributes(nodes: &[Handle]) -> Option<Self> {
        for owner in nodes {
            let id = owner.id();
            let attributes = |node: &Node| {
                let member = node.member(id)?;
                let owned = member
                    .attributes()
                    .map(|it| (it.0.to_owned(), it.1.to_vec()));
                Some(BTreeMap::from_iter(owned))
            };
            let own = owner.read(attributes);
            if let Some(viewer) = nodes.iter().find(|it| it.read(attributes) != own) {
                return Some(Self::Attributes(viewer.name(), owner.name()));
            }
        }
        None
    }

    pub(super) fn in_map(nodes: &[Handle]) -> Option<Self> {
        let hash = |handle: &Handle| handle.read(|node| node.map().summary().hash);
        let first = nodes.first()?;
        let other = nodes.iter().find(|it| hash(it) != hash(first))?;
        Some(Self::Map(first.clone(), other.clone()))
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReady(node, readiness) => write!(f, "{node} is not ready ({readiness})"),
            Self::Member(viewer, member, what) => write!(f, "on {viewer}, {member} {what}"),
            Self::Attributes(viewer, owner) => {
                write!(f, "{viewer} has outdated attributes of {owner}")
            }
            Self::Map(one, other) => {
                write!(f, "{} and {} differ in ", one.name(), other.name())?;
                let (one, other) = (one.map(), other.map());
                let mut entries = one.entries("").into_iter().chain(other.entries(""));
                match entries.find(|(key, _)| one.get(key.as_str()) != other.get(key.as_str())) {
                    Some((key, _)) => write!(f, "the key {:?}", key.as_str()),
                    None => f.write_str("member state, or in writes that change no value"),
                }
            }
        }
    }
}
