//! The effect of planned writes on the size of the shared map.

/// The writes that `Node::check_map_capacity` has checked so far. Start with the default.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CapacityForecast {
    pub(crate) writes: u64,
    pub(crate) added_bytes: usize,
    pub(crate) freed_bytes: usize,
}
