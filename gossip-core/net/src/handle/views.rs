//! The views that a handle returns of the shared map and of member state.

pub(crate) mod listing;
pub(crate) mod map_view;
pub(crate) mod paged_listing;
pub(crate) mod paging;
pub(crate) mod prefix_delete;
pub(crate) mod shared_set;
pub(crate) mod state_view;
