//! The writes of a situation: when each is made, what it contains, and how to read it back.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use gossip_core::{AtomicBatch, Command, Key, Node, NodeId, Value};

use crate::Result;
use crate::situation::{LOAD_FROM, Situation, Stream};

/// When the preloaded writes are made. They have the time until [`LOAD_FROM`] to spread.
const PRELOAD: Range<f64> = 5.0..10.0;

pub struct Workload<'a> {
    it: &'a Situation,
    streams: Vec<Stream>,
}

impl<'a> Workload<'a> {
    pub fn new(it: &'a Situation) -> Self {
        Self {
            it,
            streams: it.all_streams(),
        }
    }

    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// The bytes written from [`LOAD_FROM`] on. Preloaded bytes count if a node starts without them.
    pub fn bytes(&self) -> f64 {
        let steady = self.streams.iter().filter(|it| it.span.is_none());
        let rate: f64 = steady.map(Stream::rate).sum();
        let mut bytes = (self.it.judged.end - LOAD_FROM) * rate;
        for (stream, it) in self.streams.iter().enumerate() {
            if it.span.is_some() {
                bytes +=
                    self.times(stream).skip(it.preloaded).count() as f64 * it.bytes_per_write();
            }
        }
        if !self.it.starts.is_empty() {
            bytes += self
                .streams
                .iter()
                .map(Stream::preloaded_bytes)
                .sum::<f64>();
        }
        bytes
    }

    /// `None` if the stream ends before this write.
    pub fn time_of(&self, stream: usize, write: usize) -> Option<f64> {
        let it = &self.streams[stream];
        let Some(later) = write.checked_sub(it.preloaded) else {
            let share = write as f64 / it.preloaded as f64;
            let gradual = PRELOAD.start + share * (PRELOAD.end - PRELOAD.start);
            return Some(it.preloaded_at.unwrap_or(gradual));
        };
        let span = it.span.clone().unwrap_or(LOAD_FROM..f64::INFINITY);
        let at = (it.per_second > 0.0).then(|| span.start + later as f64 / it.per_second)?;
        span.contains(&at).then_some(at)
    }

    /// The time of each write of a stream, until the run ends.
    pub fn times(&self, stream: usize) -> impl Iterator<Item = f64> {
        (0..)
            .map_while(move |write| self.time_of(stream, write))
            .take_while(|at| *at < self.it.judged.end)
    }

    fn key(&self, stream: usize, write: usize, item: usize) -> String {
        let it = &self.streams[stream];
        let number = write % it.keys.unwrap_or(usize::MAX) * it.batch + item;
        match stream {
            0 => format!("key/{number:08}"),
            _ => format!("key{stream}/{number:08}"),
        }
    }

    /// Writes values that start with the number of the write, and do not compress.
    pub fn command(&self, stream: usize, write: usize, rng: &mut Rng) -> Result<Command> {
        let it = &self.streams[stream];
        let mut operations = AtomicBatch::new();
        for item in 0..it.batch {
            let mut value = vec![0; it.value];
            rng.fill(&mut value);
            value[..size_of::<usize>()].copy_from_slice(&write.to_le_bytes());
            let (key, value) = (
                Key::new(&self.key(stream, write, item))?,
                Value::new(value)?,
            );
            operations = match it.ttl {
                Some(ttl) => operations.put_with_ttl(key, value, Duration::from_secs_f64(ttl)),
                None if it.batch > 1 || self.it.is_member_state => operations.put(key, value),
                None => return Ok(Command::put(key, value)),
            };
        }
        Ok(match self.it.is_member_state {
            true => Command::update_state(operations),
            false => Command::batch(operations),
        })
    }

    /// The number of the write that a node shows for the first key of `write`.
    pub fn read(&self, node: &Node, writer: NodeId, stream: usize, write: usize) -> Option<usize> {
        let key = self.key(stream, write, 0);
        let reading = match self.it.is_member_state {
            true => node.member(writer)?.state(&key),
            false => node.get(&Key::new(&key).ok()?),
        };
        Some(usize::from_le_bytes(*reading?.value.first_chunk()?))
    }
}
