//! The replication lag of the shared map, as JSON and as text.

use std::time::Duration;

use gossip_mio::gossip_core::Node;
use serde_json::{Value, json};

use crate::output::map::name_of;

/// The lag above which an agent counts as behind. Ordinary repair takes a few round trips.
pub(crate) const MAX_MAP_LAG: Duration = Duration::from_secs(5);

/// The status fields `map_lag_ms` and `map_transfers`.
pub(crate) fn fields(node: &Node) -> Value {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let transfers = node.map_transfers().map(|transfer| {
        json!({
            "from": name_of(node, transfer.from),
            "bytes": transfer.bytes,
            "elapsed_ms": millis(transfer.elapsed),
        })
    });
    json!({ "map_lag_ms": millis(node.map_lag()), "map_transfers": transfers.collect::<Value>() })
}

/// The lag in an object with the field `map_lag_ms`, if it exceeds [`MAX_MAP_LAG`].
fn excessive(fields: &Value) -> Option<Duration> {
    let lag = Duration::from_millis(fields.get("map_lag_ms")?.as_u64()?);
    (lag > MAX_MAP_LAG).then_some(lag)
}

/// Describes an excessive lag and the transfers in progress, such as "12 s behind, received 300 kB
/// from a in 9 s".
pub(crate) fn describe(fields: &Value) -> Option<String> {
    let mut text = format!("{} s behind", excessive(fields)?.as_secs());
    let transfers = fields.get("map_transfers").and_then(Value::as_array);
    for transfer in transfers.into_iter().flatten() {
        let thousands = |name| transfer.get(name).and_then(Value::as_u64).unwrap_or(0) / 1000;
        let from = transfer.get("from").and_then(Value::as_str).unwrap_or("?");
        let (kilobytes, seconds) = (thousands("bytes"), thousands("elapsed_ms"));
        text += &format!(", received {kilobytes} kB from {from} in {seconds} s");
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_excessive_lag_is_described() {
        let transfers = json!([{ "from": "a", "bytes": 300_500, "elapsed_ms": 9200 }]);
        let lagging =
            |lag: u64| describe(&json!({ "map_lag_ms": lag, "map_transfers": transfers }));
        assert_eq!(lagging(5000), None);
        assert_eq!(
            lagging(12_000).unwrap(),
            "12 s behind, received 300 kB from a in 9 s"
        );
        // An older agent reports neither field.
        assert_eq!(describe(&json!({})), None);
    }
}
