//! The features that 0.6.0 added, between an agent of a release and a current one.

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::map_of;
use crate::since_0_4::in_both_directions;

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn compressed_batches_cross_and_give_equal_hashes() {
    in_both_directions(|writer, reader| {
        let mut keys = (0..).map(|n| format!("status/{n}"));
        let value = "healthy ".repeat(40);
        eventually("the writer to compress a batch", || {
            let put = |key| json!({ "operation": "put", "key": key, "value": value });
            let batch = json!({ "operations": Vec::from_iter(keys.by_ref().take(3).map(put)) });
            writer.control.post("/v1/batch", &batch);
            let saved = (writer.control).metric("gossip_compression_saved_bytes_total");
            (saved != 0.0).then_some(())
        });
        let hash = |agent: &Agent| agent.control.metric("gossip_shared_keys_hash");
        eventually("equal maps and hashes", || {
            (map_of(&reader) == map_of(&writer) && hash(&reader) == hash(&writer)).then_some(())
        });

        // Repair is not compressed, so it would hide a batch that the reader cannot decode.
        assert_no_drops(&reader, &["malformed", "unknown", "unrecognised"]);
    });
}

pub(crate) fn assert_no_drops(agent: &Agent, reasons: &[&str]) {
    let (_, metrics) = agent.control.try_request("GET /metrics", "").unwrap();
    for reason in reasons {
        let line = format!("gossip_datagrams_dropped_total{{reason=\"{reason}\"}} 0");
        assert!(metrics.lines().any(|it| it == line), "{reason}: {metrics}");
    }
}
