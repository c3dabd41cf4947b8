//! A sharded cache that keeps each document, of up to about 1 MB, on two members.
//!
//! It has two rings. A node enters or leaves the ring of [`STORE`] first, and that of [`SERVE`] once
//! the documents have moved. Meanwhile, writes go to the owners in both. An acknowledged write thus
//! survives the start of any number of nodes, and the stop or crash of one at a time. No later read
//! returns an older one.
//!
//! That does not hold across a partition, or a pause for which a node is marked down: its documents
//! are stale until the hand-over reaches them. Deletes, expiry and a memory limit are omitted.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use futures_lite::StreamExt;
use gossip_net::{Current, Handle, NodeId, Placement, Request, RequestError, Ring, Server, Value};
use serde::{Deserialize, Serialize};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The topic of reads and writes. A node is in its ring while it has its documents.
pub(crate) const SERVE: &str = "cache/serve";
/// The topic of copies. Its ring says where the documents belong.
const STORE: &str = "cache/store";
/// The topic that asks a member to finish its hand-over. The answer is the digest of its ring.
const HAND_OVER: &str = "cache/hand-over";

const NOT_FOUND: &str = "not found";

const MAX_READ_ATTEMPTS: usize = 100;
const OWNERS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
enum Operation {
    Get { key: String },
    Put { key: String, body: String },
}

/// Of two documents with one key, the greater wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Document {
    key: String,
    version: u128,
    body: String,
}

#[derive(Clone)]
pub(crate) struct Cache {
    node: Handle,
    serving: Current<Ring>,
    storing: Current<Ring>,
    documents: Arc<Mutex<BTreeMap<String, Arc<Document>>>>,
}

impl Cache {
    pub(crate) fn new(node: Handle) -> Self {
        Self {
            serving: node.watch_ring(Placement::serving(SERVE)).into_current(),
            storing: node.watch_ring(Placement::serving(STORE)).into_current(),
            documents: Arc::default(),
            node,
        }
    }

    /// Reads a document from its first owner, or from the second if that fails or lacks it.
    pub(crate) async fn get(&self, key: &str) -> Result<Option<String>> {
        let get = Value::from_json(&Operation::Get { key: key.into() })?;
        for _ in 0..MAX_READ_ATTEMPTS {
            let read = self.node.call_any(SERVE, key, OWNERS, get.clone(), TIMEOUT);
            match read.await {
                Ok(body) => return Ok(Some(String::from_utf8(body.into())?)),
                Err(RequestError::Failed(text)) if text == NOT_FOUND => return Ok(None),
                // The rings differ for a moment.
                Err(RequestError::Failed(_)) => self.node.sleep(RETRY_DELAY).await?,
                Err(error) => return Err(error.into()),
            }
        }
        Err("the members disagree about the key's owners".into())
    }

    /// Writes a document to all its owners. After an error, it may have been written.
    pub(crate) async fn put(&self, key: &str, body: &str) -> Result<()> {
        let put = Operation::Put {
            key: key.into(),
            body: body.into(),
        };
        // Not `call_any`: a write that is served twice could replace a later one.
        Ok(self.node.call_json(SERVE, key, &put, TIMEOUT).await?)
    }

    /// The keys of the documents on this node.
    pub(crate) fn keys(&self) -> Vec<String> {
        self.documents().keys().cloned().collect()
    }

    /// The number of members that take calls. A node counts once it is filled.
    pub(crate) fn servers(&self) -> usize {
        self.serving.get().len()
    }

    /// Fills the node, and then serves calls until it stops. `spawn` starts a task.
    pub(crate) async fn run(self, spawn: impl Fn(Task)) -> Result<()> {
        self.node.wait_ready(READY_TIMEOUT).await?;
        self.node.set_weight(SERVE, 0)?;
        let calls = self.node.serve_json(SERVE)?;
        let copies = self.node.serve_json(STORE)?;
        let hand_overs = self.node.serve(HAND_OVER)?;
        let fill = async {
            self.wait_for_hand_over().await?;
            Ok(self.node.set_weight(SERVE, 1)?)
        };
        tokio::try_join!(
            self.serve_calls(calls, spawn),
            self.store_copies(copies),
            self.follow_rings(hand_overs),
            fill,
        )?;
        Ok(())
    }

    /// Drains the node, and leaves the cluster. Keep [`Cache::run`] running meanwhile.
    pub(crate) async fn shutdown(&self) -> Result<()> {
        self.node.set_weight(STORE, 0)?;
        let drain = self.wait_for_hand_over();
        let drained = self.node.timeout(DRAIN_TIMEOUT, drain).await;
        self.node.leave_and_wait().await?;
        drained.ok_or("the hand-over did not finish")?
    }

    async fn serve_calls(&self, mut calls: Server<Operation>, spawn: impl Fn(Task)) -> Result<()> {
        while let Some(request) = calls.next().await {
            spawn(Box::pin(self.clone().answer(request)));
        }
        Ok(())
    }

    async fn answer(self, request: Request<Operation>) {
        match &request.payload {
            // It may have evicted the document already.
            Operation::Get { key } if !self.serves(key) => request.fail("not an owner"),
            Operation::Get { key } => match self.document(key) {
                Some(document) => request.reply(document.body.as_str()),
                // An error makes `call_any` ask the next owner.
                None => request.fail(NOT_FOUND),
            },
            Operation::Put { key, body } => {
                match self.node.timeout(TIMEOUT, self.write(key, body)).await {
                    Some(Ok(())) => request.reply_json(&()),
                    Some(Err(error)) => request.fail(error),
                    None => request.fail("an owner did not store the document"),
                }
            }
        }
    }

    async fn write(&self, key: &str, body: &str) -> Result<()> {
        let now = self.node.system_time().duration_since(UNIX_EPOCH)?;
        // The previous owner's clock may have been ahead.
        let min_version = self.document(key).map_or(0, |old| old.version + 1);
        let document = Document {
            key: key.into(),
            version: now.as_micros().max(min_version),
            body: body.into(),
        };
        // The owners can change during each copy.
        let mut copied = Vec::new();
        while let Some(owner) = self.owners(key).into_iter().find(|it| !copied.contains(it)) {
            self.copy_to(owner, &document).await?;
            copied.push(owner);
        }
        Ok(())
    }

    /// Sends a document to a member, until that has stored it or no longer owns it.
    async fn copy_to(&self, member: NodeId, document: &Document) -> Result<()> {
        let payload = Value::from_json(document)?;
        while self.owners(&document.key).contains(&member) {
            let copy = self.node.request(member, STORE, payload.clone(), TIMEOUT);
            if copy.await.is_ok() {
                break;
            }
            self.node.sleep(RETRY_DELAY).await?;
        }
        Ok(())
    }

    async fn store_copies(&self, mut copies: Server<Document>) -> Result<()> {
        while let Some(request) = copies.next().await {
            let new = &request.payload;
            // This node would evict the copy. The sender retries until their rings agree.
            if !self.owners(&new.key).contains(&self.node.id()) {
                request.fail("not an owner");
                continue;
            }
            if self.document(&new.key).is_none_or(|old| *old < *new) {
                self.documents()
                    .insert(new.key.clone(), Arc::new(new.clone()));
            }
            request.reply("");
        }
        Ok(())
    }

    /// Hands documents over whenever a ring changes or a member asks.
    async fn follow_rings(&self, requests: Server) -> Result<()> {
        let serving = self.node.watch_ring(Placement::serving(SERVE));
        let storing = self.node.watch_ring(Placement::serving(STORE));
        let mut triggers = serving.or(storing).map(|_| None).or(requests.map(Some));
        let mut previous = self.storing.get();
        while let Some(request) = triggers.next().await {
            let ring = self.storing.get();
            self.hand_over(&previous, &ring).await?;
            if let Some(request) = request {
                request.reply_json(&ring.digest());
            }
            previous = ring;
        }
        Ok(())
    }

    /// Copies each document to its new owners, and evicts those that this node no longer owns.
    async fn hand_over(&self, previous: &Ring, ring: &Ring) -> Result<()> {
        let documents: Vec<_> = self.documents().values().cloned().collect();
        let copies = self.copies(ring);
        for document in documents {
            let mut receivers = previous.moved(ring, &document.key, OWNERS);
            receivers.extend(previous.moved(ring, &document.key, copies));
            for owner in BTreeSet::from_iter(receivers) {
                self.copy_to(owner, &document).await?;
            }
            if !self.owners(&document.key).contains(&self.node.id()) {
                self.documents().remove(&document.key);
            }
        }
        Ok(())
    }

    /// Waits until every server has seen this node's ring, and has handed over for it.
    async fn wait_for_hand_over(&self) -> Result<()> {
        let servers: Vec<_> = self.serving.get().members().collect();
        for server in servers {
            while self.serving.get().contains(server) {
                let digest = self.node.request_json(server, HAND_OVER, &(), TIMEOUT);
                if digest.await == Ok(self.storing.get().digest()) {
                    break;
                }
                self.node.sleep(RETRY_DELAY).await?;
            }
        }
        Ok(())
    }

    fn serves(&self, key: &str) -> bool {
        let owners = self.serving.get().owners(key, OWNERS);
        owners.contains(&self.node.id())
    }

    /// A key's owners in both rings, which differ while a node fills or drains.
    fn owners(&self, key: &str) -> Vec<NodeId> {
        let mut owners = self.serving.get().owners(key, OWNERS);
        let storing = self.storing.get();
        owners.extend(storing.owners(key, self.copies(&storing)));
        owners
    }

    /// The number of owners per key in the ring of [`STORE`]. Nodes that fill at the same time can
    /// finish in any order, so each needs the keys that it would own without the others.
    fn copies(&self, storing: &Ring) -> usize {
        let serving = self.serving.get();
        let filling = storing.members().filter(|it| !serving.contains(*it));
        OWNERS + filling.count().saturating_sub(1)
    }

    fn document(&self, key: &str) -> Option<Arc<Document>> {
        self.documents().get(key).cloned()
    }

    fn documents(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Document>>> {
        self.documents
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
