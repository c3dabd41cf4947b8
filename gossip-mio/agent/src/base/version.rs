//! Orders the versions of agents.

/// A key that sorts older versions first. As text, 1.10.0 would sort before 1.9.0.
pub(crate) fn sort_key(version: &str) -> Vec<u64> {
    let parts = version.split(['.', '-', '+']);
    parts.map_while(|part| part.parse().ok()).collect()
}
