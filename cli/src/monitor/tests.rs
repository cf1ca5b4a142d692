//! Permissions of the files that commands write.

use serde_json::json;

#[test]
fn output_files_are_private_unless_the_command_table_says_otherwise() {
    let table = json!([
        { "prefix": "mon", "perm": "r" },
        { "prefix": "mon backup", "perm": "rx" },
        { "prefix": "osd getmap", "perm": "r" },
        { "prefix": "osd getcrushmap" },
    ]);
    let table: Vec<super::Description> = serde_json::from_value(table).expect("a command table");
    assert!(super::is_public(&table, &["osd", "getmap"]));
    for private in [["mon", "backup"], ["osd", "getcrushmap"], ["new", "command"]] {
        assert!(!super::is_public(&table, &private), "{private:?}");
    }
}

#[test]
fn a_file_with_keys_is_for_its_owner_alone() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("keyring");
    std::fs::write(&path, "an older and longer text that everybody may read").expect("written");
    super::auth::write_private(&path, b"key").expect("written");
    assert_eq!(std::fs::read(&path).expect("read"), b"key");
    assert_eq!(std::fs::metadata(&path).expect("there").permissions().mode() & 0o777, 0o600);
}

#[test]
fn only_a_reply_without_secrets_or_names_is_public() {
    let row = |prefix: &str, perm: &str| {
        let row = json!({ "prefix": prefix, "usage": "", "help": "", "changes": false, "arguments": [], "perm": perm });
        serde_json::from_value::<super::Description>(row).unwrap()
    };
    let table = [
        row("osd getmap", "r"),
        row("auth get", "rx"),
        row("config-key get", "r"),
        row("log last", "r"),
        row("report", "r"),
    ];
    let public = table.each_ref().map(|row| super::is_public(&table, &row.prefix.split(' ').collect::<Vec<_>>()));
    assert_eq!(public, [true, false, false, false, false]);
}
