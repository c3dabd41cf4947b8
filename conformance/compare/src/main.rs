//! `gossip-compare FAMILY SEED [--trace]` runs one situation on bare nodes in virtual time, and
//! prints it with its outcome as JSON. `compare.py` compares the outcomes of two versions.

mod link;
mod run;
mod situation;

use situation::Situation;

const USAGE: &str = "usage: gossip-compare link|fleet SEED [--trace]";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [family, seed, options @ ..] = arguments.as_slice() else {
        return Err(USAGE.into());
    };
    let mut rng = fastrand::Rng::with_seed(seed.parse()?);
    let situation = match family.as_str() {
        "link" => Situation::across_link(&mut rng),
        "fleet" => Situation::in_fleet(&mut rng),
        _ => return Err(USAGE.into()),
    };
    let mut run = run::Run::new(&situation, rng)?;
    run.is_traced = options == ["--trace"];
    let report = serde_json::json!({
        "kinds": situation.kinds(),
        "situation": situation,
        "outcome": run.finish()?,
    });
    println!("{report}");
    Ok(())
}
