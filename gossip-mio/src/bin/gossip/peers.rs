//! What agents ask one another, and answer by themselves.
//!
//! The names of these questions begin with `gossip/`. Neither they nor their answers are printed or kept in the journal:
//! one look at a thousand members would drown what else happens.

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

use crate::keys::KeyFile;
use crate::report::complain;
use crate::roster::Roster;
use crate::since::Since;

/// How long members have to answer a question that takes no time.
pub(crate) const AT_ONCE: Duration = Duration::from_secs(1);

/// What was heard within this time counts as heard now. Members ask one another at about the same time.
const LATELY: Duration = Duration::from_secs(6);

/// How much later than it should the end of a survey may be heard of.
const GRACE: Duration = Duration::from_secs(2);

/// The most members that are named in an answer: it has 1024 bytes.
const NAMED: usize = 40;

/// So many members are asked what was before this agent joined.
const OLDEST: usize = 3;

/// The numbers from here on are those of surveys. The control socket numbers its queries from one upwards.
const FIRST: u64 = 1 << 63;

/// What an agent asks others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// Are you there? The answer is empty.
    Ping,
    /// Whom do you not reach? Whoever is asked asks all others first.
    Reach,
    /// Which keys do you hold? The answer has their fingerprints.
    Keys,
    /// What do you know, and what does your clock show?
    Health,
    /// Will you leave? The answer is empty, and then the agent leaves.
    Leave,
    /// Do you forget this member, too?
    Forget,
    /// How long ago have these members changed their status?
    Since,
}

impl Question {
    const ALL: [Self; 7] = [
        Self::Ping,
        Self::Reach,
        Self::Keys,
        Self::Health,
        Self::Leave,
        Self::Forget,
        Self::Since,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Ping => "gossip/ping",
            Self::Reach => "gossip/reach",
            Self::Keys => "gossip/keys",
            Self::Health => "gossip/health",
            Self::Leave => "gossip/leave",
            Self::Forget => "gossip/forget",
            Self::Since => "gossip/since",
        }
    }

    fn of(name: &Key) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|question| question.name() == name.as_str())
    }
}

/// An answer of another agent.
#[derive(Debug)]
#[cfg_attr(
    not(unix),
    expect(dead_code, reason = "only the control socket looks at all of it")
)]
pub(crate) struct Reply {
    pub(crate) from: NodeId,
    /// The time from the question to the answer.
    pub(crate) took: Duration,
    /// What the clock showed here when it came.
    pub(crate) wall: SystemTime,
    /// What it says. Null if it is no agent of this kind.
    pub(crate) says: Value,
}

/// Whom a member does not reach.
#[derive(Debug, Default)]
pub(crate) struct Unreached {
    /// How many others it knows.
    pub(crate) knows: usize,
    /// Those whose questions arrive nevertheless: what is cut is the way to them.
    pub(crate) heard: Vec<NodeId>,
    pub(crate) unheard: Vec<NodeId>,
}

impl Unreached {
    fn form(&self) -> Value {
        json!({ "knows": self.knows, "heard": self.heard, "unheard": self.unheard })
    }

    /// Reads an answer. `None` if it says something else.
    #[cfg(unix)]
    pub(crate) fn of(says: &Value) -> Option<Self> {
        let ids = |field: &str| serde_json::from_value(says.get(field)?.clone()).ok();
        Some(Self {
            knows: usize::try_from(says.get("knows")?.as_u64()?).ok()?,
            heard: ids("heard")?,
            unheard: ids("unheard")?,
        })
    }

    #[cfg(unix)]
    pub(crate) fn has(&self, id: NodeId) -> bool {
        self.heard.contains(&id) || self.unheard.contains(&id)
    }

    /// Whether there may be more, for which there was no room.
    #[cfg(unix)]
    pub(crate) fn is_partial(&self) -> bool {
        self.heard.len() + self.unheard.len() >= NAMED
    }
}

/// A question that is being answered.
#[derive(Debug)]
struct Survey {
    begun: Instant,
    replies: Vec<Reply>,
    is_over: bool,
}

#[derive(Debug, Default)]
struct Surveys {
    count: u64,
    open: HashMap<QueryId, Survey>,
}

/// The other agents, as this one talks to them.
#[derive(Debug)]
pub(crate) struct Peers {
    handle: Handle,
    keys: Option<Arc<Mutex<KeyFile>>>,
    surveys: Mutex<Surveys>,
    /// When other agents have asked last whether this one is there.
    heard: Mutex<HashMap<NodeId, Instant>>,
    news: Condvar,
    since: Mutex<Since>,
    /// Whether others are being asked since when members are gone.
    looks_back: AtomicBool,
    roster: Option<Roster>,
}

impl Peers {
    pub(crate) fn new(
        handle: Handle,
        keys: Option<Arc<Mutex<KeyFile>>>,
        roster: Option<Roster>,
    ) -> Self {
        Self {
            handle,
            keys,
            surveys: Mutex::default(),
            heard: Mutex::default(),
            news: Condvar::new(),
            since: Mutex::default(),
            looks_back: AtomicBool::new(false),
            roster,
        }
    }

    /// Who was in the cluster when this agent ran last, if it has a store.
    pub(crate) const fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    fn since(&self) -> MutexGuard<'_, Since> {
        self.since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When the status of a member has changed last, where the member does not tell it itself.
    #[cfg(unix)]
    pub(crate) fn changed(&self, id: NodeId) -> Option<SystemTime> {
        self.since().get(id)
    }

    /// The key file, if this agent has one.
    pub(crate) fn key_file(&self) -> Option<MutexGuard<'_, KeyFile>> {
        let file = self.keys.as_ref()?;
        Some(file.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn surveys(&self) -> MutexGuard<'_, Surveys> {
        self.surveys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whose questions have arrived lately.
    fn heard(&self) -> MutexGuard<'_, HashMap<NodeId, Instant>> {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.retain(|_, at| at.elapsed() < LATELY);
        heard
    }

    /// Asks members something, and waits until all have answered or the time is over.
    ///
    /// # Errors
    /// A sentence for whoever wanted to know.
    pub(crate) fn ask(
        &self,
        question: Question,
        targets: Targets,
        timeout: Duration,
    ) -> Result<Vec<Reply>, String> {
        self.ask_about(question, &Value::Null, targets, timeout)
    }

    /// The same about something.
    pub(crate) fn ask_about(
        &self,
        question: Question,
        about: &Value,
        targets: Targets,
        timeout: Duration,
    ) -> Result<Vec<Reply>, String> {
        let payload = match about {
            Value::Null => gossip_core::Value::default(),
            about => encoded(about),
        };
        let name = Key::new(question.name()).map_err(|e| e.to_string())?;
        let mut surveys = self.surveys();
        surveys.count += 1;
        let id = QueryId(FIRST + surveys.count);
        let survey = Survey {
            begun: Instant::now(),
            replies: Vec::new(),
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
        let patience = match asked {
            Ok(()) => timeout.saturating_add(GRACE),
            Err(_) => Duration::ZERO,
        };
        let goes_on = |surveys: &mut Surveys| surveys.open.get(&id).is_some_and(|one| !one.is_over);
        let waited = self
            .news
            .wait_timeout_while(self.surveys(), patience, goes_on);
        let mut surveys = waited.unwrap_or_else(PoisonError::into_inner).0;
        let survey = surveys.open.remove(&id);
        drop(surveys);
        asked.map_err(|e| e.to_string())?;
        let survey = survey.filter(|survey| survey.is_over);
        survey.map(|survey| survey.replies).ok_or_else(|| {
            "the agent is not processing responses: check that its output is being read".to_owned()
        })
    }

    /// Takes an event that is about such a question. Returns whether it was one.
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
                // A later version asks more.
                None if name.as_str().starts_with("gossip/") => {
                    self.reply(*token, gossip_core::Value::default());
                }
                None => return false,
            },
            Event::Answer {
                query,
                from,
                payload,
            } if query.0 >= FIRST => {
                if let Some(survey) = self.surveys().open.get_mut(query) {
                    survey.replies.push(Reply {
                        from: *from,
                        took: survey.begun.elapsed(),
                        wall: SystemTime::now(),
                        says: serde_json::from_slice(payload.as_bytes()).unwrap_or_default(),
                    });
                }
            }
            Event::QueryDone { query, .. } if query.0 >= FIRST => {
                if let Some(survey) = self.surveys().open.get_mut(query) {
                    survey.is_over = true;
                }
                self.news.notify_all();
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
        let says = match question {
            Question::Ping => return self.reply(token, gossip_core::Value::default()),
            Question::Leave => {
                let name = self.handle.read(|node| Some(node.member(from)?.name()));
                let by = name.map_or_else(|| from.to_string(), |name| name.to_string());
                complain(
                    "warning",
                    &format!("leaving the cluster at the request of {by}"),
                );
                self.reply(token, gossip_core::Value::default());
                // It may leave already.
                let _ = self.handle.command(Command::Leave);
                return;
            }
            Question::Forget => {
                let id = serde_json::from_slice(about.as_bytes());
                let forgotten = id.is_ok_and(|id| {
                    if let Some(roster) = self.roster() {
                        roster.forget(id);
                    }
                    let forgotten = self.handle.command(Command::Forget { id });
                    matches!(forgotten, Ok(()) | Err(CommandError::UnknownMember(_)))
                });
                json!({ "forgotten": forgotten })
            }
            Question::Since => {
                let ids: Vec<NodeId> = serde_json::from_slice(about.as_bytes()).unwrap_or_default();
                let (since, now) = (self.since(), SystemTime::now());
                let ages = ids.into_iter().take(NAMED).map(|id| since.age(id, now));
                json!({ "ages_s": ages.collect::<Vec<_>>() })
            }
            Question::Keys => self.keys(),
            Question::Health => self.health(),
            Question::Reach => {
                let peers = Arc::clone(self);
                let look = move || {
                    // Without an answer the asker finds this agent missing.
                    if let Ok(unreached) = peers.unreached() {
                        peers.reply(token, encoded(&unreached.form()));
                    }
                };
                let thread = thread::Builder::new().name("reach".to_owned());
                let _ = thread.spawn(look);
                return;
            }
        };
        self.reply(token, encoded(&says));
    }

    fn reply(&self, token: AnswerToken, payload: gossip_core::Value) {
        // Too late: the asker finds it missing.
        let _ = self.handle.command(Command::Answer { token, payload });
    }

    /// The fingerprints of the keys that this agent holds, the one in use first.
    pub(crate) fn keys(&self) -> Value {
        let held = self.key_file().map(|file| file.fingerprints());
        json!({ "keys": held.unwrap_or_default() })
    }

    /// What shows whether members know the same, and whether their clocks agree.
    pub(crate) fn health(&self) -> Value {
        let table = self.handle.read(|node| node.table_hash());
        json!({
            "table": format!("{table:032x}"),
            "wall_ms": millis(SystemTime::now()),
            "version": env!("CARGO_PKG_VERSION"),
        })
    }

    /// Asks others since when those members are gone that were so before this agent joined, on a thread of its own.
    pub(crate) fn look_back(self: &Arc<Self>) {
        let gone = self.handle.read(|node| {
            let metrics = node.metrics();
            // Mostly there is none.
            let members = match metrics.members > metrics.live {
                true => Some(node.members()),
                false => None,
            };
            let gone = members.into_iter().flatten().filter(is_gone);
            gone.map(|one| one.id()).collect()
        });
        let unknown = self.since().unknown(gone);
        if unknown.is_empty() || self.looks_back.swap(true, Ordering::Relaxed) {
            return;
        }
        let peers = Arc::clone(self);
        let ask = move || {
            for some in unknown.chunks(NAMED) {
                peers.learn_since(some);
            }
            peers.looks_back.store(false, Ordering::Relaxed);
        };
        // Without a thread the next look tries again.
        if thread::Builder::new()
            .name("since".to_owned())
            .spawn(ask)
            .is_err()
        {
            self.looks_back.store(false, Ordering::Relaxed);
        }
    }

    /// Asks the members that have been up for the longest since when others are gone.
    fn learn_since(&self, gone: &[NodeId]) {
        let mut oldest: Vec<_> = self.handle.read(|node| {
            let others = node.members().filter(|one| one.id() != node.id());
            let up = others.filter(|one| one.status() == Status::Up);
            up.map(|one| (one.up_since(), one.id())).collect()
        });
        oldest.sort_unstable();
        let oldest: Vec<_> = oldest.into_iter().map(|(_, id)| id).take(OLDEST).collect();
        if oldest.is_empty() {
            return;
        }
        let targets = Targets::Members(oldest);
        let replies = self.ask_about(Question::Since, &json!(gone), targets, AT_ONCE);
        let replies = replies.unwrap_or_default();
        if replies.is_empty() {
            return;
        }
        let now = SystemTime::now();
        for (place, id) in gone.iter().enumerate() {
            let is_gone = |node: &Node| node.member(*id).is_some_and(|one| is_gone(&one));
            let ages = replies.iter().filter_map(|reply| reply.says.get("ages_s"));
            let ages = ages.filter_map(|ages| ages.get(place)?.as_u64());
            // It may have come back meanwhile.
            if self.handle.read(is_gone) {
                self.since().learn(*id, ages, now);
            }
        }
    }

    /// Whom this agent does not reach: it asks all others.
    pub(crate) fn unreached(&self) -> Result<Unreached, String> {
        let others: Vec<NodeId> = self.handle.read(|node| {
            let others = node.members().filter(|one| one.id() != node.id());
            others.filter(takes_part).map(|one| one.id()).collect()
        });
        let replies = self.ask(Question::Ping, Targets::All, AT_ONCE)?;
        let mut answered: HashSet<_> = replies.iter().map(|reply| reply.from).collect();
        if answered.len() < others.len() {
            // So many questions at once may have been too much for somebody.
            let silent = others.iter().copied().filter(|id| !answered.contains(id));
            let silent = Targets::Members(silent.collect());
            let late = self.ask(Question::Ping, silent, AT_ONCE)?;
            answered.extend(late.iter().map(|reply| reply.from));
        }
        let silent = others.iter().copied().filter(|id| !answered.contains(id));
        let heard = self.heard();
        let (heard, unheard) = silent.take(NAMED).partition(|id| heard.contains_key(id));
        Ok(Unreached {
            knows: others.len(),
            heard,
            unheard,
        })
    }
}

/// Whether a member is down or has left.
fn is_gone(member: &Member<'_>) -> bool {
    matches!(member.status(), Status::Down | Status::Left)
}

/// Whether a member should answer: it is not joining and has not left.
pub(crate) fn takes_part(member: &Member<'_>) -> bool {
    matches!(member.status(), Status::Up | Status::Suspect | Status::Down)
}

/// A time of the clock in milliseconds since 1970.
pub(crate) fn millis(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

fn encoded(says: &Value) -> gossip_core::Value {
    // What is too long says nothing. None is.
    gossip_core::Value::new(says.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use gossip_mio::gossip_core::Name;

    use super::*;

    #[test]
    fn questions_have_names_that_no_attribute_should_have() {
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
            heard: Vec::new(),
            unheard: vec![NodeId::of(&Name::new("a").unwrap()); NAMED],
        };
        assert!(gossip_core::Value::new(longest.form().to_string()).is_ok());
    }
}
