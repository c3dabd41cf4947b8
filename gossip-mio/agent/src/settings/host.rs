//! The host name as the default node name.

use std::ffi::{OsStr, OsString};
use std::sync::LazyLock;

use gossip_mio::gossip_core::Name;

use crate::base::failure::Failure;
use crate::base::parse::shorten;
use crate::platform::system::host_name;

const NAME_REMEDY: &str = "pass --name, or set name = \"…\" in the config file";

/// The default node name. It is read once, so that renaming the host does not block reloads.
pub(super) fn name() -> Result<Name, Failure> {
    static HOST: LazyLock<OsString> = LazyLock::new(|| host_name().unwrap_or_default());
    node_name(&HOST).map_err(Failure::Usage)
}

fn node_name(host: &OsStr) -> Result<Name, String> {
    let name = match host.to_str() {
        // Linux reports `(none)` until a host name is set.
        Some("" | "(none)") => Err("it is not set".to_owned()),
        Some(text) => Name::new(text).map_err(|error| error.to_string()),
        None => Err("it is not valid UTF-8".to_owned()),
    };
    name.map_err(|reason| {
        let host = shorten(&host.to_string_lossy());
        format!("the host name {host} cannot be the node name ({reason}): {NAME_REMEDY}")
    })
}

/// Warns about a host name that many machines have.
pub(super) fn warning(name: &Name) -> Option<String> {
    let label = name.as_str().split('.').next()?.to_ascii_lowercase();
    (label.trim_end_matches(['4', '6']) == "localhost").then(|| {
        format!("the node is named after the host, {name}, which is not unique: {NAME_REMEDY}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unusable_host_name_is_refused_with_a_remedy() {
        assert_eq!(node_name("db-1.eu".as_ref()).unwrap().as_str(), "db-1.eu");
        for host in ["", "(none)", "a\nb", &"x".repeat(256)] {
            let error = node_name(host.as_ref()).unwrap_err();
            assert!(error.contains("pass --name"), "{error}");
        }
    }

    #[test]
    fn localhost_gets_a_warning() {
        for (host, warns) in [
            ("localhost", true),
            ("localhost.localdomain", true),
            ("LOCALHOST6", true),
            ("localhost-7", false),
            ("db-1", false),
        ] {
            assert_eq!(
                warning(&Name::new(host).unwrap()).is_some(),
                warns,
                "{host}"
            );
        }
    }
}
