//! The public methods of every adapter's `Handle`, with their documentation.

mod inspection;
mod lifecycle;
mod map;
mod membership;
mod messaging;
mod streams;

/// Expands to the methods of a `Handle`. Not covered by the compatibility promise.
///
/// It yields one `impl Handle` per task, in the order that rustdoc shows. Invoke it with `blocking`
/// or `async`, which selects the form of the methods that wait.
///
/// The handle provides these methods, of which `within` is `async` in an `async` handle:
///
/// ```text
/// fn host(&self) -> &Host;
/// fn tls(&self) -> Option<&Tls>;
/// fn within<T>(&self, timeout: Duration, future: impl Future<Output = T>) -> Option<T>;
/// ```
///
/// The features and the documentation links refer to the invoking crate.
#[doc(hidden)]
#[macro_export]
macro_rules! handle_methods {
    (blocking) => { $crate::handle_methods!(@methods blocking); };
    (async) => { $crate::handle_methods!(@methods nonblocking async await); };

    // A blocking wait on the store leaves no waker behind when it times out.
    (@stored blocking $handle:ident $store:ident $batch:ident $timeout:ident) => {
        $store.wait($batch, $timeout)
    };
    (@stored nonblocking $handle:ident $store:ident $batch:ident $timeout:ident) => {
        $handle.within($timeout, ::std::future::poll_fn(|cx| $store.poll_stored(cx, $batch)))
            .await
            .flatten()
    };

    // Runs a future that has no timeout.
    (@complete blocking $handle:ident $future:expr) => {
        loop {
            if let Some(output) = $handle.within(::std::time::Duration::MAX, $future) {
                break output;
            }
        }
    };
    (@complete nonblocking $handle:ident $future:expr) => { $future.await };

    (@methods $($mode:tt)+) => {
        $crate::lifecycle_methods!($($mode)+);
        $crate::membership_methods!($($mode)+);
        $crate::map_methods!($($mode)+);
        $crate::messaging_methods!($($mode)+);
        $crate::inspection_methods!($($mode)+);
    };
}

/// Expands to the table of tasks in a `Handle`'s documentation. Not covered by the compatibility
/// promise.
#[doc(hidden)]
#[macro_export]
macro_rules! handle_tasks {
    () => {
        "| Task | Start with |
|---|---|
| [Joining](#joining) | [`wait_ready`](Self::wait_ready) |
| [Stopping](#stopping) | [`leave_and_wait`](Self::leave_and_wait) |
| [Members and attributes](#members-and-attributes) | [`members`](Self::members), [`set`](Self::set) |
| [Sharding and distance](#sharding-and-distance) | [`watch_ring`](Self::watch_ring) |
| [The shared map](#the-shared-map) | [`map`](Self::map) |
| [Requests and messages](#requests-and-messages) | [`request`](Self::request), [`queries`](Self::queries) |
| [Monitoring](#monitoring) | [`prometheus`](Self::prometheus) |
| [Events, commands and views](#events-commands-and-views) | [`subscribe`](Self::subscribe) |"
    };
}
