//! Looks up the seeds that have names, on a thread of its own, because the system's resolver blocks.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc;
use std::thread;

use gossip_core::SeedList;

use crate::shared::Shared;

/// Looks the names up again and again and gives the node what they stand for, until it stops or has another list of
/// seeds. The number is that of the list.
pub(crate) fn run(shared: &Shared, mut seeds: SeedList, number: u64) {
    loop {
        look_up(shared, &mut seeds, number);
        give(shared, &seeds, number);
        if shared.is_done_within(seeds.pause(shared.resolve_every), number) {
            return;
        }
    }
}

/// Looks all up at once: a name that takes long must not keep the node from the others.
fn look_up(shared: &Shared, seeds: &mut SeedList, number: u64) {
    let (tell, told) = mpsc::channel();
    thread::scope(|scope| {
        for name in seeds.names() {
            let tell = tell.clone();
            let asked = name.clone();
            let ask = move || {
                let found = addresses(&asked);
                // Heard by nobody who has stopped.
                let _ = tell.send((asked, found));
            };
            let thread = thread::Builder::new().name("seed".to_owned());
            if let Err(reason) = thread.spawn_scoped(scope, ask) {
                seeds.missed(&name, reason);
            }
        }
        drop(tell);
        for (name, found) in told {
            let known = seeds.addresses();
            match found {
                Ok(found) => seeds.found(&name, found, shared.local),
                Err(reason) => seeds.missed(&name, reason),
            }
            if seeds.addresses() != known {
                give(shared, seeds, number);
            }
        }
    });
}

fn addresses(name: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(name.to_socket_addrs()?.collect())
}

/// Gives the node the addresses, unless it has got another list meanwhile.
pub(crate) fn give(shared: &Shared, seeds: &SeedList, number: u64) {
    let mut state = shared.lock();
    if !state.is_running() || state.seed_list != number {
        return;
    }
    state.faults.unresolved = seeds.unresolved();
    state.node.handle_seeds(shared.now(), seeds);
    drop(state);
    shared.wake();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, spawn};

    #[test]
    fn what_is_found_for_an_earlier_list_of_seeds_counts_no_more() {
        let (handle, _events) = spawn(Config::new("a", "127.0.0.1:0".parse().unwrap())).unwrap();
        let [old, new] = ["127.0.0.1:1", "127.0.0.1:2"].map(|seed| [seed.to_owned()]);
        handle.set_seeds(&new).unwrap();
        // By a look-up that has taken long.
        give(handle.shared(), &SeedList::parse(&[], &old).unwrap(), 0);
        let known = || handle.read(|node| node.seeds().to_vec());
        assert_eq!(known(), ["127.0.0.1:2".parse().unwrap()]);
        assert!(handle.set_seeds(&["nowhere".to_owned()]).is_err());
        assert_eq!(known().len(), 1);
    }
    #[test]
    fn seeds_that_are_addresses_count_before_any_name_is_looked_up() {
        let (handle, _events) = spawn(Config::new("a", "127.0.0.1:0".parse().unwrap())).unwrap();
        let seeds = ["127.0.0.1:1", "no.such.host.invalid:1"];
        handle.set_seeds(&seeds.map(str::to_owned)).unwrap();
        let known = handle.read(|node| node.seeds().to_vec());
        assert_eq!(known, ["127.0.0.1:1".parse().unwrap()]);
    }
}
