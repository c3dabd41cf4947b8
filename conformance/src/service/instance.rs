//! What a start function returns: the service's instance, its main task and its shutdown code.

use core::fmt;

use gossip_net::Handle;

use super::executor::Task;

/// An instance of a service with its main task, as a start function returns it.
///
/// The test gets the instance from [`Simulation::service`](super::Simulation::service), and the
/// clients of [`fuzz`](super::fuzz) get it as their first argument. Each gets a clone, so it is
/// usually an `Arc`.
///
/// ```
/// use conformance::service::{Handle, Service, Simulation};
/// use std::sync::Arc;
/// use std::time::Duration;
///
/// struct Greeter(Handle);
///
/// impl Greeter {
///     async fn run(&self) {
///         let _ = self.0.join().await;
///     }
///
///     async fn shutdown(&self) {
///         self.0.map().put("farewell", "bye").unwrap();
///         self.0.leave_and_wait().await.unwrap();
///     }
/// }
///
/// let mut cluster = Simulation::of(2).start(|node| {
///     Service::new(Arc::new(Greeter(node)), async |it| it.run().await)
///         .on_terminate(async |it| it.shutdown().await)
/// });
/// cluster.until(Duration::from_secs(30), Simulation::is_converged);
/// cluster.terminate(0);
/// cluster.until(Duration::from_secs(30), |it| it.has_stopped(0));
/// assert!(cluster.service(1).0.map().get("farewell").is_some());
/// ```
#[must_use]
pub struct Service<S> {
    pub(super) instance: S,
    pub(super) main: Task,
    pub(super) shutdown: Option<Task>,
}

impl<S: Clone + 'static> Service<S> {
    /// Creates a service whose main task is the future that `run` returns.
    pub fn new<F>(instance: S, run: impl FnOnce(S) -> F) -> Self
    where
        F: Future<Output = ()> + 'static,
    {
        Self {
            main: Box::pin(run(instance.clone())),
            instance,
            shutdown: None,
        }
    }

    /// Sets the code that the process runs on SIGTERM, beside its other tasks. See
    /// [`Simulation::terminate`](super::Simulation::terminate).
    pub fn on_terminate<F>(mut self, shutdown: impl FnOnce(S) -> F + 'static) -> Self
    where
        F: Future<Output = ()> + 'static,
    {
        let instance = self.instance.clone();
        self.shutdown = Some(Box::pin(async move { shutdown(instance).await }));
        self
    }
}

impl<S> fmt::Debug for Service<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").finish_non_exhaustive()
    }
}

/// The result of a start function: a [`Service`], or a future, whose instance is the node's handle.
pub trait IntoService {
    /// What the test and its clients get.
    type Instance: Clone + 'static;

    /// Converts the result of a start function that was called with `node`.
    fn into_service(self, node: Handle) -> Service<Self::Instance>;
}

impl<S: Clone + 'static> IntoService for Service<S> {
    type Instance = S;

    fn into_service(self, _: Handle) -> Self {
        self
    }
}

impl<F: Future<Output = ()> + 'static> IntoService for F {
    type Instance = Handle;

    fn into_service(self, node: Handle) -> Service<Handle> {
        Service::new(node, |_| self)
    }
}
