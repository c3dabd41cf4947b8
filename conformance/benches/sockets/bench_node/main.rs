//! The processes that `bench` measures. Each reads one command per line on standard
//! input, answers with one line, and exits when its input closes.
//!
//! ```text
//! bench_node node CLUSTER NAME ADDRESS udp|tcp OPTION…  a node; prints its address
//! bench_node redis ADDRESS                              a Redis client with the same workload
//! bench_node requests http|resp SOCKET                  unpipelined clients of an agent or Redis
//! bench_node spin                                       keeps one core busy
//! ```
//!
//! A node's options are `seed=ADDRESS`, `encrypt` and `store=FILE`.
//!
//! The benchmark also compiles this program against the baseline release. It therefore uses only
//! the standard library and the API that both have.

mod node;
mod redis;
#[cfg(unix)]
mod requests;
mod workload;

use std::error::Error;
use std::fmt::Display;
use std::io::{self, BufRead, Write};
use std::process::{self, ExitCode};
use std::{hint, thread};

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match arguments.as_slice() {
        ["node", cluster, name, address, transport, options @ ..] => {
            node::run(cluster, name, address, transport, options)
        }
        ["redis", address] => redis::run(address),
        #[cfg(unix)]
        ["requests", "http", socket] => requests::run(&requests::HTTP, socket),
        #[cfg(unix)]
        ["requests", "resp", socket] => requests::run(&requests::RESP, socket),
        ["spin"] => spin(),
        _ => Err("this program is started by `bench`: run that instead".into()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints a line. If that fails, the benchmark has ended, so this process ends too.
fn reply(line: impl Display) {
    if writeln!(io::stdout(), "{line}").is_err() {
        process::exit(1);
    }
}

/// Answers commands, each a word followed by numbers, until standard input closes.
fn serve(mut answer: impl FnMut(&str, &[u64]) -> Outcome<String>) -> Outcome<()> {
    for line in io::stdin().lock().lines() {
        let line = line?;
        let mut words = line.split_whitespace();
        let command = words.next().unwrap_or_default();
        let numbers: Vec<u64> = words.map(str::parse).collect::<Result<_, _>>()?;
        reply(answer(command, &numbers)?);
    }
    Ok(())
}

fn spin() -> Outcome<()> {
    thread::spawn(|| {
        let mut count = 0_u64;
        loop {
            count = hint::black_box(count.wrapping_add(1));
        }
    });
    serve(|command, _| Err(format!("unknown command: {command}").into()))
}
