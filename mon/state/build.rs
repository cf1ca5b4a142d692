//! Sets `IKA_BUILD`, the kind of build that `ika report` names.

fn main() {
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=IKA_BUILD={}", if is_release { "release" } else { "development" });
}
