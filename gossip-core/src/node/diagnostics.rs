//! The answers to diagnostic queries (rule Q9).
//!
//! They are JSON, like those of agents. They contain no user text, so nothing needs escaping.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::machine::Node;
use crate::base::key_value::Value;
use crate::protocol::query::diagnostic::Diagnostic;

impl Node {
    pub(super) fn diagnose(&self, diagnostic: Diagnostic) -> Value {
        let mut fields = match diagnostic {
            Diagnostic::Ping => return Value::default(),
            Diagnostic::Reach => Vec::new(),
            Diagnostic::Health => self.health_fields(),
            #[cfg(feature = "encryption")]
            Diagnostic::Keys => {
                let keys = self.framing.keyring.fingerprints();
                let keys: Vec<_> = keys.map(|key| format!(r#""{key:08x}""#)).collect();
                vec![format!(r#""keys":[{}]"#, keys.join(","))]
            }
            #[cfg(not(feature = "encryption"))]
            Diagnostic::Keys => vec![r#""keys":[]"#.into()],
        };
        fields.push(r#""embedded":true"#.into());
        Value::new(format!("{{{}}}", fields.join(","))).unwrap_or_default()
    }

    fn health_fields(&self) -> Vec<String> {
        vec![
            format!(r#""table":"{:032x}""#, self.table_hash()),
            // A device may have no wall clock, and must not outvote the hosts that have one.
            #[cfg(feature = "std")]
            format!(
                r#""wall_ms":{}"#,
                self.env.clock.wall(self.env.now).as_millis()
            ),
            #[cfg(feature = "map")]
            format!(r#""map_lag_ms":{}"#, self.map_lag().as_millis()),
            #[cfg(feature = "map")]
            format!(r#""max_member_state":{}"#, self.env.config.max_member_state),
        ]
    }
}
