//! Compiles into the binary its commit, if that is known, and whether it is fully optimised.

use std::path::Path;
use std::process::Command;

fn main() {
    let commit = git(&["rev-parse", "--short=12", "HEAD"]);
    println!(
        "cargo:rustc-env=DUNLIN_COMMIT={}",
        commit.as_deref().unwrap_or("unknown")
    );
    println!("cargo:rustc-check-cfg=cfg(optimised)");
    if is_optimised() {
        println!("cargo:rustc-cfg=optimised");
    }
    println!("cargo:rerun-if-changed=build.rs");
    // Each commit changes the file of the current branch. Cargo would rebuild every time
    // for a path that does not exist.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD".to_owned()].into_iter().chain(branch) {
        if let Some(file) = git(&["rev-parse", "--git-path", &name])
            && Path::new(&file).exists()
        {
            println!("cargo:rerun-if-changed={file}");
        }
    }
}

/// The profiles that optimise only some crates have a level below 3 in this one.
#[expect(clippy::disallowed_methods, reason = "shell: reads Cargo's variables")]
fn is_optimised() -> bool {
    std::env::var("OPT_LEVEL").is_ok_and(|level| level == "3")
        && std::env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_none()
}

/// The output of git, if it succeeds.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
