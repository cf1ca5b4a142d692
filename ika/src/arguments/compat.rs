//! Arguments of `ika compat`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cli::{Connection, Declare, Effect::Reads};

/// `ika compat`
#[derive(Debug, Subcommand)]
pub enum Compat {
    /// Print the variables that make programs use ika's librados: `eval "$(ika compat env)"`
    #[command(effect = Reads)]
    Env(Env),
}

/// `ika compat env`
#[derive(Debug, Args)]
#[command(mut_arg("config", |option| option.short('c')))]
pub struct Env {
    /// Directory that contains librados.so.2 [default: that of this installation, or lib beside this program]
    #[arg(long, value_name = "DIR")]
    pub lib_dir: Option<PathBuf>,
    #[command(flatten)]
    pub connection: Connection,
}
