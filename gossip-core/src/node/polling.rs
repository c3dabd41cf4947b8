//! Merges the event queue with the queues of direct messages and their outcomes.

#[cfg(feature = "messages")]
use super::events::Pass;
use super::machine::Node;
use crate::api::event::Event;

impl Node {
    /// Returns the next event, or `None` if there is none until the next input.
    pub fn poll_event(&mut self) -> Option<Event> {
        let event = self.next_event();
        #[cfg(feature = "queries")]
        if let Some(Event::Query { token, .. }) = &event {
            self.on_request_taken(*token);
        }
        event
    }

    fn next_event(&mut self) -> Option<Event> {
        #[cfg(feature = "messages")]
        if self.direct.has_event() {
            return self.continue_pass().or_else(|| {
                self.pass = Pass {
                    events: self.events.len(),
                    outcomes: self.direct.sender.unpolled(),
                    messages: self.direct.inbox.unpolled(),
                };
                self.continue_pass()
            });
        }
        let event = self.events.pop();
        #[cfg(feature = "messages")]
        {
            self.pass = Pass::default();
            if matches!(event, Some(Event::LeaveCompleted)) {
                self.direct.close_events();
            }
        }
        event
    }

    /// Whether an event is ready to be polled.
    #[must_use]
    pub fn has_event(&self) -> bool {
        #[cfg(feature = "messages")]
        if self.direct.has_event() {
            return true;
        }
        !self.events.is_empty()
    }

    #[cfg(feature = "messages")]
    fn continue_pass(&mut self) -> Option<Event> {
        let is_last = matches!(self.events.peek(), Some(Event::LeaveCompleted));
        let (pass, direct) = (&mut self.pass, &mut self.direct);
        take_one(&mut pass.events, || {
            (!is_last).then(|| self.events.pop())?
        })
        .or_else(|| take_one(&mut pass.outcomes, || direct.sender.poll_outcome()))
        .or_else(|| take_one(&mut pass.messages, || direct.inbox.poll()))
    }
}

#[cfg(feature = "messages")]
fn take_one(remaining: &mut usize, poll: impl FnOnce() -> Option<Event>) -> Option<Event> {
    *remaining = remaining.checked_sub(1)?;
    poll()
}
