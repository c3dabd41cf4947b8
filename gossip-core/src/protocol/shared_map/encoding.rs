//! Encoding of map messages, from the state of the map at the time of sending.

use alloc::sync::Arc;

use super::machine::SharedMap;
use super::pushing::PRIMARY_TREE;
use super::sending::Postponed;
use crate::context::{Env, MapOutgoing, SharedRun};
use crate::model::membership::segment::Segment;
use crate::model::replica::{ChunkEnd, write_pull, write_wanted};
use crate::wire::datagram::{Encoder, Space};
use crate::wire::message::{Item, Message, PushHead};

impl SharedMap {
    /// Encodes one datagram of a message. Returns its length and the remainder of the message.
    pub(crate) fn write_message(
        &mut self,
        env: &Env,
        message: MapOutgoing,
        space: Space<'_>,
    ) -> Option<(usize, Option<MapOutgoing>)> {
        let sender = env.sender();
        match message {
            MapOutgoing::Chunks { to, session, left } => {
                let (head, room) = Encoder::split(space, sender, Message::MapChunk)?;
                let last = left <= 1;
                let sessions = &mut self.sending.sessions;
                let written = sessions.write_chunk(&self.map, session, last, room);
                if written.is_none() && sessions.must_wait(&self.map, session) {
                    self.sending.postpone(Postponed { to, session, left });
                }
                let (len, end) = written?;
                let left = left.saturating_sub(1);
                let rest = MapOutgoing::Chunks { to, session, left };
                let rest = (end == ChunkEnd::More).then_some(rest);
                Some((head.saturating_add(len), rest))
            }
            MapOutgoing::Pull { to, peer, told } => {
                let pull = self.receiving.pull(&self.map, peer);
                let (head, room) = Encoder::split(space, sender, Message::MapPull)?;
                let (len, written) = write_pull(&pull, &told, room)?;
                // A partial list cannot account for the hash, so follow it with the full vector,
                // which may take several datagrams.
                let whole = MapOutgoing::Vector {
                    to,
                    after: None,
                    ask: true,
                };
                let rest = (written < told.len()).then_some(whole);
                Some((head.saturating_add(len), rest))
            }
            MapOutgoing::Vector { to, after, ask } => {
                let pull = self.map.pull(ask);
                let (head, room) = Encoder::split(space, sender, Message::MapPull)?;
                let (len, next) = self.map.write_vector(&pull, after, room)?;
                let rest = next.map(|next| MapOutgoing::Vector {
                    to,
                    after: Some(next),
                    ask,
                });
                Some((head.saturating_add(len), rest))
            }
            MapOutgoing::Push {
                tree,
                delegation,
                runs,
                sent,
            } => {
                let segment = delegation.segment;
                let push = PushHead { tree, segment };
                let mut encoder = Encoder::new(space, sender, Message::Push(push))?;
                let mut fits = |run: &SharedRun| encoder.item(&Item::MapRun(run.run()));
                let left = runs.get(sent..)?;
                // A batch that exceeds the path MTU is left to repair. Later ones are still sent.
                let too_long = left.iter().position(&mut fits)?;
                let (_, left) = left.split_at(too_long);
                let more = left.iter().skip(1).take_while(|run| fits(run)).count();
                let written = more.saturating_add(1);
                let (now, _) = left.split_at(written);
                for told in self.repair.tell(env.now, now) {
                    encoder.item(&Item::MapTold(told));
                }
                let rest = MapOutgoing::Push {
                    tree,
                    delegation,
                    sent: sent.saturating_add(too_long).saturating_add(written),
                    runs: Arc::clone(&runs),
                };
                let rest = (written < left.len()).then_some(rest);
                Some((encoder.len(), rest))
            }
            MapOutgoing::Told { to, told } => {
                let segment = Segment::only(to);
                let push = PushHead {
                    tree: PRIMARY_TREE,
                    segment,
                };
                let mut encoder = Encoder::new(space, sender, Message::Push(push))?;
                for told in told {
                    encoder.item(&Item::MapTold(told));
                }
                Some((encoder.len(), None))
            }
            MapOutgoing::Want { wanted, .. } => {
                let (head, room) = Encoder::split(space, sender, Message::MapWant)?;
                Some((head.saturating_add(write_wanted(&wanted, room)), None))
            }
            MapOutgoing::Runs { to, mut runs } => {
                let mut encoder = Encoder::new(space, sender, Message::MapRuns)?;
                while let Some((origin, upto)) = runs.pop() {
                    let run = self.repair.runs.get(origin, upto);
                    if run.is_some_and(|run| !encoder.item(&Item::MapRun(run)))
                        && !encoder.is_empty()
                    {
                        runs.push((origin, upto));
                        break;
                    }
                }
                let rest = (!runs.is_empty()).then_some(MapOutgoing::Runs { to, runs });
                (!encoder.is_empty()).then(|| (encoder.len(), rest))
            }
        }
    }
}
