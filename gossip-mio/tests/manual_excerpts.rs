//! The code blocks of `docs/embedding.md` that no example contains.

use std::error::Error;
use std::thread;
use std::time::Duration;

use gossip_mio::{AtomicBatch, Config, Handle, Key, MapCopy, MemberFilter, Value, spawn};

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
    let values = handle.map().get_many(&[cert, chain]);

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
    let mut reload = |settings: &MapCopy| {
        sizes.push(settings.len());
        match settings.len() {
            1 => handle.map().put("config/b", "2").unwrap(),
            _ => handle.shutdown(),
        }
    };

    let mut settings = MapCopy::default();
    for update in handle.map().watch_prefix("config/") {
        update.apply_to(&mut settings);
        reload(&settings);
    }

    assert_eq!(sizes, [1, 2]);
    Ok(())
}

#[test]
fn a_request_goes_to_the_owner_of_a_key() -> Outcome {
    let handle = start("server", None)?;
    handle.set("role", "cart")?;
    let server = handle.clone();
    let load_cart = |user: &Value| format!("cart of {user}");

    // On each server, before it sets its role:
    let requests = handle.queries("cart")?;
    let serving = thread::spawn(move || {
        for request in requests {
            // This fails if the request has timed out in the meantime.
            let _ = handle.answer(request.token, load_cart(&request.payload));
        }
    });

    let handle = &server;
    // On any node, including a server:
    let ring = handle.ring(MemberFilter::up().attribute("role", "cart"));
    let owner = ring.owner_of("ada").ok_or("no server is up")?;
    let cart = handle.request(owner, "cart", "ada", Duration::from_secs(10))?;

    assert_eq!(cart, "cart of ada");
    server.shutdown();
    serving.join().unwrap();
    Ok(())
}
