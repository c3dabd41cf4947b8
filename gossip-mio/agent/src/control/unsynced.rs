//! Refuses the requests that an agent would answer wrongly before it has synced.

use gossip_mio::gossip_core::{BatchOperation, Node, Readiness};

use super::{Control, fields};
use crate::api::writes;
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::http::routes::{self, Needs};
use crate::output::map::unsynced_reason;

impl Control {
    /// Fails if the node lacks what the request's route needs, unless the client accepts that.
    pub(super) fn check_synced(&self, request: &Request) -> Result<(), Refusal> {
        let Some(route) = routes::find(request).filter(|it| it.needs != Needs::Nothing) else {
            return Ok(());
        };
        if request.flag("allow_unsynced")? {
            return Ok(());
        }
        // A watch waits by itself, so its client can start together with the agent.
        if route.is_watch && !request.flag("no_wait")? {
            return Ok(());
        }
        let lack = self
            .handle
            .read(|node| (!has(node, route.needs)).then(|| unsynced_reason(node)));
        let Some((error, mut remedy)) = lack else {
            return Ok(());
        };
        if route.needs == Needs::MapForDeletes && !has_deletes(request)? {
            return Ok(());
        }
        // A key change that overlooks a member cuts that member off.
        if matches!(route.response, Some("keys" | "key_change")) {
            if self.handle.readiness() == Readiness::NoSeedAnswered {
                remedy += "; if its key is wrong, run gossip keys add and gossip keys use --force";
            }
            return Err(Refusal::unsynced(error, remedy));
        }
        let remedy = format!("{remedy}; --allow-unsynced accepts an incomplete result");
        Err(Refusal::unsynced(error, remedy))
    }
}

fn has(node: &Node, needs: Needs) -> bool {
    match needs {
        Needs::Nothing => true,
        Needs::Members => node.readiness().has_joined() || node.is_map_synced(),
        Needs::Map | Needs::MapForDeletes => node.has_cluster_map(),
        Needs::Sync => node.is_map_synced(),
    }
}

fn has_deletes(request: &Request) -> Result<bool, Refusal> {
    let batch = fields::parse::<writes::Batch>(&request.body)?.operations?;
    Ok(batch
        .iter()
        .any(|it| matches!(it, BatchOperation::Delete { .. })))
}
