//! Arguments of `ika compat`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cli::Format;

/// `ika compat`
#[derive(Debug, Subcommand)]
pub enum Compat {
    /// Print the variables that make programs use ika's librados: `eval "$(ika compat env)"`
    Env(Env),
}

/// `ika compat env`
#[derive(Debug, Args)]
pub struct Env {
    /// Configuration file of the cluster
    /// [default: $IKA_CONFIG, or ika.toml in ika-data, /etc/ika or /var/lib/ika]
    #[arg(long, short = 'c', value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Directory that contains librados.so.2 [default: that of this installation, or lib beside this program]
    #[arg(long, value_name = "DIR")]
    pub lib_dir: Option<PathBuf>,
    /// Output format
    #[arg(long, short = 'f', value_enum, value_name = "FORMAT", default_value = "plain")]
    pub format: Format,
}
