//! The code blocks of `docs/embedding.md` that no example contains.

use std::error::Error;
use std::time::Duration;

use futures_lite::StreamExt;
use gossip_net::{AtomicBatch, Config, Handle, Key, MapCopy, MemberFilter, Value};

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

#[expect(
    unused_qualifications,
    reason = "a reader may depend on gossip-net alone"
)]
async fn start(name: &str) -> Result<Handle, Box<dyn Error + Send + Sync>> {
    let mut config = Config::new(name, "127.0.0.1:0".parse()?);
    config.node.set_preset(gossip_net::gossip_core::Preset::Wan);
    config.node.cluster = format!("excerpts-{}", std::process::id());
    let (handle, _) = gossip_net::tokio::spawn(config).await?;
    handle.wait_ready(Duration::from_secs(30)).await?;
    Ok(handle)
}

#[tokio::test]
async fn a_batch_is_applied_and_read_together() -> Outcome {
    let handle = start("writer").await?;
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

#[tokio::test]
async fn a_prefix_watch_maintains_a_copy() -> Outcome {
    let handle = start("watcher").await?;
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
    let mut updates = handle.map().watch_prefix("config/");
    while let Some(update) = updates.next().await {
        update.apply_to(&mut settings);
        reload(&settings);
    }

    assert_eq!(sizes, [1, 2]);
    Ok(())
}

#[tokio::test]
async fn a_request_goes_to_the_owner_of_a_key() -> Outcome {
    let handle = start("server").await?;
    handle.set("role", "cart")?;
    let server = handle.clone();
    let load_cart = |user: &Value| format!("cart of {user}");

    // On each server, before it sets its role:
    let mut requests = handle.queries("cart")?;
    let serving = tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            // Skip a request whose answer would arrive too late.
            if request.deadline < handle.now() + Duration::from_millis(50) {
                continue;
            }
            // This fails if the request has timed out in the meantime.
            let _ = handle.answer(request.token, load_cart(&request.payload));
        }
    });

    let handle = &server;
    // On any node, including a server:
    let ring = handle.ring(MemberFilter::up().attribute("role", "cart"));
    let owner = ring.owner_of("ada").ok_or("no server is up")?;
    let timeout = Duration::from_secs(10);
    let cart = handle.request(owner, "cart", "ada", timeout).await?;

    assert_eq!(cart, "cart of ada");
    server.shutdown();
    serving.await?;
    Ok(())
}

#[cfg(feature = "store")]
#[tokio::test]
async fn a_tokio_node_saves_and_restores_its_store() -> Outcome {
    use gossip_net::{Builder, Store};

    let folder = tempfile::tempdir()?;
    let (path, pace) = (folder.path().join("a.redb"), Duration::from_secs(60));
    for is_restart in [false, true] {
        let mut config = Config::new("stored", "127.0.0.1:0".parse()?);
        config.node.cluster = format!("stored-{}", std::process::id());

        let builder = Builder::new(config).store(Store::open(&path, pace)?);
        let (handle, _) = gossip_net::tokio::spawn_with(builder).await?;

        assert_eq!(handle.map().get("color").is_some(), is_restart);
        handle.map().put("color", "blue")?;
        handle.shutdown();
        handle.join().await?;
    }
    Ok(())
}
