//! The example service passes one test on every runtime. Its own example runs it in the simulator.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

#[path = "../../../../gossip-mio/examples/limiter/service.rs"]
#[allow(dead_code, reason = "only the hits are tested here")]
mod service;

use std::time::Duration;

use futures_lite::StreamExt;
use gossip_net::tokio::Tokio;
use gossip_net::{Builder, Config, Handle, Placement};
use service::{Limiter, Limits, Result, Verdict};

const TIMEOUT: Duration = Duration::from_mins(1);

/// The hits from all members count towards one limit.
async fn check_limit(nodes: &[Handle]) -> Result<()> {
    const TENANTS: [&str; 4] = ["ada", "bob", "eve", "joe"];
    let limiters = Vec::from_iter(nodes.iter().cloned().map(Limiter::new));
    limiters[0].set_limits(Limits {
        hits: 2,
        // The first window lasts until 2106.
        window_s: u32::MAX.try_into()?,
    })?;
    for (node, limiter) in nodes.iter().zip(&limiters) {
        let mut rings = node.watch_ring(Placement::serving("hit"));
        rings.find(|ring| ring.len() == nodes.len()).await;
        let mut changes = node.map().watch_prefix("config/");
        changes.find(|_| limiter.used("ada").is_ok()).await;
    }
    let verdicts = [Verdict::Allowed, Verdict::Allowed, Verdict::Denied];
    for (limiter, verdict) in limiters.iter().zip(verdicts) {
        for tenant in TENANTS {
            assert_eq!(limiter.hit(tenant).await?, verdict, "{tenant}");
        }
    }
    for (node, limiter) in nodes.iter().zip(&limiters) {
        let mut changes = node.map().watch_prefix("hits/");
        let complete = changes.find(|_| TENANTS.iter().all(|it| matches!(limiter.used(it), Ok(2))));
        complete.await.ok_or("the node has stopped")?;
    }
    Ok(())
}

async fn check(start: impl AsyncFn(Config) -> Result<Handle>) -> Result<()> {
    let mut nodes: Vec<Handle> = Vec::new();
    for name in ["a", "b", "c"] {
        let mut config = Config::new(name, "127.0.0.1:0".parse()?);
        config.seeds = Vec::from_iter(nodes.first().map(|it| it.local_addr().to_string()));
        nodes.push(start(config).await?);
    }
    tokio::time::timeout(TIMEOUT, check_limit(&nodes)).await?
}

#[tokio::test]
async fn the_service_runs_on_tokio() -> Result<()> {
    check(async |config| {
        let (node, _) = gossip_net::tokio::spawn(config).await?;
        tokio::spawn(Limiter::new(node.clone()).run());
        Ok(node)
    })
    .await
}

#[tokio::test]
async fn the_service_runs_on_gossip_mio() -> Result<()> {
    check(async |config| {
        let (node, _) = gossip_mio::nonblocking::spawn(config).await?;
        tokio::spawn(Limiter::new(node.clone()).run());
        Ok(node)
    })
    .await
}

#[tokio::test]
async fn the_service_runs_on_gossip_async_std() -> Result<()> {
    check(async |config| {
        let (node, _) = gossip_async_std::spawn(config).await?;
        async_std::task::spawn(Limiter::new(node.clone()).run());
        Ok(node)
    })
    .await
}

#[tokio::test]
async fn the_service_runs_in_a_custom_loop() -> Result<()> {
    check(async |config| {
        let (node, _, event_loop) = Builder::new(config).reactor(Tokio).start()?;
        tokio::spawn(event_loop.run(tokio::time::sleep));
        tokio::spawn(Limiter::new(node.clone()).run());
        Ok(node)
    })
    .await
}
