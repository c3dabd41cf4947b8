//! Copies the memory layout into the linker's search path.

use std::path::PathBuf;
use std::{env, fs};

fn main() {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    let layout = if cfg!(feature = "sizing") {
        "memory/mps2.x"
    } else {
        "memory/lm3s6965.x"
    };
    fs::copy(layout, out.join("memory.x")).expect("the layout can be copied");
    println!("cargo::rustc-link-search={}", out.display());
    println!("cargo::rerun-if-changed=memory");
}
