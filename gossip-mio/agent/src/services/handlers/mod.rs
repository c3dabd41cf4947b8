//! Handlers: the programs configured in `[[on]]` sections.
//!
//! The event thread only matches events against the rules and queues them. Each rule has its own
//! queue, worker thread and output pipe, so a program that hangs delays only its own rule.

mod entry;
mod failures;
mod known_keys;
mod map_rules;
mod output;
mod own_attributes;
mod process;
mod queue;
mod state_rules;
mod variables;

use std::collections::BTreeMap;
use std::mem;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use gossip_mio::Handle;
use gossip_mio::gossip_core::{self, Key};
use serde_json::Value;

pub(crate) use self::entry::Entry;
pub(crate) use self::failures::FailingRule;
use self::failures::Streak;
use self::known_keys::KnownKeys;
use self::output::OutputLog;
use self::process::{Failed, Invocation, Stdout};
use self::queue::{Queue, Skipped};
use crate::base::answer::{AnswerError, ErrorKind};
use crate::base::gaps;
use crate::output::report::{Line, Tone, print_diagnostic};
use crate::platform::children;
use crate::services::cut_off::CutOff;
use crate::settings::rule::Rule;

/// The maximum number of queries that one rule answers at once. Further queries fail instead of
/// waiting, because their requesters' deadlines are unknown.
const MAX_RUNNING_QUERIES: usize = 16;

/// Counters of handler outcomes.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) done: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) killed: AtomicU64,
    pub(crate) skipped: AtomicU64,
}

/// The runtime state of one rule. It survives reloads, which keeps the rule's events in order.
#[derive(Debug)]
struct Lane {
    state: Mutex<LaneState>,
    idle: Condvar,
    output: OutputLog,
}

#[derive(Debug)]
struct LaneState {
    rule: Arc<Rule>,
    /// Whether a reload has removed the rule. It then only finishes its queue.
    is_removed: bool,
    queue: Queue,
    /// The number of worker threads: at most one for an event rule.
    workers: usize,
    /// The events skipped since the queue was last empty.
    skipped: Skipped,
    /// The keys of a `map_changed` rule.
    keys: Option<KnownKeys>,
    /// Whether a gap was logged since the last run.
    has_logged_gap: bool,
    /// The failures since the last successful run.
    failures: Option<Streak>,
}

impl Lane {
    fn new(rule: &Rule) -> Self {
        Self {
            state: Mutex::new(LaneState {
                rule: Arc::new(rule.clone()),
                is_removed: false,
                queue: Queue::default(),
                workers: 0,
                skipped: Skipped::default(),
                keys: None,
                has_logged_gap: false,
                failures: None,
            }),
            idle: Condvar::new(),
            output: OutputLog::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, LaneState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LaneState {
    fn wants(&self, event: &Value) -> bool {
        !self.is_removed && self.rule.matches(event)
    }

    /// Queues an event or records a gap, if it concerns this event rule.
    fn offer(&mut self, entry: &Arc<Entry>, shown: &[Key]) -> Option<Skipped> {
        if self.is_removed || self.rule.answers_queries() {
            return None;
        }
        let (rule, event) = (Arc::clone(&self.rule), entry.object.get("event")?.as_str()?);
        if event == "member_moved" && rule.misses_moves() {
            let line = Line::new("lagged", "lagged", Tone::Doubt)
                .with_details("a member has moved, and this rule does not list member_moved");
            let skipped =
                self.queue
                    .push_marker(Arc::new(Entry::new(entry.seq, SystemTime::now(), &line)));
            self.on_skipped(skipped);
            return Some(skipped);
        }
        let lost: Vec<_> = (rule.events())
            .filter(|kind| gaps::replaces(event, kind))
            .filter(|kind| *kind != "map_changed" || self.take_key_changes())
            .collect();
        // A program that acts on a broadcast, say by rebooting, must not run without one.
        let mut skipped =
            if rule.has_several_events() && lost.iter().copied().any(gaps::reports_state) {
                self.queue.push_marker(Arc::clone(entry))
            } else if self.wants(&entry.object) {
                self.queue.push(Arc::clone(entry))
            } else if lost.is_empty() {
                return None;
            } else {
                if !mem::replace(&mut self.has_logged_gap, true) {
                    warn(
                        &rule,
                        "may have missed events: its next run gets GOSSIP_MISSED",
                    );
                }
                if lost.contains(&"map_changed") {
                    self.recover_keys(entry.seq, shown)
                } else {
                    Skipped::default()
                }
            };
        self.on_skipped(skipped);
        if !lost.is_empty() {
            self.queue.note_gap();
            skipped.lost += 1;
        }
        Some(skipped)
    }

    /// Records skipped events, and warns about the first of each kind in a backlog.
    fn on_skipped(&mut self, skipped: Skipped) {
        if self.skipped.superseded == 0 && skipped.superseded > 0 {
            warn(
                &self.rule,
                "is falling behind: skipping events that newer ones supersede",
            );
        }
        if self.skipped.lost == 0 && skipped.lost > 0 {
            warn(
                &self.rule,
                "has a full queue: dropping its oldest events. Make it faster, or narrow its where",
            );
        }
        self.skipped.superseded += skipped.superseded;
        self.skipped.lost += skipped.lost;
    }
}

fn warn(rule: &Rule, problem: &str) {
    print_diagnostic("warning", &format!("{} {problem}", rule.label()));
}

/// The parts of a running agent that its rules use.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) handle: Handle,
    pub(crate) cut_off: Arc<CutOff>,
    /// The prefixes of `--watch-map`.
    pub(crate) shown_prefixes: Vec<Key>,
}

/// An agent's handlers.
#[derive(Debug, Default)]
pub(crate) struct Handlers {
    /// The current rules in the order of the file, then the removed ones that are still busy.
    lanes: Mutex<Vec<Arc<Lane>>>,
    /// The control socket, which programs receive as `GOSSIP_SOCKET`.
    socket: Option<PathBuf>,
    context: OnceLock<Arc<Context>>,
    own_attributes: Mutex<Option<BTreeMap<Key, gossip_core::Value>>>,
    /// The sequence number of the latest event.
    latest_seq: AtomicU64,
    pub(crate) counts: Counts,
}

impl Handlers {
    pub(crate) fn new(rules: &[Rule], socket: Option<PathBuf>) -> Self {
        children::start_reaper();
        let handlers = Self {
            socket,
            ..Self::default()
        };
        handlers.replace(rules);
        handlers
    }

    /// Connects the rules to the running agent.
    pub(crate) fn start(self: &Arc<Self>, context: Context) {
        self.context.get_or_init(|| Arc::new(context));
        self.activate_rules();
    }

    /// Starts the rules that follow state, and reports those that cannot run.
    pub(crate) fn activate_rules(self: &Arc<Self>) {
        let Some(context) = self.context.get() else {
            return;
        };
        for lane in self.lanes().iter() {
            let mut state = lane.state();
            if state.is_removed {
                continue;
            }
            if state.is_silenced_by(&context.shown_prefixes) {
                state.on_blocked(
                    "can never run, because --watch-map excludes its keys: add their prefix",
                );
            } else if state.rule.follows_state() && state.workers == 0 {
                let (handlers, lane, context) =
                    (Arc::clone(self), Arc::clone(lane), Arc::clone(context));
                let thread = thread::Builder::new().name("handler".to_owned());
                match thread.spawn(move || handlers.follow(&lane, &context)) {
                    Ok(_) => state.workers = 1,
                    Err(e) => state.on_blocked(&format!("cannot start until the next reload: {e}")),
                }
            }
        }
    }

    fn lanes(&self) -> MutexGuard<'_, Vec<Arc<Lane>>> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the rules. An unchanged or edited rule takes over its predecessor's queue.
    pub(crate) fn replace(&self, rules: &[Rule]) {
        // Closer matches come first, so that a new rule cannot take an unchanged rule's queue.
        const SIMILARITIES: [fn(&Rule, &Rule) -> bool; 4] = [
            |old, new| old.trigger == new.trigger && old.run == new.run && old.filter == new.filter,
            |old, new| old.run == new.run && old.filter == new.filter,
            |old, new| old.run == new.run,
            |old, new| old.filter == new.filter,
        ];
        let mut lanes = self.lanes();
        let mut old = mem::take(&mut *lanes);
        let mut inherited = vec![None; rules.len()];
        for is_similar in SIMILARITIES {
            let unmatched = rules.iter().zip(&mut inherited);
            for (rule, slot) in unmatched.filter(|(_, slot)| slot.is_none()) {
                let position = old.iter().position(|lane| {
                    let state = lane.state();
                    state.rule.trigger.overlaps(&rule.trigger) && is_similar(&state.rule, rule)
                });
                *slot = position.map(|position| old.remove(position));
            }
        }
        for (rule, lane) in rules.iter().zip(inherited) {
            let lane = lane.unwrap_or_else(|| Arc::new(Lane::new(rule)));
            let mut state = lane.state();
            state.on_reload(rule);
            (state.rule, state.is_removed) = (Arc::new(rule.clone()), false);
            drop(state);
            lanes.push(lane);
        }
        lanes.extend(old.into_iter().filter(|lane| {
            let mut state = lane.state();
            state.is_removed = true;
            state.workers > 0
        }));
    }

    /// Queues the event `seq` for every event rule that matches it. Builds it only if there are rules.
    pub(crate) fn take(self: &Arc<Self>, seq: u64, entry: impl FnOnce() -> Entry) {
        self.latest_seq.store(seq, Ordering::Relaxed);
        if !self.lanes().is_empty() {
            self.dispatch(&Arc::new(entry()), |_| true);
        }
    }

    fn dispatch(self: &Arc<Self>, entry: &Arc<Entry>, is_eligible: fn(&Rule) -> bool) {
        let shown = self
            .context
            .get()
            .map(|context| context.shown_prefixes.as_slice())
            .unwrap_or_default();
        for lane in self.lanes().iter() {
            let mut state = lane.state();
            if !is_eligible(&state.rule) {
                continue;
            }
            let Some(skipped) = state.offer(entry, shown) else {
                continue;
            };
            self.count_skipped(skipped.superseded + skipped.lost);
            if state.workers == 0 {
                let (handlers, lane) = (Arc::clone(self), Arc::clone(lane));
                let thread = thread::Builder::new().name("handler".to_owned());
                match thread.spawn(move || handlers.drain(&lane)) {
                    Ok(_) => state.workers = 1,
                    Err(e) => warn(&state.rule, &format!("waits for its next event: {e}")),
                }
            }
        }
    }

    /// Whether any rule takes the events with this name.
    pub(crate) fn has_rule_for(&self, event: &str) -> bool {
        self.lanes()
            .iter()
            .any(|lane| lane.state().rule.takes(event))
    }

    fn count_skipped(&self, count: u64) {
        self.counts.skipped.fetch_add(count, Ordering::Relaxed);
    }

    /// The loop of an event rule's worker thread, which ends when the queue is empty.
    fn drain(&self, lane: &Lane) {
        let mut state = lane.state();
        while let Some((entry, missed)) = state.queue.pop() {
            state.has_logged_gap = false;
            let rule = Arc::clone(&state.rule);
            drop(state);
            let mut variables = variables::of_event(&entry.object);
            variables.extend(variables::missed(missed));
            let input = format!("{}\n", entry.object);
            let outcome = self.run(lane, &rule, variables, input.as_bytes(), Stdout::Log);
            state = lane.state();
            // Otherwise a hung program would keep starting for hours after its rule was removed.
            if state.is_removed && matches!(outcome, Err(Failed::Timeout(_))) {
                let lost = mem::take(&mut state.queue).len();
                state.skipped.lost += lost;
                self.count_skipped(lost);
            }
        }
        let Skipped { superseded, lost } = mem::take(&mut state.skipped);
        if superseded + lost > 0 {
            let summary = format!("skipped {superseded} superseded events and lost {lost} others");
            warn(&state.rule, &summary);
        }
        state.workers = 0;
        lane.idle.notify_all();
    }

    /// Starts the first query rule that matches a `query` event, which calls `reply` once with its
    /// result. Returns whether there is such a rule.
    pub(crate) fn answer(
        self: &Arc<Self>,
        event: &Value,
        payload: &[u8],
        reply: impl Fn(Result<Vec<u8>, AnswerError>) + Clone + Send + 'static,
    ) -> bool {
        let lanes = self.lanes();
        let mut states = lanes.iter().map(|lane| (lane, lane.state()));
        let found = states.find(|(_, state)| state.rule.answers_queries() && state.wants(event));
        let Some((lane, mut state)) = found else {
            return false;
        };
        let (handlers, lane, rule) = (Arc::clone(self), Arc::clone(lane), Arc::clone(&state.rule));
        let (variables, payload, send) =
            (variables::of_event(event), payload.to_vec(), reply.clone());
        let work = move || {
            let outcome = handlers.run(&lane, &rule, variables, &payload, Stdout::Answer);
            // The slot is free before the requester can send its next query.
            lane.state().workers -= 1;
            send(outcome.map_err(|failed| failed.to_answer()));
            lane.idle.notify_all();
        };
        let thread = thread::Builder::new().name("query".to_owned());
        if state.workers < MAX_RUNNING_QUERIES && thread.spawn(work).is_ok() {
            state.workers += 1;
            return true;
        }
        let reason = format!("is already answering {} queries", state.workers);
        warn(&state.rule, &reason);
        drop(state);
        self.count_skipped(1);
        reply(Err(AnswerError::new(ErrorKind::Busy, &reason)));
        true
    }

    /// Runs a rule's program once, and counts and logs the outcome.
    fn run(
        &self,
        lane: &Lane,
        rule: &Rule,
        variables: Vec<(String, String)>,
        input: &[u8],
        stdout: Stdout,
    ) -> Result<Vec<u8>, Failed> {
        let invocation = Invocation {
            rule,
            variables,
            socket: self.socket.as_deref(),
            input,
            stdout,
        };
        let outcome = lane.output.capture(rule.label(), |log| invocation.run(log));
        let outcome = outcome.unwrap_or_else(|e| Err(Failed::Start(e)));
        let count = match &outcome {
            Ok(_) => &self.counts.done,
            Err(Failed::Timeout(_)) => &self.counts.killed,
            Err(_) => &self.counts.failed,
        };
        lane.state().on_outcome(rule, outcome.as_ref().err());
        count.fetch_add(1, Ordering::Relaxed);
        if let Err(failed) = &outcome {
            warn(rule, &failed.to_string());
        }
        outcome
    }

    /// Waits at most `timeout` for all handlers. Programs still running then outlive the agent.
    pub(crate) fn finish(&self, timeout: Duration) {
        let begun = Instant::now();
        let lanes = self.lanes().clone();
        for lane in lanes {
            let left = timeout.saturating_sub(begun.elapsed());
            let is_busy = |state: &mut LaneState| state.workers > 0;
            let waited = lane.idle.wait_timeout_while(lane.state(), left, is_busy);
            let state = waited.unwrap_or_else(PoisonError::into_inner).0;
            lane.output.hand_over();
            let queued = state.queue.len();
            if queued > 0 {
                let problem = format!("still has {queued} queued events as the agent exits");
                warn(&state.rule, &problem);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(filter: &str, program: &str) -> Rule {
        let text = format!("event = 'map_changed'\nwhere.key = '{filter}'\nrun = ['{program}']");
        toml::from_str(&text).unwrap()
    }

    #[test]
    fn reloaded_rules_take_over_the_queue_of_their_closest_predecessor() {
        let handlers = Handlers::new(&[rule("a", "x"), rule("b", "y"), rule("c", "z")], None);
        let before = handlers.lanes().clone();
        handlers.replace(&[
            rule("new", "x"),
            rule("c", "edited"),
            rule("edited", "y"),
            rule("a", "x"),
        ]);
        let origin = |lane: &Arc<Lane>| before.iter().position(|old| Arc::ptr_eq(old, lane));
        let origins: Vec<_> = handlers.lanes().iter().map(origin).collect();
        assert_eq!(origins, [None, Some(2), Some(1), Some(0)]);
    }

    #[test]
    fn a_gap_runs_only_the_rules_that_may_have_missed_a_change_of_state() {
        let config = gossip_mio::Config::new("a", "127.0.0.1:0".parse().unwrap());
        let (handle, _) = gossip_mio::spawn(config).unwrap();
        let [single, list] = ["'member_down'", "['member_up', 'member_down']"]
            .map(|event| toml::from_str(&format!("event = {event}\nrun = ['z']")).unwrap());
        let handlers = Arc::new(Handlers::new(
            &[rule("a/*", "x"), rule("b/*", "y"), single, list],
            None,
        ));
        handle.map().put("a/1", "v").unwrap();
        handlers.watch_map(&handle);
        let marker = Arc::new(Entry::new(
            1,
            SystemTime::now(),
            &Line::new("lagged", "lagged", Tone::Doubt),
        ));
        let runs = || -> Vec<usize> {
            let runs = |lane: &Arc<Lane>| {
                lane.state().offer(&marker, &[]);
                std::iter::from_fn(|| lane.state().queue.pop()).count()
            };
            handlers.lanes().iter().map(runs).collect()
        };
        assert_eq!(runs(), [0, 0, 0, 1]);
        handle.map().put("b/1", "v").unwrap();
        handle.map().put("b/2", "v").unwrap();
        assert_eq!(runs(), [0, 2, 0, 1]);
        assert_eq!(runs(), [0, 0, 0, 1]);
    }

    #[test]
    fn a_busy_rule_that_is_removed_and_restored_keeps_its_queue() {
        let handlers = Handlers::new(&[rule("a", "x"), rule("idle", "y")], None);
        let lane = Arc::clone(&handlers.lanes()[0]);
        lane.state().workers = 1;
        let event = serde_json::json!({ "event": "map_changed", "key": "a" });
        handlers.replace(&[]);
        assert_eq!(handlers.lanes().len(), 1);
        assert!(!lane.state().wants(&event));
        handlers.replace(&[rule("a", "x")]);
        assert!(Arc::ptr_eq(&handlers.lanes()[0], &lane));
        assert!(lane.state().wants(&event));
    }
}
