//! The features that 0.4.0 added, between an agent of a release and a current one.

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::{Cluster, Keys, map_of};
use crate::release::{current_agent, released_agent};
use crate::since_0_3::wait_until_ready;

/// Runs a test twice, so that each version is the writer once and the reader once.
pub(crate) fn in_both_directions(test: impl Fn(Agent, Agent)) {
    let (old, new) = (released_agent(), current_agent());
    for (first, second) in [(&old, &new), (&new, &old)] {
        let cluster = Cluster::new(Keys::None);
        let writer = cluster.start(first, "writer", None);
        let reader = cluster.start(second, "reader", Some(&writer));
        let agents = [writer, reader];
        wait_until_ready(&agents);
        let [writer, reader] = agents;
        test(writer, reader);
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn member_state_crosses_and_ends_with_its_owner() {
    in_both_directions(|mut writer, reader| {
        let value = "v".repeat(5000);
        writer.control.put_member_state("k", &value);
        let state = || reader.control.get("/v1/state/k");
        eventually("the state to arrive", || {
            (state()[0]["entries"][0]["value"] == value).then_some(())
        });
        writer.stop();
        eventually("the state to end", || (state() == json!([])).then_some(()));
    });
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn either_version_confirms_writes_and_a_hand_over() {
    in_both_directions(|mut writer, reader| {
        let put = |key| json!({ "key": key, "value": "v".repeat(200_000) });
        writer.control.post("/v1/put", &put("confirmed"));
        let wait = json!({ "peers": 1, "timeout_s": 30 });
        writer.control.post("/v1/wait_replicated", &wait);
        assert!(map_of(&reader).contains_key("confirmed"));

        writer.control.post("/v1/put", &put("last"));
        let left = writer.control.post("/v1/leave", &json!({ "wait_s": 30 }));
        assert_eq!(left["hand_over"], "complete");
        assert!(map_of(&reader).contains_key("last"));
        writer.wait_for_exit();
    });
}
