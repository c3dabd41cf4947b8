//! Runs the smoltcp driver on `tap0` with the default settings, and prints its events.

use std::error::Error;
use std::process::ExitCode;

fn main() -> ExitCode {
    let Err(error) = run() else {
        return ExitCode::SUCCESS;
    };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[cfg(target_os = "linux")]
fn run() -> Result<(), Box<dyn Error>> {
    use std::net::SocketAddrV4;

    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [name, address, seeds @ ..] = arguments.as_slice() else {
        return Err("usage: board NAME ADDRESS [SEED]...".into());
    };
    let parse = |text: &str| {
        text.parse::<SocketAddrV4>()
            .map_err(|_| format!("'{text}' is not an address like 10.9.0.1:7946"))
    };
    let mut config = gossip_core::Config::lan();
    for seed in seeds {
        config.seeds.push(parse(seed)?.into());
    }
    // smoltcp would create a missing device, which is down, and panic at the first frame.
    if !std::fs::read_to_string("/proc/net/dev")?.contains(" tap0:") {
        return Err("create tap0 and set it up; see conformance/smoltcp/README.md".into());
    }
    let mut board = gossip_smoltcp_example::tap::Board::new(name, parse(address)?, config)?;
    while board.turn(|event| println!("{event}"))? {}
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn run() -> Result<(), Box<dyn Error>> {
    Err("this program needs a TAP device of Linux".into())
}
