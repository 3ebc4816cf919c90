//! `holdfast run`: a server with its agent, as a member that nobody attends.

use super::logging::{self, LogArguments};
use super::member::ConfigArgument;
use super::{access, server};
use clap::Args;
use holdfast_appliance::Settings;
use holdfast_server::config::variables::Variables;

/// Arguments of `holdfast run`.
#[derive(Args)]
pub(crate) struct RunArguments {
    #[command(flatten)]
    config: ConfigArgument,
    /// The flags of `holdfast server`, after all others. --initial-cluster and --data-dir are
    /// required. The name is the host name, and the URLs follow from --initial-cluster
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "SERVER_FLAG")]
    server_flags: Vec<String>,
}

/// Returns the exit code that stands for the end of the member's process.
pub(crate) fn run(arguments: &RunArguments, log: &LogArguments) -> anyhow::Result<u8> {
    holdfast_appliance::exec_server()?;
    let config = arguments.config.load()?;
    logging::start(log, Some(&config.log));
    let variables = Variables(server::environment());
    let settings = Settings::new(config, access::connect(), &arguments.server_flags, &variables)?;
    super::memory::return_freed(super::memory::Keep::Requests);
    holdfast_appliance::run(settings)
}
