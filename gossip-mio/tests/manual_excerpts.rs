//! The code blocks of `docs/embedding.md` that no example contains.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::Targets;
use gossip_mio::{AtomicBatch, Config, Handle, Key, Value, spawn};

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

fn start(name: &str, seed: Option<&Handle>) -> Result<Handle, Box<dyn Error + Send + Sync>> {
    let mut config = Config::new(name, "127.0.0.1:0".parse()?);
    config.node.cluster = format!("excerpts-{}", std::process::id());
    config.seeds = Vec::from_iter(seed.map(|seed| seed.local_addr().to_string()));
    let (handle, _) = spawn(config)?;
    handle.wait_ready(Duration::from_secs(30))?;
    Ok(handle)
}

#[test]
fn a_batch_is_applied_and_read_together() -> Outcome {
    let handle = start("writer", None)?;
    handle.map().put("tls/pending", "yes")?;
    let (cert_pem, chain_pem) = ("c".repeat(2000), "h".repeat(4000));

    let (cert, chain) = (Key::new("tls/cert")?, Key::new("tls/chain")?);
    let batch = AtomicBatch::new()
        .put(cert.clone(), Value::new(cert_pem)?)
        .put(chain.clone(), Value::new(chain_pem)?)
        .delete(Key::new("tls/pending")?);
    handle.apply(batch)?;

    // On any node: both old values or both new ones.
    let values = handle.get_many(&[cert, chain]);

    let sizes = Vec::from_iter(values.iter().flatten().map(Value::len));
    assert_eq!(sizes, [2000, 4000]);
    assert_eq!(handle.map().get("tls/pending"), None);
    Ok(())
}

#[test]
fn a_prefix_watch_maintains_a_copy() -> Outcome {
    let handle = start("watcher", None)?;
    handle.map().put("config/a", "1")?;
    let mut sizes = Vec::new();
    let mut reload = |settings: &BTreeMap<_, _>| {
        sizes.push(settings.len());
        match settings.len() {
            1 => handle.map().put("config/b", "2").unwrap(),
            _ => handle.shutdown(),
        }
    };

    let mut settings = BTreeMap::new();
    for update in handle.watch_prefix("config/") {
        update.apply_to(&mut settings);
        reload(&settings);
    }

    assert_eq!(sizes, [1, 2]);
    Ok(())
}

#[test]
fn a_query_is_served_and_answered() -> Outcome {
    let server = start("server", None)?;
    let client = start("client", Some(&server))?;
    let (served, was_served) = mpsc::channel();
    let current_load = move || {
        let _ = served.send(());
        "0.5"
    };
    let handle = server.clone();
    let serving = thread::spawn(move || -> Outcome {
        // On each server:
        for query in handle.queries("load")? {
            // This fails if the query has timed out in the meantime.
            let _ = handle.answer(query.token, current_load());
        }
        Ok(())
    });

    // A query that arrives before the server listens times out.
    let handle = client;
    let is_answered = (0..15).map(|_| -> Result<bool, Box<dyn Error + Send + Sync>> {
        // On a client:
        let mut answers = handle.query(Targets::All, "load", "", Duration::from_secs(2))?;
        for answer in &mut answers {
            println!("{}: {}", answer.from, answer.payload);
        }
        println!("{:?}", answers.outcome());
        Ok(answers.outcome().is_some_and(|it| it.answered == 1))
    });
    assert!(is_answered.flatten().any(|is_answered| is_answered));
    assert_eq!(was_served.try_recv(), Ok(()));

    server.shutdown();
    serving.join().unwrap()
}
