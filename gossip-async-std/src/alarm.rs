//! The timer of the node's task.

#[cfg(target_os = "linux")]
use std::io;
#[cfg(target_os = "linux")]
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

#[cfg(target_os = "linux")]
use async_io::Async;
use async_io::Timer;

/// A timer that is never postponed, because each change has a cost.
pub(crate) struct Alarm {
    deadline: Option<Instant>,
    /// A kernel timer. Setting it wakes no thread, but setting a `Timer` interrupts the reactor's
    /// thread, which then wakes about ten more times as it backs off.
    #[cfg(target_os = "linux")]
    descriptor: Option<Async<OwnedFd>>,
    /// Used without a kernel timer.
    timer: Timer,
}

impl Alarm {
    /// The precision of the timer. The same deadline yields slightly different timeouts.
    const SLACK: Duration = Duration::from_micros(100);

    pub(crate) fn new() -> Self {
        Self {
            deadline: None,
            #[cfg(target_os = "linux")]
            descriptor: create_descriptor().ok(),
            timer: Timer::never(),
        }
    }

    /// Wakes the task after `timeout`, or earlier.
    pub(crate) fn wake_within(&mut self, cx: &mut Context<'_>, timeout: Duration) {
        let now = Instant::now();
        let Some(latest) = now.checked_add(timeout.saturating_add(Self::SLACK)) else {
            return;
        };
        self.deadline.take_if(|at| *at <= now || *at > latest);
        let is_new = self.deadline.is_none();
        let deadline = *self.deadline.get_or_insert(latest - Self::SLACK);
        #[cfg(target_os = "linux")]
        if let Some(descriptor) = &self.descriptor {
            if arm(descriptor, cx, is_new.then_some(timeout)).is_err() {
                (self.descriptor, self.deadline) = (None, None);
                cx.waker().wake_by_ref();
            }
            return;
        }
        if is_new {
            self.timer.set_at(deadline);
        }
        if Pin::new(&mut self.timer).poll(cx).is_ready() {
            self.deadline = None;
            cx.waker().wake_by_ref();
        }
    }
}

#[cfg(target_os = "linux")]
fn create_descriptor() -> io::Result<Async<OwnedFd>> {
    use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
    let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
    Async::new_nonblocking(timerfd_create(TimerfdClockId::Monotonic, flags)?)
}

/// Sets the kernel timer if there is a new `timeout`, and registers the task's waker.
#[cfg(target_os = "linux")]
fn arm(
    descriptor: &Async<OwnedFd>,
    cx: &mut Context<'_>,
    timeout: Option<Duration>,
) -> io::Result<()> {
    use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
    if let Some(timeout) = timeout {
        // Zero would disarm the timer.
        let timeout = timeout.max(Duration::from_nanos(1));
        let time = Itimerspec {
            it_interval: Timespec::default(),
            it_value: timeout.try_into().map_err(io::Error::other)?,
        };
        timerfd_settime(descriptor, TimerfdTimerFlags::empty(), &time)?;
    }
    // `Ready` may report an expiry from before the timer was set. The next poll registers the
    // waker, and an expiry that still stands is then reported again.
    while descriptor.poll_readable(cx)?.is_ready() {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    #[test]
    fn both_timers_wake_the_task_at_each_earlier_deadline() {
        let mut portable = Alarm::new();
        #[cfg(target_os = "linux")]
        assert!(portable.descriptor.take().is_some());
        for mut alarm in [Alarm::new(), portable] {
            for _ in 0..3 {
                let deadline = Instant::now() + Duration::from_millis(5);
                let expiry = poll_fn(|cx| {
                    let Some(left) = deadline.checked_duration_since(Instant::now()) else {
                        return Poll::Ready(true);
                    };
                    alarm.wake_within(cx, Duration::from_hours(1));
                    alarm.wake_within(cx, left);
                    Poll::Pending
                });
                let missed = async {
                    Timer::after(Duration::from_secs(30)).await;
                    false
                };
                assert!(async_io::block_on(futures_lite::future::or(missed, expiry)));
            }
        }
    }
}
