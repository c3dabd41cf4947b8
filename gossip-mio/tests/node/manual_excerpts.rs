//! The code blocks of `docs/embedding.md` that no example contains.

use std::error::Error;
use std::time::Duration;

use futures_lite::StreamExt;
use gossip_net::{AtomicBatch, Config, Handle, Key, MapCopy, MemberFilter, Placement, Value};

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
async fn a_placement_reads_attributes() -> Outcome {
    let handle = start("database").await?;
    handle.set("role", "db")?;

    let databases = MemberFilter::up().attribute("role", "db");
    let placement = Placement::from(databases).zone_from("zone");
    let ring = handle.ring(placement.weight_from("disks"));

    assert_eq!(ring.owners("ada", 3), [handle.id()]);
    Ok(())
}

#[cfg(feature = "json")]
#[tokio::test]
async fn a_watch_has_a_current_value() -> Outcome {
    let handle = start("reader").await?;

    let watch = handle.map().watch_json::<u32>("config/limit");
    let limit = watch.into_current();
    handle.map().put_json("config/limit", &100)?;
    assert_eq!(*limit.get(), Some(100));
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
