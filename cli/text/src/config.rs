//! Settings: what was set, what counts for a daemon, who changed it, what an option is.

use replies::config::{EffectiveSetting, OptionHelp, Revision, Setting};

use crate::figures::{Side::Left, table, time};

/// `config dump` and `config get`: who, mask, option, value.
pub(super) fn dump(settings: Vec<Setting>) -> String {
    let head = [("WHO", Left), ("MASK", Left), ("OPTION", Left), ("VALUE", Left)];
    table(&head, settings.into_iter().map(|row| vec![row.section, row.mask, row.name, row.value]))
}

/// `config show`: every option of a daemon with the source of its value.
pub(super) fn show(settings: Vec<EffectiveSetting>) -> String {
    let head = [("OPTION", Left), ("VALUE", Left), ("SOURCE", Left)];
    table(&head, settings.into_iter().map(|row| vec![row.name, row.value, row.source]))
}

/// `config log`: newest first, each change with what was before.
pub(super) fn log(revisions: Vec<Revision>) -> String {
    let mut text = String::new();
    for Revision { version, stamp_ms, by, name, changes } in revisions {
        let name = if name.is_empty() { name } else { format!("  ({name})") };
        text += &format!("--- {version} --- {} {by}{name}\n", time(stamp_ms));
        for change in changes {
            text.extend(change.previous_value.map(|value| format!("- {} = {value}\n", change.name)));
            text.extend(change.new_value.map(|value| format!("+ {} = {value}\n", change.name)));
        }
    }
    text
}

/// `config help`: one option.
pub(super) fn help(option: &OptionHelp) -> String {
    let OptionHelp { name, desc, accepts, default, since, .. } = option;
    let default = if default.is_empty() { "none" } else { default.as_str() };
    let takes = if option.can_update_at_runtime { "immediately" } else { "after a restart" };
    format!(
        "{name} - {desc}\n  accepts {accepts}; default {default}; a change takes effect {takes}; available since {since}\n"
    )
}
