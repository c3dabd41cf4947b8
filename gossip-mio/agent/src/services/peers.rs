//! Queries between agents, which they answer automatically.
//!
//! Their topics start with `gossip/`. Neither the queries nor the answers are printed or added to
//! the journal, because one query to a thousand members would drown out all other events.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use gossip_mio::Handle;
use gossip_mio::gossip_core::{
    self, AnswerToken, Command, CommandError, Event, Key, Member, Node, NodeId, QueryId, Status,
    Targets,
};
use serde_json::{Value, json};

use crate::base::answer::AnswerError;
use crate::output::report::print_diagnostic;
use crate::services::diagnosis::Diagnosis;
use crate::services::health::{Health, Transfers};
use crate::services::key_changes::{self, ChangeRequest, ChangeResult, KeyReport};
pub(crate) use crate::services::question::Question;
use crate::services::shorten::shorten;
use crate::services::silence::{Refusers, SilenceCause, retry_refused};
use crate::services::since::Since;
use crate::storage::keys::KeyFile;
use crate::storage::roster::Roster;
use crate::storage::unused::UnusedStores;

/// The timeout for queries that are answered immediately.
pub(crate) const PEER_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a received query counts as proof that the path from its sender works. During a
/// connectivity test, members query each other at about the same time.
const RECENT_QUERY_WINDOW: Duration = Duration::from_secs(6);

/// How long to wait for `QueryDone` beyond the query's timeout.
const QUERY_DONE_GRACE: Duration = Duration::from_secs(2);

/// The maximum number of member ids in a payload, which is limited to 1024 bytes.
const MAX_IDS_PER_PAYLOAD: usize = 40;

/// The number of member ids that fit at the lowest `max_datagram`.
const MAX_IDS_PER_SMALL_PAYLOAD: usize = 10;

/// How many of the longest-running members are asked when other members went down or left, if that
/// was before this agent joined.
const HISTORY_QUERY_MEMBERS: usize = 3;

/// The first id for queries between agents. Those from the control socket are numbered from 1.
const FIRST_PEER_QUERY_ID: u64 = 1 << 63;

/// Another agent's answer.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) from: NodeId,
    /// The round-trip time.
    pub(crate) took: Duration,
    /// The local wall-clock time of arrival.
    pub(crate) wall: SystemTime,
    /// The payload, or null if it is not JSON.
    pub(crate) body: Value,
}

/// The members that one member cannot reach.
#[derive(Debug, Default)]
pub(crate) struct Unreached {
    /// The number of other members that it knows.
    pub(crate) knows: usize,
    /// Unreachable members whose own queries do arrive, so only the path to them is broken.
    pub(crate) heard: Vec<NodeId>,
    pub(crate) unheard: Vec<NodeId>,
    /// Whether the lists were cut to fit `max_datagram`.
    pub(crate) is_shortened: bool,
}

impl Unreached {
    fn form(&self) -> Value {
        json!({ "knows": self.knows, "heard": self.heard, "unheard": self.unheard })
    }

    /// Parses an answer, or returns `None` if it is malformed.
    pub(crate) fn of(body: &Value) -> Option<Self> {
        let ids = |field: &str| serde_json::from_value(body.get(field)?.clone()).ok();
        Some(Self {
            knows: usize::try_from(body.get("knows")?.as_u64()?).ok()?,
            heard: ids("heard")?,
            unheard: ids("unheard")?,
            is_shortened: body.get("partial").is_some(),
        })
    }

    pub(crate) fn has(&self, id: NodeId) -> bool {
        self.heard.contains(&id) || self.unheard.contains(&id)
    }

    /// Whether the lists may have been truncated.
    pub(crate) fn is_partial(&self) -> bool {
        self.is_shortened || self.heard.len() + self.unheard.len() >= MAX_IDS_PER_PAYLOAD
    }
}

/// A query in progress.
#[derive(Debug)]
struct PendingQuery {
    begun: Instant,
    replies: Vec<Reply>,
    refused: Vec<NodeId>,
    missing: Vec<NodeId>,
    is_over: bool,
}

#[derive(Debug, Default)]
struct PendingQueries {
    count: u64,
    open: HashMap<QueryId, PendingQuery>,
}

/// Sends and answers the queries between agents.
#[derive(Debug)]
pub(crate) struct Peers {
    handle: Handle,
    keys: Option<Arc<KeyFile>>,
    surveys: Mutex<PendingQueries>,
    /// When each member's latest query arrived.
    heard: Mutex<HashMap<NodeId, Instant>>,
    refusers: Refusers,
    updated: Condvar,
    since: Mutex<Since>,
    /// Whether a `fetch_status_history` thread is running.
    is_fetching_history: AtomicBool,
    roster: Option<Roster>,
    unused_stores: UnusedStores,
    /// Whether this node publishes a network coordinate.
    has_coordinates: bool,
    max_member_state: Option<u32>,
    shared_settings: Value,
    ids_per_query: usize,
    diagnosis: Option<Arc<Diagnosis>>,
}

impl Peers {
    pub(crate) fn new(handle: Handle, keys: Option<Arc<KeyFile>>, roster: Option<Roster>) -> Self {
        Self {
            handle,
            keys,
            surveys: Mutex::default(),
            heard: Mutex::default(),
            refusers: Refusers::default(),
            updated: Condvar::new(),
            since: Mutex::default(),
            is_fetching_history: AtomicBool::new(false),
            roster,
            unused_stores: UnusedStores::default(),
            has_coordinates: false,
            max_member_state: None,
            shared_settings: Value::Null,
            ids_per_query: MAX_IDS_PER_PAYLOAD,
            diagnosis: None,
        }
    }

    /// Reports the relevant parts of the node's configuration and diagnosis to other agents.
    pub(crate) fn configured(
        self,
        config: &gossip_core::Config,
        diagnosis: Arc<Diagnosis>,
    ) -> Self {
        Self {
            diagnosis: Some(diagnosis),
            has_coordinates: config.coordinates,
            max_member_state: Some(config.max_member_state),
            shared_settings: super::shared_settings::of(config),
            ids_per_query: match config.max_datagram {
                ..1200 => MAX_IDS_PER_SMALL_PAYLOAD,
                _ => MAX_IDS_PER_PAYLOAD,
            },
            ..self
        }
    }

    pub(crate) fn with_unused_stores(self, unused_stores: UnusedStores) -> Self {
        Self {
            unused_stores,
            ..self
        }
    }

    /// The file names of the stores beside this agent's that no agent uses.
    pub(crate) fn unused_stores(&self) -> Vec<String> {
        self.unused_stores.names()
    }

    /// Checks on disk which stores are still unused.
    pub(crate) fn refresh_unused_stores(&self) {
        self.unused_stores.refresh();
    }

    /// Removes a member from the member table, the roster and the lists that have kept it.
    pub(crate) fn forget(&self, id: NodeId) -> Result<(), CommandError> {
        let removed = self.handle.command(Command::Forget { id });
        if !matches!(removed, Ok(()) | Err(CommandError::UnknownMember(_))) {
            return removed;
        }
        let was_missing = self.roster().is_some_and(|roster| roster.forget(id));
        let was_lost = (self.diagnosis.as_ref()).is_some_and(|it| it.cut_off.forget(id));
        if was_missing || was_lost {
            Ok(())
        } else {
            removed
        }
    }

    /// The members of the previous run, if this agent has a store.
    pub(crate) const fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    fn since(&self) -> MutexGuard<'_, Since> {
        self.since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When a member's status last changed, for changes that the member does not publish itself.
    pub(crate) fn changed(&self, id: NodeId) -> Option<SystemTime> {
        self.since().get(id)
    }

    /// The key file, if this agent has one.
    pub(crate) fn key_file(&self) -> Option<&KeyFile> {
        self.keys.as_deref()
    }

    fn surveys(&self) -> MutexGuard<'_, PendingQueries> {
        self.surveys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The members whose queries arrived within `RECENT_QUERY_WINDOW`.
    fn heard(&self) -> MutexGuard<'_, HashMap<NodeId, Instant>> {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.retain(|_, at| at.elapsed() < RECENT_QUERY_WINDOW);
        heard
    }

    /// Queries members, and blocks until all have answered or `timeout` has passed. Repeats
    /// a diagnostic query to those that refuse it.
    ///
    /// # Errors
    /// A message for the client.
    pub(crate) fn ask(
        &self,
        question: Question,
        targets: Targets,
        timeout: Duration,
    ) -> Result<Vec<Reply>, String> {
        retry_refused(targets, |targets| {
            let mut survey = self.survey(question, &Value::Null, targets, timeout)?;
            if !matches!(question, Question::Ping | Question::Health | Question::Keys) {
                survey.refused.clear();
            }
            Ok((survey.replies, survey.refused))
        })
    }

    /// Like `ask`, with a JSON payload and without repeats.
    pub(crate) fn ask_about(
        &self,
        question: Question,
        about: &Value,
        targets: Targets,
        timeout: Duration,
    ) -> Result<Vec<Reply>, String> {
        Ok(self.survey(question, about, targets, timeout)?.replies)
    }

    fn survey(
        &self,
        question: Question,
        about: &Value,
        targets: Targets,
        timeout: Duration,
    ) -> Result<PendingQuery, String> {
        let payload = match about {
            Value::Null => gossip_core::Value::default(),
            about => encoded(about),
        };
        let name = Key::new(question.name()).map_err(|e| e.to_string())?;
        let mut surveys = self.surveys();
        surveys.count += 1;
        let id = QueryId(FIRST_PEER_QUERY_ID + surveys.count);
        let survey = PendingQuery {
            begun: Instant::now(),
            replies: Vec::new(),
            refused: Vec::new(),
            missing: Vec::new(),
            is_over: false,
        };
        surveys.open.insert(id, survey);
        drop(surveys);
        let asked = self.handle.command(Command::Query {
            id,
            targets,
            name,
            payload,
            timeout,
        });
        let reply_timeout = match asked {
            Ok(()) => timeout.saturating_add(QUERY_DONE_GRACE),
            Err(_) => Duration::ZERO,
        };
        let goes_on =
            |surveys: &mut PendingQueries| surveys.open.get(&id).is_some_and(|one| !one.is_over);
        let waited = self
            .updated
            .wait_timeout_while(self.surveys(), reply_timeout, goes_on);
        let mut surveys = waited.unwrap_or_else(PoisonError::into_inner).0;
        let survey = surveys.open.remove(&id);
        drop(surveys);
        asked.map_err(|e| e.to_string())?;
        let survey = survey.filter(|survey| survey.is_over);
        if let Some(survey) = &survey {
            let answered = survey.replies.iter().map(|reply| reply.from);
            self.handle.read(|node| {
                self.refusers
                    .update(node, answered, &survey.missing, &survey.refused)
            });
        }
        survey.ok_or_else(|| {
            "the agent is not processing responses: check that its output is being read".to_owned()
        })
    }

    /// Why a member did not answer this agent's last query, unless that is a fault.
    pub(crate) fn silence(&self, id: NodeId) -> Option<SilenceCause> {
        self.handle.read(|node| self.refusers.silence(node, id))
    }

    pub(crate) const fn refusers(&self) -> &Refusers {
        &self.refusers
    }

    /// Handles an event. Returns whether it belonged to a query between agents.
    pub(crate) fn take(self: &Arc<Self>, event: &Event) -> bool {
        match event {
            Event::Query {
                from,
                token,
                name,
                payload,
                ..
            } => match Question::of(name) {
                Some(question) => {
                    self.heard().insert(*from, Instant::now());
                    self.answer(question, *from, *token, payload);
                }
                // A query from a newer version, or a misspelt one.
                None if name.as_str().starts_with("gossip/") => {
                    let error = gossip_core::Value::new(AnswerError::unhandled().encode());
                    self.reply(*token, error.unwrap_or_default());
                }
                None => return false,
            },
            Event::Answer {
                query,
                from,
                payload,
            } if query.0 >= FIRST_PEER_QUERY_ID => {
                if let Some(survey) = self.surveys().open.get_mut(query) {
                    survey.replies.push(Reply {
                        from: *from,
                        took: survey.begun.elapsed(),
                        wall: SystemTime::now(),
                        body: serde_json::from_slice(payload.as_bytes()).unwrap_or_default(),
                    });
                }
            }
            Event::QueryRefused { query, from, .. } if query.0 >= FIRST_PEER_QUERY_ID => {
                if let Some(survey) = self.surveys().open.get_mut(query) {
                    survey.refused.push(*from);
                }
            }
            Event::QueryDone { query, missing, .. } if query.0 >= FIRST_PEER_QUERY_ID => {
                if let Some(survey) = self.surveys().open.get_mut(query) {
                    survey.missing.clone_from(missing);
                    survey.is_over = true;
                }
                self.updated.notify_all();
            }
            event => {
                self.since().follow(event, SystemTime::now());
                return false;
            }
        }
        true
    }

    fn answer(
        self: &Arc<Self>,
        question: Question,
        from: NodeId,
        token: AnswerToken,
        about: &gossip_core::Value,
    ) {
        let body = match question {
            Question::Ping => return self.reply(token, gossip_core::Value::default()),
            Question::Leave => {
                let by = self.name_of(from);
                print_diagnostic(
                    "warning",
                    &format!("leaving the cluster at the request of {by}"),
                );
                self.reply(token, gossip_core::Value::default());
                // The node may already be leaving.
                let _ = self.handle.command(Command::Leave);
                return;
            }
            Question::Forget => {
                let id = serde_json::from_slice(about.as_bytes());
                let outcome = id.map(|id| self.forget(id));
                let forgotten = matches!(outcome, Ok(Ok(()) | Err(CommandError::UnknownMember(_))));
                json!({ "forgotten": forgotten, "was_known": matches!(outcome, Ok(Ok(()))) })
            }
            Question::Since => {
                let ids: Vec<NodeId> = serde_json::from_slice(about.as_bytes()).unwrap_or_default();
                let (since, now) = (self.since(), SystemTime::now());
                let ages = ids
                    .into_iter()
                    .take(MAX_IDS_PER_PAYLOAD)
                    .map(|id| since.age(id, now));
                json!({ "ages_s": ages.collect::<Vec<_>>() })
            }
            Question::Keys | Question::KeyClaim => self.key_report(question),
            Question::KeyChange => return self.answer_key_change(from, token, about),
            Question::Health => self.health(),
            Question::Reach => {
                let peers = Arc::clone(self);
                let check = move || {
                    // On an error, the requester lists this agent as missing.
                    if let Ok(unreached) = peers.unreached() {
                        peers.reply_fitting(token, unreached.form());
                    }
                };
                let thread = thread::Builder::new().name("reach".to_owned());
                let _ = thread.spawn(check);
                return;
            }
        };
        self.reply_fitting(token, body);
    }

    fn name_of(&self, id: NodeId) -> String {
        let name = self.handle.read(|node| Some(node.member(id)?.name()));
        name.map_or_else(|| id.to_string(), |name| name.to_string())
    }

    /// The answer to `Question::Keys` or `Question::KeyClaim`.
    pub(crate) fn key_report(&self, question: Question) -> Value {
        let mut keyring = self.key_file().map(KeyFile::keyring);
        if let (Question::KeyClaim, Some(keyring)) = (question, &mut keyring) {
            keyring.issue_ticket();
        }
        json!(KeyReport::new(keyring.as_deref(), &self.handle))
    }

    /// Answers a key change from a thread, because it waits for the disk.
    fn answer_key_change(
        self: &Arc<Self>,
        from: NodeId,
        token: AnswerToken,
        about: &gossip_core::Value,
    ) {
        let request = serde_json::from_slice::<ChangeRequest>(about.as_bytes());
        let (Ok(request), Some(file)) = (request, self.key_file()) else {
            return self.reply(token, gossip_core::Value::default());
        };
        let keyring = file.keyring();
        if !keyring.honours(&request.tickets) {
            return self.reply(token, encoded(&json!(keyring.confirm(&request.change))));
        }
        drop(keyring);
        let peers = Arc::clone(self);
        let change = move || peers.reply(token, encoded(&json!(peers.change_keys(from, &request))));
        // On an error, the requester lists this agent as missing.
        let _ = thread::Builder::new().name("keys".to_owned()).spawn(change);
    }

    /// Takes a step of a cluster-wide key change, and logs it.
    pub(crate) fn change_keys(&self, from: NodeId, request: &ChangeRequest) -> ChangeResult {
        let file = self.key_file().ok_or("the agent has no key file")?;
        file.change_with_ticket(&request.tickets, &request.change, &self.handle)?;
        let (done, by) = (key_changes::describe(&request.change), self.name_of(from));
        print_diagnostic("keys", &format!("{done} at the request of {by}"));
        Ok(())
    }

    fn reply(&self, token: AnswerToken, payload: gossip_core::Value) {
        // If the answer is too late, the requester lists this agent as missing.
        let _ = self.handle.command(Command::Answer { token, payload });
    }

    /// Replies with as much of `body` as `max_datagram` allows.
    fn reply_fitting(&self, token: AnswerToken, body: Value) {
        let limit = self.handle.read(Node::max_answer);
        let mut payload = encoded(&body);
        if payload.as_bytes().len() > limit {
            payload = encoded(&shorten(body, limit));
        }
        self.reply(token, payload);
    }

    /// The answer to `Question::Health`, which reveals diverged member tables and clock skew.
    pub(crate) fn health(&self) -> Value {
        let (table, lag) = self.handle.read(|node| (node.table_hash(), node.map_lag()));
        let unreachable = self.diagnosis.as_ref().and_then(|it| it.unreachable());
        let conditions = self.diagnosis.iter().flat_map(|it| it.conditions());
        json!(Health {
            embedded: false,
            address_unreachable: unreachable.is_some(),
            map_lag_ms: u64::try_from(lag.as_millis()).unwrap_or(u64::MAX),
            transfers: self.handle.read(Transfers::of),
            table: Some(format!("{table:032x}")),
            wall_ms: Some(millis(SystemTime::now())),
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            transport: self.handle.transport_stats().kind.map(|it| it.to_string()),
            coordinates: Some(self.has_coordinates),
            settings: Some(super::shared_settings::current(
                self.shared_settings.clone(),
                &self.handle
            )),
            // The roster is kept in the state directory.
            stores: Some(self.roster.is_some()),
            max_member_state: self.max_member_state,
            conditions: conditions.map(|it| it.name.to_owned()).collect(),
        })
    }

    /// Asks other agents, on a background thread, for the times at which members went down or left
    /// before this agent joined.
    pub(crate) fn fetch_status_history(self: &Arc<Self>) {
        let gone = self.handle.read(|node| {
            let metrics = node.metrics();
            // Skip the scan in the common case that all members are live.
            let members = match metrics.members > metrics.live {
                true => Some(node.members()),
                false => None,
            };
            let gone = members.into_iter().flatten().filter(is_gone);
            gone.map(|one| one.id()).collect()
        });
        let unknown = self.since().unknown(gone);
        if unknown.is_empty() || self.is_fetching_history.swap(true, Ordering::Relaxed) {
            return;
        }
        let peers = Arc::clone(self);
        let ask = move || {
            for some in unknown.chunks(peers.ids_per_query) {
                peers.learn_since(some);
            }
            peers.is_fetching_history.store(false, Ordering::Relaxed);
        };
        // If spawning fails, the next call tries again.
        if thread::Builder::new()
            .name("since".to_owned())
            .spawn(ask)
            .is_err()
        {
            self.is_fetching_history.store(false, Ordering::Relaxed);
        }
    }

    /// Asks the longest-running members when the members in `gone` went down or left.
    fn learn_since(&self, gone: &[NodeId]) {
        let mut oldest: Vec<_> = self.handle.read(|node| {
            let others = node.members().filter(|one| one.id() != node.id());
            let up = others.filter(|one| one.status() == Status::Up);
            let up = up.filter(|one| SilenceCause::between(node, node.id(), one.id()).is_none());
            up.map(|one| (one.up_since(), one.id())).collect()
        });
        oldest.sort_unstable();
        let oldest: Vec<_> = oldest
            .into_iter()
            .map(|(_, id)| id)
            .take(HISTORY_QUERY_MEMBERS)
            .collect();
        if oldest.is_empty() {
            return;
        }
        let targets = Targets::Members(oldest);
        let replies = self.ask_about(Question::Since, &json!(gone), targets, PEER_QUERY_TIMEOUT);
        let replies = replies.unwrap_or_default();
        if replies.is_empty() {
            return;
        }
        let now = SystemTime::now();
        for (position, id) in gone.iter().enumerate() {
            let is_gone = |node: &Node| node.member(*id).is_some_and(|one| is_gone(&one));
            let ages = replies.iter().filter_map(|reply| reply.body.get("ages_s"));
            let ages = ages.filter_map(|ages| ages.get(position)?.as_u64());
            // The member may have recovered in the meantime.
            if self.handle.read(is_gone) {
                self.since().learn(*id, ages, now);
            }
        }
    }

    /// Pings all other members, and returns those that should have answered but did not.
    pub(crate) fn unreached(&self) -> Result<Unreached, String> {
        let others: Vec<NodeId> = self.handle.read(|node| {
            let others = node.members().filter(|one| one.id() != node.id());
            others.filter(takes_part).map(|one| one.id()).collect()
        });
        let replies = self.ask(Question::Ping, Targets::All, PEER_QUERY_TIMEOUT)?;
        let mut answered: HashSet<_> = replies.iter().map(|reply| reply.from).collect();
        if answered.len() < others.len() {
            // Retry once, in case the burst of queries caused packet loss.
            let silent = others.iter().copied().filter(|id| !answered.contains(id));
            let silent = Targets::Members(silent.collect());
            let late = self.ask(Question::Ping, silent, PEER_QUERY_TIMEOUT)?;
            answered.extend(late.iter().map(|reply| reply.from));
        }
        let silent = others.iter().copied().filter(|id| !answered.contains(id));
        let silent: Vec<_> = silent.filter(|id| self.silence(*id).is_none()).collect();
        let heard = self.heard();
        let (heard, unheard) = silent
            .into_iter()
            .take(MAX_IDS_PER_PAYLOAD)
            .partition(|id| heard.contains_key(id));
        Ok(Unreached {
            knows: others.len(),
            heard,
            unheard,
            is_shortened: false,
        })
    }
}

/// Whether a member is down or has left.
fn is_gone(member: &Member<'_>) -> bool {
    matches!(member.status(), Status::Down | Status::Left)
}

/// Whether a member is expected to answer: it is not joining, leaving or left.
pub(crate) fn takes_part(member: &Member<'_>) -> bool {
    matches!(member.status(), Status::Up | Status::Suspect | Status::Down)
}

/// The Unix time in milliseconds.
pub(crate) fn millis(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

fn encoded(body: &Value) -> gossip_core::Value {
    // An oversized payload would be sent empty, but `MAX_IDS_PER_PAYLOAD` keeps all within the
    // limit.
    gossip_core::Value::new(body.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::Name;

    use super::*;

    #[test]
    fn query_names_use_the_reserved_prefix() {
        for question in Question::ALL {
            let name = Key::new(question.name()).unwrap();
            assert_eq!(Question::of(&name), Some(question));
        }
        assert_eq!(Question::of(&Key::new("role").unwrap()), None);
    }

    #[test]
    fn the_longest_answer_fits() {
        let longest = Unreached {
            knows: 1_000_000,
            is_shortened: false,
            heard: Vec::new(),
            unheard: vec![NodeId::of(&Name::new("a").unwrap()); MAX_IDS_PER_PAYLOAD],
        };
        assert!(gossip_core::Value::new(longest.form().to_string()).is_ok());
    }
}
