//! A rate limiter with fixed windows, and a list of the users who are online.
//!
//! It uses nothing but a [`Handle`], so it runs on any adapter, in the simulator and under a fuzzer.
//!
//! The limit is approximate. Each side of a partition allows what remains of it, and a tenant's new
//! owner may lack the latest hits of the old one.

use std::collections::BTreeSet;
use std::error::Error;
use std::num::NonZeroU32;
use std::time::{Duration, UNIX_EPOCH};

use futures_lite::StreamExt;
use gossip_net::{Counter, Current, Handle, MemberFilter, RequestError};
use serde::{Deserialize, Serialize};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const TOPIC: &str = "hit";
const LIMITS_KEY: &str = "config/limits";
const USER_PREFIX: &str = "user/";
const TIMEOUT: Duration = Duration::from_secs(5);

/// The number of hits that each tenant may make per window.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) hits: u32,
    pub(crate) window_s: NonZeroU32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    Allowed,
    Denied,
}

#[derive(Clone)]
pub(crate) struct Limiter {
    node: Handle,
    limits: Current<Option<Limits>>,
}

impl Limiter {
    pub(crate) fn new(node: Handle) -> Self {
        let limits = node.map().watch_json(LIMITS_KEY).into_current();
        Self { node, limits }
    }

    /// Decides the hits of the tenants that this node owns, until the node stops.
    pub(crate) async fn run(self) -> Result<()> {
        let mut server = self.node.serve_json::<String>(TOPIC)?;
        while let Some(request) = server.next().await {
            match self.decide(&request.payload) {
                Ok(verdict) => request.reply_json(&verdict),
                Err(error) => request.fail(error),
            }
        }
        Ok(())
    }

    /// Leaves the cluster. Keep [`Limiter::run`] running meanwhile, to answer the open requests.
    pub(crate) async fn shutdown(&self) -> Result<()> {
        self.node.leave_and_wait().await?;
        Ok(())
    }

    /// Asks the tenant's owner to count a hit. After an error, it may have been counted.
    pub(crate) async fn hit(&self, tenant: &str) -> std::result::Result<Verdict, RequestError> {
        self.node.call_json(TOPIC, tenant, tenant, TIMEOUT).await
    }

    /// Only `run` calls this, so no other hit on this node comes between the read and the write.
    fn decide(&self, tenant: &str) -> Result<Verdict> {
        let limits = self.limits()?;
        let counter = self.counter(tenant, limits)?;
        if counter.get() >= i64::from(limits.hits) {
            return Ok(Verdict::Denied);
        }
        // The counter outlives its window, because a later owner's clock may be behind.
        let window = Duration::from_secs(limits.window_s.get().into());
        counter.increment_with_ttl(1, 2 * window)?;
        Ok(Verdict::Allowed)
    }

    /// The tenant's allowed hits in the current window, as far as this node knows.
    pub(crate) fn used(&self, tenant: &str) -> Result<i64> {
        Ok(self.counter(tenant, self.limits()?)?.get())
    }

    fn counter(&self, tenant: &str, limits: Limits) -> Result<Counter<'_>> {
        let now = self.node.system_time().duration_since(UNIX_EPOCH)?;
        let window = now.as_secs() / u64::from(limits.window_s.get());
        Ok(self.node.map().counter(format!("hits/{window}/{tenant}")))
    }

    fn limits(&self) -> Result<Limits> {
        Ok(self.limits.get().ok_or("no limits are set")?)
    }

    /// Sets the limits of the whole cluster.
    pub(crate) fn set_limits(&self, limits: Limits) -> Result<()> {
        Ok(self.node.map().put_json(LIMITS_KEY, &limits)?)
    }

    /// Lists a user as online, until the logout or the end of this process.
    pub(crate) fn login(&self, user: &str) -> Result<()> {
        let key = format!("{USER_PREFIX}{user}");
        Ok(self.node.member_state().put(key, "")?)
    }

    /// Ends a login that was made on this node.
    pub(crate) fn logout(&self, user: &str) -> Result<()> {
        let key = format!("{USER_PREFIX}{user}");
        Ok(self.node.member_state().delete(key)?)
    }

    /// The users of all nodes that are up.
    pub(crate) fn online(&self) -> BTreeSet<String> {
        let state = self.node.member_state();
        let nodes = state.entries_where(MemberFilter::up(), USER_PREFIX);
        let keys = nodes.iter().flat_map(|node| node.entries.keys());
        keys.filter_map(|key| key.as_str().strip_prefix(USER_PREFIX))
            .map(String::from)
            .collect()
    }
}
