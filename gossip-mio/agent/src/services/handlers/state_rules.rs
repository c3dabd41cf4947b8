//! Runs `watch` and `members` rules: with the latest state, once per difference, and with retries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError::{self, Disconnected, Timeout};
use std::time::{Duration, Instant};
use std::{mem, thread};

use gossip_mio::NoEvent;
use gossip_net::{MemberFilter, MemberSnapshot};

use super::process::Stdout;
use super::{Context, Handlers, Lane};
use crate::output::json::into_escaped;
use crate::services::cut_off::{CutOff, Filter};
use crate::settings::rule::{Rule, Trigger};

/// The interval at which an idle rule checks for a reload, the sync or a due retry.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two reads of the members, each of which copies all of them.
const MEMBER_READ_PAUSE: Duration = Duration::from_millis(100);

/// The bounds of the delay before a failed run is repeated.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(1);

/// A state as JSON, `Timeout` if there is no new one, or `Disconnected` once the node has stopped.
type Polled = Result<String, RecvTimeoutError>;

impl Handlers {
    /// The thread of a rule, which ends with the rule or the node.
    pub(super) fn follow(&self, lane: &Lane, context: &Context) {
        let trigger = lane.state().rule.trigger.clone();
        if let Trigger::Watch(prefix) = trigger {
            let variables = [("GOSSIP_PREFIX".to_owned(), prefix.clone())];
            self.deliver(lane, &variables, entries(context, &prefix));
        } else {
            self.deliver(lane, &[], members(context));
        }
    }

    fn deliver(
        &self,
        lane: &Lane,
        variables: &[(String, String)],
        mut poll: impl FnMut(&Arc<Rule>) -> Polled,
    ) {
        // The program and the input of the last run.
        let (mut program, mut input) = (None, String::new());
        let mut retry: Option<(Instant, Duration)> = None;
        let mut selecting = Arc::clone(&lane.state().rule);
        loop {
            let polled = poll(&selecting);
            let mut state = lane.state();
            if state.is_removed || polled == Err(Disconnected) {
                state.workers = 0;
                return lane.idle.notify_all();
            }
            let rule = Arc::clone(&state.rule);
            drop(state);
            let mut is_due = program.as_ref() != Some(&rule.run)
                || retry.is_some_and(|(failed, delay)| failed.elapsed() >= delay);
            if let Ok(text) = polled {
                let latest = into_escaped(text) + "\n";
                is_due |= latest != input;
                input = latest;
            }
            // After a reload, the program must not get what another `where` has selected.
            if (&rule.trigger, &rule.filter) != (&selecting.trigger, &selecting.filter) {
                input.clear();
            }
            selecting = Arc::clone(&rule);
            if is_due && !input.is_empty() {
                let outcome = self.run(
                    lane,
                    &rule,
                    variables.to_vec(),
                    input.as_bytes(),
                    Stdout::Log,
                );
                let delay =
                    retry.map_or(MIN_RETRY_DELAY, |(_, last)| MAX_RETRY_DELAY.min(last * 2));
                retry = outcome.is_err().then(|| (Instant::now(), delay));
                program = Some(rule.run.clone());
            }
        }
    }
}

/// Polls the entries under a prefix.
fn entries(context: &Context, prefix: &str) -> impl FnMut(&Arc<Rule>) -> Polled {
    let watch = move || context.handle.map().watch_prefix(prefix).into_iter();
    let (mut updates, mut entries, mut has_synced) = (watch(), BTreeMap::new(), false);
    move |_| {
        if !has_synced && context.cut_off.withholds_map().is_none() {
            // Only a snapshot from after the sync is known to be complete.
            (updates, has_synced) = (watch(), true);
        }
        let update = updates.next_timeout(POLL_INTERVAL)?;
        if !has_synced {
            return Err(Timeout);
        }
        update.apply_to(&mut entries);
        // Keys and values always serialise.
        Ok(serde_json::to_string(&entries).unwrap_or_default())
    }
}

/// The list of one version of a rule.
struct Pool<'a> {
    cut_off: &'a CutOff,
    rule: Arc<Rule>,
    filter: Arc<Filter>,
}

impl<'a> Pool<'a> {
    fn new(cut_off: &'a CutOff, rule: &Arc<Rule>) -> Self {
        let selecting = Arc::clone(rule);
        Self {
            cut_off,
            rule: Arc::clone(rule),
            filter: Arc::new(move |member| selecting.select(member).is_some()),
        }
    }
}

impl Drop for Pool<'_> {
    fn drop(&mut self) {
        self.cut_off.on_list_dropped(&self.filter);
    }
}

/// Polls the members that a rule selects.
fn members(context: &Context) -> impl FnMut(&Arc<Rule>) -> Polled {
    let watch = || context.handle.watch_members_where(MemberFilter::up());
    let (mut updates, mut members, mut was_withheld) = (watch(), Vec::new(), true);
    let mut pool: Option<Pool<'_>> = None;
    move |rule| {
        thread::sleep(MEMBER_READ_PAUSE);
        match updates.next_timeout(POLL_INTERVAL) {
            Ok(latest) => members = latest,
            Err(NoEvent::Yet) => {}
            Err(NoEvent::Ended) => return Err(Disconnected),
        }
        pool.take_if(|pool| !Arc::ptr_eq(&pool.rule, rule));
        let Pool { filter, .. } = &*pool.get_or_insert_with(|| Pool::new(&context.cut_off, rule));
        let live = members
            .iter()
            .filter(|it| filter(it))
            .map(|it| MemberSnapshot::clone(it))
            .collect();
        let Ok(listed) = context.cut_off.members(filter, live) else {
            was_withheld = true;
            return Err(Timeout);
        };
        if mem::take(&mut was_withheld) {
            // This list may predate the end of the doubt. A new watch yields at once.
            updates = watch();
            return Err(Timeout);
        }
        let list: Vec<_> = listed.iter().filter_map(|it| rule.select(it)).collect();
        Ok(serde_json::Value::from(list).to_string())
    }
}
