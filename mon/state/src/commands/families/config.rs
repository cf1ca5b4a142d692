//! Commands about the configuration database and the key-value store.

use map::CONFIG_TEXT_BYTES_MAX;

use crate::{
    commands::{
        config, config_key,
        table::{
            ArgumentKind::{self, Integer, Text},
            CommandSpec, FORCE, TEXT, change, may, need, query, read, write,
        },
    },
    model::state::{KEY_BYTES_MAX, KEY_VALUE_BYTES_MAX},
};

const KEY: ArgumentKind = Text { bytes_max: KEY_BYTES_MAX };
const WHO: ArgumentKind = Text { bytes_max: CONFIG_TEXT_BYTES_MAX };
const OPTION: ArgumentKind = Text { bytes_max: CONFIG_TEXT_BYTES_MAX };

pub(super) const COMMANDS: &[CommandSpec] = &[
    change(
        "config set",
        // Unlike Ceph: `--force` skips no check, because the map holds only valid values.
        &[need("who", WHO), need("name", OPTION), need("value", TEXT), FORCE],
        write("config"),
        "Set an option globally, or for a daemon type, a daemon, or the OSDs of a class or CRUSH location",
        config::set,
    ),
    change(
        "config rm",
        &[need("who", WHO), need("name", OPTION)],
        write("config"),
        "Remove an option from the configuration database",
        config::rm,
    ),
    query(
        "config get",
        &[need("who", WHO), may("key", OPTION)],
        read("config"),
        "Show the options in the configuration database that apply to a daemon or section",
        config::get,
    ),
    query(
        "config generate-minimal-conf",
        &[],
        read("mon"),
        "Print a ceph.conf for a client of this cluster",
        crate::commands::mon::minimal_conf,
    ),
    query("config dump", &[], read("config"), "Show the configuration database", config::dump),
    query(
        "config show",
        &[need("who", WHO), may("key", OPTION)],
        read("config"),
        "Show every option of a daemon with its value and source, or the value of one option",
        config::show,
    ),
    query("config ls", &[], read("config"), "List the option names", config::ls),
    query(
        "config help",
        &[may("key", OPTION)],
        read("config"),
        "Show the description, type and default of an option, or of all options; works without a cluster",
        config::help,
    ),
    query(
        "config log",
        &[may("num", Integer { min: 1, max: 1000 })],
        read("config"),
        "Show the history of configuration changes",
        config::log,
    ),
    change(
        "config reset",
        &[need("num", Integer { min: 0, max: u64::MAX })],
        write("config"),
        "Revert the configuration to a version from `config log`",
        config::reset,
    ),
    change(
        "config-key set",
        &[need("key", KEY), may("val", Text { bytes_max: KEY_VALUE_BYTES_MAX }), FORCE],
        write("config-key"),
        "Store a value under a key; without a value, store the input given with -i",
        config_key::set,
    ),
    query("config-key get", &[need("key", KEY)], read("config-key"), "Show the value of a key", config_key::get),
    query(
        "config-key exists",
        &[need("key", KEY)],
        read("config-key"),
        "Check whether a key exists",
        config_key::exists,
    ),
    query("config-key ls", &[], read("config-key"), "List the keys", config_key::ls),
    change("config-key rm", &[need("key", KEY), FORCE], write("config-key"), "Remove a key", config_key::rm),
];
