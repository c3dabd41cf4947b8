//! The node's task, which does the I/O for a [`Driver`]. No other module depends on the runtime.

use std::future::{pending, poll_fn};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use async_io::Async;
use async_std::task;
use futures_lite::future::or;
use gossip_core::adapter::host::{Driver, EventStream, Next, Owner, Storage};
use gossip_core::adapter::{Config, SpawnError};

/// Turns between two yields to the executor, so that a flood does not starve other tasks.
const TURNS_PER_YIELD: u32 = 64;

/// Starts the task, which runs until the node has left, is stopped or loses its socket.
pub(crate) async fn spawn(
    config: Config,
    store: Option<Box<dyn Storage>>,
) -> Result<(Owner, EventStream), SpawnError> {
    let may_block = config.advertise_host.is_some();
    let start = move || gossip_net::host::start(&config, store);
    let node = unblock_if(may_block, start).await?;
    // The socket type of async-std would panic if the reactor refuses the registration.
    let socket = Async::new(node.socket).map_err(SpawnError::System)?;
    let mut driver = node.driver;
    task::spawn(async move {
        let outcome = run(socket, &mut driver).await;
        unblock_if(driver.has_store(), move || driver.finish(outcome)).await;
    });
    Ok((node.owner, node.events))
}

/// Runs `future`. Returns `None` if `timeout` elapses first.
pub(crate) async fn within<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    async_std::future::timeout(timeout, future).await.ok()
}

/// Runs `work` on the blocking thread pool if it may block, and in place otherwise.
async fn unblock_if<T: Send + 'static>(
    may_block: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    match may_block {
        true => task::spawn_blocking(work).await,
        false => work(),
    }
}

/// What ends the wait between two turns, apart from the timeout.
enum Input {
    Sent(io::Result<usize>),
    Received(io::Result<(usize, SocketAddr)>),
    Work,
}

/// Consumes the socket, so that it is closed when this returns.
async fn run(socket: Async<UdpSocket>, driver: &mut Driver) -> io::Result<()> {
    let mut buffer = vec![0; Driver::RECEIVE_BUFFER_BYTES];
    loop {
        for _ in 0..TURNS_PER_YIELD {
            driver.begin_turn();
            driver.poll_transmit();
            let Next::Wait(timeout) = driver.end_turn() else {
                return Ok(());
            };
            let input = next_input(&socket, driver, &mut buffer);
            // The socket's futures never return `WouldBlock`, so the driver is never `Pending`.
            match within(timeout.unwrap_or(Duration::MAX), input).await {
                Some(Input::Sent(result)) => _ = driver.handle_sent(result),
                Some(Input::Received(result)) => _ = driver.handle_received(result, &buffer)?,
                Some(Input::Work) | None => {}
            }
        }
        task::yield_now().await;
    }
}

async fn next_input(socket: &Async<UdpSocket>, driver: &Driver, buffer: &mut [u8]) -> Input {
    let send = async {
        match driver.pending() {
            Some((to, payload)) => Input::Sent(socket.send_to(payload, to).await),
            None => pending().await,
        }
    };
    let receive = async { Input::Received(socket.recv_from(buffer).await) };
    let work = poll_fn(|cx| driver.poll_work(cx.waker()).map(|()| Input::Work));
    // Any input starts a turn, so `work` can come last, where commands cannot starve the socket.
    or(send, or(receive, work)).await
}
