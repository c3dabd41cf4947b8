//! The encoded bytes of a held write.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::ops::Deref;

use crate::model::replica::write::is_large;

/// An encoded write. Cloning a large one shares its bytes, and a small one has no reference count.
#[derive(Clone, Debug)]
pub(crate) enum WriteBytes {
    Small(Box<[u8]>),
    /// A thin pointer, so that the enum is no larger than its other variant.
    Large(Arc<Box<[u8]>>),
}

impl From<Box<[u8]>> for WriteBytes {
    fn from(bytes: Box<[u8]>) -> Self {
        match is_large(bytes.len()) {
            true => Self::Large(Arc::new(bytes)),
            false => Self::Small(bytes),
        }
    }
}

impl Deref for WriteBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Small(bytes) => bytes,
            Self::Large(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sharing_large_writes_costs_small_ones_no_memory() {
        assert_eq!(size_of::<WriteBytes>(), size_of::<Box<[u8]>>());
        let large = WriteBytes::from(alloc::vec![0; 4096].into_boxed_slice());
        assert_eq!(large.clone().as_ptr(), large.as_ptr());
    }
}
