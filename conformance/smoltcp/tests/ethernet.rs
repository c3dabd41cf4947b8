//! The driver on a simulated Ethernet.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use gossip_core::{Command, Config, Instant};
use gossip_smoltcp_example::simulated::{Board, Switch, address};

fn at(second: u64) -> Instant {
    Instant::from_origin(Duration::from_secs(second))
}

fn board(host: u8, seeds: &[u8]) -> Board {
    let mut config = Config::lan();
    config.seeds = seeds.iter().copied().map(address).collect();
    Board::new(at(0), host, config).unwrap()
}

fn cluster(size: u8) -> (Switch, Vec<Board>) {
    let boards = (1..=size).map(|host| board(host, &[1]));
    (Switch::with_loss(0), boards.collect())
}

/// Runs until this second, when each board must see exactly these boards as live.
#[track_caller]
fn assert_live_at(second: u64, switch: &mut Switch, boards: &mut [Board]) {
    switch.run_until(at(second), boards, |_, _, _| ());
    for board in &*boards {
        let live = usize::try_from(board.driver.node.metrics().live).unwrap();
        assert_eq!(live, boards.len(), "at {second} s");
    }
}

#[test]
fn dead_seeds_do_not_take_every_arp_request() {
    for seeds in [[1, 8, 9], [8, 1, 9], [8, 9, 1]] {
        for transmit_buffers in [1, 2, 8] {
            let mut boards = [board(1, &[]), board(2, &seeds)];
            boards[1].stack.device.transmit_buffers = transmit_buffers;
            assert_live_at(3, &mut Switch::with_loss(0), &mut boards);
        }
    }
}

#[test]
fn a_dead_neighbour_blocks_nobody_after_its_arp_entry_expires() {
    let (mut switch, mut boards) = cluster(4);
    assert_live_at(10, &mut switch, &mut boards);
    boards.pop();
    for second in 20..120 {
        assert_live_at(second, &mut switch, &mut boards);
    }
}

#[test]
fn the_neighbour_cache_holds_more_than_eight_members() {
    let (mut switch, mut boards) = cluster(12);
    assert_live_at(20, &mut switch, &mut boards);
    switch.run_until(at(25), &mut boards, |_, _, board| {
        let mut frames = board.stack.device.incoming.iter();
        assert!(!frames.any(|frame| frame[0] == 0xff), "an ARP request");
    });
}

#[test]
fn a_flood_does_not_starve_the_node() {
    let mut board = board(2, &[1]);
    let port = &mut board.stack.device;
    port.transmit_buffers = 8;
    port.incoming.extend((0..100).map(|size| vec![0xff; size]));
    board.poll(at(1));
    assert!(!board.stack.device.incoming.is_empty());
    assert!(!board.stack.device.outgoing.is_empty());
    assert_eq!(board.due, Some(at(1)));
}

#[test]
fn a_board_leaves_through_one_transmit_buffer() {
    let (mut switch, mut boards) = cluster(3);
    boards[2].stack.device.transmit_buffers = 1;
    assert_live_at(10, &mut switch, &mut boards);
    let node = &mut boards[2].driver.node;
    node.handle_command(at(10), Command::Leave).unwrap();
    boards[2].due = Some(at(10));
    switch.run_until(at(15), &mut boards, |_, _, _| ());
    assert_eq!(boards.pop().unwrap().due, None);
    assert_live_at(20, &mut switch, &mut boards);
    assert_eq!(boards[0].driver.node.metrics().down, 0);
}

#[test]
fn datagrams_must_fit_into_a_frame() {
    for (size, fits) in [(1472, true), (1473, false)] {
        let mut config = Config::lan();
        config.max_datagram = size;
        assert_eq!(Board::new(at(0), 1, config).is_some(), fits);
    }
}
