//! `install` with files that were edited on the machine.

use super::Workspace;

const INSTALL: &str = "$RS_REGISTRY install --root root a";
const INSTALLED: &str = "root/etc/rs-registry";

fn installed_node() -> Workspace {
    let workspace = Workspace::with_cluster();
    workspace.install_with_package();
    workspace
}

#[test]
fn edited_file_is_kept_until_its_source_changes_too() {
    let workspace = installed_node();
    workspace.ok(r#"printf '[[webhook]]\nurl = "http://127.0.0.1:1"\ntoken_file = "token"\n' >>a/node.toml"#);
    workspace.ok(&format!("echo first >a/token; {INSTALL}"));
    for (name, edit, change) in [
        ("auth.toml", "1i anonymous = \"read\"", "$RS_REGISTRY init --add-passwords"),
        ("auth.toml", "1i # Ours", "$RS_REGISTRY init --remove-old-passwords"),
        ("node.toml", "1i threads = 2", "$RS_REGISTRY init --add d"),
        ("ca.pem", "1i # Ours", "$RS_REGISTRY init --add-ca"),
        ("token", "s/first/ours/", "echo second >a/token"),
    ] {
        let printed = workspace.ok(&format!("sed -i '{edit}' {INSTALLED}/{name}; {INSTALL}"));
        assert!(printed.contains(&format!("kept /etc/rs-registry/{name}")), "{printed}");
        workspace.ok(change);
        workspace.assert_rejected(INSTALL, &format!("cannot update /etc/rs-registry/{name}: both"));
        let printed = workspace.ok(&format!("mv {INSTALLED}/{name}{{,.old}}; {INSTALL}"));
        assert!(printed.contains(&format!("write /etc/rs-registry/{name}")), "{printed}");
    }
}

#[test]
fn without_checksums_every_differing_file_is_a_conflict() {
    let workspace = installed_node();
    workspace.ok(&format!("rm {INSTALLED}/.installed.json; {INSTALL}; rm {INSTALLED}/.installed.json"));
    workspace.ok("$RS_REGISTRY init --add-passwords; $RS_REGISTRY init --add d");
    workspace.assert_rejected(INSTALL, "/etc/rs-registry/auth.toml, /etc/rs-registry/node.toml");
}

#[test]
fn same_edit_in_both_copies_is_no_conflict() {
    let workspace = installed_node();
    workspace.ok(&format!(
        "sed -i '1i threads=2' {INSTALLED}/node.toml; sed -i '/^node_id/a threads = 2' a/node.toml"
    ));
    workspace.ok(&format!("{INSTALL}; $RS_REGISTRY init --add d; {INSTALL}"));
    let config = workspace.read(&format!("{INSTALLED}/node.toml"));
    assert!(config.contains("threads = 2") && config.contains("d:9761"), "{config}");
}

#[test]
fn edited_drop_in_is_kept_until_the_configuration_needs_another() {
    let workspace = installed_node();
    let drop_in = "root/etc/systemd/system/rs-registry.service.d/10-install.conf";
    workspace
        .ok(&format!("sed -i 's|]:8761|]:443|' a/node.toml; {INSTALL}; echo Nice=1 >>{drop_in}; {INSTALL}"));
    workspace.ok(r#"sed -i 's|^data_dir = .*|data_dir = "/ssd"|' a/node.toml"#);
    workspace.assert_rejected(INSTALL, "systemctl edit");
    workspace.ok(&format!("rm {drop_in}; {INSTALL}; grep /ssd {drop_in}"));
}

#[test]
fn passwords_that_the_node_does_not_read_cause_a_warning() {
    let workspace = installed_node();
    assert!(!workspace.ok(&format!("$RS_REGISTRY init --add-passwords; {INSTALL}")).contains("no effect"));
    workspace.ok(&format!("cd {INSTALLED}; cp auth.toml ours.toml; sed -i s/auth.toml/ours.toml/ node.toml"));
    assert!(
        workspace.ok(&format!("$RS_REGISTRY init --remove-old-passwords; {INSTALL}")).contains("no effect")
    );
}
