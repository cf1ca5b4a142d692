//! Runs `kubernetes/tests/lifecycle.py`, which tests the chart and the operator on a real control plane.

use std::{env, process::Command};

#[test]
#[ignore = "takes minutes and needs root; ./dev test --long runs it"]
fn a_cluster_lives_on_a_real_control_plane() {
    let variable = |name: &str| env::var_os(name).unwrap_or_else(|| panic!("{name} is not set"));
    let mut script = Command::new("python3");
    script.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/lifecycle.py")]);
    script.arg(variable("IKA_PROGRAM")).arg(env!("CARGO_BIN_EXE_ika-operator")).arg(variable("IKA_KUBERNETES_TOOLS"));
    assert!(script.status().expect("python3 is installed").success());
}
