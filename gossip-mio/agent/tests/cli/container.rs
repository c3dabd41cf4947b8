//! The agent in a container: as process 1, and with the settings of the shipped deployments.

use std::fs;
use std::process::Command;

use conformance::testkit::in_namespace;

use crate::agent::{Agent, cluster, gossip};
use crate::http::ask;

const MANIFEST: &str = include_str!("../../../ops/kubernetes.yaml");

/// The manifest's argument that starts with `flag`.
fn argument(flag: &str) -> &'static str {
    let mut items = MANIFEST
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- "));
    items.find(|item| item.starts_with(flag)).expect(flag)
}

/// A page of the operations manual.
fn page(name: &str) -> String {
    let root = env!("CARGO_MANIFEST_DIR");
    fs::read_to_string(format!("{root}/../../docs/operations/{name}")).unwrap()
}

/// The manual's section on Docker.
fn docker_section() -> String {
    let page = page("deployment.md");
    let (_, rest) = page.split_once("## Docker").unwrap();
    let (section, _) = rest.split_once("## Kubernetes").unwrap();
    section.to_owned()
}

#[test]
fn the_manifest_names_the_cluster_and_can_keep_an_empty_name() {
    for name in ["production", ""] {
        let flag = argument("--cluster").replace("$(CLUSTER_NAME)", name);
        let pod = Agent::start("pod", &[&flag]);
        assert_eq!(pod.json(&["status"])["cluster"], name);
    }
    // Kubernetes would pass the reference to an unset variable on as the name.
    assert!(MANIFEST.contains("- name: CLUSTER_NAME") && !MANIFEST.contains("optional:"));
}

#[test]
fn the_manifest_limits_evictions_and_has_a_service_of_ready_pods() {
    let objects = |kind| {
        MANIFEST
            .split("\n---")
            .filter(move |object| object.contains(kind))
    };
    assert!(objects("kind: PodDisruptionBudget").any(|it| it.contains("maxUnavailable: 1")));
    assert!(objects("kind: Service").any(|it| !it.contains("publishNotReadyAddresses")));
}

#[test]
fn each_example_has_a_key_a_store_and_three_seeds() {
    let docker = docker_section();
    let examples = Vec::from_iter(docker.split("\n**").skip(1).chain([MANIFEST]));
    assert_eq!(examples.len(), 4);
    for example in examples {
        let counts = ["--key-file", "--state", "--seed"].map(|flag| example.matches(flag).count());
        assert_eq!(counts, [1, 1, 3], "{example}");
    }
    for volume in ["mountPath: /etc/gossip", "mountPath: /var/lib/gossip"] {
        assert!(MANIFEST.contains(volume), "{volume}");
    }
    assert!(MANIFEST.contains("volumeClaimTemplates:"));
}

/// A setting that our own deployments need is a wrong default.
#[test]
fn the_shipped_deployments_override_no_default_for_safety() {
    let docker = docker_section();
    let deployment = page("deployment.md");
    let (_, file) = deployment.split_once("```toml\n").unwrap();
    for shipped in [
        docker.as_str(),
        file.split_once("```").unwrap().0,
        MANIFEST,
        include_str!("../../../ops/Dockerfile"),
        include_str!("../../../ops/gossip.service"),
    ] {
        let shipped = shipped.to_lowercase().replace('-', "_");
        for setting in [
            "acceptable_pause",
            "redact",
            "[ready]",
            "bootstrap",
            "allow_plaintext",
            "in_memory",
        ] {
            assert!(!shipped.contains(setting), "{setting} in {shipped}");
        }
    }
}

/// A client-side apply confuses the UDP and TCP ports, which have the same number.
#[test]
fn the_manifest_is_applied_on_the_server_side() {
    let command = MANIFEST.lines().find(|line| line.contains("kubectl apply"));
    assert!(command.unwrap().contains("--server-side --force-conflicts"));
}

#[test]
#[ignore = "requires namespaces"]
fn an_ipv6_pod_answers_probes_at_its_address() {
    let test = "container::an_ipv6_pod_answers_probes_at_its_address";
    in_namespace(test, "ip address add fd00::5/128 dev lo nodad", || {
        let advice = MANIFEST.lines().find(|line| line.contains("IPv6")).unwrap();
        let [bind, http] = ["--bind=", "--http="].map(|flag| {
            let advised = advice.split(' ').find(|word| word.starts_with(flag));
            advised
                .unwrap_or(argument(flag))
                .replace("$(POD_IP)", "fd00::5")
        });
        let _pod = Agent::run(gossip(&[]), "pod", &[&bind, &http, "--http-public"]);
        let (head, _) = ask("[fd00::5]:7980".parse().unwrap(), "GET /livez", "");
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    });
}

#[test]
#[ignore = "requires namespaces"]
fn process_1_reaps_orphans_and_keeps_the_exit_statuses_of_handlers() {
    // `kill -0` succeeds for a zombie, so the handler ends only when its orphan has been reaped.
    let script = "orphan=$(sleep 0.1 & echo $!); while kill -0 $orphan; do sleep 0.1; done; exit 7";
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.toml");
    let rule = format!("[[on]]\nquery = 'q'\ntimeout = '20s'\nrun = ['sh', '-c', '{script}']");
    fs::write(&path, rule).unwrap();
    let mut unshare = Command::new("unshare");
    unshare.args([
        "--map-root-user",
        "--pid",
        "--kill-child",
        env!("CARGO_BIN_EXE_gossip"),
    ]);
    unshare.env("GOSSIP_CLUSTER", cluster());
    let a = Agent::spawn(unshare, "100ms", "a", &["--config", path.to_str().unwrap()]);
    let b = Agent::start("b", &["--seed", &a.address]);
    b.wait_for("member_up", |line| line["name"] == "a");
    let answer = b.cli(&["query", "q", "--name", "a", "--timeout", "30s"]);
    let text = String::from_utf8([answer.stdout, answer.stderr].concat()).unwrap();
    assert!(text.contains("exit status: 7"), "{text}");
}
