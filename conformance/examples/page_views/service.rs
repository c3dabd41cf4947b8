//! A service that counts page views. Each page has an owner among the members, which counts its
//! views and returns the total.
//!
//! It uses nothing but a [`Handle`], so it runs on any adapter, in a custom event loop, in the
//! simulator and under a fuzzer.

use std::error::Error;
use std::time::Duration;

use futures_lite::StreamExt;
use gossip_net::{Handle, MemberFilter};

/// The topic of the requests.
const TOPIC: &str = "view";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of the service's operations.
pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The members that serve the topic.
fn counters() -> MemberFilter {
    MemberFilter::up().attribute("role", "counter")
}

/// Counts the views that members send to this one, until the node stops.
pub(crate) async fn serve(node: Handle) {
    let mut requests = node.queries(TOPIC).expect("the topic is valid");
    if node.set("role", "counter").is_err() {
        // The node is already leaving.
        return;
    }
    while let Some(request) = requests.next().await {
        // An empty answer reports a failure, such as a node that is leaving.
        let total = count(&node, request.payload.as_str().unwrap_or_default());
        let answer = total.map(|total| total.to_string()).unwrap_or_default();
        let _ = node.answer(request.token, answer);
    }
}

fn count(node: &Handle, page: &str) -> Result<i64> {
    node.map().counter(format!("views/{page}")).increment(1)?;
    Ok(views(node, page))
}

/// Records a view of a page at its owner, and returns the total.
pub(crate) async fn view(node: &Handle, page: &str) -> Result<i64> {
    let ring = node.ring(counters());
    let owner = ring.owner_of(page).ok_or("no member counts views")?;
    let answer = node.request(owner, TOPIC, page, REQUEST_TIMEOUT).await?;
    Ok(answer.as_str().unwrap_or_default().parse()?)
}

/// The views of a page that this member knows of.
pub(crate) fn views(node: &Handle, page: &str) -> i64 {
    let value = node.map().get(format!("views/{page}"));
    value.and_then(|it| it.as_str()?.parse().ok()).unwrap_or(0)
}

/// The test that the service passes wherever it runs: views from all members add up.
#[cfg(test)]
pub(crate) async fn check_totals(nodes: &[Handle]) -> Result<()> {
    const PAGES: [&str; 4] = ["home", "about", "news", "shop"];
    for node in nodes {
        let mut members = node.watch_members_where(counters());
        members.find(|up| up.len() == nodes.len()).await;
    }
    for (earlier, node) in (0..).zip(nodes) {
        for page in PAGES {
            assert_eq!(view(node, page).await?, earlier + 1, "{page}");
        }
    }
    let total = i64::try_from(nodes.len())?;
    for node in nodes {
        let mut changes = node.map().watch_prefix("views/");
        (changes
            .find(|_| PAGES.iter().all(|page| views(node, page) == total))
            .await)
            .ok_or("the node has stopped")?;
    }
    Ok(())
}
