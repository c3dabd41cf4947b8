//! Identifies and orders the versions of agents.

/// The version of the agent that wrote a status or a health report.
///
/// Releases 0.2.0 and 0.3.0 both report 0.2.0 for their health, and no version in their status.
/// Only 0.3.0 reports a transport in each.
pub(crate) fn of<'a>(version: Option<&'a str>, transport: Option<&str>) -> &'a str {
    match version {
        Some("0.2.0") | None if transport.is_some() => "0.3.0",
        version => version.unwrap_or("0.2.0"),
    }
}

/// A key that sorts older versions first. As text, 0.10.0 would sort before 0.9.0.
pub(crate) fn sort_key(version: &str) -> Vec<u64> {
    let parts = version.split(['.', '-', '+']);
    parts.map_while(|part| part.parse().ok()).collect()
}
