//! The adapter's entry point, and its promise to use only documented items.

use std::fs;
use std::path::Path;
use std::time::Duration;

use gossip_net::Config;
use gossip_tokio_example::spawn;

#[tokio::test]
async fn a_spawned_node_joins_and_leaves() {
    let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
    config.node = gossip_net::gossip_core::Config::local();
    let (a, _) = spawn(config.clone()).unwrap();
    config.name = "b".to_owned();
    config.node.seeds = vec![a.local_addr()];
    let (b, _) = spawn(config).unwrap();
    b.wait_ready(Duration::from_secs(30)).await.unwrap();
    assert!(b.member(a.id()).is_some());
    b.leave_and_wait().await.unwrap();
}

#[test]
fn a_node_whose_runtime_is_gone_is_not_ready_in_its_metrics() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let config = Config::new("a", "127.0.0.1:0".parse().unwrap());
    let (node, _) = runtime.block_on(async { spawn(config) }).unwrap();
    let ready = node.wait_ready(Duration::from_secs(30));
    runtime.block_on(ready).unwrap();
    assert!(node.prometheus().contains("\ngossip_ready 1\n"));
    drop(runtime);
    assert!(node.prometheus().contains("\ngossip_ready 0\n"));
}

/// The Rust code below a directory, without comments.
fn code(directory: &Path) -> String {
    let mut all = String::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all += &code(&path);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let text = fs::read_to_string(path).unwrap();
            let lines = text.split_inclusive('\n');
            all.extend(lines.filter(|line| !line.trim_start().starts_with("//")));
        }
    }
    all
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
}

/// The adapter depends only on `gossip-net`. Hidden items are thus in its hidden modules, behind its
/// re-export of `gossip_core`, or methods.
#[test]
fn the_adapter_uses_no_hidden_item() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let directories = ["src", "net/src", "store/src"];
    let library = directories.map(|it| code(&root.join("../../gossip-core").join(it)));
    let library = library.concat();
    let items = library.split("#[doc(hidden)]").skip(1);
    let heads = items.filter_map(|item| item.split(['{', ';']).next());
    let methods = heads.filter_map(|head| words(head).skip_while(|word| *word != "fn").nth(1));
    let mut hidden: Vec<&str> = methods.collect();
    assert!(hidden.contains(&"host"), "{hidden:?}");
    hidden.extend(["connection_pool", "gossip_core", "internal"]);
    let adapter = code(&root.join("src")) + &code(&root.join("../../gossip-core/net/src/tokio"));
    let used = words(&adapter).find(|word| hidden.contains(word));
    assert_eq!(used, None);
}
