//! Crashes, failed syncs, evictions, copies and corruption below the level of a batch, on a simulated
//! disk.
//!
//! `GOSSIP_CRASHES` sets the number of random crashes (default 400), and `GOSSIP_SEED_OFFSET` selects
//! other ones:
//!
//! ```sh
//! GOSSIP_CRASHES=1000 cargo test -p gossip-store --lib random_crashes -- --ignored --nocapture
//! ```

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use redb::StorageBackend;

use super::disk::{Device, DirectIo, Disk, below};
use super::{Batch, commit, open_store, open_tree, read_store, read_tree};
use crate::database::{Database, Record};
use crate::journal::Journaled;
use crate::overlay::Overlay;

const PAGE_BYTES: usize = 4096;

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

fn write(database: &mut Database, batch: &Batch) -> Result<(), redb::Error> {
    database.write(batch.iter().map(|(key, value)| (&**key, value.as_deref())))
}

fn put(key: &str, value: &str) -> Batch {
    vec![(key.into(), Some(value.into()))]
}

fn records(contents: &Contents) -> Vec<Record> {
    contents.clone().into_iter().collect()
}

/// What the store was doing when it crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Creation,
    Recovery,
    Compaction,
    Frame,
    Checkpoint,
    Growth,
    Closing,
    Closed,
    Idle,
}

/// One store through a series of crashes.
struct History {
    seed: u64,
    rng: ChaCha8Rng,
    disk: Disk,
    is_created: bool,
    /// What was acknowledged, or loaded by a successful open.
    acknowledged: Contents,
    /// The contents if one of the attempts since then took effect.
    in_flight: Vec<Contents>,
}

impl History {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            rng: ChaCha8Rng::seed_from_u64(seed),
            disk: Disk::default(),
            is_created: false,
            acknowledged: Contents::new(),
            in_flight: Vec::new(),
        }
    }

    /// Mostly a few changes. Sometimes enough to fill the journal soon, to bypass it and grow the file,
    /// or to leave the file mostly unused.
    fn batch(&mut self) -> Batch {
        let rng = &mut self.rng;
        let (count, max_len, removal_percent) = match below(rng, 16) {
            0 => (60, 9000, 0),
            1..=3 => (40, 6000, 0),
            4 => (200, 1, 100),
            _ => (1 + below(rng, 5), 300, 30),
        };
        let change = |_| {
            let key = match below(rng, 65) {
                // The marker wraps this record.
                64 => vec![0],
                number => number.to_be_bytes().to_vec(),
            };
            let mut value = rng.next_u64().to_be_bytes().repeat(below(rng, max_len) / 8);
            value.insert(0, 1);
            (key, (below(rng, 100) >= removal_percent).then_some(value))
        };
        Vec::from_iter((0..count).map(change).collect::<BTreeMap<_, _>>())
    }

    /// With a chance of 1 in `odds`, makes the disk fail within the next `span` operations. Most of
    /// those are writes, so with a smaller chance the device fails the syncs.
    fn arm(&mut self, odds: usize, span: usize) {
        self.disk.set_device(match below(&mut self.rng, 6 * odds) {
            0 => Device::PoolFull,
            1 => Device::Failing,
            _ => Device::Healthy,
        });
        let fails = below(&mut self.rng, odds) == 0;
        let count = below(&mut self.rng, span);
        self.disk.fail_after(fails.then_some(count));
        match below(&mut self.rng, 4) {
            0 => self.disk.fail_once(),
            1 => self.disk.kill_instead(),
            _ => {}
        }
    }

    fn check(&self, found: &[Record]) {
        let mut allowed = self.in_flight.iter().chain([&self.acknowledged]);
        assert!(
            allowed.any(|contents| records(contents) == found),
            "seed {}: an acknowledged batch is lost, or a batch is partly applied",
            self.seed
        );
    }

    /// Uses the store as a node does, until the disk fails or the store is closed.
    fn run(&mut self) -> Phase {
        let kinds = [DirectIo::Works, DirectIo::Unsupported, DirectIo::Cached];
        self.disk.set_direct_io(kinds[below(&mut self.rng, 3)]);
        if below(&mut self.rng, 2) == 0 {
            self.disk.evict_at_random(self.rng.next_u64());
        }
        match self.is_created {
            true => self.arm(6, 8),
            false => self.arm(1, 14),
        }
        let (mut store, found) = match open_store(&self.disk) {
            Ok(opened) => opened,
            Err(_) if self.is_created => return Phase::Recovery,
            Err(_) => return Phase::Creation,
        };
        self.check(&found);
        (self.is_created, self.in_flight) = (true, Vec::new());
        self.acknowledged = found.iter().cloned().collect();

        let mut failure = None;
        for _ in 0..below(&mut self.rng, 40) {
            if below(&mut self.rng, 12) == 0 {
                self.arm(2, 60);
                if store.space().compact().is_err() {
                    return Phase::Compaction;
                }
            }
            failure = self.write(&mut store).err();
            if failure.is_some() {
                break;
            }
        }
        if below(&mut self.rng, 3) > 0 {
            return failure.unwrap_or(Phase::Idle);
        }
        self.arm(2, 20);
        if store.close().is_err() {
            return Phase::Closing;
        }
        let rebooted = self.disk.after_power_loss(&mut self.rng);
        self.check(&read_tree(&rebooted).unwrap());
        Phase::Closed
    }

    /// Writes a batch. After an error, it may retry with further changes, as the writer thread does.
    fn write(&mut self, store: &mut Journaled) -> Result<(), Phase> {
        let (mut merged, mut next) = (BTreeMap::new(), self.acknowledged.clone());
        loop {
            for (key, value) in self.batch() {
                merged.insert(key.clone(), value.clone());
                match value {
                    Some(value) => next.insert(key, value),
                    None => next.remove(&key),
                };
            }
            self.in_flight.push(next.clone());
            let (len, operations) = (self.disk.len().unwrap(), self.disk.operations());
            let span = [4, 14 + merged.len().min(30), 200][below(&mut self.rng, 3)];
            self.arm(8, span);
            if commit(store, &Vec::from_iter(merged.clone())).is_ok() {
                (self.acknowledged, self.in_flight) = (next, Vec::new());
                return Ok(());
            }
            if below(&mut self.rng, 2) > 0 {
                return Err(match self.disk.operations() - operations {
                    _ if self.disk.len().unwrap() > len => Phase::Growth,
                    0..4 => Phase::Frame,
                    _ => Phase::Checkpoint,
                });
            }
        }
    }

    /// Copies or moves the store to a disk whose writeback fails, and starts it there until it opens.
    fn relocate(&mut self) {
        let mut copy = self.disk.copy();
        copy.set_device([Device::PoolFull, Device::Failing][below(&mut self.rng, 2)]);
        copy.fail_writeback(&mut self.rng);
        // If another program consumes the error, only a comparison with the disk shows the loss.
        if below(&mut self.rng, 2) == 0 {
            copy.fail_next_sync();
            copy.set_direct_io([DirectIo::Works, DirectIo::Unsupported][below(&mut self.rng, 2)]);
        }
        for _ in 0..below(&mut self.rng, 3) {
            copy.fail_after(Some(below(&mut self.rng, 6)));
            if below(&mut self.rng, 2) == 0 {
                copy.kill_instead();
            }
            open_store(&copy).unwrap_err();
            copy = copy.after_kill();
        }
        copy.set_device(Device::Healthy);
        let opened = open_store(&copy);
        let (_, found) = opened.unwrap_or_else(|e| panic!("seed {}: {e}", self.seed));
        self.check(&found);
        self.disk = copy.after_power_loss(&mut self.rng);
    }

    /// Runs until a crash, and checks what is left.
    fn crash(&mut self) -> Phase {
        let phase = self.run();
        self.disk = match below(&mut self.rng, 2) {
            0 => self.disk.after_kill(),
            _ => self.disk.after_power_loss(&mut self.rng),
        };
        self.disk.set_device(Device::Healthy);
        if below(&mut self.rng, 4) == 0 {
            self.disk.fail_writeback(&mut self.rng);
        }
        if below(&mut self.rng, 4) == 0 {
            self.disk.evict(|| below(&mut self.rng, 2) == 0);
        }
        // Only a writer can recover from that.
        if self.disk.has_unreadable_blocks() {
            let restarted = self.disk.after_kill();
            restarted.set_direct_io(DirectIo::Works);
            let opened = open_store(&restarted);
            let (mut store, found) = opened.unwrap_or_else(|e| panic!("seed {}: {e}", self.seed));
            self.check(&found);
            commit(&mut store, &put("key", "value")).unwrap();
            return phase;
        }
        if self.is_created && below(&mut self.rng, 5) == 0 {
            self.relocate();
        }
        // Reading leaves recovery to the next run, which may crash during it.
        let operations = self.disk.operations();
        match read_store(&self.disk) {
            Ok(found) => self.check(&found),
            Err(error) => panic!("seed {}: after a crash in {phase:?}: {error}", self.seed),
        }
        assert_eq!(self.disk.operations(), operations, "reading never writes");
        phase
    }
}

#[test]
#[ignore = "long"]
fn random_crashes_lose_no_acknowledged_write() {
    const CRASHES_PER_STORE: u64 = 10;
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let crashes: u64 = number("GOSSIP_CRASHES", 400);
    let first = number("GOSSIP_SEED_OFFSET", 0) << 32;
    let mut phases = BTreeMap::<Phase, u64>::new();
    for seed in 0..crashes.div_ceil(CRASHES_PER_STORE) {
        let mut history = History::new(first + seed);
        for _ in 0..CRASHES_PER_STORE {
            *phases.entry(history.crash()).or_default() += 1;
        }
    }
    println!("crashes by phase: {phases:?}");
    assert_eq!(phases.len(), 9, "every phase is hit: {phases:?}");
}

#[test]
fn dropping_a_database_writes_nothing() {
    let disk = Disk::default();
    let (mut database, _) = open_tree(&disk).unwrap();
    write(&mut database, &vec![(vec![1], Some(vec![2]))]).unwrap();
    let before = disk.bytes();
    drop(database);
    assert!(disk.bytes() == before);
}

#[test]
fn a_store_opens_empty_after_a_crash_at_any_point_of_its_creation() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for (count, is_killed) in (0..).flat_map(|count| [(count, false), (count, true)]) {
        let disk = Disk::default();
        disk.fail_after(Some(count));
        if is_killed {
            disk.kill_instead();
        }
        if open_tree(&disk).is_ok() {
            assert!(count >= 5, "creation takes only {count} operations");
            return;
        }
        let rebooted = (0..12).map(|_| disk.after_power_loss(&mut rng));
        for disk in rebooted.chain([disk.after_kill()]) {
            let opened = open_tree(&disk);
            let (_, found) = opened.unwrap_or_else(|e| panic!("after {count} operations: {e}"));
            assert_eq!(found, []);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_flipped_bit_never_rolls_back_an_acknowledged_write_silently() {
    let disk = Disk::default();
    let (mut database, _) = open_tree(&disk).unwrap();
    write(&mut database, &put("first", "1")).unwrap();
    let before = disk.bytes();
    write(&mut database, &put("second", "2")).unwrap();
    let killed = disk.bytes();
    let expected = read_tree(&disk).unwrap();
    assert_eq!(expected.len(), 2);

    // Every bit of the flags that select the commit, a bit of every other byte of the header, and
    // a bit of some of the bytes that the last write changed.
    let flags = (0..8).map(|bit| (9, bit));
    let changed =
        (PAGE_BYTES..killed.len()).filter(|&at| before.get(at).unwrap_or(&0) != &killed[at]);
    let others = (0..320).chain(changed.step_by(3)).map(|at| (at, at % 8));
    let mut reported = 0;
    for (at, bit) in flags.chain(others) {
        let mut flipped = killed.clone();
        flipped[at] ^= 1 << bit;
        match read_tree(&Disk::with(flipped)) {
            Ok(found) => assert_eq!(found, expected, "bit {bit} of byte {at}"),
            Err(_) => reported += 1,
        }
    }
    assert!(reported > 20, "only {reported} flips were reported");
}

#[test]
fn a_zeroed_store_is_reported_as_damaged() {
    let disk = Disk::default();
    let (mut database, _) = open_tree(&disk).unwrap();
    write(&mut database, &put("key", "value")).unwrap();
    let sound = disk.bytes();
    for zeroed in [1, PAGE_BYTES, sound.len()] {
        let mut bytes = sound.clone();
        bytes[..zeroed].fill(0);
        let disk = Disk::with(bytes);
        open_tree(&disk).unwrap_err();
        assert_eq!(disk.operations(), 0, "the evidence is left as it is");
    }
}

#[test]
fn an_overlay_reads_like_the_file_would_and_leaves_it_unchanged() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..100 {
        let (base, model) = (Disk::with(vec![7; 50]), Disk::with(vec![7; 50]));
        let overlay = Overlay::new(base.backend()).unwrap();
        for step in 10..20 {
            let (at, data) = (rng.next_u64() % 80, vec![step; 1 + below(&mut rng, 20)]);
            let resizes = below(&mut rng, 3) == 0;
            let (start, len) = (rng.next_u64() % 80, 1 + below(&mut rng, 40));
            let backends: [&dyn StorageBackend; 2] = [&overlay, &model];
            let [found, expected] = backends.map(|backend| {
                match resizes {
                    true => backend.set_len(at).unwrap(),
                    false => backend.write(at, &data).unwrap(),
                }
                let mut out = vec![1; len];
                let read = backend.read(start, &mut out).ok().map(|()| out);
                (backend.len().unwrap(), read)
            });
            assert_eq!(found, expected);
        }
        assert_eq!(base.operations(), 0);
    }
}
