//! A real agent of a release that is too old is refused, whichever of the two starts first.

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::{Cluster, Keys, map_of, wait_until_ready};
use crate::release::{current_agent, outdated_agent};

fn put(agent: &Agent, key: &str) {
    let body = json!({"key": key, "value": "1"});
    agent.control.post("/v1/put", &body);
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn an_old_agent_cannot_join() {
    for keys in [Keys::None, Keys::Shared] {
        let cluster = Cluster::new(keys);
        let a = cluster.start(&current_agent(), "a", None);
        let b = cluster.start(&current_agent(), "b", Some(&a));
        let agents = [a, b];
        wait_until_ready(&agents);
        put(&agents[0], "new");

        let old = cluster.start(&outdated_agent(), "old", Some(&agents[0]));
        put(&old, "old");
        agents[0].wait_for_event("member_outdated", |it| it["name"] == "old");
        old.wait_for_event("version_mismatch", |_| true);
        for agent in &agents {
            agent.wait_for_member("old", "down");
            let status = agent.control.get("/v1/status");
            assert_eq!(status["outdated"][0]["name"], "old");
            assert_eq!(status["ready"], true);
            assert!(map_of(agent).keys().eq(["new"]));
        }
        assert_eq!(old.control.get("/v1/status")["ready"], false);
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn a_rollout_into_an_old_cluster_stops_at_its_first_node() {
    for keys in [Keys::None, Keys::Shared] {
        let cluster = Cluster::new(keys);
        let a = cluster.start(&outdated_agent(), "a", None);
        let b = cluster.start(&outdated_agent(), "b", Some(&a));
        let c = cluster.start(&outdated_agent(), "c", Some(&a));
        let mut agents = [a, b, c];
        wait_until_ready(&agents);
        put(&agents[2], "kept");

        agents[2].stop();
        let mut new = cluster.restart(&current_agent(), &agents[2]);
        let status = eventually("the agent exits", || new.child.try_wait().unwrap());
        assert_eq!(status.code(), Some(2));
        eventually("the reason", || {
            let advice = "upgrade all members to 0.12.0 first";
            new.records().contains(advice).then_some(())
        });
        assert!(new.logged("ready").is_empty());
        for agent in &agents[..2] {
            agent.wait_for_member("c", "left");
            assert!(agent.logged("member_down").is_empty());
        }

        agents[2] = cluster.restart(&outdated_agent(), &new);
        wait_until_ready(&agents);
        for agent in &agents {
            assert!(map_of(agent).keys().eq(["kept"]));
        }
    }
}
